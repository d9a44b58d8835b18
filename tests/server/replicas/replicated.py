"""Helpers for tests of replication on `barnabas.testing.Cluster`."""

import threading
from contextlib import contextmanager

from barnabas.admin import AlterOp, ConfigChange, ConfigResource
from barnabas.server.log.read import read
from barnabas.sync import Admin, Consumer, Producer
from tests.support.waiting import PATIENCE_S, eventually


def inside(cluster, node_id, look):
    """What `look(broker)` returns on a node's own loop."""

    async def work(node):
        return look(node.broker)

    return cluster.node(node_id)._call(work)


def hosted(cluster, node_id, topic, look, partition=0):
    """What `look` says of a node's open replica; None if it has none."""

    def find(broker):
        found = broker.partitions.opened(topic, partition)
        return None if found is None else look(found)

    return inside(cluster, node_id, find)


def admin(cluster):
    return Admin(bootstrap_servers=cluster.bootstrap_servers)


def configure(cluster, resource: ConfigResource, **configs):
    changes = [
        ConfigChange(name.replace("_", "."), AlterOp.SET, str(value))
        for name, value in configs.items()
    ]
    with admin(cluster) as client:
        client.incremental_alter_configs({resource: changes})


def produce(cluster, topic, values, *, one_by_one=False, key=None, **settings):
    settings.setdefault("bootstrap_servers", cluster.bootstrap_servers)
    with Producer(**settings) as producer:
        for value in values:
            producer.send(topic, value, key=key, partition=0)
            if one_by_one:
                producer.flush()


def consume(cluster, topic, count, **settings):
    """The first `count` values of partition 0."""
    found = []
    with Consumer(
        bootstrap_servers=cluster.bootstrap_servers, auto_offset_reset="earliest", **settings
    ) as consumer:
        consumer.assign([(topic, 0)])

        def enough():
            found.extend(event.value for event in consumer.get_many(timeout_ms=100))
            return len(found) >= count

        eventually(enough)
    return found


def numbered(prefix, count, size=0):
    return [f"{prefix}-{number}".encode().ljust(size) for number in range(count)]


def _stored(replica):
    log, data = replica.log, b""
    if not log.access.serves:
        return None
    for base, end in zip(log.bases, [*log.bases[1:], log.written_offset], strict=True):
        if end > log.log_start_offset:
            found = read(log, max(base, log.log_start_offset), 1 << 30, end, at_least_one=True)
            data += getattr(found, "data", b"not in memory")
    return log.log_start_offset, log.end_offset, log.high_watermark, log.epochs.latest >= 0, data


def wait_identical(cluster, topic, nodes=None):
    """Wait until the replicas of partition 0 have the same ends and the same bytes."""

    def same():
        copies = {
            hosted(cluster, each, topic, _stored) for each in nodes or cluster.replicas(topic)
        }
        return len(copies) == 1 and None not in copies

    eventually(same)


@contextmanager
def load(cluster, topic, **settings):
    """A producer that writes to partition 0 meanwhile; yields what has been acknowledged."""
    acked, over, errors = [], threading.Event(), []

    def work():
        try:
            with Producer(bootstrap_servers=cluster.bootstrap_servers, **settings) as producer:
                while not over.wait(0.01):
                    value = b"load-%d" % len(acked)
                    producer.send(topic, value, partition=0).result()
                    acked.append(value)
        except Exception as error:
            errors.append(error)

    thread = threading.Thread(target=work)
    thread.start()
    try:
        eventually(lambda: bool(acked or errors))
        yield acked
    finally:
        over.set()
        thread.join(PATIENCE_S)
    assert not errors
