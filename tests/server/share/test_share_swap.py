"""Kafka and our node take turns on one directory, and each continues the other's share group."""

from pathlib import Path

import pytest
from confluent_kafka import AcknowledgeType

from tests.interop.share import jobs
from tests.interop.share.jobs import ACCEPT, REJECT, RELEASE
from tests.interop.swap import DYNAMIC, Swap
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java"), pytest.mark.timeout(900)]

CONFIGS = {"errors.deadletterqueue.copy.record.enable": "true", "share.delivery.count.limit": "10"}
DELAY = {"barnabas.share.redelivery.delay.ms": "1"}


def turn(address: str, first: int, earlier: int) -> int:
    """Add five records, reject one and leave offset 0 open. Returns its last delivery count."""
    jobs.fill(address, "jobs", range(first, first + 5))
    consumer, seen, counts = jobs.member(address, "jobs"), [], []

    def verdict(offset: int) -> AcknowledgeType:
        return {0: RELEASE, first + 2: REJECT}.get(offset, ACCEPT)

    def done() -> bool:
        for message in consumer.poll(0.2):
            seen.append(message.offset())
            if not message.offset():
                counts.append(message.delivery_count())
            consumer.acknowledge(message, verdict(message.offset()))
        assert not any(consumer.commit_sync().values())
        return {0, first + 4} <= set(seen)

    eventually(done)
    consumer.close()
    assert sorted(filter(None, seen)) == list(range(first or 1, first + 5))
    assert counts[0] > earlier
    eventually(lambda: len(jobs.letters(address, "jobs")) == first // 5 + 1)
    eventually(lambda: jobs.lag(address, "jobs") == ["1"])
    return counts[-1]


@pytest.mark.release
def test_progress_counts_and_dead_letters_carry_over(tmp_path: Path) -> None:
    swap = Swap(tmp_path, DYNAMIC, jobs.SETTINGS)
    address, count = swap.kafka.address, 0
    try:
        for number, node in enumerate((swap.kafka, swap.ours, swap.kafka)):
            node.start()
            if not number:
                jobs.create(address, "jobs", CONFIGS)
            elif node is swap.ours:
                jobs.configure(address, "jobs", DELAY)  # puts our tag into the stored state
            count = turn(address, 5 * number, count)
            letters = jobs.letters(address, "jobs")
            swap.end(node, clean=node is swap.kafka)
    finally:
        swap.kafka.kill()
        swap.ours.kill()
    assert [each.value() for each in letters] == [b"2", b"7", b"12"]
    theirs, ours = (dict(each.headers()) for each in letters[:2])
    assert theirs == ours | {"__dlq.errors.offset": b"2"}
    assert "a bug of ours" not in swap.ours.log_text()
