"""Clusters of real processes, ours and Apache Kafka's, and a producer that keeps them busy."""

import json
import sys
import threading
from collections import defaultdict
from collections.abc import Mapping
from contextlib import redirect_stderr, redirect_stdout
from io import BytesIO, StringIO, TextIOWrapper
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple
from uuid import uuid4

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from barnabas.cli.main import run as run_cli
from barnabas.sync import Admin
from tests.interop.kafka import CLUSTER_ID, HOST, Node, ToolError, free_port, run
from tests.support.paths import REPOSITORY
from tests.support.waiting import PATIENCE_S, eventually


class Result(NamedTuple):
    """What a command printed, and its exit code."""

    exit_code: int
    stdout: str
    stderr: str


def barnabas(*arguments: object, ok: bool | None = True) -> Result:
    """Run the command line in this process; `ok` None takes any exit code."""
    out = TextIOWrapper(BytesIO(), encoding="utf-8", write_through=True)
    with redirect_stdout(out), redirect_stderr(StringIO()) as err:
        code = run_cli([str(each) for each in arguments])
    done = Result(code, out.buffer.getvalue().decode(), err.getvalue())
    assert ok in (None, code == 0), f"{arguments}: {done}"
    return done


def quorum_of(bootstrap: str) -> dict[int, str]:
    """The role of each replica of the metadata log."""
    found = json.loads(barnabas("cluster", "quorum", "-b", bootstrap, "-o", "json").stdout)
    return {each["id"]: each["role"] for each in found["replicas"]}


def partitions_of(bootstrap: str, topic: str) -> list[tuple[int, list[int], list[int]]]:
    """Leader, replicas and sorted ISR of each partition; none while the topic is not known."""
    with Admin(bootstrap_servers=bootstrap) as admin:
        if topic not in admin.list_topics(list_internal=True):
            return []
        described = admin.describe_topics([topic])[topic]
    return [(p.leader, list(p.replicas), sorted(p.isr)) for p in described.partitions]


class Member(Node):
    """A node of ours that is started from its server.properties."""

    name = "barnabas"

    def __init__(self, root: Path, node_id: int, roles: str = "broker,controller") -> None:
        super().__init__(root / f"node-{node_id}")
        self.node_id = node_id
        self.roles = roles
        self.port = free_port()
        self.controller_address = f"{HOST}:{self.port + 1}"
        self.file = self.directory / "server.properties"

    def take_ports_of(self, other: Member) -> None:
        """Take the ports of a node whose place this one takes."""
        self.port, self.controller_address = other.port, other.controller_address

    def configure(self, settings: Mapping[str, str]) -> None:
        """Write its file; `settings` must say where the controllers are."""
        listeners = {
            "broker": f"PLAINTEXT://{self.address}",
            "controller": f"CONTROLLER://{self.controller_address}",
        }
        properties = {
            "process.roles": self.roles,
            "node.id": self.node_id,
            "listeners": ",".join(listeners[role] for role in self.roles.split(",")),
            "controller.listener.names": "CONTROLLER",
            "log.dirs": self.data,
            "offsets.topic.num.partitions": 3,
            "transaction.state.log.num.partitions": 3,
            "group.initial.rebalance.delay.ms": 0,
            **settings,
        }
        self.directory.mkdir(parents=True, exist_ok=True)
        self.file.write_text("".join(f"{name}={value}\n" for name, value in properties.items()))

    def format(self, *options: str, cluster_id: str = CLUSTER_ID) -> None:
        """Format its directory."""
        barnabas("format", "--config", self.file, "--cluster-id", cluster_id, *options)

    def command(self) -> list[str]:
        """`barnabas start`."""
        return [sys.executable, "-m", "barnabas", "start", "--config", str(self.file)]

    def wait_until_serving(self) -> None:
        """After `launch`: wait until the cluster lists this broker."""

        def listed() -> bool:
            if self.process is None or self.process.poll() is not None:
                raise ToolError(f"node {self.node_id} has ended:\n{self.log_tail()}")
            done = barnabas("cluster", "describe", "-o", "json", "-b", self.address, ok=None)
            brokers = [] if done.exit_code else json.loads(done.stdout)["brokers"]
            return self.node_id in [each["id"] for each in brokers]

        eventually(listed, f"broker {self.node_id}")

    def refusal(self) -> str:
        """Run it to its end, which must be a failure without a traceback; what it printed."""
        done = run(self.command(), check=False)
        assert done.returncode != 0
        assert "Traceback" not in done.stderr, done.stderr
        return done.stderr


