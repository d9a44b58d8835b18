"""MySQL and MariaDB with a binary log, as processes on loopback, and a database to capture."""

import os
import signal

import pymysql

from barnabas.connect.testing import SourceHarness
from tests.interop import outside
from tests.interop.connect.databases import Server
from tests.interop.kafka import HOST
from tests.support.waiting import eventually

IN_MEMORY = {"schema.history.internal": "io.debezium.relational.history.MemorySchemaHistory"}
"""For Debezium, which needs a history."""
LOG = ("--log-bin=log", "--binlog-format=ROW", "--binlog-row-metadata=FULL", "--server-id=1")


class _Logging(Server):
    """Its time zone is not UTC. `options` replace the usual ones."""

    first = "information_schema"

    def __init__(self, *options):
        self.options = options

    def _options(self):
        places = (f"--{name}={self.folder}/{name}" for name in ("socket", "pid-file"))
        network = (f"--bind-address={HOST}", f"--port={self.port}", "--skip-name-resolve")
        return (
            f"--datadir={self.folder}/data",
            # A starting server deletes the temporary tables in this folder, which crashes their owner.
            f"--tmpdir={self.folder}",
            *places,
            *network,
            *LOG,
            "--default-time-zone=+09:00",
        )

    def connect(self, database=None):
        login = {"host": HOST, "port": self.port, "user": "root", "database": database}
        return pymysql.connect(**login, autocommit=True, ssl_disabled=True)

    def run(self, *statements, database=None):
        """In one session; the rows of the last."""
        with self.connect(database) as connection, connection.cursor() as cursor:
            for statement in statements or ["DO 0"]:
                cursor.execute(statement)
            return list(cursor.fetchall())

    @property
    def has_vectors(self):
        """MySQL 9 has them, and tagged GTIDs."""
        return self.run("SELECT VERSION()")[0][0].startswith("9.")

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        self.process.wait()

    def create(self, name):
        self.run(f"CREATE DATABASE {name} CHARACTER SET utf8mb4")

    def url(self, database):
        return f"jdbc:mysql://{HOST}:{self.port}/{database}?user=root&sslMode=disabled"

    def capture(self, database, **more):
        """The config of a connector that captures a database."""
        return {
            "connector.class": self.connector,
            "database.hostname": HOST,
            "database.port": str(self.port),
            "database.user": "root",
            "database.server.id": "5400",
            "database.include.list": database,
            "topic.prefix": database,
            **{key.replace("_", "."): value for key, value in more.items()},
        }


class MySql(_Logging):
    """conda-forge's, or the program that BARNABAS_MYSQLD names."""

    connector = "io.debezium.connector.mysql.MySqlConnector"
    small = (
        "--loose-innodb-redo-log-capacity=32M",
        "--innodb-doublewrite=OFF",
        "--performance-schema=OFF",
    )

    def initialise(self):
        self.program = os.environ.get("BARNABAS_MYSQLD") or outside.MYSQL.need() / "bin/mysqld"
        data = f"--datadir={self.folder}/data"
        return [self.program, "--no-defaults", "--initialize-insecure", data, *self.small]

    def command(self):
        own = ("--mysqlx=OFF", "--gtid-mode=ON", "--enforce-gtid-consistency=ON", *self.small)
        first = self.folder / "first.sql"
        first.write_text(
            "SET sql_log_bin = 0;\nCREATE USER IF NOT EXISTS root;\n"
            "GRANT ALL ON *.* TO root WITH GRANT OPTION;\n"
        )
        own += (f"--init-file={first}",)
        return [self.program, "--no-defaults", *self._options(), *own, *self.options]


class MariaDb(_Logging):
    connector = "io.debezium.connector.mariadb.MariaDbConnector"
    small = ("--innodb-log-file-size=8M",)

    def initialise(self):
        outside.MARIADB.need()
        options = ("--auth-root-authentication-method=normal", "--skip-test-db", *self.small)
        options += (f"--tmpdir={self.folder}",)
        return ["mariadb-install-db", "--no-defaults", f"--datadir={self.folder}/data", *options]

    def command(self):
        return ["/usr/sbin/mariadbd", "--no-defaults", *self._options(), *self.small, *self.options]


class Database:
    """A new database. Its name is also its topics' prefix."""

    def __init__(self, server):
        self.server, self.name = server, server.database()
        self.is_mariadb = isinstance(server, MariaDb)

    def run(self, *statements):
        return self.server.run(*statements, database=self.name)

    def capture(self, offsets=(), **more):
        quiet = {"include_schema_changes": "false", "snapshot_on_schema_change": "false"}
        config = self.server.capture(self.name, **(quiet | more))
        source = SourceHarness(config.pop("connector.class"), config)
        source.offsets = offsets
        return source

    def read(self, source):
        """All events up to this moment."""
        records, end = source.read(), source.task._server.status().place
        eventually(lambda: records.extend(source.read()) or source.task._progress.place >= end)
        return records + source.read()
