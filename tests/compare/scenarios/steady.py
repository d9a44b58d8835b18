"""Streams with default settings under steady traffic, where a reader that gathers could do harm."""

import time
from contextlib import contextmanager

from barnabas.admin import NewTopic
from barnabas.streams import KafkaStreams, StreamsBuilder
from barnabas.sync import Admin, Consumer, Producer
from barnabas.testing import Broker, Cluster
from tests.compare.processes import SMALL
from tests.compare.scenarios.switching import Tunnel
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S

RECORDS = 80


@contextmanager
def _running(builder, servers):
    """Start the topology, and yield a producer and a reader of the topic `out`."""
    client = {"bootstrap_servers": servers}
    with (
        KafkaStreams(builder.build(), **client, application_id="steady"),
        Producer(**client, linger_ms=0) as producer,
        Consumer(**client, auto_offset_reset="earliest") as consumer,
    ):
        consumer.assign({("out", 0): 0})
        yield producer, consumer


def _next_key(consumer):
    return consumer.get_many(1, timeout_ms=PATIENCE_S * 1000)[0].key


def join_across_nodes(seen, _chance):
    """Each record follows the update of its row, but comes from a node that Streams reaches later."""
    builder = StreamsBuilder()
    builder.stream("in").left_join(builder.table("table"), lambda _, row: row or b"no row").to(
        "out"
    )
    with Cluster(1, SMALL) as cluster:
        port = free_port()
        tunnel = Tunnel(port, slow=b"steady")
        cluster.add_broker(
            {
                "listeners": f"PLAINTEXT://127.0.0.1:{port}",
                "advertised.listeners": f"PLAINTEXT://{tunnel.address}",
            }
        )
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            places = {"table": 1, "in": 2, "out": 1}
            admin.create_topics([NewTopic(t, assignments={0: [n]}) for t, n in places.items()])
        with _running(builder, cluster.bootstrap_servers) as (producer, consumer):
            producer.send("in", b"x", key=b"first")
            _next_key(consumer)
            for number in range(RECORDS):
                for topic in ("table", "in"):
                    producer.send(topic, b"x", key=b"%d" % number).result()
                time.sleep(0.005)
            joined = []
            while len(joined) < RECORDS:
                joined += consumer.get_many(timeout_ms=PATIENCE_S * 1000)
    # On a busy machine, any release may read a row after the record that looks it up.
    seen.count("records without their row", sum(each.value != b"x" for each in joined), noise=4)
    seen.checked("records", len(joined), right=RECORDS)


def requests_and_replies(seen, _chance):
    """A caller sends its next record when it has the reply to its last."""
    builder = StreamsBuilder()
    builder.stream("in").to("out")
    with Broker(SMALL) as broker:
        for topic in ("in", "out"):
            broker.create_topic(topic)
        with _running(builder, broker.bootstrap_servers) as (producer, consumer):
            keys, waits = [b"%d" % number for number in range(RECORDS)], []
            for key in keys:
                began = time.monotonic()
                producer.send("in", b"x", key=key)
                assert _next_key(consumer) == key
                waits.append(time.monotonic() - began)
    seen.count("median wait in ms", round(1000 * sorted(waits)[RECORDS // 2]), noise=20)
    seen.checked("replies", len(waits), right=RECORDS)
