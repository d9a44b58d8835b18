"""A blocking producer goes to a child process as an argument, and takes only its settings along."""

import pickle
import subprocess
import sys

import pytest

from barnabas.sync import Consumer, Producer

PROGRAM = """
import multiprocessing, sys
from barnabas.serialization import Json, String
from barnabas.sync import Producer

address, method = sys.argv[1:]
serializers = {"key_serializer": String(), "value_serializer": Json()}
with Producer(bootstrap_servers=address, linger_ms=60_000, **serializers) as producer:
    producer.send(method, 1, key="parent")
    child = multiprocessing.get_context(method).Process(
        target=Producer.send, args=[producer, method, 2], kwargs={"key": "child"}
    )
    child.start()
    child.join()
sys.exit(child.exitcode)
"""


def stored(served, topic):
    with Consumer(bootstrap_servers=served.bootstrap_servers) as consumer:
        consumer.assign({(topic, 0): 0})
        return [(each.key, each.value) for each in consumer.events(until_end=True)]


def lingering(served, **options):
    return Producer(bootstrap_servers=served.bootstrap_servers, linger_ms=60_000, **options)


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize("method", ["forkserver", "spawn"])
def test_a_child_delivers_its_own_records_when_it_ends(served, method):
    served.create_topic(method)
    subprocess.run([sys.executable, "-c", PROGRAM, served.bootstrap_servers, method], check=True)
    assert stored(served, method) == [(b"child", b"2"), (b"parent", b"1")]


def test_a_copy_is_closed_only_if_the_producer_was(served):
    with lingering(served) as producer:
        pickle.loads(pickle.dumps(producer)).close()
        producer.flush()
    with pytest.raises(RuntimeError, match="closed"):
        pickle.loads(pickle.dumps(producer)).flush()


def test_a_serializer_that_cannot_be_pickled_is_refused_with_the_remedy(served):
    with (
        lingering(served, value_serializer=lambda text: text.encode()) as producer,
        pytest.raises(TypeError, match=r"lambda.*create the producer in the child"),
    ):
        pickle.dumps(producer)
