"""The records of __consumer_offsets and __transaction_state beside those of Kafka's own writers.

Groups and transactions live; every record that our coordinators wrote is read by Kafka's classes and
written again, by its serializer and, where one record is all that it takes, from the state that Kafka
makes of it. What Kafka wrote is what we wrote, and what we read.
"""

import json
from typing import Any

import pytest

from barnabas.server.coordinators.core.framing import RecordTypes, decode_record
from barnabas.server.coordinators.groups.record_types import GROUP_RECORDS
from barnabas.server.coordinators.transactions.record_types import TRANSACTION_RECORDS
from barnabas.wire.message import Message
from tests.interop.kafka import java_tool
from tests.interop.recording import JAVA, Recording
from tests.server.coordinators.groups.committing import commit
from tests.server.coordinators.groups.consumer_harness import ConsumerHarness
from tests.server.coordinators.groups.migration_harness import MigrationHarness
from tests.server.coordinators.transactions.harness import Harness, Who

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java")]
RECORDING = Recording("coordinators", JAVA / "CoordinatorTruth.java")
live = RECORDING.fixture()


def truth(asked: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """What Kafka makes of each record."""
    text = "".join(json.dumps(each) + "\n" for each in asked)
    printed = RECORDING.answer(text, lambda: java_tool("CoordinatorTruth", stdin=text).stdout)
    return [json.loads(line) for line in printed.splitlines()]


def sorted_fields(value: Any) -> Any:
    """A message as plain values; where Kafka writes in the order of its hash maps, in any."""
    if isinstance(value, Message):
        return {field.name: sorted_fields(getattr(value, field.name)) for field in value.FIELDS}
    if isinstance(value, list):
        return sorted((sorted_fields(each) for each in value), key=repr)
    return value


def compare(log: list[tuple[bytes, bytes | None]], types: RecordTypes, **more: Any) -> set[str]:
    """Kafka reads these records and writes the same; the types of those that it wrote itself."""
    asked = [
        {"key": key.hex(), "value": None if value is None else value.hex(), **more}
        for key, value in log
    ]
    of_its_own = set()
    for question, answer in zip(asked, truth(asked), strict=True):
        ours = {"key": question["key"], "value": question["value"]}
        assert answer["again"] == ours
        if "written" not in answer:
            continue
        key, value = bytes.fromhex(answer["written"]["key"]), answer["written"]["value"]
        theirs = decode_record(types, key, None if value is None else bytes.fromhex(value))
        data = None if ours["value"] is None else bytes.fromhex(ours["value"])
        mine = decode_record(types, bytes.fromhex(ours["key"]), data)
        assert mine is not None
        assert theirs is not None
        assert theirs.version == mine.version
        assert sorted_fields(theirs.key) == sorted_fields(mine.key)
        assert sorted_fields(theirs.value) == sorted_fields(mine.value)
        assert len(value or "") == len(ours["value"] or "")
        kind = type(mine.key).__name__.removesuffix("Key")
        of_its_own.add(kind if mine.value is not None else f"-{kind}")
    return of_its_own


def log_of(harness: Any) -> list[tuple[bytes, bytes | None]]:
    """Keys and values of what a harness has written."""
    return [(key, value) for key, value, _ in harness.log]


def test_records_of_consumer_groups() -> None:
    harness = ConsumerHarness({"t": 6, "u": 3, "xa": 2})
    harness.settle("a", "b", topics=("t", "u"), server_assignor="range")
    harness.note(
        "s", harness.start("s", ("u",), instance_id="i", rack_id="r", rebalance_timeout_ms=7)
    )
    harness.live("a", "b", "s")
    harness.beat("s", -2, instance_id="i")
    harness.start("s2", ("u",), instance_id="i")
    harness.note("x", harness.start("x", None, subscribed_topic_regex="x.*"))
    harness.answer_regexes()
    harness.live("a", "b", "x")
    harness.topic("t", 9)
    harness.live("a", "b", "x")
    commit(harness, 5, member="a", generation=harness.epochs["a"])
    commit(harness, 6, member="a", generation=harness.epochs["a"], metadata="märk", partition=1)
    for member in ("a", "b", "x"):
        harness.beat(member, -1)
    written = compare(log_of(harness), GROUP_RECORDS, of="groups")
    kinds = {"MemberMetadata", "TargetAssignmentMember", "CurrentMemberAssignment"}
    assert {f"ConsumerGroup{kind}" for kind in kinds} <= written
    assert {f"-ConsumerGroup{kind}" for kind in kinds} <= written
    assert {
        "ConsumerGroupMetadata",
        "ConsumerGroupTargetAssignmentMetadata",
        "ConsumerGroupRegularExpression",
        "OffsetCommit",
    } <= written


def test_records_of_classic_groups_and_of_those_that_change() -> None:
    harness = MigrationHarness()
    harness.classic()
    commit(
        harness,
        3,
        member=harness.owner,
        generation=harness.generation,
        version=4,
        retention_ms=1000,
    )
    harness.start("new", ("t",))
    harness.live("new")
    harness.beat("new", -1)
    harness.advance(10_000_000)
    written = compare(log_of(harness), GROUP_RECORDS, of="groups")
    assert {"ConsumerGroupMemberMetadata", "-ConsumerGroupMetadata", "OffsetCommit"} <= written


@pytest.mark.parametrize("version", [0, 1, 2])
def test_records_of_transactions(version: int) -> None:
    harness = Harness(version)
    client = 2 if version == 2 else 0
    who = harness.begin()
    harness.add(who, ("t", 0), ("t", 3), ("u", 1), version=client)
    who = harness.ended(who, version=client)
    harness.add(who, ("t", 0), version=client)
    who = harness.ended(who, commit=False, version=client)
    harness.add(who, version=client)
    harness.init()  # fences it
    harness.send()
    # The epochs are used up.
    harness.transaction().epoch = 32766
    harness.add(Who(harness.transaction().producer_id, 32766), version=client)
    harness.end(Who(harness.transaction().producer_id, 32766), version=client)
    harness.send()
    harness.init()
    harness.advance(7 * 86_400_000 + 3_600_000)
    assert harness.log[-1][1] is None  # expired
    log = log_of(harness)
    assert compare(log, TRANSACTION_RECORDS, of="transactions", version=version) == {
        "TransactionLog"
    }
