"""The built-in connectors. Their modules are imported when they are first used.

`BUILT_IN` maps each connector's class names to its module. Each connector's main module explains
how it keeps its position, and whether records can be lost or repeated.

  file.py              Kafka's file source and sink; the simplest example to start with
  tail*.py             the log tailer, which follows files through rotations
  folder*.py           the source for CSV, JSON Lines and Parquet files in a folder
  syslog*.py           the syslog source
  mirror*.py           MirrorMaker 2
  programs.py          runs the programs of singer.py and airbyte.py
  object_*.py          the sinks for S3 and other stores, with stores.py and partitioners.py
  warehouse.py         the base of the DuckDB, Iceberg and dlt sinks
  opensearch/          the sink for OpenSearch and Elasticsearch
  sql/                 the JDBC source and sink
  exact/               converts values for the sinks that write tables, without silent changes
  postgres/, mysql/    change capture, with their shared code in capture/

Several connectors have two forms of output. `connect/forms.py` lists how they differ.
"""

from barnabas.connect.plugin import Plugin

BUILT_IN = (
    Plugin(
        "source",
        "org.apache.kafka.connect.file.FileStreamSourceConnector",
        "barnabas.connect.connectors.file",
        "FileSource",
    ),
    Plugin(
        "sink",
        "org.apache.kafka.connect.file.FileStreamSinkConnector",
        "barnabas.connect.connectors.file",
        "FileSink",
    ),
    Plugin(
        "source",
        "barnabas.connect.LogTailSourceConnector",
        "barnabas.connect.connectors.tail",
        "LogTailSource",
    ),
    Plugin(
        "source",
        "barnabas.connect.FolderSourceConnector",
        "barnabas.connect.connectors.folder",
        "FolderSource",
    ),
    Plugin(
        "source",
        "barnabas.connect.SyslogSourceConnector",
        "barnabas.connect.connectors.syslog",
        "SyslogSource",
        ("io.confluent.connect.syslog.SyslogSourceConnector",),
    ),
    Plugin(
        "sink",
        "barnabas.connect.ObjectStoreSinkConnector",
        "barnabas.connect.connectors.object_store",
        "ObjectStoreSink",
        ("io.confluent.connect.s3.S3SinkConnector", "S3SinkConnector", "S3Sink"),
    ),
    Plugin(
        "sink",
        "io.aiven.kafka.connect.s3.AivenKafkaConnectS3SinkConnector",
        "barnabas.connect.connectors.object_store_aiven",
        "AivenS3Sink",
    ),
    Plugin(
        "sink",
        "barnabas.connect.DuckDbSinkConnector",
        "barnabas.connect.connectors.duckdb_",
        "DuckDbSink",
        ("DuckDBSink",),
    ),
    Plugin(
        "sink",
        "barnabas.connect.IcebergSinkConnector",
        "barnabas.connect.connectors.iceberg",
        "IcebergSink",
        (
            "org.apache.iceberg.connect.IcebergSinkConnector",
            "io.tabular.iceberg.connect.IcebergSinkConnector",
        ),
        own_names=("IcebergSink",),
    ),
    Plugin(
        "sink",
        "barnabas.connect.DltSinkConnector",
        "barnabas.connect.connectors.dlt_",
        "DltSink",
    ),
    Plugin(
        "sink",
        "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector",
        "barnabas.connect.connectors.opensearch.sink",
        "ElasticsearchSink",
    ),
    Plugin(
        "sink",
        "io.aiven.kafka.connect.opensearch.OpenSearchSinkConnector",
        "barnabas.connect.connectors.opensearch.sink",
        "OpenSearchSink",
        (
            "io.aiven.kafka.connect.opensearch.OpensearchSinkConnector",
            "OpensearchSinkConnector",
            "OpensearchSink",
            "io.aiven.connect.elasticsearch.ElasticsearchSinkConnector",
        ),
    ),
    Plugin(
        "source",
        "barnabas.connect.SingerSourceConnector",
        "barnabas.connect.connectors.singer",
        "SingerSource",
    ),
    Plugin(
        "sink",
        "barnabas.connect.SingerSinkConnector",
        "barnabas.connect.connectors.singer",
        "SingerSink",
    ),
    Plugin(
        "source",
        "barnabas.connect.AirbyteSourceConnector",
        "barnabas.connect.connectors.airbyte",
        "AirbyteSource",
    ),
    Plugin(
        "source",
        "org.apache.kafka.connect.mirror.MirrorSourceConnector",
        "barnabas.connect.connectors.mirror",
        "MirrorSource",
        own_names=("MirrorSource",),
    ),
    Plugin(
        "source",
        "org.apache.kafka.connect.mirror.MirrorCheckpointConnector",
        "barnabas.connect.connectors.mirror_checkpoints",
        "MirrorCheckpoint",
        own_names=("MirrorCheckpoint",),
    ),
    Plugin(
        "source",
        "org.apache.kafka.connect.mirror.MirrorHeartbeatConnector",
        "barnabas.connect.connectors.mirror_checkpoints",
        "MirrorHeartbeat",
        own_names=("MirrorHeartbeat",),
    ),
    Plugin(
        "source",
        "io.confluent.connect.jdbc.JdbcSourceConnector",
        "barnabas.connect.connectors.sql.source",
        "SqlSource",
        ("SqlSource", "io.aiven.connect.jdbc.JdbcSourceConnector"),
        without_driver="barnabas.connect.connectors.sql.source_topics",
    ),
    Plugin(
        "sink",
        "io.confluent.connect.jdbc.JdbcSinkConnector",
        "barnabas.connect.connectors.sql.sink",
        "SqlSink",
        (
            "SqlSink",
            "io.debezium.connector.jdbc.JdbcSinkConnector",
            "io.aiven.connect.jdbc.JdbcSinkConnector",
        ),
        own_names=("JdbcSink",),
    ),
    Plugin(
        "source",
        "io.debezium.connector.postgresql.PostgresConnector",
        "barnabas.connect.connectors.postgres.source",
        "PostgresSource",
        ("PostgresSource",),
        own_names=("PostgresConnector",),
        without_driver="barnabas.connect.connectors.postgres.settings",
    ),
    Plugin(
        "source",
        "io.debezium.connector.mysql.MySqlConnector",
        "barnabas.connect.connectors.mysql.source",
        "MySqlSource",
        without_driver="barnabas.connect.connectors.mysql.settings",
    ),
    Plugin(
        "source",
        "io.debezium.connector.mariadb.MariaDbConnector",
        "barnabas.connect.connectors.mysql.source",
        "MariaDbSource",
        without_driver="barnabas.connect.connectors.mysql.settings",
    ),
)
