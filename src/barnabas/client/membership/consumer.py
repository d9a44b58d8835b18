"""A member of a KIP-848 group: ConsumerGroupHeartbeat as a state machine.

The coordinator computes the assignment, and sends each member its target in a heartbeat response.
The member reconciles the partitions that it owns (`owned`) with the target (`_target`), and reports
them in its next heartbeat. It uses these values of `join_sync.Phase`:

| phase     | meaning                           | next                                           |
|-----------|-----------------------------------|------------------------------------------------|
| IDLE      | not in the group; `epoch` is 0    | JOINING, when it has topics and a coordinator  |
| JOINING   | waits for its first target        | STABLE, with `Assign`                          |
| STABLE    | owns the partitions of its target | PREPARING, if a new target lacks some of them  |
| PREPARING | waits for `Released`, after       | STABLE, with `Assign` for any new partitions   |
|           | `Revoke`                          |                                                |
| LEFT      | has left, or has failed           | none: all events are ignored                   |

In any phase, FENCED_MEMBER_EPOCH or UNKNOWN_MEMBER_ID makes the member lose its partitions and
return to IDLE. `Leave` and fatal errors lead to LEFT. Losing the coordinator changes no phase: the
member keeps its partitions, and looks for the coordinator again after a backoff. Errors are handled
as in Kafka's Java consumer.

Invariants:

- Partitions are revoked before new ones are added, and are reported as owned until `Released`. The
  coordinator gives a partition to another member only when it is no longer reported, so this member
  can commit first.
- A change of `owned` is reported without waiting for the heartbeat interval, because the
  coordinator waits for that acknowledgement.
- At most one heartbeat is in flight (`_heartbeat` is its token). Heartbeats continue during a
  revocation.
- A heartbeat carries only the fields that have changed. After an error or a lost response the next
  one carries all fields, because the coordinator may have missed a change.

A target names topics by id. Partitions of an unknown id are added later, when `Describe` has found
the topic's name.
"""

from collections.abc import Iterable

from barnabas.client.errors import broker_error, error_code
from barnabas.client.membership.classic import NO_PARTITIONS, Phase
from barnabas.client.membership.events import (
    Assign,
    CommitResponseReceived,
    CoordinatorFound,
    CoordinatorRefused,
    Describe,
    Effect,
    Event,
    Fail,
    Failed,
    FindCoordinator,
    GroupConfig,
    Leave,
    Lose,
    Partitions,
    Released,
    ResponseReceived,
    Revoke,
    Send,
    Subscribed,
    Tick,
    Topics,
)
from barnabas.client.membership.protocol import by_topic
from barnabas.client.metadata import COORDINATOR_MOVED
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages.consumer_group_heartbeat_request import (
    ConsumerGroupHeartbeatRequest,
    TopicPartitions,
)
from barnabas.wire.messages.consumer_group_heartbeat_response import (
    Assignment,
    ConsumerGroupHeartbeatResponse,
)
from barnabas.wire.partitions import TopicPartition

JOIN = 0
LEAVE = -1
LEAVE_FOR_NOW = -2
"""The member epoch with which a static member leaves temporarily (KIP-345)."""
_RETRIABLE = frozenset({ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.REQUEST_TIMED_OUT})
_FENCED = frozenset({ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID})


