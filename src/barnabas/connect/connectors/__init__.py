"""The built-in connectors. Their modules are imported when they are first used."""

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
)
