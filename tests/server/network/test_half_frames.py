"""300 half frames that promise 90 MB each: a node of ours serves on, a real Kafka does not."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.interop.kafka import HOST, BarnabasProcess, Node, ShippedKafka, answers
from tests.server.hostile.floods import HALF_FRAMES, PROMISED, try_send
from tests.server.hostile.target import MEBIBYTE, Client
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java"), pytest.mark.timeout(300)]

START = PROMISED.to_bytes(4, "big") + bytes(4_000)
WAIT_SECONDS = 60.0
TRIES = 3


@contextmanager
def half_frames(node: Node) -> Iterator[None]:
    """So many clients that have begun a large request."""
    with ExitStack() as stack:
        for _ in range(HALF_FRAMES):
            client = Client((HOST, node.port))
            stack.callback(client.close)
            try_send(client, START)
        yield


def silent(node: Node) -> bool:
    """Whether nobody is answered any more, asked several times."""
    return not any(answers(node.port, timeout=3.0) for _ in range(TRIES))


@pytest.mark.release  # runs no code of ours
def test_a_real_kafka_with_a_heap_of_one_gigabyte_stops_responding(tmp_path: Path) -> None:
    node = ShippedKafka(tmp_path)
    assert node.heap == "-Xmx1G"
    node.start()
    try:
        with half_frames(node):
            eventually(lambda: silent(node), "Kafka to stop answering")
        assert "OutOfMemoryError" in node.log_text()
    finally:
        node.kill()


def test_a_barnabas_node_keeps_responding(tmp_path: Path) -> None:
    with BarnabasProcess(tmp_path) as node:
        assert answers(node.port)
        before = node.resident_bytes()
        with half_frames(node):
            assert all(answers(node.port) for _ in range(TRIES))
            assert node.resident_bytes() - before < 32 * MEBIBYTE + HALF_FRAMES * 25_000
        assert answers(node.port)
