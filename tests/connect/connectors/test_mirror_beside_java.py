"""MirrorMaker 2 and our worker run the same file, and ours then goes on from Java's offsets."""

import random
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from barnabas.admin import NewTopic
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.connect.connectors.mirroring import own_configs, shown
from tests.connect.workers import read_topic
from tests.interop import outside
from tests.interop.kafka import connect_command
from tests.support.topics import create_topics
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java")]

QUICK = {"group.initial.rebalance.delay.ms": 0, "offsets.topic.num.partitions": 1}
FILE = """
clusters = A, B
A.bootstrap.servers = {}
B.bootstrap.servers = {}
A.consumer.max.poll.records = 7
A.consumer.isolation.level = read_uncommitted
A->B.enabled = true
A->B.topics = orders.*
B->A.emit.heartbeats.enabled = false
B.offset.flush.interval.ms = 200
B.plugin.discovery = service_load
topics.exclude = .*private
offset-syncs.topic.location = target
offset.lag.max = 0
emit.checkpoints.interval.seconds = 1
offset.storage.partitions = 1
status.storage.partitions = 1
replication.factor = 1
"""
for _name in (
    "checkpoints.topic",
    "heartbeats.topic",
    "offset-syncs.topic",
    "offset.storage",
    "status.storage",
    "config.storage",
):
    FILE += f"{_name}.replication.factor = 1\n"
IDENTITY = "replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy"
EMPTY = "replication.policy.separator =\nsource.cluster.alias =\ntarget.cluster.alias ="


@contextmanager
def mirror(kind, path, text):
    path.write_text(text)
    command = [Path(sys.executable).with_name("barnabas"), "connect", "run", path]
    if kind == "java":
        command = connect_command(path, outside.JAVA_CONNECTORS, options=("-Xmx200m",))
        command[-2] = "org.apache.kafka.connect.mirror.MirrorMaker"
    with subprocess.Popen(command, cwd=path.parent) as process:
        try:
            yield
            process.terminate()
            process.wait(120)
        finally:
            process.kill()


def fill(address, chance):
    def data():
        return chance.choice([None, b"", chance.randbytes(9)])

    with Producer(bootstrap_servers=address, transactional_id="t") as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("orders", b"aborted", partition=0).result()
        producer.abort_transaction()
    with Producer(bootstrap_servers=address) as producer:
        for n in range(60):
            headers = [(chance.choice("hé"), data()) for _ in range(chance.randrange(3))]
            at = chance.randrange(10**12)
            producer.send(
                "orders", data(), key=data(), partition=n % 3, headers=headers, timestamp_ms=at
            )


def outcome(address, copy, checkpoints):
    def last_checkpoint():
        event = read_topic(address, checkpoints, 1)[-1]
        return event.value[10:18] == (20).to_bytes(8) and (event.key, event.value)

    with Admin(bootstrap_servers=address) as admin:
        eventually(lambda: {copy, checkpoints, "heartbeats"} <= admin.list_topics().keys())
        beat = read_topic(address, "heartbeats", 1)[0]
        return {
            "records": shown(read_topic(address, copy, 61)),
            "checkpoint": eventually(last_checkpoint),
            "heartbeat": (beat.key, beat.value[:2], len(beat.value)),
            "configs": own_configs(admin, copy),
            "topics": {
                t for t in admin.list_topics() if not t.startswith(("mm2-configs", "mm2-status"))
            },
        }


@pytest.mark.release
@pytest.mark.parametrize(
    ("more", "copy", "checkpoints"),
    [
        pytest.param(
            "replication.policy.separator = _", "A_orders", "A_checkpoints_internal", id="default"
        ),
        pytest.param(
            IDENTITY, "orders", "A.checkpoints.internal", marks=pytest.mark.release, id="identity"
        ),
        pytest.param(EMPTY, "orders", "checkpointsinternal", marks=pytest.mark.release, id="empty"),
    ],
)
def test_one_file_gives_the_same_copies(tmp_path, seed, more, copy, checkpoints):
    chance = random.Random(seed)
    with Broker(QUICK) as one, Broker(QUICK) as two, Broker(QUICK) as three:
        source, javas, ours = (each.bootstrap_servers for each in (one, two, three))
        with Admin(bootstrap_servers=source) as admin:
            configs = {"retention.ms": "-1", "min.insync.replicas": "1"}
            create_topics(
                source, [NewTopic(n, 3, 1, configs) for n in ("orders", "orders-private", "x")]
            )
            fill(source, chance)
            admin.alter_consumer_group_offsets("done", {("orders", 1): 20})
        with (
            mirror("java", tmp_path / "java.properties", FILE.format(source, javas) + more),
            mirror("ours", tmp_path / "ours.properties", FILE.format(source, ours) + more),
        ):
            assert outcome(ours, copy, checkpoints) == outcome(javas, copy, checkpoints)
            command = [sys.executable, "-m", "barnabas", "connect", "run", "java.properties"]
            rival = subprocess.run(
                command, cwd=tmp_path, capture_output=True, timeout=120, check=False
            )
            assert rival.returncode
            assert b"Stop it first" in rival.stderr
        fill(source, chance)
        with mirror("ours", tmp_path / "java.properties", FILE.format(source, javas) + more):
            copies = read_topic(javas, copy, 122)
        committed = [each for each in copies if each.value != b"aborted"]
        assert len(copies) == 122
        assert shown(committed) == shown(read_topic(source, "orders", 120))
