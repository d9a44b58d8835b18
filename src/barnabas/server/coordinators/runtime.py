"""`CoordinatorRuntime`: runs the shards of one internal topic on this node.

A *shard* is the state machine of one partition of the topic. It does no I/O. A *decision* is one
call into a shard, and returns `Effects` (`core/effects.py`). A *ticket* is the handle through which
a request gets its response. The runtime carries out the effects:

1. Decide: call the shard with the request and the current time.
2. Append the decision's records to the partition's log.
3. Replay the records into the shard immediately, so that the next decision sees them.
4. Wait for the high watermark to pass the current end of the log (`Slot.pending`).
5. Send the responses, and pass the decision's *orders* (work outside the shard) to the coordinator.

Steps 1 to 3 never yield to the event loop, so decisions cannot interleave and need no locks. A
shard can be ahead of the committed log. Step 4 applies even to a decision without records, so
that no response shows state that may still be lost.

Each partition is in one of three states:

- Unloaded: the partition has no `Slot`. There is no failed state: a failed load ends here.
- Loading: `Slot.loaded` is false, and `loading.py` replays the log into a new shard. Requests queue
  in `Slot.waiting`.
- Active: `Slot.loaded` is true, and the shard makes decisions.

| From     | Event                                   | To       | Waiting requests             |
|----------|-----------------------------------------|----------|------------------------------|
| unloaded | The node leads it, or a request arrives | loading  | Are queued                   |
| loading  | `LOAD_WAIT_MS` has passed               | loading  | COORDINATOR_LOAD_IN_PROGRESS |
| loading  | The log is replayed                     | active   | Are run                      |
| loading  | The log is damaged or cannot be read    | unloaded | NOT_COORDINATOR              |
| any      | The leader or its epoch changes         | unloaded | NOT_COORDINATOR              |
| any      | The node stops                          | unloaded | NOT_COORDINATOR              |

A log that could not be read is loaded again after `RELOAD_MS`.

A shard serves only in the leader epoch in which it was loaded, which is its *coordinator epoch*.
After a change of leader, its uncommitted records may have been truncated. So the shard is never
rolled back or reused. It is discarded with its timers and orders, and the leader builds a new one
from the log.

A write can fail in two ways:

- The append is refused, for example because too few replicas are in sync. The records are not
  replayed, and the decision's timers and orders are dropped. Its requests fail, unless
  `Effects.refused` supplies other effects.
- The records are appended, but not committed within the write timeout. The requests fail with
  COORDINATOR_NOT_AVAILABLE. The records stay in the log and in the shard, and may still commit.
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from itertools import pairwise
from typing import TYPE_CHECKING, Final, Generic, NamedTuple, TypeVar

from barnabas.records.batch import read_header
from barnabas.records.builder import NewRecord, build_batch, split_points
from barnabas.server.coordinators.core.effects import Effects, Now, Origin, Shard, Ticket, TimerKey
from barnabas.server.coordinators.core.framing import AnyRecord, RecordTypes, encode_record
from barnabas.server.coordinators.core.placement import partition_for
from barnabas.server.coordinators.loading import DamagedAt, LoadPorts, client_error, load_shard
from barnabas.server.coordinators.timers import Timers
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.replicas.append import append_own
from barnabas.server.scheduling.scheduler import BACKGROUND
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.coordinators.parts import ShardLogs
    from barnabas.server.datapath.replicas.fetch_sessions import PartitionKey
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.metadata.image import MetadataImage

log = get_logger("barnabas.server")

S = TypeVar("S", bound=Shard)

#: At this interval during a load, the requests that are waiting for it fail with
#: COORDINATOR_LOAD_IN_PROGRESS. Requests wait instead of failing immediately, so that a new group
#: on a freshly started node does not have to retry.
LOAD_WAIT_MS: Final = 1_000
#: The most requests that may wait for one shard to load.
LOAD_WAITERS_MAX: Final = 10_000
LOADS_KEPT: Final = 1_000
#: The pause before a shard whose files could not be read is loaded again.
RELOAD_MS: Final = 2_000


class Settings(NamedTuple):
    """The configuration of a coordinator's runtime."""

    partitions: Callable[[], int]
    """Returns the partition count that the topic will be created with. Unused once it exists."""
    codec: int
    write_timeout_ms: int


