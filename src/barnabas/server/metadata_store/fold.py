"""`MetadataFold`: replays batches into published images, and turns decisions into batches.

An image is the cluster's metadata at one offset, and is built by replaying ("folding") the log's
records. The fold does not know where batches are kept or how they are committed. Its store
reports what was appended, truncated and committed, and when this node leads.

There are two images:

- The *committed* image is what the node sees. Each change of it is *published*, which means passed
  to the subscribed callbacks.
- The *pending* image exists only on the active controller, and includes everything that it has
  appended. Decisions are made on it, so that one need not wait for the commit of the one before. A
  caller gets its response only after the commit.

Both are built from the encoded bytes of the log, so they cannot differ from another node's replay.
Batches that are not in the committed image yet wait in the *tail*.

| state     | fields                         | entered when                                         |
|-----------|--------------------------------|------------------------------------------------------|
| following | `_leading_epoch` is -1         | the node starts, or the store calls `step_down`      |
| leading   | `_leading_epoch`, not `active` | the store calls `lead`                               |
| active    | `active`                       | the leader has applied every batch in its log        |
| closed    | `_closed`                      | the store calls `close`                              |

A new leader decides nothing before it is active, because its image could still lack changes of the
former leader. When it steps down, the pending image is discarded. Any of its batches that are
committed later are replayed like those of another node.
"""

import asyncio
import copy
from collections import deque
from collections.abc import Callable, Sequence
from typing import NamedTuple, Protocol, TypeVar

from barnabas.placement.steps import STEP, Pace, Steps, finish, paced
from barnabas.ports import Buffer, Clock
from barnabas.records.batch import BatchHeader, read_header
from barnabas.records.control import build_control
from barnabas.records.record import read_records
from barnabas.server.log.errors import StorageError
from barnabas.server.metadata.bootstrap import activation_records, with_balancer
from barnabas.server.metadata.controller.decision import MAX_RECORDS_PER_BATCH, Deciding, Decision
from barnabas.server.metadata.delta import MetadataDelta
from barnabas.server.metadata.errors import MetadataError
from barnabas.server.metadata.framing import decode_record
from barnabas.server.metadata.image import MetadataImage, Provenance
from barnabas.server.metadata.snapshot import BATCH_LIMIT
from barnabas.server.metadata.transactions import TransactionBuffer
from barnabas.server.metadata_store.image_difference import difference
from barnabas.server.metadata_store.metadata_batch import prepare_batch
from barnabas.server.metadata_store.store import Publisher
from barnabas.shielding import shield
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message

T = TypeVar("T")

STEPS_PER_TURN = 32
"""The most replay steps in one iteration of the event loop: about 500 records, or a few
milliseconds.
"""
PACED_ATTEMPTS = 2
"""How many times a large decision is attempted with pauses for other work.

An urgent decision, such as a heartbeat's, can invalidate an attempt during a pause. So one more
attempt follows without pauses, and that one cannot be starved.
"""


class FoldOwner(Protocol):
    """The callbacks that the fold needs from its store."""

    def append_own(self, batch: bytearray, header: BatchHeader) -> None:
        """Append a batch of this leader. Raises KafkaError to refuse it."""

    def applied(self, image: MetadataImage, nbytes: int, *, whole: bool) -> None:
        """Called when `nbytes` more of batches have been applied to the committed `image`.

        `whole` is true if no metadata transaction is open, so that `image` may be snapshotted.
        """

    def activated(self) -> None:
        """Called when this leader has become the active controller."""

    def admit(self, old: MetadataImage, new: MetadataImage, /) -> None:
        """Check a change from image `old` to `new`. Raises KafkaError to refuse it."""

    def fail(self, error: BaseException) -> None:
        """Called when a committed batch cannot be replayed. The store must stop."""


class Activation(NamedTuple):
    """What the first controller of a cluster writes: feature levels and min.insync.replicas."""

    bootstrap: Sequence[Message]
    default_min_isr: int


class _Batch:
    """A batch that is not in the committed image yet.

    For a batch that this controller made, `image` and `delta` hold its result, so it need not be
    replayed. `done` is resolved when it is applied.
    """

    __slots__ = ("data", "delta", "done", "header", "image")

    def __init__(
        self,
        data: Buffer,
        header: BatchHeader,
        image: MetadataImage | None = None,
        delta: MetadataDelta | None = None,
    ) -> None:
        self.data = data
        self.header = header
        self.image = image
        self.delta = delta
        self.done: asyncio.Future[None] | None = None


