"""PostgreSQL and MariaDB as processes on loopback, with their data in a temporary folder."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import sqlalchemy as sa

from tests.connect.connectors.sql_checks import sql
from tests.connect.workers import unique
from tests.interop import outside
from tests.interop.kafka import HOST, _family, free_port
from tests.support.waiting import eventually

USER = "nobody" if os.getuid() == 0 else None
"""Neither server runs as root."""


class Server:
    def __enter__(self):
        self.folder, self.port = Path(tempfile.mkdtemp(prefix="barnabas-db-")), free_port()
        if USER:
            shutil.chown(self.folder, USER)
        subprocess.run(self.initialise(), check=True, capture_output=True, user=USER, cwd="/")
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()
        shutil.rmtree(self.folder, ignore_errors=True)

    def start(self):
        def answers():
            if self.process is None or self.process.poll() is not None:  # the old one's remains
                with (self.folder / "log").open("ab") as log:
                    command = self.command()
                    self.process = subprocess.Popen(
                        command, stdout=log, stderr=log, user=USER, cwd="/"
                    )
            with contextlib.suppress(sa.exc.DBAPIError):
                return sql(self.url(self.first), "SELECT 1")

        self.process = None
        eventually(answers)

    def kill(self):
        """SIGKILL for the server and its children."""
        for pid in list(_family(self.process.pid)):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.process.wait()

    def database(self):
        """The name of a new database."""
        name = unique("db").replace("-", "_")
        self.create(name)
        return name


class Postgres(Server):
    first = "postgres"

    def initialise(self):
        self.bin, self.data = Path(outside.POSTGRES.need()).parent, self.folder / "data"
        options = ("-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync")
        return [self.bin / "initdb", *options, self.data]

    def command(self):
        settings = (
            "wal_level=logical",
            "fsync=off",
            "unix_socket_directories=",
            "timezone=Asia/Tokyo",
        )
        settings += ("max_replication_slots=30", "shared_buffers=32MB")
        options = [part for each in settings for part in ("-c", each)]
        return [self.bin / "postgres", "-D", self.data, "-h", HOST, "-p", str(self.port), *options]

    def create(self, name):
        command = [self.bin / "createdb", "-h", HOST, "-p", str(self.port), "-U", "postgres", name]
        subprocess.run(command, check=True)

    def url(self, database):
        return f"jdbc:postgresql://{HOST}:{self.port}/{database}?user=postgres"

    def capture(self, database, **more):
        """The config of a connector that captures a database."""
        return {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "plugin.name": "pgoutput",
            "database.hostname": HOST,
            "database.port": str(self.port),
            "database.user": "postgres",
            "database.dbname": database,
            "topic.prefix": database,
            "slot.name": database,
            **{key.replace("_", "."): value for key, value in more.items()},
        }


class MariaDb(Server):
    """Without grant tables it needs no installation, which is slow."""

    first = "information_schema"

    def initialise(self):
        outside.MARIADB.need()
        return ["mkdir", self.folder / "data"]

    def command(self):
        places = (f"--{name}={self.folder}/{name}" for name in ("socket", "pid-file"))
        network = (f"--bind-address={HOST}", f"--port={self.port}", "--skip-grant-tables")
        quick = ("--innodb-log-file-size=8M", "--debug-no-sync")
        data = (f"--datadir={self.folder}/data", f"--tmpdir={self.folder}")
        return ["/usr/sbin/mariadbd", "--no-defaults", *data, *places, *network, *quick]

    def create(self, name):
        sql(self.url(self.first), f"CREATE DATABASE {name} CHARACTER SET utf8mb4")

    def url(self, database):
        return f"jdbc:mariadb://{HOST}:{self.port}/{database}?user=root"
