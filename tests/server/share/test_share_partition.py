"""The share partition: acquisition, acknowledgement, limits, delays, and histories with failovers."""

from random import Random

import pytest

from barnabas.server.coordinators.share import apis
from barnabas.server.coordinators.share.ranges import AVAILABLE, FINISHED, StateRange
from barnabas.server.share.partition import (
    ACCEPT,
    BATCH_OVERSHOOT,
    REJECT,
    RELEASE,
    RENEW,
    Acknowledgement,
    BatchOffsets,
    SharePartition,
    parse_acknowledgements,
)
from barnabas.server.share.settings import DeliverySettings
from barnabas.wire.errors import KafkaError
from tests.server.share.store import NOW, Queue


def tens(count: int) -> list[BatchOffsets]:
    return [BatchOffsets(10 * n, 10 * n + 9) for n in range(count)]


def test_batches_are_acquired_whole_unless_the_limit_is_strict():
    queue = Queue(tens(4))
    assert queue.fetch("a", 15) == [(0, 19, 1)]
    assert queue.fetch("b", 3, strict=True) == [(20, 22, 1)]
    assert queue.fetch("c", 3) == [(23, 29, 1)]


def test_a_stuck_record_blocks_new_records_but_released_ones_are_redelivered():
    queue = Queue(tens(9), max_locks=25)
    assert queue.fetch() == [(0, 29, 1)]
    queue.ack(2, 29, ACCEPT)
    assert queue.fetch() == []
    queue.ack(1, 1, RELEASE)
    assert queue.fetch() == [(1, 1, 2)]
    queue.ack(0, 1, ACCEPT)
    assert queue.fetch(strict=True) == [(30, 54, 1)]


def test_a_huge_batch_is_acquired_in_parts():
    assert Queue([BatchOffsets(0, 1 << 30)], max_locks=100).fetch() == [
        (0, 99 + BATCH_OVERSHOOT, 1)
    ]


def test_holes_markers_and_deleted_records_are_archived():
    queue = Queue(
        [BatchOffsets(5, 6), BatchOffsets(7, 7, deliverable=False), BatchOffsets(10**9, 10**9)],
        max_locks=100,
    )
    assert queue.fetch() == [(5, 6, 1)]
    queue.ack(5, 5, RELEASE)
    queue.partition.log_start_moved(7, queue.now)
    assert queue.partition.start == 6
    queue.ack(6, 6, ACCEPT)
    assert queue.fetch() == [(10**9, 10**9, 1)]


def test_a_request_with_one_bad_range_changes_nothing():
    queue = Queue(tens(2))
    queue.fetch("a", 10)
    queue.fetch("b", 10)
    both = [Acknowledgement(0, 9, ACCEPT), Acknowledgement(10, 10, ACCEPT)]
    with pytest.raises(KafkaError, match="INVALID_RECORD_STATE"):
        queue.partition.acknowledge("a", both, queue.now)
    with pytest.raises(KafkaError, match="INVALID_REQUEST"):
        queue.ack(10, 20, ACCEPT, "b")
    assert (queue.partition.start, queue.partition.take_changes()) == (0, None)


@pytest.mark.parametrize(
    "batches",
    [
        [(1, 0, [1])],
        [(0, 2, [1]), (2, 3, [1])],
        [(0, 2, [1, 1])],
        [(0, 0, [])],
        [(0, 0, [4])],
        [(0, 0, [-1])],
    ],
)
def test_malformed_acknowledgements_are_refused(batches):
    with pytest.raises(KafkaError, match="INVALID_REQUEST"):
        parse_acknowledgements(batches, may_renew=False)


def test_adjacent_acknowledgements_of_the_same_type_are_merged():
    found = parse_acknowledgements([(3, 6, [1, 1, 4, 1]), (8, 20, [2])], may_renew=True)
    assert [each[:3] for each in found] == [(3, 4, 1), (5, 5, 4), (6, 6, 1), (8, 20, 2)]


def test_renewal_moves_the_lock_and_fails_once_the_record_is_lost():
    queue = Queue(tens(1), lock_ms=100)
    queue.fetch()
    queue.ms = 99
    queue.ack(1, 9, RENEW)
    queue.ms = 100
    assert queue.partition.expire(queue.now) == 1
    assert queue.partition.next_deadline(queue.now) == 199
    queue.save()
    assert queue.fetch("b") == [(0, 0, 2)]
    queue.ack(0, 0, ACCEPT, "b")
    with pytest.raises(KafkaError, match="INVALID_RECORD_STATE"):
        queue.ack(0, 0, RENEW)


def test_records_in_the_batch_of_a_poison_record_are_still_accepted():
    queue, accepted = Queue([BatchOffsets(0, 63)]), set()
    while taken := queue.fetch():
        crashes = any(first <= 20 <= last for first, last, _ in taken)
        for first, last, _ in taken:
            queue.ack(first, last, RELEASE if crashes else ACCEPT)
            accepted.update(() if crashes else range(first, last + 1))
    assert set(range(64)) - accepted == {20}
    assert queue.partition.start == 64


def test_the_delay_grows_to_its_maximum_and_survives_a_failover():
    queue = Queue([BatchOffsets(0, 0)], delay_ms=1_000, delay_multiplier=3, max_delay_ms=5_000)
    assert queue.fetch()
    for delay_ms in (1_000, 3_000, 5_000):
        queue.ack(0, 0, RELEASE)
        queue.ms += delay_ms - 1
        assert queue.fetch() == []
        queue.store.reload()
        queue.fail_over()
        assert queue.fetch() == []
        queue.ms += 1
        assert queue.fetch()
    queue.partition.release_member("a", queue.now, failed=False)
    queue.save()
    assert queue.fetch() == [(0, 0, 5)]


