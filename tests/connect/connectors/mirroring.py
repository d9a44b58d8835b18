"""One scenario of MirrorMaker 2, for any two clusters."""

import struct

from barnabas import admin
from barnabas.sync import Admin, Producer
from tests.connect.workers import LocalWorker, read_topic
from tests.support.topics import create_topics
from tests.support.waiting import eventually

MIRROR = "org.apache.kafka.connect.mirror.Mirror"


def check_mirroring(source, target, folder):
    config = {
        "source.cluster.alias": "A",
        "target.cluster.alias": "B",
        "source.cluster.bootstrap.servers": source,
        "target.cluster.bootstrap.servers": target,
        "topics": "orders.*,B.back",
        "refresh.topics.interval.seconds": "1",
        "emit.checkpoints.interval.seconds": "1",
        "sync.group.offsets.enabled": "true",
        "sync.group.offsets.interval.seconds": "1",
    }
    settings = {"offset.storage.file.filename": folder / "offsets"}
    with (
        Admin(bootstrap_servers=source) as a,
        Admin(bootstrap_servers=target) as b,
        Producer(bootstrap_servers=source) as producer,
    ):
        configs = {"retention.ms": "-1", "min.insync.replicas": "1"}
        create_topics(
            source, [admin.NewTopic(name, 2, 1, configs) for name in ("orders", "B.back", "x")]
        )
        for n in range(30):
            more = {"key": b"k%d" % n, "timestamp_ms": 1000 + n, "headers": [("h", b"\xff")]}
            producer.send("orders", b"\x00%d" % n if n != 20 else None, partition=1, **more)
        producer.flush()
        a.delete_records({("orders", 1): 10})  # so that the copy's offsets differ
        a.alter_consumer_group_offsets("done", {("orders", 1): 30})
        a.alter_consumer_group_offsets("behind", {("orders", 1): 25})

        def committed(group):
            at = b.list_consumer_group_offsets([group])[group].get(("A.orders", 1))
            return at and at.offset

        with LocalWorker(target, settings) as worker:
            for kind in ("Source", "Checkpoint", "Heartbeat"):
                tasks = {"tasks.max": "2"} if kind == "Source" else {}
                worker.create(
                    kind, {"connector.class": f"{MIRROR}{kind}Connector", **config, **tasks}
                )
                worker.wait_for(kind, *["RUNNING"] * (1 + len(tasks)))
            assert shown(read_topic(target, "A.orders", 20)) == shown(
                read_topic(source, "orders", 20)
            )
            eventually(lambda: committed("done") == 20)
            assert 0 <= committed("behind") <= 15
            beat = read_topic(target, "heartbeats", 1)[0]
            assert (beat.key, beat.value[:2], len(beat.value)) == (b"\0\1A\0\1B", b"\0\0", 10)
            last = b"\0\4done\0\x08A.orders\0\0\0\1", struct.pack(">hqqh", 0, 30, 20, 0)
            eventually(
                lambda: (
                    last
                    in [(e.key, e.value) for e in read_topic(target, "A.checkpoints.internal", 1)]
                )
            )
            a.create_partitions({"orders": 3})
            with Producer(bootstrap_servers=source) as fresh:
                eventually(lambda: fresh.partitions_for("orders") == 3)
                fresh.send("orders", b"new partition", partition=2).result()
            eventually(lambda: len(worker.offsets("Source")) == 2)
        producer.send("orders", b"while stopped", partition=1).result()
        with LocalWorker(target, settings) as worker:
            worker.create("Source", {"connector.class": f"{MIRROR}SourceConnector", **config})
            assert shown(read_topic(target, "A.orders", 22)) == shown(
                read_topic(source, "orders", 22)
            )
        assert own_configs(b, "A.orders") == {"retention.ms": "-1"}
        assert not {"A.x", "A.B.back"} & set(b.list_topics())


def shown(events):
    ordered = sorted(events, key=lambda event: (event.partition, event.offset))
    return [(e.partition, e.key, e.value, e.timestamp, list(e.headers)) for e in ordered]


def own_configs(client, topic):
    resource = admin.ConfigResource(admin.ResourceType.TOPIC, topic)
    entries = client.describe_configs([resource])[resource].values()
    return {e.name: e.value for e in entries if e.source == admin.ConfigSource.DYNAMIC_TOPIC_CONFIG}
