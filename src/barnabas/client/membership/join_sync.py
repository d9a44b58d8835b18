"""The classic group protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup as a state machine.

Metadata and assignments are opaque bytes here. `classic` interprets them for a consumer, and
`opaque` leaves them to the caller. A rebalance takes the member through these values of `phase`:

```
IDLE ──► PREPARING ──► JOINING ──► DESCRIBING ──► SYNCING ──► STABLE
            ▲                     (leader only)                 │
            └──────────────── the next rebalance ───────────────┘
```

PREPARING lets the subclass get ready, for example by revoking partitions, and is skipped if there
is nothing to do. In DESCRIBING the leader computes the assignment. A rebalance begins when
`_rejoin` is set, the phase is IDLE or STABLE, the coordinator is known, and the backoff
(`_retry_ms`) is over.

| event                                          | result                                      |
|------------------------------------------------|---------------------------------------------|
| `Rejoin`, or REBALANCE_IN_PROGRESS in STABLE   | `_rejoin` is set                            |
| JoinGroup or SyncGroup: retriable error or     | IDLE, and the rebalance starts again        |
| no response                                    |                                             |
| UNKNOWN_MEMBER_ID, ILLEGAL_GENERATION          | the assignment is lost; IDLE, and rejoin    |
| the coordinator has moved or does not respond  | it is looked up again, after a backoff      |
| `Leave`, or a fatal error                      | LEFT, where all events are ignored          |

Each error code is handled as in Kafka's Java client.

Invariants:

- At most one JoinGroup or SyncGroup (`_call`) and one Heartbeat (`_heartbeat`) are awaited. The
  fields hold their tokens. A response with another token is for an abandoned request, and is
  ignored.
- A member with a generation sends heartbeats in PREPARING, DESCRIBING and SYNCING as well as in
  STABLE. A slow revocation therefore does not make its session time out.
- A heartbeat or a commit that is refused for an earlier generation does not reset the current one.
  Such responses can arrive late, because JoinGroup uses another connection.
- Losing the coordinator does not lose the assignment. The member keeps its generation until a
  coordinator rejects it.
- A member that keeps being turned away does not flood the coordinator. After `PROMPT_JOINS`
  attempts without an assignment, its JoinGroup requests are at least `retry.backoff.ms` apart.
"""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from enum import Enum

from barnabas.client.errors import broker_error, error_code
from barnabas.client.membership.events import (
    CommitResponseReceived,
    CoordinatorFound,
    CoordinatorRefused,
    Effect,
    Event,
    Fail,
    Failed,
    FindCoordinator,
    GroupConfig,
    Leave,
    Rejoin,
    ResponseReceived,
    Send,
)
from barnabas.client.membership.protocol import NO_GENERATION
from barnabas.client.metadata import COORDINATOR_MOVED
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.messages.heartbeat_request import HeartbeatRequest
from barnabas.wire.messages.heartbeat_response import HeartbeatResponse
from barnabas.wire.messages.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from barnabas.wire.messages.join_group_response import JoinGroupResponse
from barnabas.wire.messages.leave_group_request import LeaveGroupRequest, MemberIdentity
from barnabas.wire.messages.leave_group_response import LeaveGroupResponse
from barnabas.wire.messages.sync_group_request import SyncGroupRequest, SyncGroupRequestAssignment
from barnabas.wire.messages.sync_group_response import SyncGroupResponse

JOIN_LAPSE_MS = 5_000
"""How much longer than the rebalance timeout a member waits for the JoinGroup response."""
PROMPT_JOINS = 3
"""The most attempts that a normal join needs: with an expired id, without an id, with the new id."""
_RETRIABLE = frozenset({ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.REQUEST_TIMED_OUT})


class Phase(Enum):
    """The state of a group member. This module's docstring describes the transitions."""

    IDLE = "no subscription, or not in the group"
    PREPARING = "gets ready to join"
    JOINING = "waits for JoinGroup"
    DESCRIBING = "leads, and works out the assignment"
    SYNCING = "waits for SyncGroup"
    STABLE = "works"
    LEFT = "has left, or failed"