class Upgradable(Member):
    """A node that runs the package in `sources`, which a test may point at a release."""

    sources = REPOSITORY / "src"

    def command(self) -> list[str]:
        """`barnabas start`, with those sources."""
        return ["env", f"PYTHONPATH={self.sources}", *super().command()]


class Load:
    """An idempotent librdkafka producer that sends numbered events until it is closed."""

    def __init__(
        self, bootstrap: str, topic: str, partitions: int, *, pipelined: bool = True
    ) -> None:
        """Turn `pipelined` off where Apache Kafka becomes a leader.

        It calls the batch behind a refused one out of order, and librdkafka then stores records
        twice (confluentinc/librdkafka#4953).
        """
        self._pipelined = pipelined
        self._bootstrap, self._topic, self._partitions = bootstrap, topic, partitions
        self._producer = Producer(
            {
                "bootstrap.servers": bootstrap,
                "enable.idempotence": True,
                "linger.ms": 5,
                "log_level": 2,
                "reconnect.backoff.max.ms": 500,
            }
        )
        self._sent = 0
        self.acknowledged = 0
        self._errors: list[KafkaError] = []
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._send, daemon=True)

    def __enter__(self) -> Load:
        self._thread.start()
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self._stop.set()
        self._thread.join()
        if kind is None:
            assert self._producer.flush(PATIENCE_S) == 0
            assert not self._errors
        else:
            self._producer.purge()

    def _send(self) -> None:
        while not self._stop.wait(0.02):
            if not self._pipelined and self._producer.flush(0.02):
                continue
            for partition in range(self._partitions):
                self._producer.produce(
                    self._topic,
                    b"%d" % self._sent,
                    partition=partition,
                    on_delivery=self._delivered,
                )
            self._sent += 1
            self._producer.poll(0)

    def _delivered(self, error: KafkaError | None, _message: object) -> None:
        if error is None:
            self.acknowledged += 1
        else:
            self._errors.append(error)

    def flows(self) -> None:
        """Wait until as many events are acknowledged as were sent so far, and some more."""
        wanted = (self._sent + 3) * self._partitions
        eventually(lambda: self.acknowledged >= wanted or self._errors, "acknowledgements")
        assert not self._errors

    def check(self, bootstrap: str | None = None) -> None:
        """Every event is there once, in its order."""
        consumer = Consumer(
            {
                "bootstrap.servers": bootstrap or self._bootstrap,
                "group.id": str(uuid4()),
                "enable.auto.commit": False,
                "enable.partition.eof": True,
                "log_level": 2,
            }
        )
        consumer.assign([TopicPartition(self._topic, n, 0) for n in range(self._partitions)])
        found: dict[int, list[int]] = defaultdict(list)
        ended: set[int] = set()
        last_error: dict[int, str] = {}

        def read() -> bool:
            for message in consumer.consume(10_000, 0.1):
                if message.error() is None:
                    found[message.partition()].append(int(message.value()))
                    continue
                last_error[message.partition()] = f"{message.error()} at {message.offset()}"
                if len(found[message.partition()]) >= self._sent:
                    ended.add(message.partition())
            return len(ended) == self._partitions

        try:
            eventually(read, "all events")
        except AssertionError as error:
            for n in range(self._partitions):
                missing = sorted(set(range(self._sent)) - set(found[n]))
                error.add_note(
                    f"partition {n}: read {len(found[n])} of {self._sent}, missing {missing[:5]} to "
                    f"{missing[-1:]}; the consumer's last error: {last_error.get(n)}"
                )
            error.add_note(f"states: {partitions_of(bootstrap or self._bootstrap, self._topic)}")
            raise
        finally:
            consumer.close()
        assert self._sent > 0
        for n in range(self._partitions):
            jumps = [(a, b) for a, b in pairwise([-1, *found[n]]) if b != a + 1]
            assert found[n] == list(range(self._sent)), f"partition {n} jumps: {jumps[:10]}"
