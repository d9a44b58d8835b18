"""A scenario's database, and a proxy that counts what a client asks of it."""

import os
import re
import socket
import sys
import threading
from collections import Counter
from contextlib import contextmanager, suppress

import sqlalchemy as sa

from tests.support.waiting import eventually

_SSL_REQUEST = (80877103).to_bytes(4)


class Database:
    """`kind` is "postgres", "mysql" (MariaDB too) or "sqlite"."""

    def __init__(self, url):
        self.url = sa.make_url(url)
        self.kind = self.url.get_backend_name().replace("postgresql", "postgres")
        self.engine = sa.create_engine(url, isolation_level="AUTOCOMMIT")

    def run(self, *statements):
        """The rows of the last statement."""
        with self.engine.connect() as connection:
            for statement in statements:
                result = connection.execute(sa.text(statement.replace(":", "\\:")))
            return [tuple(row) for row in result] if result.returns_rows else None

    def jdbc_url(self, port=None):
        url, name = self.url, self.url.get_backend_name()
        if name == "sqlite":
            return f"jdbc:sqlite:{url.database}"
        plain = "sslmode=disable" if self.kind == "postgres" else "sslMode=disabled"
        return f"jdbc:{name}://{url.host}:{port or url.port}/{url.database}?user={url.username}&{plain}"

    def set_up_django(self):
        """Make this Django's default database."""
        sys.path.append(os.environ["DJANGO_FOLDER"])
        import django
        import pymysql
        from django.conf import settings

        pymysql.install_as_MySQLdb()
        url, engine = self.url, self.url.get_backend_name().replace("sqlite", "sqlite3")
        login = {"HOST": url.host, "PORT": url.port, "USER": url.username, "NAME": url.database}
        settings.configure(
            DATABASES={"default": {"ENGINE": f"django.db.backends.{engine}", **login}},
            DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
            TIME_ZONE="UTC",
        )
        django.setup()


def _postgres_statements(stream):
    """Yield each message that a client sends, and the text of the statements that it runs."""
    while (head := stream.read(8))[4:] == _SSL_REQUEST:
        yield head, b""
    yield head + stream.read(max(0, int.from_bytes(head[:4]) - 8)), b""
    while head := stream.read(5):
        body = stream.read(int.from_bytes(head[1:]) - 4)
        yield head + body, body if head[:1] in b"QE" else b""


def _mysql_statements(stream):
    while head := stream.read(4):
        body = stream.read(int.from_bytes(head[:3], "little"))
        is_query = head[3] == 0 and body[:1] in (b"\x03", b"\x17")
        yield head + body, body if is_query else b""


class Tap:
    """Stands between a client and a server. `counts` has its connections, statements and commits.

    It also counts the plans that were compiled, if PostgreSQL's auto_explain sends them as notices.
    """

    def __init__(self, database):
        self._target, self.counts = (database.url.host, database.url.port), Counter()
        self._split = _postgres_statements if database.kind == "postgres" else _mysql_statements
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self._trigger, self._is_open = None, threading.Event()
        self._is_open.set()
        threading.Thread(target=self._accept, daemon=True).start()

    @contextmanager
    def silent_from(self, word):
        """From the next statement with this word on, nothing passes until the end of the block.

        The block gets a function that waits for that statement.
        """
        self._trigger = word.encode()
        try:
            yield lambda: eventually(lambda: not self._is_open.is_set(), f"a statement with {word}")
        finally:
            self._trigger = None
            self._is_open.set()

    def _accept(self):
        while True:
            client, _ = self._listener.accept()
            server = socket.create_connection(self._target)
            self.counts["connections"] += 1
            for each in (client, server):
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for work, ends in (
                (self._requests, (client, server)),
                (self._answers, (server, client)),
            ):
                threading.Thread(target=self._pass, args=(work, *ends), daemon=True).start()

    def _pass(self, work, source, target):
        with suppress(OSError):
            for data in work(source):
                self._is_open.wait()
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def _answers(self, server):
        while data := server.recv(65_536):
            self.counts["compiled plans"] += data.count(b"\nJIT:")
            yield data

    def _requests(self, client):
        for data, text in self._split(client.makefile("rb")):
            if text:
                # The scenarios' values hold no semicolon, so each one separates two statements.
                self.counts["statements"] += 1 + len(re.findall(rb";\s*\w", text))
                self.counts["commits"] += len(re.findall(rb"(?i)(?<!\w)COMMIT\b", text))
            if self._trigger and self._trigger in text:
                self._is_open.clear()
            yield data