class JoinSyncMember(ABC):
    """One member of a classic group.

    `step` takes an event, and returns the effects to carry out. The caller sends `Tick` at the time
    in `wake_ms`.
    """

    def __init__(self, config: GroupConfig, protocol_type: str) -> None:
        self._config = config
        self._protocol_type = protocol_type
        self.phase = Phase.IDLE
        self.member_id = ""
        self.generation = NO_GENERATION
        self._leader_id = ""
        self._protocol = ""
        self._offered: frozenset[str] = frozenset()
        self._rejoin = False
        self._reason = ""
        self._coordinator = False
        self._finding = False
        self._losses = 0
        self._joins = 0
        self._retry_ms = 0
        self._heartbeat_ms = 0
        self._token = 0
        self._heartbeat = 0
        self._beat_generation = NO_GENERATION
        self._call = 0
        self._out: list[Effect] = []

    # -- hooks for subclasses --

    @property
    @abstractmethod
    def _wants_to_join(self) -> bool:
        """Whether the member should be in the group. A consumer without topics should not."""

    @property
    def _may_rejoin(self) -> bool:
        """Whether a rebalance may begin now."""
        return self.phase in (Phase.IDLE, Phase.STABLE)

    @abstractmethod
    def _handle(self, event: Event, now: int) -> None:
        """Handle an event that this base class does not handle itself."""

    @abstractmethod
    def _prepare(self, now: int) -> None:
        """Begin a rebalance. Call `_join` now, or enter `Phase.PREPARING` and call it later."""

    @abstractmethod
    def _lead(self, response: JoinGroupResponse) -> None:
        """Act as the leader. Call `_sync` now, or enter `Phase.DESCRIBING` and call it later."""

    def _follow(self) -> None:
        self._sync({})

    @abstractmethod
    def _assigned(self, data: bytes) -> None:
        """Apply this member's assignment, at the end of a rebalance."""

    @abstractmethod
    def _lose(self) -> None:
        """Drop the assignment. The member has lost its generation, so others may own it."""

    # -- the state machine --

    @property
    def wake_ms(self) -> int | None:
        """The time at which the next `Tick` is needed, or None if none is."""
        times = []
        if self._sends_heartbeats and not self._heartbeat:
            times.append(self._heartbeat_ms)
        if self._rejoin and self._may_rejoin:
            times.append(self._retry_ms)
        return min(times) if times and self._coordinator else None

    @property
    def has_coordinator(self) -> bool:
        """Whether the coordinator has been found, and not lost since."""
        return self._coordinator

    @property
    def commits_as(self) -> tuple[str, int]:
        """The member id and generation to commit with, or ("", -1) without a generation."""
        if self.generation < 0:
            return "", NO_GENERATION
        return self.member_id, self.generation

    @property
    def _sends_heartbeats(self) -> bool:
        return self.generation >= 0 and self.phase in (
            Phase.PREPARING,
            Phase.DESCRIBING,
            Phase.SYNCING,
            Phase.STABLE,
        )

    def step(self, event: Event, now: int) -> list[Effect]:
        """Apply an event that happened at `now` (monotonic ms), and return the effects."""
        if self.phase is not Phase.LEFT:
            self._take(event, now)
        if self.phase is not Phase.LEFT:
            self._advance(now)
        out, self._out = self._out, []
        return out

    def _take(self, event: Event, now: int) -> None:
        match event:
            case CoordinatorFound():
                self._coordinator, self._finding = True, False
                self._heartbeat_ms = now
            case CoordinatorRefused(error):
                self._fail(error)
            case ResponseReceived(token, response):
                self._answered(token, response, now)
            case Failed(token):
                self._unanswered(token, now)
            case CommitResponseReceived(code, generation):
                self._commit(code, generation, now)
            case Rejoin(reason):
                self._request_rejoin(reason)
            case Leave(stay):
                self._leave(stay)
            case _:
                self._handle(event, now)

    def _advance(self, now: int) -> None:
        if not self._wants_to_join and self.phase is Phase.IDLE:
            return
        if not self._coordinator:
            if not self._finding:
                self._finding = True
                self._out.append(FindCoordinator(max(self._retry_ms - now, 0)))
            return
        if self._rejoin and self._may_rejoin and now >= self._retry_ms:
            self._prepare(now)
        if self._sends_heartbeats and not self._heartbeat and now >= self._heartbeat_ms:
            self._send_heartbeat()

    def _join(self, protocols: Sequence[tuple[str, bytes]], now: int) -> None:
        if not self._coordinator:
            self.phase = Phase.IDLE
            return
        self.phase = Phase.JOINING
        self._rejoin = False
        self._offered = frozenset(name for name, _ in protocols)
        config = self._config
        request = JoinGroupRequest(
            group_id=config.group_id,
            session_timeout_ms=config.session_timeout_ms,
            rebalance_timeout_ms=config.max_poll_interval_ms,
            member_id=self.member_id,
            group_instance_id=config.group_instance_id,
            protocol_type=self._protocol_type,
            protocols=[JoinGroupRequestProtocol(name, data) for name, data in protocols],
            reason=self._reason[:255],
        )
        timeout = max(config.request_timeout_ms, config.max_poll_interval_ms + JOIN_LAPSE_MS)
        self._call = self._send(request, JoinGroupResponse, timeout, waits=True)
        self._joins += 1
        self._retry_ms = now + (config.retry_backoff_ms if self._joins >= PROMPT_JOINS else 0)

    def _send(
        self, request: Message, response: type[Message], timeout_ms: int, *, waits: bool = False
    ) -> int:
        self._token += 1
        self._out.append(Send(self._token, request, response, timeout_ms, waits))
        return self._token

    def _send_heartbeat(self) -> None:
        config = self._config
        request = HeartbeatRequest(
            config.group_id, self.generation, self.member_id, config.group_instance_id
        )
        timeout = min(config.request_timeout_ms, config.session_timeout_ms)
        self._heartbeat = self._send(request, HeartbeatResponse, timeout)
        self._beat_generation = self.generation

    def _request_rejoin(self, reason: str) -> None:
        self._rejoin = True
        self._reason = reason

    def _answered(self, token: int, response: Message, now: int) -> None:
        if token == self._heartbeat:
            self._heartbeat = 0
            self._heartbeat_ms = now + self._config.heartbeat_interval_ms
            if isinstance(response, HeartbeatResponse):
                self._on_heartbeat(error_code(response.error_code), now)
        elif token == self._call:
            self._call = 0
            if isinstance(response, JoinGroupResponse):
                self._joined(response, now)
            elif isinstance(response, SyncGroupResponse):
                self._synced(response, now)

    def _unanswered(self, token: int, now: int) -> None:
        if token == self._heartbeat:
            self._heartbeat = 0
        elif token == self._call:
            self._call = 0
            self._retry_join("no answer from the coordinator", now)
        else:
            return
        self._lose_coordinator(now)

    def _lose_coordinator(self, now: int) -> None:
        self._coordinator = False
        self._losses += 1
        config = self._config
        pause = config.retry_backoff_ms << min(self._losses - 1, 10)
        self._retry_ms = now + min(pause, config.retry_backoff_max_ms)

    def _retry_join(self, reason: str, now: int, pause_ms: int = 0) -> None:
        """Abandon the current rebalance, and start another after `pause_ms`."""
        self.phase = Phase.IDLE
        self._request_rejoin(reason)
        self._retry_ms = max(self._retry_ms, now + pause_ms)

    def _reset(self, reason: str, *, forget_id: bool) -> None:
        """Lose the assignment and rejoin, because the coordinator has rejected the generation."""
        self.generation = NO_GENERATION
        if forget_id:
            self.member_id = ""
        self._lose()
        # A member in PREPARING stays there, and joins when its preparation has finished.
        if self.phase is not Phase.PREPARING:
            self.phase = Phase.IDLE
            self._call = 0
        self._request_rejoin(reason)

    def _fail(self, error: Exception) -> None:
        self._lose()
        self.phase = Phase.LEFT
        self.generation = NO_GENERATION
        self._out.append(Fail(error))

    def _refuse(self, code: ErrorCode, what: str) -> None:
        self._fail(broker_error(code, f"group {self._config.group_id!r}: {what}"))

    def _joined(self, response: JoinGroupResponse, now: int) -> None:
        code = error_code(response.error_code)
        if code == ErrorCode.NONE:
            self._join_succeeded(response, now)
        elif code == ErrorCode.MEMBER_ID_REQUIRED:
            self.member_id = response.member_id
            self.generation = NO_GENERATION
            self._retry_join("need to re-join with the given member-id: " + response.member_id, now)
        elif code == ErrorCode.UNKNOWN_MEMBER_ID:
            self._reset("the coordinator does not know this member", forget_id=True)
        elif code in COORDINATOR_MOVED:
            self._retry_join(code.name, now, self._config.retry_backoff_ms)
            self._lose_coordinator(now)
        elif code in _RETRIABLE or code == ErrorCode.REBALANCE_IN_PROGRESS:
            self._retry_join(code.name, now, self._config.retry_backoff_ms)
        else:
            self._refuse(code, "JoinGroup")

    def _join_succeeded(self, response: JoinGroupResponse, now: int) -> None:
        if response.protocol_type not in (None, self._protocol_type):
            self._refuse(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, str(response.protocol_type))
            return
        self.member_id = response.member_id
        self.generation = response.generation_id
        self._protocol = response.protocol_name or ""
        self._heartbeat_ms = now + self._config.heartbeat_interval_ms
        self._leader_id = response.leader
        if self._protocol not in self._offered:
            self._refuse(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, self._protocol)
        elif response.leader == response.member_id:
            self._lead(response)
        else:
            self._follow()

    def _sync(self, assignment: Mapping[str, bytes]) -> None:
        self.phase = Phase.SYNCING
        request = SyncGroupRequest(
            group_id=self._config.group_id,
            generation_id=self.generation,
            member_id=self.member_id,
            group_instance_id=self._config.group_instance_id,
            protocol_type=self._protocol_type,
            protocol_name=self._protocol,
            assignments=[
                SyncGroupRequestAssignment(member, share) for member, share in assignment.items()
            ],
        )
        timeout = max(self._config.request_timeout_ms, self._config.max_poll_interval_ms)
        self._call = self._send(request, SyncGroupResponse, timeout, waits=True)

    def _synced(self, response: SyncGroupResponse, now: int) -> None:
        code = error_code(response.error_code)
        if code == ErrorCode.NONE:
            if (
                response.protocol_type not in (None, self._protocol_type)
                or (response.protocol_name or self._protocol) != self._protocol
            ):
                self._refuse(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, "SyncGroup")
                return
            self.phase = Phase.STABLE
            self._losses = self._joins = 0
            self._assigned(bytes(response.assignment))
        elif code == ErrorCode.REBALANCE_IN_PROGRESS:
            self._retry_join("the group began another rebalance", now)
        elif code in (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION):
            self._reset(code.name, forget_id=code == ErrorCode.UNKNOWN_MEMBER_ID)
        elif code in COORDINATOR_MOVED:
            self._retry_join(code.name, now, self._config.retry_backoff_ms)
            self._lose_coordinator(now)
        elif code in _RETRIABLE:
            self._retry_join(code.name, now, self._config.retry_backoff_ms)
        else:
            self._refuse(code, "SyncGroup")

    def _on_heartbeat(self, code: ErrorCode, now: int) -> None:
        if code == ErrorCode.NONE:
            self._losses = 0
        elif code == ErrorCode.REBALANCE_IN_PROGRESS:
            if self.phase is Phase.STABLE:
                self._request_rejoin("group is already rebalancing")
                self._retry_ms = now
        elif code in (ErrorCode.ILLEGAL_GENERATION, ErrorCode.UNKNOWN_MEMBER_ID):
            # Ignore a late response to a heartbeat of an earlier generation.
            if self._sends_heartbeats and self._beat_generation == self.generation:
                self._reset(code.name, forget_id=code == ErrorCode.UNKNOWN_MEMBER_ID)
        elif code in COORDINATOR_MOVED:
            self._lose_coordinator(now)
        elif code not in _RETRIABLE:
            self._refuse(code, "Heartbeat")

    def _commit(self, code: ErrorCode, generation: int, now: int) -> None:
        if code in COORDINATOR_MOVED:
            self._lose_coordinator(now)
        if generation != self.generation or generation < 0:
            return
        if code == ErrorCode.ILLEGAL_GENERATION and self.phase is Phase.JOINING:
            # Ignore the error. The group has moved on to the next generation, and the JoinGroup
            # response that announces it is in flight on the other connection.
            return
        if code in (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION):
            self._reset(code.name, forget_id=code == ErrorCode.UNKNOWN_MEMBER_ID)
        elif code == ErrorCode.FENCED_INSTANCE_ID:
            self._refuse(code, "OffsetCommit")
        elif code == ErrorCode.REBALANCE_IN_PROGRESS and self.phase is Phase.STABLE:
            self._request_rejoin("offset commit failed since group is already rebalancing")

    def _leave(self, stay: bool) -> None:
        if self._coordinator and self.member_id and not stay:
            config = self._config
            member = MemberIdentity(
                self.member_id, config.group_instance_id, "the member is being closed"
            )
            request = LeaveGroupRequest(config.group_id, members=[member])
            self._send(request, LeaveGroupResponse, config.request_timeout_ms)
        self.phase = Phase.LEFT
        self.generation = NO_GENERATION
