"""The APIs of share groups on a real Apache Kafka and on ours: every field of every response.

Their requests depend on sessions and on state that is initialized in the background, so they are sent
as one story on a pair of nodes of its own.
"""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.interop.differential import nodes, plan
from tests.interop.differential.duel import Difference, Duel
from tests.interop.differential.sent import Case, Tree, topic_id
from tests.interop.differential.sides import error_codes
from tests.interop.differential.valid import batch, create, produce
from tests.support.waiting import PATIENCE_S, attempts

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java"), pytest.mark.timeout(900)]

SETTINGS = {
    "share.coordinator.state.topic.num.partitions": "1",
    "share.coordinator.write.timeout.ms": "30000",
    "group.share.assignment.interval.ms": "0",
    "group.share.assignor.offload.enable": "false",
    "group.share.session.timeout.ms": "3600000",
    "group.share.max.session.timeout.ms": "3600000",
    "group.share.record.lock.duration.ms": "3600000",
    "group.share.max.record.lock.duration.ms": "3600000",
}
A, B = "AAAAAAAAAAAAAAAAAAAAAQ", "AAAAAAAAAAAAAAAAAAAAAg"
GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
JOBS = topic_id("jobs")

Ack = tuple[int, int, list[int]]


class Story:
    """Sends each request once to both nodes."""

    def __init__(self, duel: Duel) -> None:
        self.duel = duel
        self.keys: set[int] = set()

    def tell(self, label: str, key: int, version: int, **tree: Any) -> None:
        self.keys.add(key)
        self.duel.compare_once(Case(label, key, version, tree))

    def until(self, case: Case, wanted: str = "") -> None:
        """Repeat a request on each node until it has no error and shows this text."""
        for side in self.duel.sides:
            for _ in attempts(lambda: f"{side.node.name}: {case}: {answer}"):  # noqa: B023
                answer = side.ask(case)
                if (
                    isinstance(answer, dict)
                    and not any(error_codes(answer))
                    and wanted in repr(answer)
                ):
                    break

    def deliver(
        self,
        label: str,
        key: int,
        member: str,
        epoch: int,
        *acks: Ack,
        version: int = 2,
        **more: Any,
    ) -> None:
        """A ShareFetch (78) or a ShareAcknowledge (79)."""
        batches = [
            {"first_offset": first, "last_offset": last, "acknowledge_types": types}
            for first, last, types in acks
        ]
        part = {"partition_index": more.pop("index", 0), "acknowledgement_batches": batches}
        tree = {
            "group_id": "queue",
            "member_id": member,
            "share_session_epoch": epoch,
            "max_wait_ms": 3_000,
            "min_bytes": 1,
            "max_bytes": 1 << 20,
            "max_records": 3,
            "batch_size": 3,
            "topics": [{"topic_id": more.pop("topic", JOBS), "partitions": [part]}],
        }
        self.tell(label, key, version, **tree | more)

    def offsets(
        self, label: str, group: str = "queue", topics: Sequence[Tree] | None = None
    ) -> None:
        for version in (0, 1):
            self.tell(label, 90, version, groups=[{"group_id": group, "topics": topics}])


def state(group: str = "raw", topic: bytes = JOBS, **part: Any) -> dict[str, Any]:
    """A request to the share coordinator."""
    return {
        "group_id": group,
        "topics": [{"topic_id": topic, "partitions": [{"partition": 0, **part}]}],
    }


def start_at(
    offset: int, group: str = "queue", topic: str = "jobs", index: int = 0
) -> dict[str, Any]:
    """An AlterShareGroupOffsets."""
    part = {"partition_index": index, "start_offset": offset}
    return {"group_id": group, "topics": [{"topic_name": topic, "partitions": [part]}]}


def beat(member: str, epoch: int, **more: Any) -> dict[str, Any]:
    """A ShareGroupHeartbeat."""
    names = ["jobs"] if epoch == 0 else None
    tree = {"group_id": "queue", "member_id": member, "member_epoch": epoch}
    return {**tree, "subscribed_topic_names": names, **more}


