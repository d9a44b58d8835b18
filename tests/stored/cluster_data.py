"""Fills a cluster with every kind of data and archives it: cluster_data raft|zookeeper|node COMMIT

`contents.json` in the archive is what the release itself read back before it stopped.
"""

import json
import os
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from barnabas import admin as api
from barnabas import testing
from barnabas.sync import Admin, Consumer, Producer
from tests.stored.archives import NEVER_EXPIRE, pack
from tests.support.waiting import eventually

SECURED = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS;User:node;User:root",
}
TOPICS = {
    "orders": (3, {"max.message.bytes": "500000", "segment.ms": "100"}),
    "prices": (
        1,
        {
            "cleanup.policy": "compact",
            "segment.ms": "100",
            "min.cleanable.dirty.ratio": "0.01",
            "delete.retention.ms": str(10**14),
        },
    ),
    "payments": (2, {}),
}
PARTITIONS = [(topic, n) for topic, (count, _) in TOPICS.items() for n in range(count)]
GROUPS = ["classic", "consumer", "transactional"]
TRANSACTIONS = ["committed", "aborted", "open"]
PAYMENTS = [("payments", 0), ("payments", 1)]


def records(client, partitions, isolation="read_uncommitted"):
    """Every record of `partitions`, as JSON."""
    with Admin(**client) as admin:
        latest = dict.fromkeys(partitions, api.OffsetSpec.LATEST)
        ends = admin.list_offsets(latest, read_committed=isolation == "read_committed")
    found = []
    with Consumer(**client, isolation_level=isolation, auto_offset_reset="earliest") as consumer:
        consumer.assign(partitions)

        def complete():
            found.extend(consumer.get_many(1000, timeout_ms=50))
            reached = {(event.topic, event.partition): event.offset + 1 for event in found}
            return all(reached.get(name, 0) >= end.offset for name, end in ends.items())

        eventually(complete)
    return sorted(
        [*event[:4], repr(event.key), repr(event.value), repr([*map(tuple, event.headers)])]
        for event in found
    )


def contents(client, secured):
    """All that clients can see of the cluster, as JSON."""
    found = {"records": records(client, PARTITIONS)}
    found["committed records"] = records(client, PAYMENTS, "read_committed")
    with Admin(**client) as admin:
        found["cluster"] = admin.describe_cluster().cluster_id
        found["topics"] = {
            name: [topic.id.hex(), [each.replicas for each in topic.partitions]]
            for name, topic in admin.describe_topics(sorted(admin.list_topics())).items()
        }
        resources = [api.ConfigResource(api.ResourceType.TOPIC, name) for name in TOPICS]
        found["configs"] = {
            resource.name: {k: e.value for k, e in entries.items() if "DYNAMIC" in e.source.name}
            for resource, entries in admin.describe_configs(resources).items()
        }
        found["offsets"] = {
            group: sorted([*name, *at] for name, at in offsets.items())
            for group, offsets in admin.list_consumer_group_offsets(GROUPS).items()
        }
        found["groups"] = {name: each.kind for name, each in admin.list_groups().items()}
        found["transactions"] = {
            name: [each.state, each.producer_id, each.producer_epoch]
            for name, each in admin.describe_transactions(TRANSACTIONS).items()
        }
        found["quotas"] = sorted(
            [sorted(each.entity.items()), sorted(each.values.items())]
            for each in admin.describe_client_quotas()
        )
        if secured:
            found["acls"] = sorted(
                [each.name, each.principal, each.host, each.operation.name, each.permission.name]
                for each in admin.describe_acls()
            )
            found["users"] = sorted(admin.describe_user_scram_credentials())
    return json.loads(json.dumps(found))


