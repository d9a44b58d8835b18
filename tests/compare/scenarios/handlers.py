"""Handlers and Streams' steps that write to PostgreSQL through real pools, while some calls fail.

Each way to hold a connection meets each way to run a call. A job writes its number, and then fails
or commits. Unless its holder's name says otherwise, it does not clean up after a failure.
"""

import asyncio
import threading
import time
from collections import deque
from contextlib import contextmanager
from contextvars import ContextVar, copy_context
from itertools import count

import psycopg2
import sqlalchemy as sa
from psycopg2.pool import ThreadedConnectionPool
from sqlalchemy import orm

from barnabas import Reject, Retry
from barnabas.streams import KafkaStreams, StreamsBuilder, log_and_continue
from barnabas.sync import Consumer, Producer, ShareConsumer
from tests.compare.databases import Database, Tap
from tests.compare.processes import Node, command

JOBS, CONCURRENCY = 24, 3


class Holders:
    """Each public method is a context manager that gives a function to run a statement."""

    def __init__(self, db, name):
        self._tap, self._local = Tap(db), threading.local()
        self._variable = ContextVar("connection", default=None)
        url = db.url.set(
            port=self._tap.port, query={"sslmode": "disable", "application_name": name}
        )
        self._dsn = url.set(drivername="postgresql").render_as_string()
        self._engine = sa.create_engine(
            url, pool_size=CONCURRENCY + 1, max_overflow=0, pool_timeout=0.1
        )
        self._pool = ThreadedConnectionPool(0, CONCURRENCY + 1, self._dsn)
        self._idle, self._lent, self._lock = deque(), set(), threading.Lock()
        self._sessions = orm.scoped_session(orm.sessionmaker(self._engine))

    def _lasting(self, make):
        if self._variable.get() is None:
            self._variable.set(make())
        return self._variable.get()

    def _on(self, connection):
        yield connection.cursor().execute
        connection.commit()

    def block_of_an_engine(self):
        with self._engine.begin() as connection:
            yield connection.exec_driver_sql

    def variable_for_one_call(self):
        with self._engine.begin() as connection:
            token = self._variable.set(connection)
            try:
                yield self._variable.get().exec_driver_sql
            finally:
                self._variable.reset(token)

    def variable_with_a_connection(self):
        yield from self._on(self._lasting(lambda: psycopg2.connect(self._dsn)))

    def variable_with_a_connection_that_rolls_back(self):
        with self._lasting(lambda: psycopg2.connect(self._dsn)) as connection:
            yield connection.cursor().execute

    def variable_filled_from_a_pool_that_rolls_back(self):
        with self._lasting(self._pool.getconn) as connection:
            yield connection.cursor().execute

    def variable_with_a_session(self):
        session = self._lasting(lambda: orm.Session(self._engine))
        yield lambda text: session.execute(sa.text(text))
        session.commit()

    def variable_set_by_each_call(self):
        """It is never reset. Like psycopg's, this pool lends the connection that has waited longest."""
        with self._lock:
            is_new = len(self._idle) + len(self._lent) <= CONCURRENCY
            connection = psycopg2.connect(self._dsn) if is_new else self._idle.popleft()
            self._lent.add(connection)
        self._variable.set(connection)
        try:
            with connection:
                yield connection.cursor().execute
        finally:
            with self._lock:
                self._lent.remove(connection)
                self._idle.append(connection)

    def variable_set_at_the_start(self):
        """All calls share this connection."""
        yield from self._on(self._variable.get())

    def thread_local(self):
        if not hasattr(self._local, "connection"):
            self._local.connection = psycopg2.connect(self._dsn)
        yield from self._on(self._local.connection)

    def scoped_session_that_rolls_back(self):
        with self._sessions() as session, session.begin():
            yield lambda text: session.execute(sa.text(text))

    def django_atomic(self):
        from django.db import connection, transaction

        with transaction.atomic(), connection.cursor() as cursor:
            yield cursor.execute


HOLDERS = [name for name in vars(Holders) if not name.startswith("_")]
FOR_THREADS_ONLY = ("scoped_session_that_rolls_back", "django_atomic")


def consumer(node, name, call, concurrency):
    with Consumer(name, **node.client, group_id=name, auto_offset_reset="earliest") as reader:
        options = {
            "retry": Retry(attempts=2, backoff_ms=1),
            "dead_letter": f"dlq.{name}",
            "until_end": True,
        }
        reader.process(
            handler_of(call, lambda event: event.value), concurrency=concurrency, **options
        )


def queue(node, name, call, concurrency):
    command(
        node.address, f"queues create {name} --group {name} --attempts 2 --delay-ms 0"
    ).check_returncode()
    with ShareConsumer(name, **node.client, group_id=name, fetch_max_wait_ms=50) as reader:
        reader.process(
            handler_of(call, lambda job: job.value), concurrency=concurrency, until_empty=True
        )


