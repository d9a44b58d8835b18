"""Apache Kafka has no event stores. A call says so, and leaves nothing behind."""

import pytest

from barnabas import ErrorCode, KafkaError
from barnabas.sync import Admin, EventStore
from tests.interop import outside
from tests.interop.replication.processes import REPLICATED, ProcessCluster
from tests.support.topics import create_topic

pytestmark = [pytest.mark.interop, pytest.mark.release]
ONE_REPLICA = dict.fromkeys(REPLICATED, "1")


def test_neither_a_new_topic_nor_an_old_one_is_a_store(apache_kafka):
    address = apache_kafka.address
    with Admin(bootstrap_servers=address) as admin:
        create_topic(address, "no-store-here")
        for topic in ("no-store-here", "no-new-store"):
            with pytest.raises(KafkaError, match=r"need Barnabas 0\.7 or later") as caught:
                EventStore(topic, bootstrap_servers=address)
            assert caught.value.code == ErrorCode.UNSUPPORTED_VERSION
        assert "no-new-store" not in admin.list_topics()


def test_a_store_whose_node_is_replaced_refuses_calls_until_it_is_back(tmp_path):
    outside.JAVA_CLASSES.need()
    with ProcessCluster(tmp_path, ["barnabas"], ONE_REPLICA) as cluster:
        node = cluster.node(1)
        with EventStore("accounts", bootstrap_servers=node.address) as store:
            store.append("ann", [b"1"], expected=0)
            node.stop()
            node.name = "kafka"
            cluster.start()
            for call in (
                lambda: store.append("ann", [b"2"], expected=1),
                lambda: store.read("ann"),
            ):
                with pytest.raises(KafkaError, match=f"{node.address} has no event stores"):
                    call()
            node.stop()
            node.name = "barnabas"
            cluster.start()
            assert store.append("ann", [b"2"], expected=1) == (2, 0, 1)
