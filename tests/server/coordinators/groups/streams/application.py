"""Requests of a Streams application, for tests with a shard, a node or Apache Kafka."""

from collections.abc import Iterable
from typing import Any

from barnabas.server.coordinators.groups.streams.member import Task, Tasks, by_subtopology, tasks_of
from barnabas.wire.messages.streams_group_heartbeat_request import (
    KeyValue,
    StreamsGroupHeartbeatRequest,
    Subtopology,
    TaskIds,
    TopicInfo,
    Topology,
)
from barnabas.wire.messages.streams_group_heartbeat_response import StreamsGroupHeartbeatResponse

REBALANCE_MS = 20_000


def word_count(source: str = "in", prefix: str = "g") -> Topology:
    """A stateless subtopology that feeds a stateful one through a repartition topic."""
    words = f"{prefix}-repartition"
    changelog = TopicInfo(f"{prefix}-changelog", 0, 0, [KeyValue("cleanup.policy", "compact")])
    split = Subtopology("0", [source], repartition_sink_topics=[words])
    count = Subtopology(
        "1", state_changelog_topics=[changelog], repartition_source_topics=[TopicInfo(words)]
    )
    return Topology(0, [split, count])


def heartbeat(
    member: str, epoch: int = 0, owned: Tasks | None = None, group: str = "g", **fields: Any
) -> StreamsGroupHeartbeatRequest:
    """A request. With epoch 0 it joins with `word_count`, from a process of its own."""
    if epoch == 0:
        joining = {
            "topology": word_count(),
            "rebalance_timeout_ms": REBALANCE_MS,
            "process_id": member,
        }
        fields, owned = joining | fields, owned or Tasks()
    if owned is not None:
        tasks = {"active_tasks": _listed(owned.active), "standby_tasks": _listed(owned.standby)}
        fields = tasks | {"warmup_tasks": []} | fields
    return StreamsGroupHeartbeatRequest(group, member, epoch, **fields)


def _listed(tasks: Iterable[Task]) -> list[TaskIds]:
    return [TaskIds(*each) for each in by_subtopology(tasks)]


def given(response: StreamsGroupHeartbeatResponse) -> Tasks:
    """The tasks of a response that has an assignment."""
    assert response.active_tasks is not None, response
    return Tasks(tasks_of(response.active_tasks), tasks_of(response.standby_tasks or ()))


def statuses(response: StreamsGroupHeartbeatResponse) -> list[int]:
    """The codes of a response's statuses."""
    return [each.status_code for each in response.status or ()]