def step(node, name, call, concurrency):
    builder = StreamsBuilder()
    options = {"concurrency": concurrency} if asyncio.iscoroutinefunction(call) else {}
    builder.stream(name).map_values(call, **options)
    settings = {"processing_exception_handler": log_and_continue, "stop_when_drained": True}
    settings |= {"steps_event_loop": "hidden", "commit_interval_ms": 50}
    settings |= {"errors_dead_letter_queue_topic_name": f"dlq.{name}"}
    KafkaStreams(builder.build(), **node.client, application_id=name, **settings).run()


def handler_of(call, value_of):
    """A handler of the same kind as `call`, which takes a record."""

    async def later(record):
        await call(value_of(record))

    return later if asyncio.iscoroutinefunction(call) else lambda record: call(value_of(record))


RUNNERS = {
    "consumer, one thread": (consumer, False, 1),
    "consumer, threads": (consumer, False, CONCURRENCY),
    "consumer, async": (consumer, True, CONCURRENCY),
    "queue, threads": (queue, False, CONCURRENCY),
    "queue, async": (queue, True, CONCURRENCY),
    "step": (step, False, 1),
    "step, async": (step, True, CONCURRENCY),
}


class Jobs:
    """The calls of one case. Each yields its pauses, so that threads and coroutines share the code."""

    def __init__(self, name, holders, holder, failing):
        self._name, self._holders, self._holder, self._failing = name, holders, holder, failing
        self.done, self.errors, self._writing, self._lingering = set(), set(), set(), set()

    def _write(self, number):
        """A failing job is quick, so it ends while its neighbours have written but not committed."""
        with contextmanager(getattr(self._holders, self._holder))() as execute:
            execute(f"INSERT INTO done VALUES ('{self._name}', {number})")
            self._writing.add(connection := self._holders._variable.get())
            yield 0.002 if number in self._failing else 0.02
            self._writing.discard(connection)
            if connection in self._lingering:
                self._lingering.discard(connection)
                yield 0.2
            if number in self._failing:
                raise Reject("declined") if number % 2 else ValueError("declined")

    def _refuse(self):
        """Fail without a write, if possible while another job uses what the variable still holds."""
        for _ in range(100):
            if (connection := self._holders._variable.get()) in self._writing:
                self._lingering.add(connection)
                break
            yield 0.001
        raise Reject("invalid")

    def _pauses(self, number):
        is_refused = number in self._failing and self._holder == "variable_set_by_each_call"
        try:
            yield from self._refuse() if is_refused else self._write(number)
        except Exception as error:
            self.errors.add(type(error).__name__)
            raise
        self.done.add(number)

    def blocking(self, value):
        for seconds in self._pauses(int(value)):
            time.sleep(seconds)

    async def awaiting(self, value):
        for seconds in self._pauses(int(value)):
            await asyncio.sleep(seconds)


def run_case(seen, chance, db, node, name, holder, runner):
    label, (run, is_async, concurrency) = f"{holder.replace('_', ' ')}/{runner}", RUNNERS[runner]
    failing = {first + chance.randrange(1, 3) for first in range(0, JOBS - 4, 4)}
    holders = Holders(db, name)
    jobs = Jobs(name, holders, holder, failing)
    node.create(name, f"dlq.{name}")
    with Producer(**node.client) as producer:
        producer.send_many(name, [b"%d" % n for n in range(JOBS)])
    if holder == "variable_set_at_the_start":
        holders._variable.set(psycopg2.connect(holders._dsn))
    with seen.logged(label), seen.attempt(label):
        run(node, name, jobs.awaiting if is_async else jobs.blocking, concurrency)
    rows = {n for (n,) in db.run(f"SELECT n FROM done WHERE name = '{name}'")}
    # Once a pool has run dry, which "other errors" records, the garbage collector decides this.
    if "TimeoutError" not in jobs.errors:
        seen.result(f"{label}/all other jobs succeed", jobs.done == set(range(JOBS)) - failing)
    seen.result(f"{label}/a finished job has lost its row", bool(jobs.done - rows))
    seen.result(f"{label}/a failed job has left a row", bool(rows - jobs.done))
    seen.result(f"{label}/other errors", sorted(jobs.errors - {"Reject", "ValueError"}))
    # A queue's dead letters are written by the node, a moment later.
    for _ in range(100):
        if is_whole := {int(e.value) for e in node.records(f"dlq.{name}")} | jobs.done == set(
            range(JOBS)
        ):
            break
        time.sleep(0.05)
    seen.result(f"{label}/each job is done or a dead letter", is_whole)
    seen.count(f"{label}/connections", holders._tap.counts["connections"], noise=concurrency)
    own = f"application_name = '{name}' AND datname = current_database()"
    db.run(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {own}")


def pools(seen, chance, url):
    db, numbers = Database(url), count()
    db.set_up_django()
    db.run("CREATE TABLE done (name text, n int)")
    with Node() as node:
        for holder in HOLDERS:
            usable = [k for k, v in RUNNERS.items() if not (v[1] and holder in FOR_THREADS_ONLY)]
            for runner in dict.fromkeys(["consumer, threads", *chance.some(usable, 2)]):
                case = seen, chance, db, node, f"jobs{next(numbers)}", holder, runner
                copy_context().run(run_case, *case)
