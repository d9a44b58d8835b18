"""The settings of configs that people have posted for Debezium, with our own server and names."""

import pytest

from barnabas.connect import ConfigError, ConnectError
from barnabas.connect.testing import SourceHarness
from tests.interop.mysql.servers import Database, MariaDb, MySql

pytestmark = [pytest.mark.interop, pytest.mark.release]

OLD = """database.server.name=DB database.history.kafka.bootstrap.servers=127.0.0.1:1
    database.history.kafka.topic=history"""
NEW = """topic.prefix=DB schema.history.internal.kafka.bootstrap.servers=127.0.0.1:1
    schema.history.internal.kafka.topic=history"""
LISTS = "database.include.list=DB table.include.list=DB.t,DB.u"
POSTED = {
    MySql: (
        "topic.prefix=DB database.server.id=1 table.include.list=DB.t",
        f"{OLD} {LISTS} tasks.max=1 include.delete=true",
        f"{OLD} include.schema.changes=true",
        f"""{OLD} database.allowPublicKeyRetrieval=true database.include.list=DB transforms=u
            time.precision.mode=connect include.schema.changes=false
            transforms.u.type=io.debezium.transforms.ExtractNewRecordState
            transforms.u.drop.tombstones=false transforms.u.delete.handling.mode=rewrite""",
        f"{NEW} {LISTS} database.dbname=DB",
        f"""database.server.name=DB {LISTS} snapshot.mode=initial snapshot.locking.mode=none
            database.history=io.debezium.relational.history.FileDatabaseHistory
            database.history.file.filename=history.dat include.schema.changes=true""",
        f"{NEW} time.precision.mode=adaptive_time_microseconds include.schema.changes=true",
        f"{NEW} database.server.name=other database.whitelist=DB table.include.list=DB.t",
        f"{NEW} database.server.id=1 database.include.list=DB tasks.max=1",
        f"""{NEW} database.allowPublicKeyRetrieval=true snapshot.mode=when_needed
            snapshot.locking.mode=none offset.flush.interval.ms=5000""",
    ),
    MariaDb: (
        """topic.prefix=DB schema.history.internal.file.filename=history.dat
            schema.history.internal=io.debezium.storage.file.history.FileSchemaHistory""",
        f"{NEW} database.ssl.mode=disabled table.include.list=DB.t",
        f"{NEW} {LISTS} snapshot.mode=initial include.schema.changes=true",
        f"{NEW} database.ssl.mode=required database.include.list=DB,x table.include.list=.*\\.t",
        f"""{NEW} database.include.list=DB database.sslrootcert=FOLDER/ca.pem connect.keep.alive=true
            database.ssl.mode=disabled topic.creation.default.replication.factor=-1
            topic.creation.default.partitions=-1 topic.creation.default.delete.retention.ms=259200000""",
        f"topic.prefix=DB {LISTS} database.server.id=1 snapshot.mode=initial",
        f"{NEW} tasks.max=1 database.include.list=DB",
        f"topic.prefix=DB {LISTS} schema.history.internal.kafka.topic=history",
        f"topic.prefix=DB {LISTS} database.server.id=8601",
        f"{NEW} {LISTS} include.schema.changes=true gtid.source.includes=1-1-1,2-2-1",
    ),
}


@pytest.fixture(scope="module")
def servers():
    """MariaDB 10 makes no certificate of its own, so it gets MySQL's."""
    with MySql() as mysql:
        files = (f"--ssl-{part}={mysql.folder}/data/server-{part}.pem" for part in ("cert", "key"))
        with MariaDb(*files) as mariadb:
            yield {MySql: mysql, MariaDb: mariadb}


@pytest.mark.parametrize("number", range(10))
@pytest.mark.parametrize("kind", POSTED)
def test_a_posted_config_captures_a_snapshot_and_a_change(servers, kind, number, tmp_path):
    db = Database(servers[kind])
    db.run("CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1)")
    text = POSTED[kind][number].replace("DB", db.name).replace("FOLDER", str(tmp_path))
    config = db.server.capture(db.name)
    del config["topic.prefix"], config["database.include.list"]
    config |= dict(each.split("=", 1) for each in text.split())
    for name in config.keys() & {"gtid.source.includes", "include.delete"}:
        with pytest.raises(ConfigError, match=name):
            SourceHarness(kind.connector, config)
        del config[name]
    with SourceHarness(kind.connector, config) as source:
        records = db.read(source)
        db.run("INSERT INTO t VALUES (2)")
        records += db.read(source)
    assert [r.key["id"] for r in records if r.topic == f"{db.name}.{db.name}.t"] == [1, 2]


def test_a_truststore_decides_which_server_is_trusted(servers):
    db, data = Database(servers[MySql]), servers[MySql].folder / "data"
    with db.capture(
        database_ssl_mode="verify_ca", database_ssl_truststore=data / "ca.pem"
    ) as source:
        assert db.read(source) == []
    untrusting = db.capture(
        database_ssl_mode="verify_ca", database_ssl_truststore=data / "client-cert.pem"
    )
    with pytest.raises(ConnectError, match=r"refuses.*CERTIFICATE"), untrusting:
        pass
