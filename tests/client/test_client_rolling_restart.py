"""The client sees no error while the nodes of a cluster are restarted one after the other."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from barnabas.sync import Consumer, Producer
from barnabas.testing import Cluster
from tests.support.waiting import attempts

pytestmark = pytest.mark.slow


def roll(cluster, clean):
    for node in list(cluster.running):
        cluster.restart(node, clean=clean)
        cluster.wait_until_in_sync()


@pytest.mark.parametrize(
    ("protocol", "clean"),
    [
        ("classic", True),
        ("consumer", True),
        ("classic", False),
    ],
)
def test_every_record_is_read_once_and_in_order(protocol, clean):
    with Cluster() as cluster, ThreadPoolExecutor(1) as operator:
        cluster.create_topic("t", 3)
        servers = {"bootstrap_servers": cluster.bootstrap_servers}
        group = {"group_id": "g", "group_protocol": protocol, "auto_offset_reset": "earliest"}
        with (
            Producer(**servers) as plain,
            Producer(transactional_id="x", **servers) as producer,
            Consumer("t", isolation_level="read_committed", **group, **servers) as consumer,
        ):
            producer.init_transactions()
            read, sent, rolling = [[], [], []], 0, None

            def poll():
                for event in consumer.get_many(timeout_ms=200):
                    read[event.partition].append(int(event.value))
                consumer.commit()

            while rolling is None or not rolling.done():
                plain.send("t", b"%d" % sent, partition=0)
                with producer.transaction():
                    for partition in (1, 2):
                        producer.send("t", b"%d" % sent, partition=partition)
                sent += 1
                poll()
                time.sleep(0.05)
                if rolling is None and all(read):
                    rolling = operator.submit(roll, cluster, clean)
            rolling.result()
            plain.flush()
            for _ in attempts(lambda: f"{sent} records: {[len(each) for each in read]}", pause=0):
                if min(map(len, read)) >= sent:
                    break
                poll()
    assert read == [list(range(sent))] * 3