class MetadataFold:
    """Keeps the committed and the pending image of one store.

    `image` is the published image. It stays empty until replay reaches the offset given to
    `publish_at`. The module's docstring has the states of this class.
    """

    def __init__(self, owner: FoldOwner, activation: Activation, clock: Clock) -> None:
        self.image = MetadataImage.empty()
        self.active = False
        self.publishers: list[Publisher] = []
        self._owner = owner
        self._activation = activation
        self._clock = clock
        self._applied = self._pending = self.image
        self._transaction = TransactionBuffer()
        self._tail: deque[_Batch] = deque()
        self._committed = 0
        self._publish_at = -1
        self._published = asyncio.Event()
        self._leading_epoch = -1
        self._applying: Steps[None] | None = None
        self._deciding = asyncio.Lock()
        self._closed: Exception | None = None

    # Calls from the store

    def load(self, image: MetadataImage) -> None:
        """Replace everything appended so far by the image of a snapshot."""
        self._applying = None
        self._tail.clear()
        self._transaction = TransactionBuffer()
        self._applied = image
        self._committed = image.provenance.offset + 1
        self._publish(None)

    def appended(self, batch: Buffer, header: BatchHeader) -> None:
        """Add the log's next batch to the tail. Not for batches that the fold made itself."""
        self._tail.append(_Batch(batch, header))

    def truncated(self, end_offset: int) -> None:
        """Drop the uncommitted batches from `end_offset` on, which the log has removed."""
        while self._tail and self._tail[-1].header.next_offset > end_offset:
            self._tail.pop()

    def publish_at(self, offset: int) -> None:
        """Hold back the first image until it reaches `offset`, which is a leader's high watermark.

        That image is then published as one delta from the empty image, so that no publisher acts on
        outdated state during the replay. Only the first call counts.
        """
        if self._publish_at < 0:
            self._publish_at = offset

    def committed(self, offset: int) -> None:
        """Apply and publish the batches below `offset`, which are committed."""
        self._committed = max(self._committed, offset)
        if self._applying is None and self._closed is None:
            self._applying = self._apply()
            self._continue(self._applying)

    def lead(self, epoch: int) -> None:
        """Start leading `epoch`. This node becomes active once all appended batches are applied."""
        self._leading_epoch = epoch

    def step_down(self) -> None:
        """Stop leading. Callers that wait for a commit get NOT_CONTROLLER."""
        self._leading_epoch = -1
        self.active = False
        self._forget_pending(self._closed or _not_controller())

    def close(self, error: Exception) -> None:
        """Stop applying batches. Waiting callers get `error`."""
        self._closed = error
        self._applying = None
        self.step_down()
        self._published.set()

    # Calls from the node

    async def caught_up(self) -> None:
        """Wait until the first image is published. After `close`, raises the error given to it."""
        await self._published.wait()
        if self._closed is not None:
            raise self._closed

    async def submit(
        self, decide: Callable[[MetadataImage], Deciding[T]], pace: Pace | None, *, urgent: bool
    ) -> T:
        """Make and append a decision, and wait for its commit. See `MetadataStore.submit`."""
        if urgent:
            response = finish(self._decide(decide))
        else:
            async with self._deciding:
                response = await self._decide_in_turn(decide, pace)
        # Wait even if there are no records. The decision was made on uncommitted state, and the
        # caller must not get a response that depends on state which could still be undone.
        await self.settled()
        return response

    def append_now(self, decide: Callable[[MetadataImage], Decision[None]]) -> None:
        """Append a decision without waiting for its commit. Raises the same errors as `submit`."""
        finish(self._decide(decide))

    async def settled(self) -> None:
        """Wait until all batches that this leader has appended are committed and applied.

        Raises KafkaError NOT_CONTROLLER if it steps down first, or the error given to `close`.
        """
        if not self._tail or not self.active:
            return
        last = self._tail[-1]
        if last.done is None:
            last.done = asyncio.get_running_loop().create_future()
        await shield(last.done)  # others may wait for the same batch

    # Deciding

    async def _decide_in_turn(
        self, decide: Callable[[MetadataImage], Deciding[T]], pace: Pace | None
    ) -> T:
        for _ in range(PACED_ATTEMPTS):
            try:
                return await paced(self._decide(decide), pace)
            except _Overtaken:
                continue
        return finish(self._decide(decide))

    def _decide(self, decide: Callable[[MetadataImage], Deciding[T]]) -> Steps[T]:
        """Make a decision on the pending image and append its batches.

        Raises `_Overtaken`, and appends nothing, if the pending image changed during a pause.
        """
        self._check_active()
        base = self._pending
        made = decide(base)
        decision = made if isinstance(made, Decision) else (yield from made)
        self._check_active()
        batches = yield from self._prepare(decision, base)
        self._check_active()
        if self._pending is not base:
            raise _Overtaken
        for batch in batches:
            assert batch.image is not None
            assert isinstance(batch.data, bytearray)
            self._owner.admit(self._pending, batch.image)
            self._append_own(batch, batch.data)
            self._pending = batch.image
        return decision.response

    def _prepare(self, decision: Decision[T], image: MetadataImage) -> Steps[list[_Batch]]:
        epoch, now = self._leading_epoch, self._clock.wall_ms()
        batches: list[_Batch] = []
        if decision.control:
            offset = image.provenance.offset + 1
            data = build_control(decision.control, now, base_offset=offset, leader_epoch=epoch)
            header = read_header(data)
            image = image._replace(provenance=Provenance(header.last_offset, epoch, now))
            batches.append(_Batch(data, header, image))
        records = decision.records
        step = len(records) if decision.atomic else MAX_RECORDS_PER_BATCH
        for start in range(0, len(records), step or 1):
            data, image, delta = yield from prepare_batch(
                records[start : start + step],
                image,
                TransactionBuffer(),
                offset=image.provenance.offset + 1,
                epoch=epoch,
                now_ms=now,
            )
            batches.append(_Batch(data, read_header(data), image, delta))
        return batches

    def _append_own(self, batch: _Batch, data: bytearray) -> None:
        # Add the batch to the tail before the append. A batch that changes the voters can commit
        # earlier batches during that call.
        self._tail.append(batch)
        try:
            self._owner.append_own(data, batch.header)
        except BaseException:
            self._tail.remove(batch)
            raise

    def _check_active(self) -> None:
        if not self.active:
            raise self._closed or _not_controller()

    def _forget_pending(self, error: Exception) -> None:
        self._pending = MetadataImage.empty()
        for batch in self._tail:
            batch.image = batch.delta = None
            done, batch.done = batch.done, None
            if done is not None and not done.done():
                done.set_exception(error)
                done.exception()  # mark it retrieved: the waiter may have been cancelled

    # Applying

    def _continue(self, steps: Steps[None]) -> None:
        """Run some steps of `_apply`, and schedule the rest for the event loop's next iteration."""
        try:
            for _ in range(STEPS_PER_TURN):
                if self._applying is not steps:
                    return
                next(steps)
        except StopIteration:
            if self._applying is steps:
                self._applying = None
        except Exception as error:
            self._owner.fail(error)
        else:
            asyncio.get_running_loop().call_soon(self._continue, steps)

    def _apply(self) -> Steps[None]:
        while self._closed is None and self._next_is_committed():
            batch = self._tail[0]
            if batch.image is None:
                yield from self._replay()
                continue
            self._tail.popleft()
            done, self._applied = batch.done, batch.image
            self._publish(batch.delta or MetadataDelta(self.image))
            self._owner.applied(self._applied, batch.header.size, whole=True)
            if done is not None and not done.done():
                done.set_result(None)
        if not self._published.is_set():
            self._publish(None)
        if self._leading_epoch >= 0 and not self.active and not self._tail:
            self._activate()

    def _next_is_committed(self) -> bool:
        return bool(self._tail) and self._tail[0].header.next_offset <= self._committed

    def _replay(self) -> Steps[None]:
        """Replay all batches that are committed so far into one delta, and publish it."""
        delta, nbytes, end = MetadataDelta(self._applied), 0, self._committed
        while True:
            batch = self._tail[0]
            header = batch.header
            records = [] if header.is_control else read_records(batch.data, 0, limit=BATCH_LIMIT)
            for at in range(0, len(records), STEP):
                messages = [_decode(record.value) for record in records[at : at + STEP]]
                delta.replay_all(self._transaction.feed(messages, header.base_offset + at))
                yield
            self._tail.popleft()
            nbytes += header.size
            if not self._tail or self._tail[0].header.next_offset > end:
                break
        provenance = Provenance(header.last_offset, header.leader_epoch, header.max_timestamp)
        self._applied = delta.apply(provenance)
        self._publish(delta)
        self._owner.applied(self._applied, nbytes, whole=not self._transaction.open)

    def _publish(self, delta: MetadataDelta | None) -> None:
        old, new = self.image, self._applied
        if not self._published.is_set():
            reached = 0 <= self._publish_at <= new.provenance.offset + 1
            if not reached or new.features.metadata_version is None:
                return
            self._published.set()
            delta = None
        delta = difference(old, new) if delta is None else delta
        self.image = new
        if not delta.empty:
            for publish in self.publishers:
                publish(old, new, delta)

    def _activate(self) -> None:
        """Write a new cluster's first records, or abort an open transaction; then become active."""
        image, transaction = self._applied, copy.deepcopy(self._transaction)
        needed = activation_records(
            image,
            with_balancer(self._activation.bootstrap),
            default_min_isr=self._activation.default_min_isr,
            open_transaction=transaction.open,
        )
        for records in needed:
            data, image, _ = finish(
                prepare_batch(
                    records,
                    image,
                    transaction,
                    offset=image.provenance.offset + 1,
                    epoch=self._leading_epoch,
                    now_ms=self._clock.wall_ms(),
                )
            )
            try:
                self._append_own(_Batch(data, read_header(data)), data)
            except KafkaError as error:
                if error.code is not ErrorCode.NOT_CONTROLLER:
                    raise
                return
        if not needed:
            self._pending = image
            self.active = True
            self._owner.activated()


class _Overtaken(Exception):
    """Another decision was appended while this one was being computed."""


def _decode(value: bytes | None) -> Message:
    if value is None:
        raise MetadataError("a metadata record has no value")
    return decode_record(value)


def _not_controller() -> KafkaError:
    return KafkaError(ErrorCode.NOT_CONTROLLER, "This node is not the active controller.")


def storage_error(error: BaseException) -> Exception:
    """The exception to raise to a store's callers after `error` has stopped the store."""
    if isinstance(error, KafkaError):
        return error
    failure = StorageError(f"the metadata log failed: {error}")
    failure.__cause__ = error
    return failure
