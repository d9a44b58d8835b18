"""Workers for tests: in a thread of this process, asked over REST; and connectors to run on them."""

import asyncio
import json
import uuid
from contextlib import AsyncExitStack

from barnabas.connect import (
    Batch,
    ConnectError,
    Setting,
    Sink,
    Source,
)
from barnabas.connect.plugins import Plugins
from barnabas.connect.rest import client
from barnabas.connect.runtime.launch import running
from barnabas.connect.runtime.worker_config import WorkerConfig
from barnabas.host.background import LoopThread
from barnabas.sync import Consumer, Producer
from tests.support.waiting import PATIENCE_S, eventually


def unique(stem):
    return f"{stem}-{uuid.uuid4().hex[:8]}"


def read_topic(address, topic, count, **settings):
    """At least `count` committed records from the beginning of a topic."""
    events = []
    settings = {"auto_offset_reset": "earliest", "isolation_level": "read_committed", **settings}
    with Consumer(topic, bootstrap_servers=address, group_id=unique("g"), **settings) as consumer:
        eventually(lambda: events.extend(consumer.get_many(10_000)) or len(events) >= count)
        events += consumer.get_many(10_000, timeout_ms=100)
    return events


def distributed(group, **more):
    """The settings of a worker of `group` that notices changes quickly."""
    return {
        "group.id": group,
        **{f"{kind}.storage.topic": f"{group}-{kind}" for kind in ("config", "offset", "status")},
        "offset.storage.partitions": "2",
        "status.storage.partitions": "1",
        "heartbeat.interval.ms": "200",
        "scheduled.rebalance.max.delay.ms": "0",
        **{key.replace("_", "."): value for key, value in more.items()},
    }


class RestApi:
    """A worker's REST API, whoever serves it."""

    url = ""

    def ask(self, method, path, body=None, headers=None):
        """Status and JSON."""
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        got = client.send(self.url, method, path, data, headers or {})
        return got.status, json.loads(got.body) if got.body else None

    def create(self, name, config):
        status, body = self.ask("PUT", f"/connectors/{name}/config", config)
        assert status in (200, 201), body

    def tasks(self, name):
        return self.ask("GET", f"/connectors/{name}/status")[1].get("tasks", [])

    def wait_for(self, name, *states):
        """The statuses of the connector's tasks, once they are in these states."""

        def look():
            tasks = self.tasks(name)
            failed = [task for task in tasks if task["state"] == "FAILED"]
            assert "FAILED" in states or not failed, failed
            return [tasks] if tuple(task["state"] for task in tasks) == states else None

        return eventually(look)[0]

    def offsets(self, name):
        return self.ask("GET", f"/connectors/{name}/offsets")[1]["offsets"]


class LocalWorker(RestApi):
    """`with LocalWorker(address, settings) as worker:`. It is distributed if it has a group.id."""

    def __init__(self, address, settings, plugins=()):
        raw = {
            "bootstrap.servers": address,
            "listeners": "http://127.0.0.1:0",
            "offset.flush.interval.ms": "100",
            "task.shutdown.graceful.timeout.ms": "60000",
            **{key: str(value) for key, value in settings.items()},
        }
        self.config = WorkerConfig(raw, distributed="group.id" in raw)
        self._plugins = Plugins(self.config.plugin_paths, [Counter, Collector, *plugins])
        self._stack = AsyncExitStack()

    def __enter__(self):
        self._thread = LoopThread("test-worker")
        try:
            started = self._stack.enter_async_context(running(self.config, self._plugins))
            self.worker = self._thread.call(started, PATIENCE_S)
        except BaseException:
            self._thread.stop()
            raise
        self.url = self.worker.url
        return self

    def __exit__(self, *_):
        if self._thread.alive:
            self._thread.call(self._stack.aclose(), PATIENCE_S)
            self._thread.call(asyncio.sleep(0))
            self._thread.stop()


class Counter(Source):
    """Each task counts from 0 to `count`, ten numbers a poll."""

    settings = (Setting("topic"), Setting("count", "int", 100), Setting("pause", "double", 0.0))
    default_converter = "StringConverter"
    exactly_once = True

    @classmethod
    def task_configs(cls, config, _context):
        return [{} for _ in range(config["tasks.max"])]

    def start(self):
        self.partition = {"task": self.context.task_id}
        self.next = (self.context.offset(self.partition) or {"next": 0})["next"]

    def poll(self):
        numbers = range(self.next, min(self.next + 10, self.config["count"]))
        if not numbers or self.context.wait(self.config["pause"]):
            return None
        self.next = numbers.stop
        values = [f"{self.context.task_id}:{number}" for number in numbers]
        position = {"source_partition": self.partition, "source_offset": {"next": self.next}}
        return Batch(self.config["topic"], values, **position)


COLLECTED = {}
"""The records that each `Collector` got, by connector name."""


class Collector(Sink):
    """Keeps what it gets. It reports the value "odd", and fails on the value "fatal"."""

    default_converter = "StringConverter"

    def put(self, batch):
        for record in batch:
            if record.value == "fatal":
                raise ConnectError("a fatal value")
            if record.value == "odd":
                self.context.report(record, ValueError("that is odd"))
            else:
                COLLECTED.setdefault(self.context.name, []).append(record)


def collected(name, count):
    """The values that a `Collector` got, once there are `count`."""
    eventually(lambda: len(COLLECTED.get(name, ())) >= count)
    return [record.value for record in COLLECTED[name]]


TOLERANT = {"errors.tolerance": "all"}


def produce(address, topic, values, **options):
    with Producer(bootstrap_servers=address) as producer:
        producer.send_many(topic, values, **options).result()
