"""The same streams groups on Apache Kafka and on a node of ours, and one directory for both.

Left out of the comparison (docs/compatibility.md): the words of messages, the number that identifies the
endpoints, and assignments that ours repeats. Which of two members gets a task is the assignor's choice.
"""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from barnabas.admin import NewTopic
from barnabas.server.coordinators.groups.streams.member import NO_TASKS, Task, Tasks
from barnabas.server.coordinators.groups.streams.topology import StatusCode
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.messages import offset_commit_request as commits
from barnabas.wire.messages.delete_groups_request import DeleteGroupsRequest
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.list_groups_request import ListGroupsRequest
from barnabas.wire.messages.streams_group_describe_request import StreamsGroupDescribeRequest
from barnabas.wire.messages.streams_group_heartbeat_request import (
    CopartitionGroup,
    Endpoint,
    KeyValue,
    Subtopology,
    TaskOffset,
    TopicInfo,
    Topology,
)
from barnabas.wire.messages.streams_group_topology_description_update_request import (
    StreamsGroupTopologyDescriptionUpdateRequest,
)
from tests.interop.kafka import HOST, BarnabasProcess, KafkaProcess, Node
from tests.interop.swap import DYNAMIC, Swap
from tests.server.coordinators.groups.streams.application import (
    given,
    heartbeat,
    statuses,
    word_count,
)
from tests.server.hostile.target import Client
from tests.support.topics import create_topics
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java"), pytest.mark.timeout(900)]

LONG_MS = 900_000
SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "group.streams.initial.rebalance.delay.ms": "0",
    "group.streams.assignment.interval.ms": "0",
    "group.streams.num.standby.replicas": "1",
    "group.streams.session.timeout.ms": str(LONG_MS),
    "group.streams.max.session.timeout.ms": str(LONG_MS),
}
TOPICS = {"in": 2, "g-repartition": 2, "g-changelog": 2, "three": 3, "one": 1, "one-log": 1}
LEFT_OUT = {"error_message", "status_detail", "endpoint_information_epoch", "unknown_tags"}
ONE_TASK = Topology(1, [Subtopology("0", ["one"], [], [TopicInfo("one-log")])])


class Peer:
    """A connection to a node whose coordinator is ready."""

    def __init__(self, node: Node) -> None:
        self.client = Client((HOST, node.port))
        self.client.socket.settimeout(120)
        find = FindCoordinatorRequest(coordinator_keys=["g"])
        eventually(lambda: not self.ask(find, 4).coordinators[0].error_code, "a coordinator")
        eventually(lambda: self.describe("none").error_code == ErrorCode.GROUP_ID_NOT_FOUND)

    def ask(self, request: Message, version: int = 1) -> Any:
        return self.client.ask(request, version)

    def beat(self, member: str, epoch: int = 0, owned: Tasks | None = None, **fields: Any) -> Any:
        if epoch == 0:
            fields.setdefault("rebalance_timeout_ms", LONG_MS)
        return self.ask(
            heartbeat(member, epoch, owned, **{"endpoint_information_epoch": -1, **fields})
        )

    def describe(self, group: str = "g", version: int = 1) -> Any:
        return self.ask(StreamsGroupDescribeRequest([group], True, version > 0), version).groups[0]

    def commit(self, group: str, member: str, epoch: int, topic: str, version: int = 9) -> Any:
        topics = [
            commits.OffsetCommitRequestTopic(
                topic, partitions=[commits.OffsetCommitRequestPartition(0, 1)]
            )
        ]
        return self.ask(commits.OffsetCommitRequest(group, epoch, member, topics=topics), version)

    def close(self) -> None:
        self.client.close()


def prepared(node: Node) -> closing[Peer]:
    create_topics(node.address, [NewTopic(name, count) for name, count in TOPICS.items()])
    return closing(Peer(node))


def plain(value: Any) -> Any:
    """A message as dicts and sorted lists."""
    if isinstance(value, Message):
        names = (field.name for field in value.FIELDS if field.name not in LEFT_OUT)
        return {name: plain(getattr(value, name)) for name in names}
    return sorted(map(plain, value), key=repr) if isinstance(value, list) else value