class ConsumerMember:
    """One member of a KIP-848 group. It chooses its own id, a UUID as text.

    It is driven like `JoinSyncMember`: call `step` for each event, and send `Tick` at `wake_ms`.
    """

    cooperative = True

    def __init__(self, config: GroupConfig, member_id: str) -> None:
        self._config = config
        self.member_id = member_id
        self.phase = Phase.IDLE
        self.epoch = JOIN
        self.owned: Partitions = NO_PARTITIONS
        self._topics: frozenset[str] = frozenset()
        self._sent_topics: frozenset[str] | None = None
        self._sent_owned: Partitions | None = None
        self._target: dict[bytes, list[int]] | None = None
        """The target's partitions by topic id. None once the target is reached."""
        self._names: dict[bytes, str] = {}
        self._ids: dict[str, bytes] = {}
        self._describing = False
        self._revoking: Partitions = NO_PARTITIONS
        self._rejoining = False
        self._coordinator = False
        self._finding = False
        self._losses = 0
        self._interval_ms = config.heartbeat_interval_ms
        self._due_ms = 0
        self._token = 0
        self._heartbeat = 0
        self._out: list[Effect] = []

    @property
    def generation(self) -> int:
        """The member epoch, or -1 while the member is not in the group."""
        return self.epoch if self.epoch > 0 else -1

    @property
    def commits_as(self) -> tuple[str, int]:
        """The member id and epoch to commit with, or ("", -1) while not in the group."""
        return (self.member_id, self.epoch) if self.epoch > 0 else ("", -1)

    @property
    def watched(self) -> frozenset[str]:
        """Topics whose metadata this member needs."""
        return self._topics

    @property
    def wake_ms(self) -> int | None:
        """The time at which the next `Tick` is needed, or None if none is."""
        waits = self._heartbeat or not self._coordinator or not self._topics or self._rejoining
        return None if waits or self.phase is Phase.LEFT else self._due_ms

    def step(self, event: Event, now: int) -> list[Effect]:
        """Apply an event that happened at `now` (monotonic ms), and return the effects."""
        if self.phase is not Phase.LEFT:
            self._take(event, now)
        if self.phase is not Phase.LEFT:
            self._reconcile(now)
            self._advance(now)
        out, self._out = self._out, []
        return out

    def _take(self, event: Event, now: int) -> None:
        match event:
            case Subscribed(topics):
                self._topics = topics
                if topics != self._sent_topics:
                    self._due_ms = now
            case CoordinatorFound():
                self._coordinator, self._finding = True, False
                self._due_ms = now
            case CoordinatorRefused(error):
                self._fail(error)
            case ResponseReceived(token, response):
                if token == self._heartbeat:
                    self._heartbeat = 0
                    self._due_ms = now + self._interval_ms
                    if isinstance(response, ConsumerGroupHeartbeatResponse):
                        self._on_change(response, now)
            case Failed(token):
                if token == self._heartbeat:
                    self._heartbeat = 0
                    self._resend_all_fields()
                    self._lose_coordinator(now)
            case CommitResponseReceived(code, _):
                if code in COORDINATOR_MOVED:
                    self._lose_coordinator(now)
            case Topics(_, ids):
                self._describing = False
                self._names.update(ids)
                self._ids.update({name: each for each, name in ids.items()})
            case Released():
                self._released(now)
            case Leave(stay):
                self._leave(stay)
            case Tick():
                pass

    # -- state transitions --

    def _advance(self, now: int) -> None:
        if not self._topics:
            return
        if not self._coordinator:
            if not self._finding:
                self._finding = True
                self._out.append(FindCoordinator(max(self._due_ms - now, 0)))
            return
        # A fenced member joins again once its revocation has finished.
        if not self._heartbeat and not self._rejoining and now >= self._due_ms:
            self._send_heartbeat()

    def _send_heartbeat(self) -> None:
        config, joins = self._config, self.epoch == JOIN
        if joins:
            self._resend_all_fields()
        request = ConsumerGroupHeartbeatRequest(
            group_id=config.group_id,
            member_id=self.member_id,
            member_epoch=self.epoch,
        )
        if joins or self._sent_topics is None:
            request.instance_id = config.group_instance_id
            request.rack_id = config.client_rack
            request.rebalance_timeout_ms = config.max_poll_interval_ms
            request.server_assignor = config.group_remote_assignor
        if self._topics != self._sent_topics:
            request.subscribed_topic_names = sorted(self._topics)
            self._sent_topics = self._topics
        if self.owned != self._sent_owned:
            request.topic_partitions = self._wire(self.owned)
            self._sent_owned = self.owned
        if self.epoch == JOIN:
            self.phase = Phase.JOINING
        timeout = min(config.request_timeout_ms, config.session_timeout_ms)
        self._heartbeat = self._send(request, timeout)

    def _send(self, request: Message, timeout_ms: int) -> int:
        self._token += 1
        self._out.append(Send(self._token, request, ConsumerGroupHeartbeatResponse, timeout_ms))
        return self._token

    def _wire(self, partitions: Iterable[TopicPartition]) -> list[TopicPartitions]:
        return [
            TopicPartitions(self._ids[topic], numbers)
            for topic, numbers in by_topic(partitions).items()
        ]

    def _reconcile(self, now: int) -> None:
        """Move towards the target: first revoke partitions, then add the new ones."""
        if self._target is None or self._revoking or self._rejoining:
            return
        unknown = frozenset(each for each in self._target if each not in self._names)
        if unknown and not self._describing:
            # Look up the unknown topic ids. The other topics are reconciled in the meantime.
            self._describing = True
            self._out.append(Describe(self._topics, unknown))
        target = frozenset(
            (self._names[each], number)
            for each, numbers in self._target.items()
            if each in self._names
            for number in numbers
        )
        revoking = self.owned - target
        if revoking:
            self._revoking = revoking
            self.phase = Phase.PREPARING
            self._out.append(Revoke(revoking))
            return
        added = target - self.owned
        if unknown and not added:
            return
        if not unknown:
            self._target = None
        if added or self.phase is not Phase.STABLE:
            self.owned = target
            self.phase = Phase.STABLE
            self._out.append(Assign(added))
            self._due_ms = now  # the coordinator waits for the acknowledgement
        elif self.owned != self._sent_owned:
            self._due_ms = now

    # -- responses --

    def _on_change(self, response: ConsumerGroupHeartbeatResponse, now: int) -> None:
        code = error_code(response.error_code)
        if code == ErrorCode.NONE:
            self.epoch = response.member_epoch
            self._losses = 0
            self._interval_ms = response.heartbeat_interval_ms or self._interval_ms
            self._due_ms = now + self._interval_ms
            if response.assignment is not None:
                self._target = _targets(response.assignment)
            return
        self._resend_all_fields()
        if code in _FENCED:
            self._fenced(now)
        elif code in COORDINATOR_MOVED:
            self._lose_coordinator(now)
        elif code in _RETRIABLE or code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            # A member that is not authorized for a topic stays in the group and retries, as Java's
            # consumer does.
            self._due_ms = now + self._config.retry_backoff_ms
        elif code == ErrorCode.UNRELEASED_INSTANCE_ID:
            self._fail(KafkaError(code, f"{self._config.group_instance_id!r} is in use"))
        else:
            message = f"group {self._config.group_id!r}: {response.error_message or 'heartbeat'}"
            self._fail(broker_error(code, message))

    def _fenced(self, now: int) -> None:
        """Drop all partitions, which may already have a new owner, and prepare to rejoin."""
        # If the join itself was refused, repeating it at once would flood the coordinator.
        self._due_ms = now + (self._config.retry_backoff_ms if self.epoch == JOIN else 0)
        self.epoch = JOIN
        self._target = None
        if self.owned:
            self._out.append(Lose(self.owned))
            self.owned = NO_PARTITIONS
        self.phase = Phase.IDLE
        self._rejoining = bool(self._revoking)

    def _released(self, now: int) -> None:
        self.owned -= self._revoking
        self._revoking = NO_PARTITIONS
        self._rejoining = False
        self._due_ms = now

    def _resend_all_fields(self) -> None:
        """Make the next heartbeat carry all fields, not only the changed ones."""
        self._sent_topics = None
        self._sent_owned = None

    def _lose_coordinator(self, now: int) -> None:
        self._coordinator = False
        self._losses += 1
        config = self._config
        pause = config.retry_backoff_ms << min(self._losses - 1, 10)
        self._due_ms = now + min(pause, config.retry_backoff_max_ms)

    def _fail(self, error: Exception) -> None:
        if self.owned:
            self._out.append(Lose(self.owned))
            self.owned = NO_PARTITIONS
        self.phase = Phase.LEFT
        self.epoch = LEAVE
        self._out.append(Fail(error))

    def _leave(self, stay: bool) -> None:
        config = self._config
        if self._coordinator and self.epoch > 0:
            epoch = LEAVE_FOR_NOW if stay and config.group_instance_id is not None else LEAVE
            request = ConsumerGroupHeartbeatRequest(
                group_id=config.group_id,
                member_id=self.member_id,
                member_epoch=epoch,
                instance_id=config.group_instance_id,
            )
            self._send(request, config.request_timeout_ms)
        self.phase = Phase.LEFT
        self.epoch = LEAVE
        self.owned = NO_PARTITIONS


def _targets(assignment: Assignment) -> dict[bytes, list[int]]:
    return {each.topic_id: each.partitions for each in assignment.topic_partitions}
