"""A real node on a real file system loses its power at full speed, on each route to the disk.

The volume has a volatile cache, and librdkafka says what was acknowledged.
"""

from itertools import count
from random import Random

import pytest
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from tests.interop import outside
from tests.interop.installs import absent
from tests.interop.kafka import BarnabasProcess
from tests.support import volumes
from tests.support.waiting import attempts

pytestmark = pytest.mark.release

PARTITIONS = 48
CUTS = 3
ROUTES = {
    # The volume, the size of a record, the records in flight, and the bytes before a cut.
    "journal": (volumes.SMALL, 1_000, 1_000, 80 << 20),
    # This volume is so slow that its bytes are the limit.
    "segments": (volumes.DEFAULT._replace(bytes_per_second=12 << 20), 15_000, 800, 100 << 20),
}


@pytest.fixture(autouse=True)
def _volumes_can_be_made():
    outside.CC.need()
    outside.MKFS.need()
    if lacking := volumes.lacking():
        absent(lacking)


def value(number: int, size: int) -> bytes:
    return b"<%018d>" % number * (size // 20)


def write_until_the_cut(node, volume, route, numbers, draw) -> dict[tuple[int, int], int]:
    """The number of each acknowledged record, by its partition and offset."""
    _, size, in_flight, total = ROUTES[route]
    acknowledged, wanted = {}, total // size * draw.uniform(0.7, 1.3)

    def report(error, record) -> None:
        if error is None:
            acknowledged[record.partition(), record.offset()] = int(record.value()[1:19])

    producer = Producer({"bootstrap.servers": node.address, "on_delivery": report, "log_level": 0})
    while len(acknowledged) < wanted:
        for _ in attempts("an acknowledgement", pause=0):
            if len(producer) < in_flight:
                break
            producer.poll(0.1)
        producer.produce("t", value(number := next(numbers), size), partition=number % PARTITIONS)
    volume.cut_power()
    producer.flush(0.2)  # what the node acknowledges without a disk counts too
    node.kill()
    producer.purge()
    producer.flush(1)
    volume.restore_power()
    return acknowledged


def read_back(node, size: int) -> dict[tuple[int, int], int]:
    settings = {"group.id": "g", "enable.auto.commit": False, "enable.partition.eof": True}
    consumer = Consumer({"bootstrap.servers": node.address, "check.crcs": True, **settings})
    consumer.assign([TopicPartition("t", index, 0) for index in range(PARTITIONS)])
    found, ended = {}, set()
    for _ in attempts("the end of each partition", pause=0):
        for record in consumer.consume(10_000, 0.1):
            if record.error():
                assert record.error().code() == KafkaError._PARTITION_EOF
                ended.add(record.partition())
            else:
                number = found[record.partition(), record.offset()] = int(record.value()[1:19])
                assert record.value() == value(number, size)
        if len(ended) == PARTITIONS:
            break
    consumer.close()
    return found


def lose_power(
    folder, file_system: str, route: str, mode: str, cuts: int
) -> tuple[int, list[bool]]:
    """The acknowledged records that were lost, and whether each cut found the node on its journal."""
    limits, size, *_ = ROUTES[route]
    settings = {"num.partitions": str(PARTITIONS), "barnabas.ack.mode": mode}
    acknowledged, numbers, draw, journaled = set(), count(), Random(file_system), []
    with volumes.mounted(folder, limits, file_system, 1500, cached=True) as volume:
        settings |= {"log.segment.bytes": str(4 << 20), "barnabas.disk.route": route}
        node = BarnabasProcess(folder, settings)
        node.data = volume.path / "data"
        with node:
            # Before the later cuts the node chooses its route, and may be in a trial.
            node.settings["barnabas.disk.route"] = "auto"
            for _ in range(cuts):
                written = write_until_the_cut(node, volume, route, numbers, draw)
                acknowledged.update(written.items())
                last = [value(each, 20) for each in list(written.values())[-3:]]
                files = [each.read_bytes() for each in node.data.glob("*.journal")]
                journaled.append(any(each in file for each in last for file in files))
                node.start()
            return len(acknowledged - read_back(node, size).items()), journaled


@pytest.mark.parametrize("route", ROUTES)
@pytest.mark.parametrize("file_system", volumes.FORMAT)
def test_nothing_acknowledged_is_lost(tmp_path, file_system, route) -> None:
    lost, journaled = lose_power(tmp_path, file_system, route, "synced", CUTS)
    assert not lost
    assert any(journaled) if route == "journal" else not journaled[0]


@pytest.mark.parametrize("file_system", volumes.FORMAT)
def test_the_same_cut_loses_records_in_page_cache_mode(tmp_path, file_system) -> None:
    lost, _ = lose_power(tmp_path, file_system, "segments", "page-cache", 1)
    assert lost
