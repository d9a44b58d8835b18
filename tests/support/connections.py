"""A library that keeps its connection in a context variable."""

import asyncio
import sqlite3
from contextlib import closing, contextmanager
from contextvars import ContextVar

from barnabas import Reject


class Connection:
    is_busy = False

    def close(self):
        """Do nothing."""


class Library:
    def __init__(self):
        self.current, self.opened = ContextVar("connection", default=None), []

    def query(self, *_):
        if self.current.get() is None:
            self.current.set(Connection())
            self.opened.append(self.current.get())

    async def query_later(self, *_):
        self.query()
        connection = self.current.get()
        assert not connection.is_busy
        connection.is_busy = True
        await asyncio.sleep(0)
        connection.is_busy = False


class Pool:
    """Lends SQLite connections as psycopg's pool does, and notes each rollback or close from outside."""

    def __init__(self, path):
        self.path, self.calls, self.current = path, [], ContextVar("ledger", default=None)
        calls = self.calls

        class Watched(sqlite3.Connection):
            def rollback(self):
                calls.append("rollback")

            def close(self):
                calls.append("close")

        self._open = lambda: sqlite3.connect(
            path, timeout=0, factory=Watched, check_same_thread=False
        )
        self._idle, self._all = [], []
        with closing(sqlite3.connect(path)) as db:
            db.execute("CREATE TABLE t (n)")

    @contextmanager
    def connection(self):
        if not self._idle:
            self._all.append(self._open())
        db = self._idle.pop() if self._idle else self._all[-1]
        try:
            with db:
                yield db
        finally:
            self._idle.append(db)

    def add(self, number, *, resets):
        """Write a number, and fail for every fifth. With `resets`, follow the warning's advice."""
        with self.connection() as db:
            token = self.current.set(db)
            try:
                self.current.get().execute("INSERT INTO t VALUES (?)", (number,))
                if number % 5 == 0:
                    raise Reject("declined")
            finally:
                if resets:
                    self.current.reset(token)

    def check(self, log, *, resets):
        for db in self._all:
            sqlite3.Connection.close(db)
        with closing(sqlite3.connect(self.path)) as db:
            assert sorted(db.execute("SELECT n FROM t")) == [(n,) for n in range(20) if n % 5]
        assert self.calls == []
        assert log.count("the Watched in the context variable 'ledger' is forgotten") == (
            not resets
        )
