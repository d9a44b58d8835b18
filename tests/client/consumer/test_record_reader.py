"""The record reader: order, what counts as processed, and lost partitions."""

from collections.abc import Callable
from contextlib import nullcontext
from types import SimpleNamespace
from typing import cast
from unittest.mock import Mock

import pytest

from barnabas.client.config import ClientConfig, FetchConfig
from barnabas.client.consumer.engine import Engine
from barnabas.client.consumer.prefetch import Delivery, Prefetch
from barnabas.client.consumer.record_reader import RecordReader
from barnabas.client.consumer.subscription_state import AssignedPartition, SubscriptionState
from barnabas.client.errors import ClientError
from barnabas.client.fetching.rounds import Rounds
from barnabas.client.fetching.runs import find_runs
from barnabas.records.builder import build_batch


class Harness:
    """A record reader with a fake engine: the ready batches, and the calls to the engine."""

    def __init__(self) -> None:
        cluster = Mock(config=ClientConfig())
        self.engine = SimpleNamespace(
            config=SimpleNamespace(max_inflated_batch_bytes=1 << 20, prefetch_bytes=1 << 20),
            prefetch=Prefetch(
                Rounds(cluster, FetchConfig(), Mock(), int),
                SubscriptionState(),
                1 << 20,
                int,
                Mock(),
            ),
            subscriptions=SubscriptionState(),
            moved=lambda: self.told.append("moved"),
        )
        self.engine.ready = self.engine.prefetch.ready
        self.told: list[str] = []
        self.reader = RecordReader(cast(Engine, self.engine), lambda call: cast(None, call()))
        self.assigned = AssignedPartition(("t", 0), nullcontext())
        self.assigned.move(0)

    def give(self, base: int, *values: bytes, visible: bool = True, damaged: bool = False) -> None:
        """A batch arrives."""
        data = build_batch([(None, value, 1_000, ()) for value in values], base_offset=base)
        if damaged:
            data[-1] ^= 1
        find_runs(
            runs := [], self.assigned.name, bytes(data), max(base, self.assigned.position), []
        )
        (run,) = runs
        if not visible:
            run.hidden.add(0)
        assert self.assigned.token is not None
        self.engine.ready.append(Delivery(self.assigned, self.assigned.token, run))

    def offsets(self, limit: int = 100) -> list[int]:
        """The offsets of the next events."""
        self.reader.finish()
        return [event.offset for event in self.reader.take(limit)]


@pytest.fixture
def harness() -> Harness:
    return Harness()


def test_events_are_in_order_and_count_as_processed_at_the_next_call(harness: Harness) -> None:
    harness.give(0, b"a", b"b", b"c")
    harness.give(3, b"d")
    assert harness.offsets(2) == [0, 1]
    assert (harness.assigned.position, harness.assigned.processed) == (2, 0)
    assert harness.offsets() == [2, 3]
    assert (harness.assigned.position, harness.assigned.processed) == (4, 2)
    assert harness.offsets() == []
    assert harness.assigned.processed == 4


def test_one_by_one_marks_an_event_processed_when_the_next_is_taken(harness: Harness) -> None:
    harness.give(0, b"a", b"b", b"c")
    events = harness.reader.one_by_one()
    assert next(events).offset == 0
    assert (harness.assigned.position, harness.assigned.processed) == (1, 0)
    assert next(events).offset == 1
    assert (harness.assigned.position, harness.assigned.processed) == (2, 1)
    # A loop that was left goes on where it was.
    harness.reader.finish()
    assert [event.offset for event in harness.reader.one_by_one()] == [2]
    harness.reader.finish()
    assert (harness.assigned.position, harness.assigned.processed) == (3, 3)


def test_position_and_memory_move_across_batches(
    harness: Harness,
) -> None:
    for base in (0, 100, 200):
        harness.give(base, *[b"v"] * 100)
    nbytes = sum(each.run.size for each in harness.engine.ready)
    assert harness.offsets(150) == list(range(150))
    assert harness.offsets(500) == list(range(150, 300))
    assert (harness.assigned.position, harness.assigned.processed) == (300, 150)
    assert harness.engine.prefetch.taken_bytes == nbytes


def test_batches_of_two_leases_move_their_own_positions(harness: Harness) -> None:
    first = harness.assigned
    harness.give(0, *[b"v"] * 100)
    harness.assigned = AssignedPartition(("t", 1), nullcontext())
    harness.assigned.move(100)
    harness.give(100, *[b"v"] * 100)
    harness.offsets(500)
    assert (first.position, harness.assigned.position) == (100, 200)


