"""The messages of a rebalance, encoded as JSON in the user data of the consumer protocol.

Wrapping them in the consumer protocol lets Kafka's tools show the group's partitions and lag. It
also keeps the broker from expiring the offsets of subscribed topics. The format is not Java's, so
Java instances cannot share the group. `rebalance.py` describes the exchange.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from barnabas.client.membership import protocol as consumer
from barnabas.streams.assignor import MemberState, MemberTasks, TaskId
from barnabas.streams.topology.errors import StreamsError
from barnabas.streams.topology.plan import Layout
from barnabas.wire.errors import ProtocolError

NAME: Final = "barnabas-stream"
VERSION: Final = 1


@dataclass(frozen=True, slots=True)
class Subscription:
    """A member's metadata in JoinGroup."""

    join_id: str
    """An id that is new for each join, and that the leader repeats in the assignment.

    When a static member restarts, the broker may return the assignment of its previous run. The
    member detects that by this id.
    """
    topology: str
    """A hash of the sub-topologies, their sources and their stores."""
    endpoint: str | None
    state: MemberState


@dataclass(frozen=True, slots=True)
class Topics:
    """The application's topics as the leader found them."""

    layout: Layout
    ids: Mapping[str, str]
    """The topic id of each changelog, in hex."""

    def inputs(self, task: TaskId) -> list[tuple[str, int]]:
        """The partitions that a task reads."""
        topics = self.layout.source_topics[task.subtopology]
        return [(t, task.partition) for t in topics if task.partition < self.layout.partitions[t]]

    def tasks(self) -> Iterator[TaskId]:
        """All tasks of the application."""
        for subtopology, count in self.layout.tasks.items():
            yield from (TaskId(subtopology, partition) for partition in range(count))


@dataclass(frozen=True, slots=True)
class Assignment:
    """A member's result of SyncGroup.

    If `error` is set, the member stops. If `waits` is True, it gives up all its tasks. Otherwise,
    if `topics` is None, it keeps the tasks that it has.
    """

    join_id: str
    error: str | None = None
    topics: Topics | None = None
    tasks: MemberTasks = field(default_factory=MemberTasks)
    endpoints: Mapping[TaskId, str] = field(default_factory=dict)
    """For each task, the URL of the member that runs it, if that member has an endpoint."""
    waits: bool = False
    """Whether the member must give up all tasks, because the leader runs another topology."""


def _names(tasks: Iterable[TaskId]) -> list[str]:
    return [str(task) for task in sorted(tasks)]


def _dump(content: dict[str, Any]) -> bytes:
    return json.dumps({"version": VERSION, **content}, separators=(",", ":")).encode()


def _load(data: bytes | None) -> Any:
    content = json.loads(data or b"")
    if content["version"] != VERSION:
        raise ValueError(f"it has version {content['version']}, not {VERSION}")
    return content


def _unreadable(what: str, error: Exception) -> StreamsError:
    return StreamsError(
        f"Cannot read {what}: {error}. Stop the instances that run another version of Barnabas."
    )


def encode_subscription(subscription: Subscription, topics: Iterable[str]) -> bytes:
    """Encode a member's JoinGroup metadata. `topics` are the application's source topics."""
    state = subscription.state
    content = {
        "join_id": subscription.join_id,
        "topology": subscription.topology,
        # A leader of release 0.7 turns off sorting and pausing unless all members send these.
        "can_wait": True,
        "can_resume": True,
        "endpoint": subscription.endpoint,
        "instance": state.instance,
        "generation": state.generation,
        "active": _names(state.active),
        "caught_up": _names(state.caught_up),
        "offsets": {str(task): offset for task, offset in state.offsets.items()},
    }
    return consumer.encode_subscription(consumer.Subscription(tuple(topics), _dump(content)))


def decode_subscription(data: bytes) -> Subscription:
    """Decode a member's JoinGroup metadata. Raises `StreamsError` if it cannot be read."""
    try:
        found = _load(consumer.decode_subscription(data).user_data)
        state = MemberState(
            found["instance"],
            found["generation"],
            frozenset(map(TaskId.parse, found["active"])),
            frozenset(map(TaskId.parse, found["caught_up"])),
            {TaskId.parse(task): offset for task, offset in found["offsets"].items()},
        )
        return Subscription(found["join_id"], found["topology"], found["endpoint"], state)
    except (ProtocolError, ValueError, KeyError, TypeError) as error:
        raise _unreadable("a member's subscription", error) from error


def encode_assignment(assignment: Assignment) -> bytes:
    """Encode a member's assignment for SyncGroup.

    The consumer protocol's own list of partitions holds the inputs of the active tasks.
    """
    topics, tasks = assignment.topics, assignment.tasks
    content: dict[str, Any] = {"join_id": assignment.join_id, "error": assignment.error}
    if topics is None:
        return consumer.encode_assignment(
            (), _dump(content | {"waits": assignment.waits, "rejoin": tasks.rejoin})
        )
    endpoints: dict[str, list[str]] = {}
    for task, url in assignment.endpoints.items():
        endpoints.setdefault(url, []).append(str(task))
    layout = topics.layout
    content |= {
        "subtopologies": [[n, layout.source_topics[n], count] for n, count in layout.tasks.items()],
        "partitions": layout.partitions,
        "ids": topics.ids,
        # Without these, a member of release 0.7 neither sorts by time nor pauses jobs.
        "may_sort": True,
        "may_pause": True,
        "active": _names(tasks.active),
        "standby": _names(tasks.standby),
        "warmup": _names(tasks.warmup),
        "rejoin": tasks.rejoin,
        "endpoints": endpoints,
    }
    partitions = [name for task in tasks.active for name in topics.inputs(task)]
    return consumer.encode_assignment(partitions, _dump(content))


def decode_assignment(data: bytes) -> Assignment:
    """Decode a member's assignment. Raises `StreamsError` if it cannot be read.

    Empty data gives an assignment with an empty `join_id`, which matches no join.
    """
    if not data:
        return Assignment("")
    try:
        found = _load(consumer.decode_member_assignment(data).user_data)
        if "subtopologies" not in found:
            tasks, waits = MemberTasks(rejoin=found.get("rejoin", False)), found.get("waits", False)
            return Assignment(found["join_id"], found["error"], tasks=tasks, waits=waits)
        layout = Layout(
            {n: tuple(sources) for n, sources, _ in found["subtopologies"]},
            {n: count for n, _, count in found["subtopologies"]},
            found["partitions"],
        )
        active, standby, warmup = (
            set(map(TaskId.parse, found[role])) for role in ("active", "standby", "warmup")
        )
        return Assignment(
            found["join_id"],
            None,
            Topics(layout, found["ids"]),
            MemberTasks(active, standby, warmup, found["rejoin"]),
            {TaskId.parse(t): url for url, tasks in found["endpoints"].items() for t in tasks},
        )
    except (ProtocolError, ValueError, KeyError, TypeError) as error:
        raise _unreadable("the assignment", error) from error