def test_a_stored_time_from_a_wrong_clock_delays_no_longer_than_the_maximum():
    stored = [StateRange(0, 0, AVAILABLE, 1, NOW.wall + 10**12)]
    partition = SharePartition(DeliverySettings(delay_ms=5, max_delay_ms=70), 0, stored, NOW)
    assert partition.next_deadline(NOW) == 70


def test_a_release_or_reject_takes_effect_only_after_it_is_stored():
    queue = Queue([BatchOffsets(0, 1)], dead_letter_topic="dlq.t")
    queue.fetch()
    queue.ack(0, 0, REJECT, save=False)
    queue.ack(1, 1, RELEASE, save=False)
    assert (queue.fetch(), queue.partition.archiving()) == ([], [])
    queue.save()
    queue.fail_over()
    assert (queue.fetch(), queue.partition.archiving()) == ([(1, 1, 2)], [(0, 0, 1)])
    assert queue.partition.start == 0


class History:
    """Random members on one queue, checked offset by offset."""

    def __init__(self, random: Random) -> None:
        log, at = [], 0
        while at < 80:
            at += random.choice((0, 0, 0, 3))
            log.append(BatchOffsets(at, at + random.randrange(7), random.random() < 0.85))
            at = log[-1].last + 1
        self.random = random
        self.queue = Queue(
            log,
            lock_ms=50,
            delivery_limit=random.choice((2, 5)),
            max_locks=random.choice((5, 40)),
            delay_ms=random.choice((0, 10)),
            max_delay_ms=30,
            dead_letter_topic="dlq.t",
        )
        self.records = {o for b in log if b.deliverable for o in range(b.first, b.last + 1)}
        self.held: dict[int, tuple[str, int]] = {}
        self.accepted, self.confirmed, self.letters = set(), set(), set()

    def fetch(self, member: str) -> None:
        queue, most, strict = self.queue, self.random.randrange(1, 12), self.random.random() < 0.5
        taken = queue.fetch(member, most, strict=strict, batches=self.random.randrange(1, 5))
        offsets = [o for first, last, _ in taken for o in range(first, last + 1)]
        assert offsets == sorted(set(offsets))
        assert not strict or len(offsets) <= most
        assert all(each.deliveries <= queue.settings.delivery_limit for each in taken)
        for offset in offsets:
            assert offset in self.records
            assert offset not in self.held, "held twice"
            assert offset not in self.confirmed | self.letters, "came back"
            self.held[offset] = (member, queue.ms + 50)

    def acknowledge(self, verdicts) -> None:
        for offset in [each for each in self.held if self.random.random() < 0.5]:
            member, verdict = self.held.pop(offset)[0], self.random.choice(verdicts)
            self.queue.ack(offset, offset, verdict, member, save=False)
            if verdict == RENEW:
                self.held[offset] = (member, self.queue.ms + 50)
            elif verdict == ACCEPT:
                self.accepted.add(offset)

    def save(self) -> None:
        self.queue.save()
        self.confirmed |= self.accepted
        start, ranges = self.queue.store.read()
        finished = sum(r.last - r.first + 1 for r in ranges if r.state in FINISHED)
        assert self.queue.store.call(apis.SUMMARY).delivery_complete_count == finished
        assert {o for o in self.records if o < start} <= self.confirmed | self.letters, "lost"

    def write_letters(self) -> None:
        for first, last, _ in self.queue.partition.archiving():
            self.letters.update(range(first, last + 1))
            self.queue.partition.archive(first, last)

    def wait(self) -> None:
        self.queue.ms += self.random.randrange(30)
        self.queue.partition.expire(self.queue.now)
        self.held = {o: lock for o, lock in self.held.items() if lock[1] > self.queue.ms}

    def disconnect(self) -> None:
        self.queue.partition.release_member("a", self.queue.now, failed=True)
        self.held = {o: lock for o, lock in self.held.items() if lock[0] != "a"}

    def fail_over(self) -> None:
        self.queue.fail_over()
        self.held, self.accepted = {}, set()

    def step(self, *, calm: bool) -> None:
        verdicts = (ACCEPT,) if calm else (ACCEPT, ACCEPT, RELEASE, RELEASE, REJECT, RENEW)
        steps = [
            lambda: self.fetch(self.random.choice("abc")),
            lambda: self.acknowledge(verdicts),
            self.save,
        ] * 3
        faults = [] if calm else [self.disconnect, self.fail_over]
        self.random.choice([*steps, self.write_letters, self.wait, *faults])()
        partition = self.queue.partition
        ends = [partition.start, *(run.last + 1 for run in partition.runs)]
        assert ends == [*(run.first for run in partition.runs), partition.end]


def check_histories(seed: int, count: int) -> None:
    for number in range(count):
        history = History(Random(seed * 10_000 + number))
        for _ in range(200):
            history.step(calm=False)
        for _ in range(20_000):
            if history.queue.store.read()[0] > history.queue.log[-1].last:
                break
            history.step(calm=True)
        assert history.confirmed | history.letters == history.records
        assert not history.confirmed & history.letters


@pytest.mark.slow
@pytest.mark.seeds
def test_every_record_is_accepted_or_dead_lettered_and_never_held_twice(seed):
    check_histories(seed, 20)