def test_a_batch_that_begins_before_the_position_is_cut(harness: Harness) -> None:
    harness.assigned.move(2)
    harness.give(0, b"a", b"b", b"c", b"d")
    assert harness.offsets() == [2, 3]


def test_markers_move_the_position_and_show_nothing(harness: Harness) -> None:
    harness.give(0, b"a")
    harness.give(1, b"marker", visible=False)
    assert harness.offsets() == [0]
    harness.reader.finish()
    assert harness.assigned.processed == 2


def test_a_seek_discards_buffered_events(harness: Harness) -> None:
    harness.give(0, b"a", b"b")
    harness.give(2, b"c")
    events = harness.reader.one_by_one()
    next(events)
    harness.assigned.move(1)  # in the body of the loop
    assert list(events) == []
    assert (harness.assigned.position, harness.assigned.processed) == (1, 1)
    harness.give(1, b"b", b"c")
    assert harness.offsets() == [1, 2]


@pytest.mark.parametrize("how", ["one_by_one", "take"])
def test_an_event_returned_before_a_pause_still_counts_as_processed(
    harness: Harness, how: str
) -> None:
    harness.give(0, b"a", b"b")
    if how == "take":
        assert [event.offset for event in harness.reader.take(1)] == [0]
        harness.assigned.rewind()  # as `Engine.pause` does
    else:
        for event in harness.reader.one_by_one():
            assert event.offset == 0
            harness.assigned.rewind()
    harness.reader.finish()
    assert not harness.assigned.busy
    assert harness.assigned.processed == 1


@pytest.mark.parametrize("how", ["one_by_one", "take"])
def test_a_revoked_partition_returns_no_more_and_notifies_the_engine_when_idle(
    harness: Harness, how: str
) -> None:
    harness.give(0, b"a", b"b")
    harness.give(2, b"c")
    if how == "take":
        assert [event.offset for event in harness.reader.take(1)] == [0]
    else:
        events = harness.reader.one_by_one()
        assert next(events).offset == 0
    harness.assigned.close()
    assert harness.assigned.position != harness.assigned.processed
    if how == "one_by_one":
        assert list(events) == []
    assert harness.offsets() == []
    assert not harness.assigned.busy
    assert harness.assigned.processed == 1
    assert "moved" in harness.told


class Meanwhile:
    """A lock that the core's thread gets first, once, and does something with the lease."""

    def __init__(self) -> None:
        self.act: Callable[[], object] | None = None

    def __enter__(self) -> None:
        act, self.act = self.act, None
        if act is not None:
            act()

    def __exit__(self, *_: object) -> None:
        """Anybody may go on."""


@pytest.mark.parametrize("how", ["one_by_one", "take"])
@pytest.mark.parametrize(
    ("meanwhile", "position"),
    [
        (AssignedPartition.close, 0),
        (AssignedPartition.rewind, 0),
        (lambda assigned: assigned.move(7), 7),
    ],
    ids=["revoked", "paused", "sought"],
)
def test_an_event_invalidated_while_it_is_being_taken_is_not_returned(
    harness: Harness, meanwhile: Callable[[AssignedPartition], object], position: int, how: str
) -> None:
    """Else the event would be skipped when it is fetched again from where the core saw the position."""
    lock = Meanwhile()
    harness.assigned = assigned = AssignedPartition(("t", 0), lock)
    assigned.move(0)
    harness.give(0, b"a")
    lock.act = lambda: meanwhile(assigned)
    given = harness.reader.take(9) if how == "take" else list(harness.reader.one_by_one())
    assert given == []
    assert (harness.assigned.position, harness.assigned.processed) == (position, position)


def test_damaged_data_is_reported_each_time_until_it_is_skipped(harness: Harness) -> None:
    harness.give(0, b"a")
    harness.give(1, b"b", damaged=True)
    assert harness.offsets() == [0]
    for _ in range(2):
        with pytest.raises(ClientError, match="damaged"):
            harness.offsets()
    harness.assigned.move(2)
    harness.give(2, b"c")
    assert harness.offsets() == [2]


def test_take_batch_returns_columns_and_splits_a_batch(harness: Harness) -> None:
    harness.give(0, b"a", b"b", b"c")
    part = harness.reader.take_batch(2)
    assert part is not None
    assert (part.offsets, part.values, part.keys) == ([0, 1], [b"a", b"b"], [None, None])
    rest = harness.reader.take_batch()
    assert rest is not None
    assert [event.value for event in rest.events()] == [b"c"]
    assert harness.reader.take_batch() is None
