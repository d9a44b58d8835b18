"""The input events and the effects of a group member, for both protocols.

A member's `step` takes an event, and returns effects for the caller to carry out. The caller must
reply to each of these effects with exactly one event:

| effect            | reply                                              |
|-------------------|----------------------------------------------------|
| `Send`            | `ResponseReceived` or `Failed`, with its token     |
| `FindCoordinator` | `CoordinatorFound` or `CoordinatorRefused`         |
| `Describe`        | `Topics`                                           |
| `Revoke`          | `Released`                                         |
| `Prepare`         | `Prepared`                                         |
| `Compute`         | `Computed`                                         |

Times are monotonic milliseconds.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from barnabas.client.membership.assignors import Assignor
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.partitions import TopicPartition

Partitions: TypeAlias = frozenset[TopicPartition]


@dataclass(frozen=True, slots=True)
class Subscribed:
    """The application wants these topics from now on."""

    topics: frozenset[str]


@dataclass(frozen=True, slots=True)
class CoordinatorFound:
    """There is a connection to the group's coordinator."""


@dataclass(frozen=True, slots=True)
class CoordinatorRefused:
    """Finding the coordinator failed permanently."""

    error: Exception


@dataclass(frozen=True, slots=True)
class ResponseReceived:
    """The response to the `Send` with this token."""

    token: int
    response: Message


@dataclass(frozen=True, slots=True)
class Failed:
    """The `Send` with this token got no response, because its connection was lost."""

    token: int


@dataclass(frozen=True, slots=True)
class CommitResponseReceived:
    """The coordinator's response to a commit that was sent in `generation`."""

    code: ErrorCode
    generation: int


@dataclass(frozen=True, slots=True)
class Topics:
    """Topic metadata. `partitions` has the partition count of each topic that exists."""

    partitions: Mapping[str, int]
    ids: Mapping[bytes, str]
    """The topics' names, by id."""


@dataclass(frozen=True, slots=True)
class Released:
    """The partitions of the last `Revoke` have been given up."""


@dataclass(frozen=True, slots=True)
class Tick:
    """The time in the member's `wake_ms` has been reached."""


@dataclass(frozen=True, slots=True)
class Leave:
    """The application wants to leave the group. With `stay`, a static member remains in it."""

    stay: bool


@dataclass(frozen=True, slots=True)
class Rejoin:
    """The application wants a rebalance. Classic groups only."""

    reason: str


@dataclass(frozen=True, slots=True)
class Prepared:
    """The reply to `Prepare`: protocol names with their metadata, the preferred one first."""

    protocols: Sequence[tuple[str, bytes]]


@dataclass(frozen=True, slots=True)
class Computed:
    """The reply to `Compute`: an assignment for each member id, or None if computing failed."""

    generation: int
    assignments: Mapping[str, bytes] | None


Event: TypeAlias = (
    Subscribed
    | CoordinatorFound
    | CoordinatorRefused
    | ResponseReceived
    | Failed
    | CommitResponseReceived
    | Topics
    | Released
    | Tick
    | Leave
    | Rejoin
    | Prepared
    | Computed
)


@dataclass(frozen=True, slots=True)
class FindCoordinator:
    """Wait for `after_ms`, then find the coordinator and connect to it."""

    after_ms: int


@dataclass(frozen=True, slots=True)
class Send:
    """Send a request to the coordinator.

    If `waits` is true, the coordinator may delay the response for a long time. The request then
    needs a connection of its own, or it would block the requests behind it.
    """

    token: int
    request: Message
    response: type[Message]
    timeout_ms: int
    waits: bool = False


@dataclass(frozen=True, slots=True)
class Describe:
    """Look up the metadata of `topics`. Repeat until the topics with these `ids` are known."""

    topics: frozenset[str]
    ids: frozenset[bytes] = frozenset()


@dataclass(frozen=True, slots=True)
class Assign:
    """Add these partitions to the member's assignment. May be empty."""

    partitions: Partitions


@dataclass(frozen=True, slots=True)
class Revoke:
    """Stop working on these partitions. The member still owns them until `Released`."""

    partitions: Partitions


@dataclass(frozen=True, slots=True)
class Lose:
    """Drop these partitions without a commit, because they may already have a new owner."""

    partitions: Partitions


@dataclass(frozen=True, slots=True)
class Fail:
    """Membership has ended; raise the error to the application."""

    error: Exception


@dataclass(frozen=True, slots=True)
class Prepare:
    """A rebalance is beginning. Reply with `Prepared`, which has the protocols to join with."""


@dataclass(frozen=True, slots=True)
class Compute:
    """This member leads the generation: compute all assignments, and reply with `Computed`."""

    generation: int
    protocol: str
    leader_id: str
    members: Mapping[str, bytes]
    """The metadata that each member id joined with."""


@dataclass(frozen=True, slots=True)
class Synced:
    """A rebalance is complete, and this is the member's assignment."""

    generation: int
    protocol: str
    leader_id: str
    member_id: str
    assignment: bytes


@dataclass(frozen=True, slots=True)
class Evicted:
    """The coordinator dropped the member's generation, so its work may have been reassigned."""


OpaqueEffect: TypeAlias = Prepare | Compute | Synced | Evicted
Effect: TypeAlias = FindCoordinator | Send | Describe | Assign | Revoke | Lose | Fail | OpaqueEffect


@dataclass(frozen=True, slots=True)
class GroupConfig:
    """A member's settings, under Kafka's names and with Kafka's defaults. Times are ms."""

    group_id: str
    group_instance_id: str | None = None
    session_timeout_ms: int = 45_000
    heartbeat_interval_ms: int = 3_000
    max_poll_interval_ms: int = 300_000
    """How long a rebalance waits for this member to give partitions up (the rebalance timeout)."""
    partition_assignment_strategy: tuple[str | Assignor, ...] = ("range", "cooperative-sticky")
    group_remote_assignor: str | None = None
    client_rack: str | None = None
    request_timeout_ms: int = 30_000
    retry_backoff_ms: int = 100
    retry_backoff_max_ms: int = 1_000
