"""Groups whose node changes while their members live: Kafka's records loaded by us, ours by Kafka."""

import json
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer

from barnabas.client.admin.lag_diagnosis import Diagnosis
from tests.interop.kafka import Node
from tests.interop.swap import DYNAMIC, Swap
from tests.support.node import Shell, run
from tests.support.topics import create_topic
from tests.support.waiting import PATIENCE_S, attempts

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java")]

SESSION_MS = 120_000
"""Longer than a change of nodes takes on a busy machine."""
QUICK = {
    "group.consumer.min.heartbeat.interval.ms": "100",
    "group.consumer.heartbeat.interval.ms": "300",
    "group.consumer.session.timeout.ms": str(SESSION_MS),
    "group.consumer.max.session.timeout.ms": str(SESSION_MS),
}
PARTITIONS = 6
TOPIC, GROUP = "swapped", "alive"
MEMBERS: dict[str, dict[str, object]] = {
    "consumer": {"group.protocol": "consumer"},
    "classic": {
        "partition.assignment.strategy": "range",
        "session.timeout.ms": SESSION_MS,
        "heartbeat.interval.ms": 300,
    },
}
"""What members of each protocol are told."""


@contextmanager
def members(node: Node, count: int, protocol: str, regex: str | None = None) -> Iterator[list[int]]:
    """Members that go on, whichever node answers; the first one by a regular expression.

    Gives a list that grows with each assignment that one of them is told: so many partitions.
    """
    told: list[int] = []
    over = threading.Event()
    settings = {
        "bootstrap.servers": node.address,
        "group.id": GROUP,
        **MEMBERS[protocol],
        "auto.offset.reset": "earliest",
        "log_level": 0,
    }
    found = [Consumer(settings) for _ in range(count)]
    for number, consumer in enumerate(found):
        name = regex if regex is not None and number == 0 else TOPIC
        consumer.subscribe([name], on_assign=lambda _, given: told.append(len(given)))

    def poll(consumer: Consumer) -> None:
        while not over.is_set():
            consumer.poll(0.1)

    threads = [threading.Thread(target=poll, args=(consumer,)) for consumer in found]
    for thread in threads:
        thread.start()
    try:
        yield told
    finally:
        over.set()
        for thread in threads:
            thread.join()
        for consumer in found:
            consumer.close()


def described(node: Node) -> dict[str, Any]:
    """The state and the epochs of the group."""
    asked = run(node.address, "groups", "describe", GROUP, "-o", "json")
    facts = json.loads(asked.stdout) if asked.returncode == 0 else {"state": "not there yet"}
    # The lag's diagnosis changes with time, and Kafka reports less for it.
    return {name: value for name, value in facts.items() if name not in Diagnosis._fields}


def view(node: Node, members: int) -> dict[str, Any]:
    """The group once it rests: epochs, members, what they own."""
    sh = Shell(node.address)
    facts: dict[str, Any] = {}
    for _ in attempts(f"a stable group of {members}", pause=0.2):
        facts = described(node)
        if facts["state"] == "Stable" and facts["members"] == members:
            who = sorted(sh.json("groups", "members", GROUP), key=lambda each: str(each["member"]))
            # A group is stable, too, while a member's regular expression is not resolved yet.
            if all(each["partitions"] for each in who) and described(node) == facts:
                break
    assert sorted(p for each in who for p in each["partitions"]) == [
        f"{TOPIC}-{n}" for n in range(PARTITIONS)
    ]
    return {"facts": facts, "members": who}


def prepare(node: Node) -> None:
    """A topic with a few events."""
    create_topic(node.address, TOPIC, PARTITIONS)
    producer = Producer({"bootstrap.servers": node.address})
    for partition in range(PARTITIONS):
        producer.produce(TOPIC, b"x", partition=partition)
    assert producer.flush(PATIENCE_S) == 0


@pytest.mark.release
@pytest.mark.parametrize(
    ("clean", "protocol"),
    [
        pytest.param(True, "classic", id="stopped-classic"),
        pytest.param(False, "consumer", id="killed-consumer"),
        pytest.param(True, "consumer", id="stopped-consumer", marks=pytest.mark.release),
        pytest.param(False, "classic", id="killed-classic", marks=pytest.mark.release),
    ],
)
def test_members_stay_in_the_group_while_their_node_is_swapped(
    tmp_path: Path, *, protocol: str, clean: bool
) -> None:
    """Nobody has to join again: epochs, assignments and members are those of the records."""
    swap = Swap(tmp_path, DYNAMIC, QUICK)
    swap.kafka.start()
    prepare(swap.kafka)
    regex = "^swap.*" if protocol == "consumer" else None
    try:
        with members(swap.kafka, 2, protocol, regex) as told:
            before, known = view(swap.kafka, 2), len(told)
            swap.end(swap.kafka, clean=clean)
            swap.ours.start()
            assert view(swap.ours, 2) == before
            assert len(told) == known
            with members(swap.ours, 1, protocol):
                view(swap.ours, 3)
            mine, known = view(swap.ours, 2), len(told)
            swap.end(swap.ours, clean=clean)
            swap.kafka.start()
            assert view(swap.kafka, 2) == mine
            assert len(told) == known
        assert "a bug of ours" not in swap.ours.log_text()
        # Not a race of Kafka's own, between its retention and its cleaner.
        said = re.sub(".*cannot be resumed since it is not paused.*", "", swap.kafka.log_text())
        for fault in ("IllegalState", "Unexpected", "unknown record"):
            assert fault not in said
    finally:
        swap.kafka.kill()
        swap.ours.kill()