def coordinator(story: Story) -> None:
    tell = story.tell
    tell("before there is state", 84, 0, **state(leader_epoch=0))
    tell("before there is state", 85, 1, **state(state_epoch=1))
    tell("before there is state", 87, 1, **state())
    tell("of a partition", 83, 0, **state(state_epoch=3, start_offset=2))
    tell("with an old epoch", 83, 0, **state(state_epoch=2, start_offset=0))
    tell("of a new leader", 84, 0, **state(leader_epoch=4))
    epochs = {"state_epoch": 3, "leader_epoch": 4}
    names = ("first_offset", "last_offset", "delivery_state", "delivery_count")
    for version, start, ranges in (
        (0, 2, [(2, 9, 0, 1), (12, 14, 2, 1)]),
        (1, 4, [(5, 6, 2, 2), (8, 13, 0, 1), (20, 20, 4, 5)]),
    ):
        batches = [dict(zip(names, each, strict=True)) for each in ranges]
        part = {"start_offset": start, "delivery_complete_count": 6, "state_batches": batches}
        tell("of ranges", 85, version, **state(**epochs, **part))
        tell("after a write", 84, 0, **state(leader_epoch=4))
        tell("after a write", 87, version, **state(leader_epoch=4))
    tell("of an old leader", 84, 0, **state(leader_epoch=3))
    tell("of an old leader", 85, 1, **state(state_epoch=3, leader_epoch=3))
    tell("of an old state", 85, 1, **state(state_epoch=2, leader_epoch=4))
    for key in range(83, 88):
        tell("of no topic", key, 0, **state(topic=topic_id("none")))
        tell("of no partition", key, 0, **state(partition=7))
        tell("of a negative partition", key, 0, **state(partition=-1))
        tell("of no group", key, 0, **state(""))
        tell("of nothing", key, 0, group_id="raw", topics=[])
    for label in ("of a partition", "again"):
        tell(label, 86, 0, **state())
        tell("after a deletion", 87, 1, **state())


def delivery(story: Story) -> None:
    deliver = story.deliver
    nothing = {"max_wait_ms": 0, "min_bytes": 0, "max_bytes": 0, "max_records": 0}
    deliver("without a session", 78, A, 5)
    deliver("without a session", 79, A, 5, (0, 0, [ACCEPT]))
    deliver("that would open a session", 79, A, 0)
    deliver("that opens and acknowledges", 78, A, 0, (0, 0, [ACCEPT]))
    deliver("without a member", 78, "", 0)
    deliver("that opens a session", 78, A, 0, version=1)
    deliver("with a wrong epoch", 78, A, 7)
    deliver("with a strict limit", 78, B, 0, max_records=2, share_acquire_mode=1)
    deliver("of another's record", 79, A, 1, (3, 3, [ACCEPT]))
    deliver("of a record not delivered", 79, A, 2, (50, 50, [ACCEPT]))
    deliver("in descending order", 79, A, 3, (1, 1, [ACCEPT]), (0, 0, [ACCEPT]))
    deliver("with too few types", 79, A, 4, (0, 2, [ACCEPT, ACCEPT]))
    deliver("of an unknown type", 79, A, 5, (0, 0, [9]))
    deliver("of a renewal without its flag", 79, A, 6, (0, 0, [RENEW]))
    deliver("that renews", 79, A, 7, (0, 2, [RENEW]), is_renew_ack=True)
    deliver("that renews", 78, A, 8, (0, 2, [RENEW]), is_renew_ack=True, **nothing)
    deliver("of each type", 79, A, 9, (0, 2, [ACCEPT, RELEASE, REJECT]), version=1)
    story.offsets("with records in flight")
    deliver("of a finished record", 79, A, 10, (0, 0, [ACCEPT]))
    deliver("of a rejected record", 79, A, 11, (2, 2, [ACCEPT]))
    deliver("of a released record", 78, A, 12, max_records=1, share_acquire_mode=1)
    deliver("that acknowledges", 78, B, 1, (3, 4, [ACCEPT]), max_records=1, share_acquire_mode=1)
    deliver("of no topic", 79, A, 13, (0, 0, [ACCEPT]), topic=topic_id("none"))
    deliver("of no partition", 79, A, 14, (0, 0, [ACCEPT]), index=7)
    deliver("that closes", 79, A, -1, (1, 1, [ACCEPT]))
    deliver("that closes", 78, B, -1, (5, 5, [GAP]))
    deliver("after the close", 78, B, 2)
    deliver("that renews and fetches", 78, A, 0, is_renew_ack=True)
    deliver("of no topic", 78, A, 0, topic=topic_id("none"), max_wait_ms=0)
    deliver("of no partition", 78, B, 0, index=7, max_wait_ms=0)
    story.offsets("after all acknowledgements")


