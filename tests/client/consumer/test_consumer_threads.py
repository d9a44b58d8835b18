"""Threads that share a blocking consumer: no commit passes what another one has in its hands."""

import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from barnabas import CommitRefused
from barnabas.sync import Consumer
from tests.client.consumer.consuming import send, settings
from tests.support.served import Served
from tests.support.waiting import eventually


@pytest.fixture
def topic(node: Served, request: pytest.FixtureRequest) -> str:
    """A topic of the test's own, with ten records in one partition; its group has the same name."""
    name = re.sub(r"[^\w.-]", "-", request.node.name)[-90:]
    node.create_topic(name)
    send(node, name, *range(10), partition=0)
    return name


@pytest.fixture
def other() -> Iterator[ThreadPoolExecutor]:
    """Another thread, which lives between the things that it is given to do."""
    with ThreadPoolExecutor(1) as thread:
        yield thread


def member(node: Served, topic: str, **more: Any) -> Consumer:
    return Consumer(topic, group_id=topic, **settings(node, **more))


def take(consumer: Consumer) -> int:
    """The offset of the next event."""
    (event,) = consumer.get_many(1, timeout_ms=60_000)
    return event.offset


def committed(node: Served, topic: str) -> int:
    with Consumer(group_id=topic, **settings(node)) as onlooker:
        found = onlooker.committed((topic, 0))
    return found[topic, 0].offset if found else 0


def test_automatic_commits_stay_in_front_of_the_slowest_thread(
    node: Served, topic: str, other: ThreadPoolExecutor
) -> None:
    with member(node, topic, auto_commit_interval_ms=10) as consumer:
        assert take(consumer) == 0
        assert other.submit(take, consumer).result() == 1
        assert [take(consumer), take(consumer)] == [2, 3]
        eventually(lambda: committed(node, topic) > 0)
        assert committed(node, topic) == 1
        assert other.submit(take, consumer).result() == 4
        eventually(lambda: committed(node, topic) > 1)
        assert committed(node, topic) == 3
    assert committed(node, topic) == 4


def test_a_commit_and_a_seek_affect_only_their_own_threads_events(
    node: Served, topic: str, other: ThreadPoolExecutor
) -> None:
    with member(node, topic, enable_auto_commit=False) as consumer:
        assert [take(consumer), other.submit(take, consumer).result()] == [0, 1]
        consumer.seek((topic, 0), 5)
        assert take(consumer) == 5
        consumer.commit()
        assert committed(node, topic) == 1
        other.submit(consumer.commit).result()
        assert committed(node, topic) == 6


def test_events_held_by_a_thread_that_ended_are_not_committed(
    node: Served, topic: str, other: ThreadPoolExecutor, caplog: pytest.LogCaptureFixture
) -> None:
    with member(node, topic) as consumer:
        assert [take(consumer), other.submit(take, consumer).result()] == [0, 1]
        other.shutdown()
        assert [take(consumer), take(consumer)] == [2, 3]
    assert committed(node, topic) == 1
    assert caplog.text.count("has ended with events") == 1


def test_the_event_in_another_threads_loop_is_not_committed(
    node: Served, topic: str, other: ThreadPoolExecutor
) -> None:
    with member(node, topic) as consumer:
        events = iter(consumer)
        assert [other.submit(lambda: next(events).offset).result() for _ in range(2)] == [0, 1]
        consumer.commit()
        assert committed(node, topic) == 1
    assert committed(node, topic) == 1


def test_the_event_of_a_loop_whose_thread_has_ended_is_redelivered(
    node: Served, topic: str, other: ThreadPoolExecutor
) -> None:
    with member(node, topic) as consumer:
        events = iter(consumer)
        assert [other.submit(lambda: next(events).offset).result() for _ in range(2)] == [0, 1]
        other.shutdown()
        assert next(iter(consumer)).offset == 1


def test_the_event_of_a_loop_that_ended_in_a_pause_is_redelivered(
    node: Served, topic: str, other: ThreadPoolExecutor
) -> None:
    with member(node, topic) as consumer:
        events = iter(consumer)
        assert [other.submit(lambda: next(events).offset).result() for _ in range(2)] == [0, 1]
        consumer.pause((topic, 0))
        other.shutdown()
        consumer.resume((topic, 0))
        assert take(consumer) == 1


def test_a_rebalance_waits_for_every_thread(
    node: Served, topic: str, other: ThreadPoolExecutor
) -> None:
    eager = {"partition_assignment_strategy": "range", "auto_commit_interval_ms": 600_000}
    with member(node, topic, **eager) as consumer:
        assert [other.submit(take, consumer).result(), take(consumer)] == [0, 1]
        with member(node, topic, **eager):
            eventually(lambda: not consumer.assignment())
            assert consumer.get_many(timeout_ms=0) == []
            assert committed(node, topic) == 0
            other.submit(consumer.get_many, timeout_ms=0).result()
            eventually(lambda: committed(node, topic) == 2)


def test_a_thread_that_misses_the_revoke_timeout_gets_commit_refused(
    node: Served, topic: str, other: ThreadPoolExecutor
) -> None:
    eager = {"partition_assignment_strategy": "range", "revoke_timeout_ms": 100}
    with member(node, topic, **eager) as consumer:
        assert other.submit(take, consumer).result() == 0
        _, generation = consumer.group_member()
        consumer.pause((topic, 0))
        assert consumer.get_many(timeout_ms=0) == []
        with member(node, topic, **eager):
            eventually(lambda: consumer.group_member()[1] > generation)
            with pytest.raises(CommitRefused):
                other.submit(consumer.group_member).result()
            assert committed(node, topic) == 0