#: A placeholder response for a request that took the fast path (`fast_path.py`). The ticket of such
#: a request already holds the encoded response.
_CACHED_RESPONSE: Final = Message()


class _Pending(NamedTuple):
    """Replies and orders that wait for the high watermark to reach `end_offset`."""

    end_offset: int
    deadline_ms: int
    replies: list[tuple[Ticket, Message]]
    orders: list[object]


class _Request(NamedTuple, Generic[S]):
    """A request that waits for its shard to be loaded."""

    decide: Callable[[S, Now], Effects]
    ticket: Ticket


class Slot(Generic[S]):
    """The runtime's state for one partition whose shard is loading or active.

    It is internal to this package.
    """

    __slots__ = ("epoch", "hosted", "loaded", "number", "pending", "shard", "waiting")

    def __init__(self, number: int, shard: S) -> None:
        self.number = number
        self.shard = shard
        self.loaded = False
        self.hosted: HostedPartition | None = None
        #: The leader epoch in which the shard was loaded, which is its coordinator epoch.
        self.epoch = -1
        self.waiting: list[_Request[S]] = []
        self.pending: deque[_Pending] = deque()


class CoordinatorRuntime(Generic[S]):
    """Loads the shards of `topic` that this node leads, and runs decisions on them.

    `make_shard(partition)` creates an empty shard. `carry_out(partition, order)` is called for each
    order of a decision, once the decision's records are committed. All methods run on the event
    loop.
    """

    def __init__(
        self,
        node: NodeContext,
        logs: ShardLogs,
        topic: str,
        types: RecordTypes,
        make_shard: Callable[[int], S],
        settings: Settings,
        carry_out: Callable[[int, object], None] | None = None,
    ) -> None:
        self.topic = topic
        self._order = carry_out
        self._node = node
        self._logs = logs
        self._types = types
        self._make_shard = make_shard
        self._settings = settings
        self.codec = settings.codec
        self._slots: dict[int, Slot[S]] = {}
        self.timers = Timers(node.clock, self._timer)
        self._stopping = False
        #: The record count of each shard whose load `_report_loads` has not logged yet.
        self._unreported: list[int] = []
        self.loads: deque[tuple[int, int]] = deque(maxlen=LOADS_KEPT)
        """The most recent loads, as (monotonic ms when it finished, duration in ms)."""

    # -- partitioning ----------------------------------------------------------------------------

    @property
    def partitions(self) -> int:
        """The topic's partition count, or the count that it will have if it does not exist yet."""
        topic = self._node.image.topics.by_name.get(self.topic)
        return self._settings.partitions() if topic is None else len(topic.partitions)

    def partition_of(self, name: str) -> int:
        """The partition that coordinates `name`."""
        return partition_for(name, self.partitions)

    def now(self) -> Now:
        """The current time, to pass to a decision."""
        node = self._node
        return Now(node.checked_clock.wall_ms(), node.clock.monotonic_ms())

    # -- decisions -------------------------------------------------------------------------------

    def run(self, name: str, decide: Callable[[S, Now], Effects], ticket: Ticket) -> None:
        """Run `decide` on the shard that coordinates `name`.

        The decision either responds to `ticket` through its effects, or keeps the ticket for later.
        """
        self.run_on(self.partition_of(name), decide, ticket)

    def run_on(self, number: int, decide: Callable[[S, Now], Effects], ticket: Ticket) -> None:
        """Like `run`, for the shard of partition `number`.

        The shard is loaded first if necessary. If this node cannot serve it, the ticket fails.
        """
        slot = self._slots.get(number)
        if slot is None or (slot.loaded and not self._serves(slot)):
            error = self._check(number)
            if error:
                ticket.fail(error)
                return
            slot = self._load(number)
        if slot.loaded:
            self._do(slot, lambda now: decide(slot.shard, now), ticket)
        elif len(slot.waiting) < LOAD_WAITERS_MAX:
            slot.waiting.append(_Request(decide, ticket))
        else:
            ticket.fail(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)

    def loaded(self) -> list[int]:
        """The partitions whose shards are active."""
        return [number for number, slot in self._slots.items() if slot.loaded]

    def used(self) -> list[int]:
        """The partitions that this node coordinates and that may have records."""
        topic = self._node.image.topics.by_name.get(self.topic)
        return [
            number
            for number in (() if topic is None else topic.partitions)
            if not self._check(number)
            and (number in self._slots or self._logs.has_files(self.topic, number))
        ]

    @property
    def loading(self) -> bool:
        """Whether any shard is still loading."""
        return any(not slot.loaded for slot in self._slots.values())

    @property
    def shards(self) -> list[S]:
        """All active shards."""
        return [slot.shard for slot in self._slots.values() if slot.loaded]

    def waiting(self) -> int:
        """The number of requests that wait for their shard to be loaded."""
        return sum(len(slot.waiting) for slot in self._slots.values())

    def partitions_loading(self) -> int:
        """The number of shards that are still loading."""
        return sum(not slot.loaded for slot in self._slots.values())

    def serving(self, number: int) -> Slot[S] | None:
        """The slot of a partition if its shard is active on this node, and otherwise None."""
        slot = self._slots.get(number)
        return slot if slot is not None and slot.loaded and self._serves(slot) else None

    def shard(self, number: int) -> S | None:
        """The shard of a partition if it is active on this node, and otherwise None."""
        slot = self.serving(number)
        return None if slot is None else slot.shard

    def end_offset(self, number: int) -> int:
        """The log end offset of an active partition."""
        hosted = self._slots[number].hosted
        assert hosted is not None
        return hosted.log.end_offset

    def batch_limit(self, number: int) -> int:
        """`max.message.bytes` of an active partition."""
        hosted = self._slots[number].hosted
        assert hosted is not None
        return hosted.log.config.max_message_bytes

    def epoch(self, number: int) -> int:
        """The coordinator epoch of an active partition."""
        return self._slots[number].epoch

    def act(self, number: int, decide: Callable[[S, Now], Effects]) -> None:
        """Run a decision that has no request. Does nothing unless the shard is active."""
        slot = self._slots.get(number)
        if slot is not None and slot.loaded and self._serves(slot):
            self._do(slot, lambda now: decide(slot.shard, now), None)

    def marker(self, number: int, producer_id: int, producer_epoch: int, *, commit: bool) -> None:
        """Replay a transaction marker that was appended to partition `number` into its shard."""
        slot = self._slots.get(number)
        if slot is not None and slot.loaded:
            slot.shard.replay_marker(producer_id, producer_epoch, commit=commit)

    def _do(self, slot: Slot[S], decide: Callable[[Now], Effects], ticket: Ticket | None) -> None:
        try:
            effects = decide(self.now())
        except KafkaError as error:
            if ticket is None:
                raise
            ticket.fail(error.code)
            return
        self._carry_out(slot, effects)

    def _carry_out(self, slot: Slot[S], effects: Effects) -> None:
        """Append and replay the records, set the timers, and queue the replies (see `Effects`)."""
        if effects.records:
            error = self._append(slot, effects)
            if error:
                if effects.refused is not None:
                    self._carry_out(slot, effects.refused(client_error(error)))
                    return
                for ticket, _ in effects.replies:
                    ticket.fail(client_error(error))
                return
        for key, at_ms in effects.timers:
            name = (slot.number, key)
            if at_ms is None:
                self.timers.cancel(name)
            else:
                self.timers.set(name, at_ms)
        if effects.replies or effects.orders:
            self._settle(slot, effects.replies, effects.orders)

    def _append(self, slot: Slot[S], effects: Effects) -> ErrorCode:
        hosted = slot.hosted
        assert hosted is not None
        now_ms = self._node.checked_clock.wall_ms()
        rows: list[NewRecord] = [(*encode_record(record), now_ms, ()) for record in effects.records]
        if not effects.divisible:
            return self._append_batch(slot, effects, effects.records, rows)
        limit = hosted.log.config.max_message_bytes
        for start, end in pairwise(split_points(rows, limit)):
            error = self._append_batch(slot, effects, effects.records[start:end], rows[start:end])
            if error:
                return error
        return ErrorCode.NONE

    def _append_batch(
        self,
        slot: Slot[S],
        effects: Effects,
        records: Sequence[AnyRecord],
        rows: Sequence[NewRecord],
    ) -> ErrorCode:
        hosted = slot.hosted
        assert hosted is not None
        producer_id, producer_epoch = effects.producer or (-1, -1)
        batch = build_batch(
            rows,
            codec=self._settings.codec,
            producer_id=producer_id,
            producer_epoch=producer_epoch,
            transactional=effects.producer is not None,
        )
        if effects.producer is not None:
            verified = self._node.config.get_bool("transaction.partition.verification.enable")
            code, _ = hosted.log.producers.check(
                read_header(batch), effects.guard, client=False, verify=verified
            )
            if code:
                return ErrorCode(code)
        appended = append_own(hosted, batch, limited=not effects.divisible)
        if appended.error:
            return appended.error
        offset, now_ms = appended.base_offset, rows[0][2]
        for at, record in enumerate(records):
            slot.shard.replay(record, Origin(offset + at, now_ms, producer_id, producer_epoch))
        return ErrorCode.NONE

    def reply_later(self, slot: Slot[S], ticket: Ticket, now_ms: int) -> None:
        """Queue the response to a request of `fast_path.py` until the log so far is committed.

        The ticket holds its encoded response itself. The caller must have just appended a record,
        because this does not check whether the log is already committed.
        """
        hosted = slot.hosted
        assert hosted is not None
        deadline = now_ms + self._settings.write_timeout_ms
        slot.pending.append(
            _Pending(hosted.log.end_offset, deadline, [(ticket, _CACHED_RESPONSE)], [])
        )

    def _settle(
        self, slot: Slot[S], replies: list[tuple[Ticket, Message]], orders: list[object]
    ) -> None:
        """Queue replies and orders until the log is committed up to its current end.

        They are released immediately if the log is already committed and the queue is empty.
        """
        hosted = slot.hosted
        assert hosted is not None
        deadline = self._node.clock.monotonic_ms() + self._settings.write_timeout_ms
        pending = _Pending(hosted.log.end_offset, deadline, replies, orders)
        if pending.end_offset <= hosted.replica.high_watermark and not slot.pending:
            self._committed(slot, pending)
        else:
            slot.pending.append(pending)

    def _committed(self, slot: Slot[S], *safe: _Pending) -> None:
        """Send the replies whose records are committed, and then pass on their orders.

        Several replies are deferred to the scheduler, which spreads them over event loop
        iterations.
        """
        replies: list[tuple[Ticket, Message]] = []
        for each in safe:
            replies += each.replies
        for ticket, response in replies:
            if response is _CACHED_RESPONSE or len(replies) == 1:
                ticket.answer(response)
            else:
                self._node.scheduler.defer(partial(ticket.answer, response))
        for each in safe:
            for order in each.orders:
                assert self._order is not None
                self._order(slot.number, order)

    # -- partitions ------------------------------------------------------------------------------

    def notify(self, key: PartitionKey) -> None:
        """Release the replies that are now committed, or unload a shard that can no longer serve.

        The partition calls this (`Watcher`) when its high watermark moves or this node stops
        serving it.
        """
        slot = self._slots.get(key[1])
        if slot is None or not slot.loaded:
            return
        if not self._serves(slot):
            self._unload(slot)
            return
        assert slot.hosted is not None
        high_watermark = slot.hosted.replica.high_watermark
        pending, safe = slot.pending, []
        while pending and pending[0].end_offset <= high_watermark:
            safe.append(pending.popleft())
        self._committed(slot, *safe)

    def expire(self, now_ms: int) -> None:
        """Fail the replies whose records were not committed within the write timeout.

        The records stay in the log and may still commit, so their orders keep waiting.
        """
        for slot in [slot for slot in self._slots.values() if slot.pending]:
            late = [each for each in slot.pending if each.deadline_ms <= now_ms and each.replies]
            for each in late:
                replies = each.replies.copy()
                each.replies.clear()
                if not each.orders:
                    slot.pending.remove(each)
                for ticket, _ in replies:
                    ticket.fail(client_error(ErrorCode.REQUEST_TIMED_OUT))

    def publish(self, old: MetadataImage, new: MetadataImage, delta: MetadataDelta) -> None:
        """Unload the shards of partitions that moved or were deleted, and load newly led ones.

        Loading does not wait for a request, because a transaction must end even if no client asks
        about it.
        """
        del old
        if delta.topics is None:
            return
        for slot in list(self._slots.values()):
            if slot.hosted is not None and not self._serves(slot):
                self._unload(slot)
        topic = new.topics.by_name.get(self.topic)
        if topic is not None and topic.id in delta.topics.changed:
            self.load_all()

    def load_all(self) -> None:
        """Load every partition that this node leads and has files of.

        This resumes their sessions and transactions.
        """
        topic = self._node.image.topics.by_name.get(self.topic)
        for number in () if topic is None else topic.partitions:
            used = self._logs.has_files(self.topic, number) and number not in self._slots
            if used and not self._check(number):
                self._load(number)

    def load(self, number: int) -> None:
        """Load a partition that this node has begun to lead, unless it is loaded or loading."""
        slot = self._slots.get(number)
        stale = slot is not None and slot.hosted is not None and not self._serves(slot)
        if (slot is None or stale) and not self._check(number):
            self._load(number)

    def stop(self) -> None:
        """Unload all shards. Waiting requests get NOT_COORDINATOR."""
        self._stopping = True
        for slot in list(self._slots.values()):
            self._unload(slot)
        self.timers.close()

    def _check(self, number: int) -> ErrorCode:
        """The error for a request to partition `number`; NONE if this node can coordinate it."""
        if self._stopping or number >= self.partitions:
            return ErrorCode.COORDINATOR_NOT_AVAILABLE
        partition = self._node.image.topics.partition(self.topic, number)
        if partition is None or partition.leader != self._node.node_id:
            return ErrorCode.NOT_COORDINATOR
        found = self._logs.partitions.get(self.topic, number)
        return client_error(found) if isinstance(found, ErrorCode) else ErrorCode.NONE

    def _serves(self, slot: Slot[S]) -> bool:
        """Whether this node still leads the slot's partition, in the epoch in which it was loaded."""
        hosted = slot.hosted
        return (
            hosted is not None and not hosted.error() and hosted.replica.leader_epoch == slot.epoch
        )

    def _load(self, number: int) -> Slot[S]:
        old = self._slots.get(number)
        if old is not None:
            self._unload(old)
        slot = self._slots[number] = Slot(number, self._make_shard(number))
        self._node.spawn(self._loaded(slot))
        self._node.clock.call_later(LOAD_WAIT_MS, lambda: self._waited(slot))
        return slot

    async def _loaded(self, slot: Slot[S]) -> None:
        """Load the slot's shard, activate it, and run the requests that waited for it."""
        node = self._node
        error = ErrorCode.NONE
        begun_ms = node.clock.monotonic_ms()
        hosted = await self._logs.partitions.open(self.topic, slot.number)
        if isinstance(hosted, ErrorCode):
            if hosted == ErrorCode.KAFKA_STORAGE_ERROR:  # the log may be readable again later
                node.clock.call_later(RELOAD_MS, partial(self.load, slot.number))
            self._give_up(slot, hosted)
            return
        slot.hosted = hosted
        slot.epoch = hosted.replica.leader_epoch
        try:
            ports = LoadPorts(node.executor, node.clock)
            job = node.scheduler.job(BACKGROUND, lambda: bool(slot.waiting))
            count = await load_shard(hosted, slot.shard, self._types, ports, job)
        except DamagedAt as damage:
            # This calls `replicas/healer.py`, which moves leadership to another replica if it can,
            # repairs this replica, and logs the damage.
            self._logs.on_damage(hosted.log, damage.offset)
            error = ErrorCode.KAFKA_STORAGE_ERROR
        except KafkaError as failure:
            error = failure.code
        except OSError as failure:
            self._logs.on_failure(hosted, failure)
            # Transactions and sessions must time out even if no client asks for this shard.
            node.clock.call_later(RELOAD_MS, partial(self.load, slot.number))
            error = ErrorCode.KAFKA_STORAGE_ERROR
        if error or self._slots.get(slot.number) is not slot or not self._serves(slot):
            self._give_up(slot, error or ErrorCode.NOT_LEADER_OR_FOLLOWER)
            return
        slot.loaded = True
        now_ms = node.clock.monotonic_ms()
        self.loads.append((now_ms, now_ms - begun_ms))
        if count:
            log.debug("%s-%d is loaded: %d records", self.topic, slot.number, count)
            self._unreported.append(count)
        self._report_loads()
        hosted.watch(self, (self.topic, slot.number))
        self._carry_out(slot, slot.shard.activate(self.now()))
        waiting, slot.waiting = slot.waiting, []
        for request in waiting:
            self._node.scheduler.defer(partial(self.run_on, slot.number, *request))

    def _report_loads(self) -> None:
        """Once no shard is loading, log one line for all the shards that were loaded together."""
        if self._unreported and not self.loading:
            counts, self._unreported = self._unreported, []
            text = "%s is loaded: %d records in %d of its partitions"
            log.info(text, self.topic, sum(counts), len(counts))

    def _waited(self, slot: Slot[S]) -> None:
        """Fail the requests that are still waiting for the shard to load, and check again later."""
        if not slot.loaded and self._slots.get(slot.number) is slot:
            self._node.clock.call_later(LOAD_WAIT_MS, lambda: self._waited(slot))
            waiting, slot.waiting = slot.waiting, []
            for request in waiting:
                request.ticket.fail(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)

    def _give_up(self, slot: Slot[S], error: ErrorCode) -> None:
        """Drop a slot whose load failed, and fail the requests that waited for it."""
        if self._slots.get(slot.number) is slot:
            del self._slots[slot.number]
        self._report_loads()
        waiting, slot.waiting = slot.waiting, []
        for request in waiting:
            request.ticket.fail(client_error(error))

    def _unload(self, slot: Slot[S]) -> None:
        if self._slots.get(slot.number) is slot:
            del self._slots[slot.number]
        self.timers.drop(slot.number)
        if slot.hosted is not None:
            slot.hosted.unwatch(self, (self.topic, slot.number))
        tickets = [ticket for each in slot.pending for ticket, _ in each.replies]
        tickets += [request.ticket for request in slot.waiting]
        slot.pending.clear()
        slot.waiting = []
        if slot.loaded:
            tickets += slot.shard.unload()
        slot.loaded = False
        for ticket in tickets:
            ticket.fail(ErrorCode.NOT_COORDINATOR)

    def _timer(self, number: int, key: TimerKey) -> None:
        # `held_back` is how far the wall clock may wrongly be ahead. Only timers need it, because
        # only timers delete expired state.
        held_back = self._node.checked_clock.held_back_ms()
        self.act(number, lambda shard, now: shard.timer(key, now._replace(held_back=held_back)))
