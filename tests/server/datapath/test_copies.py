"""A produced byte is copied once and checksummed once, in a real leader and in its follower.

The copies are counted below Python, in the C library, so no way of making one is overlooked.
The rule is for batches above `COPIED_BYTES`. Smaller ones are copied into each write and response.
"""

import os
import struct
import sys
from pathlib import Path

import pytest

from barnabas.admin import NewTopic
from barnabas.server.datapath import COMPILED
from barnabas.server.datapath.log.held import COPIED_BYTES
from barnabas.sync import Admin, Consumer, Producer
from tests.interop import outside
from tests.interop.kafka import run
from tests.interop.replication.processes import ProcessCluster
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = [
    pytest.mark.processes,
    pytest.mark.interop,
    pytest.mark.skipif(sys.platform != "linux" or not COMPILED, reason="compiled, on Linux"),
]

MARK = b"\xa7"
COUNT_CHECKSUMS = """
import ctypes
from barnabas.records import checksum

def counted(data, value=0, real=checksum.crc32c, count=ctypes.PyDLL(None).count_checksummed):
    if len(data) > 100:  # not a journal entry's header
        count(len(data))
    return real(data, value)

checksum.crc32c = counted
"""
SHAPES = {
    "small batches in the journal": (12, COPIED_BYTES),
    "large batches in the journal": (24, 15_000),
    "one log, read from its tail": (1, 20_000),
    "one log, read from its segment": (1, 600_000),
}


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    compiler, library = outside.CC.need(), tmp_path / "count.so"
    source = Path(__file__).with_name("count_copies.c")
    run([compiler, "-O1", "-fno-builtin", "-shared", "-fPIC", "-o", str(library), str(source)])
    (tmp_path / "sitecustomize.py").write_text(COUNT_CHECKSUMS)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("LD_PRELOAD", str(library))
    monkeypatch.setenv("COUNTS", str(tmp_path))
    with ProcessCluster(tmp_path, ["barnabas"] * 2) as started:
        monkeypatch.undo()
        yield started


def counts(cluster):
    files = [cluster.directory / str(node.pid) for node in cluster.nodes]
    return [struct.unpack("qq", each.read_bytes()) for each in files]


def passes(cluster, topic, partitions, size):
    """How often each node has copied, and checksummed, a byte on its way to a reader and a segment."""
    client, rounds, places = {"bootstrap_servers": cluster.address}, 30, range(partitions)
    with Admin(**client) as admin:
        admin.create_topics([NewTopic(topic, assignments={n: [1, 2] for n in places})])

    def stored(node):
        return sum(len(node.stored(topic, n)) for n in places)

    def one_round(value):
        for n in places:
            producer.send(topic, value, partition=n)
        producer.flush()
        read = []
        while len(read) < partitions:
            read += consumer.get_many(timeout_ms=int(PATIENCE_S * 1000))
        assert [record.value for record in read] == [value] * partitions

    with (
        Producer(**client) as producer,
        Consumer(**client, auto_offset_reset="earliest") as consumer,
    ):
        consumer.assign([(topic, n) for n in places])
        one_round(bytes(size))
        before = counts(cluster)
        for _ in range(rounds):
            one_round(MARK * size)
    values = rounds * partitions * size
    for node in cluster.nodes:
        eventually(
            lambda node=node: all(
                node.stored(topic, n).count(MARK) >= rounds * size for n in places
            )
        )
    batches = stored(cluster.nodes[0]) * rounds // (rounds + 1)
    return [
        ((after[0] - first[0]) / values, (after[1] - first[1]) / batches)
        for first, after in zip(before, counts(cluster), strict=True)
    ]


def test_a_byte_is_copied_once_and_checksummed_once(cluster):
    for number, (title, shape) in enumerate(SHAPES.items()):
        for copied, checksummed in passes(cluster, f"t{number}", *shape):
            print(title, copied, checksummed)
            # On a busy machine a reader can fall behind for a round or two, and is then served a copy.
            assert 0.99 < copied < 1.2, title
            assert 0.8 < checksummed < 1.2, title
    # The smallest batches take about 15 copies in the leader, and the journal's checksum reads them too.
    for copied, checksummed in passes(cluster, "smallest", 12, 100):
        print("smallest", copied, checksummed)
        assert copied < 24
        assert checksummed < 3