def one_member(peer: Peer) -> Iterator[Any]:
    profile = {
        "user_endpoint": Endpoint("a", 80),
        "client_tags": [KeyValue("k", "v")],
    }
    yield (a := peer.beat("a", **profile))
    # Kafka describes derived partition counts only after the group's second write.
    yield (changed := peer.beat("a", a.member_epoch, rack_id="r"))
    epoch = changed.member_epoch
    yield peer.beat("a", epoch, given(a), task_offsets=[TaskOffset("1", 0, 9)])
    yield peer.ask(heartbeat("a", epoch, endpoint_information_epoch=-1), 0)
    yield from (peer.describe(), peer.describe(version=0), peer.describe("none"), peer.describe(""))
    yield peer.ask(ListGroupsRequest(["stable"], ["streams"]), 5)
    yield peer.ask(StreamsGroupTopologyDescriptionUpdateRequest(group_id="g", member_id="a"), 0)
    for wrong in (epoch + 1, epoch - 1, epoch - 2, -2, -3):
        yield peer.beat("a", wrong)
    yield peer.beat("a", epoch, Tasks(frozenset({Task("1", 2)})))
    yield peer.beat("a", epoch, active_tasks=[])
    yield peer.beat("a", epoch, topology=word_count())
    yield peer.beat("a", epoch, instance_id="none")
    yield from (peer.beat("none", 1), peer.beat("none", -1), peer.beat("a", 1, group="none"))
    yield peer.beat("b", topology=word_count("three"))
    broken: dict[str, Any] = {
        "topology": None,
        "rebalance_timeout_ms": -1,
        "instance_id": "",
        "rack_id": " ",
        "group": "",
        "active_tasks": None,
    }
    yield from (peer.beat("b", **{name: value}) for name, value in broken.items())
    for member, number in (
        ("a", epoch),
        ("a", epoch - 1),
        ("a", epoch + 1),
        ("b", epoch),
        ("", -1),
    ):
        yield peer.commit("g", member, number, "in")
    yield peer.commit("g", "a", epoch, "in", version=8)
    yield peer.ask(DeleteGroupsRequest(["g"]), 2)
    yield peer.beat("a", epoch, shutdown_application=True)
    yield from (peer.beat("a", -1), peer.describe(), peer.commit("g", "", -1, "in"))
    yield from (peer.ask(DeleteGroupsRequest(["g"]), 2), peer.describe())


def handovers(peer: Peer) -> Iterator[Any]:
    """With one task, every assignor makes the same choices."""
    joining: dict[str, Any] = {"group": "h", "topology": ONE_TASK}
    yield (a := peer.beat("a", instance_id="i", **joining))
    yield (b := peer.beat("b", group="h", topology=Topology(0, ONE_TASK.subtopologies)))
    yield peer.describe("h")
    yield (later := peer.beat("a", a.member_epoch, group="h"))
    yield from (peer.commit("h", "a", a.member_epoch, topic) for topic in ("one", "in"))
    yield peer.beat("c", instance_id="i", **joining)
    yield peer.beat("b", b.member_epoch, group="h", instance_id="i")
    yield from (peer.beat("a", -2, group="h", instance_id="i"), peer.describe("h"))
    yield peer.beat("c", instance_id="i", process_id="a", **joining)
    yield from (peer.beat("a", later.member_epoch, group="h"), peer.describe("h"))
    yield from (peer.beat("c", -1, group="h", instance_id="i"), peer.describe("h"))
    yield from (peer.beat("b", b.member_epoch, given(b), group="h"), peer.describe("h"))