def membership(story: Story) -> None:
    tell = story.tell
    tell("without a group", 76, 1, **beat(A, 0, group_id=""))
    tell("without a member", 76, 1, **beat("", 0))
    tell("without topics", 76, 1, **beat(A, 0, subscribed_topic_names=[]))
    tell("with an empty rack", 76, 1, **beat(A, 0, rack_id=""))
    tell("with epoch -2", 76, 1, **beat(A, -2))
    tell("of an unknown group", 76, 1, **beat(A, 1, group_id="nobody"))
    tell("of an unknown member", 76, 1, **beat(A, 1))
    tell("that joins", 76, 1, **beat(A, 0, rack_id="r"))
    tell("that joins too", 76, 1, **beat(B, 0))
    tell("with a future epoch", 76, 1, **beat(A, 99))
    tell("of groups", 77, 1, group_ids=["queue", "nobody", ""], include_authorized_operations=True)
    tell("with a share group", 16, 5, types_filter=["share"])
    tell("of a share group", 15, 6, groups=["queue"])
    tell("of a share group", 69, 1, group_ids=["queue"])
    tell("of a share group", 9, 7, group_id="queue", topics=None)
    tell("with members", 91, 0, **start_at(0))
    tell("with members", 92, 0, group_id="queue", topics=[{"topic_name": "jobs"}])
    tell("with members", 42, 2, groups_names=["queue"])
    for member in (A, B):
        tell("that leaves", 76, 1, **beat(member, -1))
    tell("of an empty group", 77, 1, group_ids=["queue"])


def administration(story: Story) -> None:
    tell = story.tell
    tell("of an empty group", 91, 0, **start_at(2))
    story.offsets("after a reset")
    tell("of no topic", 91, 0, **start_at(0, topic="none"))
    tell("of no partition", 91, 0, **start_at(0, index=7))
    tell("without a group", 91, 0, **start_at(0, ""))
    named = [{"topic_name": name, "partitions": [0]} for name in ("jobs", "none")]
    story.offsets("by name", topics=named)
    story.offsets("of an unknown group", "nobody")
    story.offsets("of an unknown group, by name", "nobody", named)
    for group in ("nobody", "", "queue", "queue"):
        topics = [{"topic_name": name} for name in ("jobs", "none")]
        tell(f"of group {group!r}", 92, 0, group_id=group, topics=topics)
    story.offsets("after a deletion")
    tell("after a deletion", 91, 0, **start_at(1))
    tell("of a share group", 42, 2, groups_names=["queue"])
    story.offsets("of a deleted group", topics=named)


def is_intended(found: Difference) -> bool:
    """The differences that docs/compatibility.md lists under "Share groups"."""
    field = found.path.rpartition(".")[2]
    if field == "error_message":
        return True
    if found.api == "DescribeShareGroupOffsets" and field == "start_offset":
        return re.search("in flight|acknowledgements", found.case) is not None and (
            found.ours == found.kafka + 1
        )
    if ".current_leader." in found.path:  # Kafka's 0 sends franz-go to a broker 0
        return (found.kafka, found.ours) == (0, -1)
    if field in ("member_epoch", "group_epoch", "assignment_epoch"):
        return found.ours == found.kafka + 1 or (
            field == "assignment_epoch" and "empty" in found.case
        )
    return False


def test_share_group_responses_match_kafkas(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(nodes, "SETTINGS", nodes.SETTINGS | SETTINGS)
    monkeypatch.setattr("tests.interop.differential.sides.ANSWER_SECONDS", PATIENCE_S)
    with nodes.both(tmp_path) as duel:
        records = [produce("jobs", batch(b"a", b"b", b"c")) for _ in range(2)]
        duel.run([create("marker", 1), create("jobs", 1), *records])
        story = Story(duel)
        key = "queue:AAAAAAAAAAAAAAAAAAAAAQ:0"
        story.until(Case("find", 10, 6, {"key_type": 0, "coordinator_keys": ["queue"]}))
        story.until(Case("find", 10, 6, {"key_type": 2, "coordinator_keys": [key]}))
        story.until(Case("loaded", 9, 7, {"group_id": "queue", "topics": None}))
        story.until(Case("loaded", 87, 1, state()))
        story.tell("of share state", 10, 6, key_type=2, coordinator_keys=[key, "malformed"])
        coordinator(story)
        story.tell("of a new group", 91, 0, **start_at(0))
        delivery(story)
        membership(story)
        administration(story)
        assert "a bug of ours" not in duel.ours.node.log_text()
    assert story.keys >= plan.SHARE_GROUPS
    unlisted = [str(each) for each in duel.found if not is_intended(each)]
    assert not unlisted, "\n".join(unlisted)