def _administer(admin, secured):
    admin.create_topics([api.NewTopic(k, n, configs=own) for k, (n, own) in TOPICS.items()])
    admin.create_topics([api.NewTopic("deleted", 1)])
    admin.delete_topics(["deleted"])
    admin.alter_client_quotas(
        [
            api.QuotaAlteration({"user": "alice"}, {"producer_byte_rate": 5e6}),
            api.QuotaAlteration({"client-id": "reports"}, {"consumer_byte_rate": 7e6}),
        ]
    )
    if secured:
        users = {"root": "root-secret", "alice": "alice-secret"}
        admin.alter_user_scram_credentials(users)
        topic, write = api.AclResourceType.TOPIC, api.Operation.WRITE
        admin.create_acls(
            [
                api.AclBinding(topic, "*", "User:alice", write),
                api.AclBinding(topic, "prices", "User:alice", write, api.Permission.DENY),
            ]
        )


def _produce(client):
    for turn, codec in enumerate(["none", "gzip", "snappy", "lz4", "zstd"]):
        with Producer(**client, compression_type=codec) as producer:
            for n in range(12):
                value, headers = f"größe {turn} {n}".encode(), [("turn", b"%d" % turn)]
                producer.send("orders", value, key=b"%d" % n, partition=n % 3, headers=headers)
                producer.send("prices", None if n == turn else value, key=b"%d" % n)
        time.sleep(0.3)
    with Producer(**client) as producer:
        producer.send("prices", b"in the active segment", key=b"last")
    eventually(lambda: len(records(client, [("prices", 0)])) == 13)
    time.sleep(3)  # the other replicas compact, too


def _transact(client, stack):
    """The transaction "open" stays open, with offsets of its own."""
    plain = stack.enter_context(Producer(**client))
    for number, name in enumerate(TRANSACTIONS, 1):
        producer = stack.enter_context(Producer(**client, transactional_id=name))
        producer.init_transactions()
        producer.begin_transaction()
        for partition in range(2):
            producer.send("payments", name.encode(), partition=partition)
        producer.send_offsets_to_transaction({("orders", 0): 10 + number}, "transactional")
        producer.flush()
        if name == "committed":
            producer.commit_transaction()
        elif name == "aborted":
            producer.abort_transaction()
        time.sleep(1)  # the markers come first
        for partition in range(2):
            plain.send("payments", b"after " + name.encode(), partition=partition)
        plain.flush()


def fill(client, secured):
    """Returns the producers that are still open."""
    with Admin(**client) as admin:
        _administer(admin, secured)
        _produce(client)
        admin.delete_records({("orders", 2): 5})
        for protocol in GROUPS[:2]:
            own = {"group_id": protocol, "group_protocol": protocol}
            with Consumer("orders", **client, **own, auto_offset_reset="earliest") as consumer:
                eventually(lambda consumer=consumer: consumer.get_many(1))
            offsets = {("orders", n): api.OffsetAndMetadata(17 + n, f"é {n}") for n in range(3)}
            admin.alter_consumer_group_offsets(protocol, offsets)
    stack = ExitStack()
    _transact(client, stack)
    return stack


def write(kind, commit):
    directory = Path(tempfile.mkdtemp())
    secured = kind != "node"
    config = {**NEVER_EXPIRE, "log.cleaner.backoff.ms": 100, **(SECURED if secured else {})}
    if kind == "zookeeper":
        from tests.interop.zookeeper.servers import Ensemble

        ensemble = Ensemble(directory)
        config["zookeeper.connect"] = f"{ensemble.address}/kafka"
    with ensemble if kind == "zookeeper" else ExitStack():
        running = (testing.Cluster if secured else testing.Broker)(
            config=config, directory=directory / "nodes"
        )
        running.start()
        client = {"bootstrap_servers": running.bootstrap_servers}
        _open = fill(client, secured)
        (directory / "contents.json").write_text(json.dumps(contents(client, secured), indent=1))
        # A killed node leaves its journal to be replayed.
        if kind == "node":
            running.stop(clean=False)
        else:
            if kind == "raft":
                running.kill(3)
            running.close()
    for path in directory.glob("zookeeper-1/*"):
        if path.is_file():  # its config and its output
            path.unlink()
    pack(directory, f"{kind}-{commit}")
    os._exit(0)  # closing the producers would wait for the cluster


if __name__ == "__main__":
    write(*sys.argv[1:])