def topologies(peer: Peer) -> Iterator[Any]:
    def joined(name: str, partitions: int = 0) -> list[Subtopology]:
        return [
            Subtopology("0", ["in"], repartition_sink_topics=[name]),
            Subtopology(
                "1",
                ["three"],
                [],
                [TopicInfo(f"{name}-log")],
                [],
                [TopicInfo(name, partitions)],
                [CopartitionGroup([0], [], [0])],
            ),
        ]

    cases = [
        [Subtopology("0", ["absent"])],
        [Subtopology("0", ["in", "three"])],
        [Subtopology("0", ["in", "three"], copartition_groups=[CopartitionGroup([0, 1])])],
        [Subtopology("0", ["three"], [], [TopicInfo("g-changelog")])],
        [Subtopology("0", ["in"], [], [TopicInfo("g-changelog", 2)])],
        [Subtopology("0", ["in"], ["i.*"])],
        [Subtopology("0", ["__consumer_offsets"])],
        [Subtopology("0", ["no name"])],
        [Subtopology("0")],
        [Subtopology("0", repartition_source_topics=[TopicInfo("unwritten")])],
        [Subtopology("0", [], [], [], ["loop"], [TopicInfo("loop")])],
        [],
        joined("fixed", 5),
        joined("flexible"),
    ]
    for number, subtopologies in enumerate(cases):
        group = f"t{number}"
        yield (first := peer.beat("a", group=group, topology=Topology(0, subtopologies)))
        if StatusCode.MISSING_INTERNAL_TOPICS in statuses(first):
            eventually(
                lambda g=group: (
                    not peer.beat("a", peer.describe(g).members[0].member_epoch, group=g).status
                )
            )
            described = peer.describe(group)
            yield [described.topology, described.members[0].assignment]
        else:
            yield peer.describe(group)


def test_the_responses_are_those_of_kafka(tmp_path: Path) -> None:
    responses = []
    for kind in (BarnabasProcess, KafkaProcess):
        with kind(tmp_path / kind.name, SETTINGS) as node, prepared(node) as peer:
            stories = (one_member, handovers, topologies)
            responses.append(
                {(s.__name__, at): plain(each) for s in stories for at, each in enumerate(s(peer))}
            )
    ours, kafkas = responses
    assert ours.keys() == kafkas.keys()
    found = [each for key in ours for each in differences(ours[key], kafkas[key], str(key))]
    assert not found, "\n".join(found)


def differences(ours: Any, kafkas: Any, path: str) -> Iterator[str]:
    if isinstance(ours, dict) and isinstance(kafkas, dict):
        for name in ours:
            yield from differences(ours[name], kafkas[name], f"{path}.{name}")
    elif isinstance(ours, list) and isinstance(kafkas, list) and len(ours) == len(kafkas):
        for one, other in zip(ours, kafkas, strict=True):
            yield from differences(one, other, path)
    elif ours != kafkas:
        yield f"{path}: ours {ours!r}, Kafka's {kafkas!r}"


def settle(peer: Peer, threads: dict[str, tuple[int, Tasks]]) -> None:
    for _ in range(4):
        for member, (epoch, tasks) in threads.items():
            response = peer.beat(member, epoch, tasks)
            assert not response.error_code, response
            tasks = tasks if response.active_tasks is None else given(response)
            threads[member] = (response.member_epoch, tasks)
    assert peer.describe().group_state == "Stable"
    assert sum(len(tasks.active) for _, tasks in threads.values()) == 4


@pytest.mark.release
def test_a_group_survives_swapping_its_directory_between_kafka_and_barnabas(
    tmp_path: Path,
) -> None:
    """Each node is killed in the middle of a rebalance, and the next one completes it."""
    swap = Swap(tmp_path, DYNAMIC, SETTINGS)
    threads = {"a": (0, NO_TASKS)}
    before = None
    try:
        for node, newcomer in ((swap.kafka, "b"), (swap.ours, "c"), (swap.kafka, "d")):
            node.start()
            with closing(Peer(node)) if before else prepared(node) as peer:
                if before:
                    # Kafka derives the topology's partition counts at the first heartbeat.
                    assert plain(peer.describe().members) == plain(before.members)
                settle(peer, threads)
                if before:
                    assert plain(peer.describe().topology) == plain(before.topology)
                    assert peer.describe().group_epoch == before.group_epoch
                joined = peer.beat(newcomer)
                threads[newcomer] = (joined.member_epoch, given(joined))
                response = peer.beat("a", *threads["a"])
                changed = response.active_tasks is not None
                threads["a"] = (
                    response.member_epoch,
                    given(response) if changed else threads["a"][1],
                )
                before = peer.describe()
            node.kill()
        assert "a bug of ours" not in swap.ours.log_text()
        assert "IllegalState" not in swap.kafka.log_text()
    finally:
        swap.kafka.kill()
        swap.ours.kill()
