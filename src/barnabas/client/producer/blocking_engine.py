"""A `Sender` on a loop in a thread of its own, fed by other threads through a queue.

Only that thread touches the sender's state, so that Ctrl-C in a caller can't leave it half-changed,
and callers need no lock. It takes the records in runs, and is not woken for each of them.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple, Self, TypeAlias

from barnabas.client.background_tasks import cancel_all
from barnabas.client.cluster import Cluster
from barnabas.client.counters import ProducerCounters
from barnabas.client.errors import BufferFull, ClientError
from barnabas.client.producer.accumulator import Piece
from barnabas.client.producer.batches import ProducerBatch
from barnabas.client.producer.callbacks import Callbacks
from barnabas.client.producer.deliveries import (
    NO_BATCH,
    Deliveries,
    Delivery,
    RecordMetadata,
    RecordRange,
    all_settled,
    refused,
)
from barnabas.client.producer.sender import Sender
from barnabas.client.producer.settings import ProducerSettings
from barnabas.host import compressing_threads, open_ports
from barnabas.host.background import Latch, LoopThread, Thread, process_id
from barnabas.host.fork_marker import fork_marker
from barnabas.records.kernels import COMPILED
from barnabas.records.kernels.sending import Inbox
from barnabas.records.record import Headers
from barnabas.wire.errors import KafkaError

_TURN: Final = 500
"""Items that are taken from the queue before the loop looks at its sockets again."""
_RUN: Final = 16 if COMPILED else 1
"""So many records that go straight into open batches count as one item."""
_NAP_MS: Final = 1
"""While records come faster than this, they are collected at this interval, without a wake-up."""


class BlockingDelivery(Delivery):
    """The result of the blocking producer's `send`. Any thread may use it.

    The producer creates it, for its `engine`.

    Example:
        metadata = producer.send("orders", b"value").result(timeout=10)
    """

    __slots__ = ("_called", "_engine")
    _called: Latch
    """Set when its last callback has run. Unset until there is one, which keeps `send` fast."""

    def __init__(self, engine: Engine) -> None:
        super().__init__(NO_BATCH, 0)
        self._engine = engine

    def wait(self, timeout: float | None = None) -> bool:
        """Wait for up to `timeout` seconds (None: no limit), and return `done()`."""
        if not self.done():
            self._engine.check_caller()
            latch = Latch()
            self.watch(lambda _: latch.set(), heard=True)
            if not latch.wait(timeout):
                return False
        if called := getattr(self, "_called", None):
            self._engine.callbacks.wait_for(called, timeout)
        return True

    def exception(self, timeout: float | None = None) -> Exception | None:
        """Wait, then return the delivery error or None. Raises `TimeoutError` after `timeout`
        seconds."""
        if not self.wait(timeout):
            raise TimeoutError(f"the record is still on its way after {timeout:g} s")
        return super().exception()

    def result(self, timeout: float | None = None) -> RecordMetadata:
        """Wait, then return the metadata or raise the delivery error. Raises `TimeoutError` after
        `timeout` seconds."""
        self.exception(timeout)
        return super().result()

    def add_done_callback(self, callback: Callable[[Self], object]) -> None:
        """Call `callback` with this delivery when it is done.

        A producer's callbacks run one after the other in a thread of their own, without an event
        loop. They may block, and use the producer. `flush` and `close` wait for them, and their
        exceptions are logged. `result` waits for this delivery's too, unless a callback blocks for
        half a second.
        """
        super().add_done_callback(callback)

    def _scheduled(self, call: Callable[[object], None]) -> Callable[[object], None]:
        self._called = Latch()
        return self._engine.scheduled(call, self._called)

    def watch(self, callback: Callable[[Delivery], object], *, heard: bool) -> None:
        """Like `add_done_callback` for `callback`. With `heard=False`, `flush` still raises a
        failure."""
        self._engine.put(_Watch(self, callback, heard))


class BlockingDeliveries(Deliveries):
    """The result of the blocking producer's `send_many` or `send_columns`.

    The producer creates it, for its `engine`.

    Example:
        ranges = producer.send_many("orders", [b"one", b"two"]).result(timeout=10)
    """

    __slots__ = ("_called", "_engine")
    _called: Latch
    """Set when its last callback has run. Unset until there is one, which keeps `send` fast."""

    def __init__(self, engine: Engine) -> None:
        super().__init__()
        self._engine = engine

    def result(self, timeout: float | None = None) -> Sequence[RecordRange]:
        """Wait, then return the records' offsets or raise the first delivery error. Raises
        `TimeoutError` after `timeout` seconds."""
        if not self.done():
            self._engine.check_caller()
            if not self._engine.wait(self.pieces, timeout):
                raise TimeoutError(f"records are still on their way after {timeout:g} s")
        if called := getattr(self, "_called", None):
            self._engine.callbacks.wait_for(called, timeout)
        return super().result()

    def _scheduled(self, call: Callable[[object], None]) -> Callable[[object], None]:
        self._called = Latch()
        return self._engine.scheduled(call, self._called)

    def _listen(self, batch: ProducerBatch, listener: Callable[[object], None]) -> None:
        self._engine.put(_Watch(Delivery(batch, 0), listener, False))


SendRecord: TypeAlias = tuple[
    BlockingDelivery, str, int | None, bytes | None, bytes | None, int | None, Headers, int
]
"""Queue item: one call of `send`, as `Inbox.put` makes it. A named tuple takes five times as long."""


class SendRecords(NamedTuple):
    """Queue item: one call of `send_many` or `send_columns`."""

    columns: bool
    topic: str
    values: Any
    options: dict[str, Any]
    deliveries: BlockingDeliveries
    latch: Latch


class _Watch(NamedTuple):
    """Queue item: a callback to register on a delivery."""

    delivery: Delivery
    callback: Callable[[Delivery], object]
    heard: bool


class RunCall(NamedTuple):
    """Queue item: a call, such as `flush`, that starts after all earlier records."""

    begin: Callable[[Sender], Coroutine[Any, Any, None]]
    latch: Latch


class AwaitCapacity(NamedTuple):
    """Queue item: a caller waits for buffer memory."""

    latch: Latch


Item: TypeAlias = SendRecord | SendRecords | _Watch | RunCall | AwaitCapacity


class Engine:
    """The thread, the loop, the cluster and the sender of one blocking producer."""

    def __init__(self, settings: ProducerSettings, counters: ProducerCounters) -> None:
        """Start, and connect to one of the bootstrap addresses. Raises `CannotConnect`."""
        self._settings, self._counters = settings, counters
        self._queue: deque[Item] = deque()
        self.awake = self.stopped = False
        """Unless it is awake and not stopped, `wake` must follow a record."""
        self._tasks: set[asyncio.Task[None]] = set()
        self.callbacks = Callbacks()
        self.pid = process_id()
        """In any other process this is a forked copy, without the thread."""
        self.marker = fork_marker()
        self.exiting = False
        """The program is ending and nothing will flush later: each call delivers its own records."""
        self._thread = LoopThread(
            "barnabas-producer", lambda: ClientError("the producer is closed")
        )
        try:
            self._thread.call(self._start())
        except BaseException:
            self._thread.stop()
            raise

    async def _start(self) -> None:
        self._ports = open_ports(asyncio.get_running_loop(), threads=compressing_threads())
        self.cluster = Cluster(self._ports, self._settings.addresses, self._settings.client)
        try:
            await self.cluster.__aenter__()
        except BaseException:
            self._ports.close()
            raise
        self.sender = Sender(self.cluster, self._settings.producer, self._counters)
        self.inbox = Inbox(self._queue, self.sender.open_batches)
        self._on_change = asyncio.Event()
        self._spawn(self._feed())

    def stop(self) -> None:
        """Disconnect, and end the thread. What is not delivered yet fails."""
        if self.pid == process_id():
            try:
                self._thread.call(self._stop())
            finally:
                self._thread.stop()

    def in_thread(self, work: Callable[[], object]) -> None:
        """Run `work` in a new thread. It takes no lock and never waits, so a finalizer may call it."""

        def start() -> None:
            with suppress(RuntimeError):  # the interpreter is ending
                Thread(target=work, name="barnabas-producer-close", daemon=True).start()

        with suppress(RuntimeError):  # it has stopped
            self._thread.soon(start)

    async def _stop(self) -> None:
        await cancel_all(self._tasks)
        try:
            await self.sender.close(flush=False)
        finally:
            self.stopped = True
            self._fail_queued()
            await self.cluster.close()
            self._ports.close()

    def _spawn(self, work: Any) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    # -- callers' threads --

    def put(self, item: Item) -> None:
        """Queue something to do. Raises `ClientError` in a forked process.

        Once the producer is closed it fails at once.
        """
        self._check_process()
        self._queue.append(item)
        self.wake()

    def scheduled(self, call: Callable[[object], None], called: Latch) -> Callable[[object], None]:
        """A listener that passes `call` to the thread of callbacks, which then sets `called`."""
        self._check_process()
        self.callbacks.prepare(0 if self.in_callback else self._settings.producer.max_block_ms)

        def run(result: object) -> None:
            try:
                call(result)
            finally:
                called.set()

        return lambda result: self.callbacks.put(partial(run, result))

    def wake(self) -> None:
        """Have the loop look at the queue."""
        if self.stopped:  # checked after the append, so that one side always clears the queue
            self._fail_queued()
            return
        try:
            self.awake = True
            self._thread.soon(self._on_change.set)
        except RuntimeError:  # closed meanwhile
            self._fail_queued()
        except BaseException:  # Ctrl-C: the next one wakes the loop
            self.awake = False
            raise

    def _check_process(self) -> None:
        if not self.marker[0] and self.pid != process_id():
            raise ClientError("this belongs to the process that was forked")

    @property
    def in_callback(self) -> bool:
        """Whether the caller is on the producer's loop, as a logging handler may be."""
        return self._thread.is_current

    def wait_for_capacity(self, timeout_ms: int) -> None:
        """Wait for buffer memory. Raises `BufferFull` after the timeout, or at once on the
        producer's thread, which would deadlock."""
        latch = Latch()
        if not self._thread.is_current:
            self.put(AwaitCapacity(latch))
            if latch.wait(timeout_ms / 1000):
                return
        raise BufferFull(f"buffer.memory was used up for {timeout_ms / 1000:g} s")

    def check_caller(self) -> None:
        """Raises `RuntimeError` in a callback: the producer's own thread would wait for itself."""
        if self._thread.is_current:
            raise RuntimeError("a callback of the producer must not wait for the producer")

    def run(self, begin: Callable[[Sender], Coroutine[Any, Any, None]]) -> None:
        """Run a call after everything that is already queued. Wait for it, and for the callbacks
        that are due then."""
        self.check_caller()
        latch = Latch()
        self.put(RunCall(begin, latch))
        try:
            latch.wait()
        finally:
            if latch.is_set:  # not after Ctrl-C
                self.callbacks.wait()

    def flush(self) -> None:
        """As `Sender.flush`. Callbacks may look at failures, so they run before any is raised."""
        if self.callbacks.is_used:
            self.run(Sender.quiesce)
            self.run(Sender.raise_unchecked)
        else:
            self.run(Sender.flush)

    def wait(self, pieces: Sequence[Piece], timeout: float | None) -> bool:
        """Wait for up to `timeout` seconds until all pieces are done, and return whether they
        are."""
        self._check_process()
        try:
            self._thread.call(all_settled(batch for batch, _, _ in pieces), timeout)
        except TimeoutError:
            return False
        except ClientError:  # it was closed meanwhile
            if not all(batch.done for batch, _, _ in pieces):
                raise
        return True

    def partitions(self, topic: str) -> int:
        """How many partitions a topic has. Raises `KafkaError`, `ClientError`."""
        return self._thread.call(self.sender.prepare(topic))

    # -- the loop's thread --

    async def _feed(self) -> None:
        """Move what is queued to the sender, in order, as far as its memory allows."""
        clock, last_ms = self._ports.clock, 0
        may_nap = self._settings.producer.linger_ms > _NAP_MS
        while True:
            records = await self._empty_queue()
            self.inbox.settle()
            now = clock.monotonic_ms()
            if may_nap and records and now - last_ms <= 2 * _NAP_MS:
                timer = clock.call_later(_NAP_MS, self._on_change.set)
                try:
                    await self._on_change.wait()
                finally:
                    timer.cancel()
            else:
                self.awake = False
                if not self._queue:  # a later `put` wakes this loop
                    await self._on_change.wait()
            self._on_change.clear()
            last_ms = now if records else 0

    async def _empty_queue(self) -> bool:
        """Returns whether the last item was a record: behind any other, a caller may be waiting."""
        queue, count, record = self._queue, 0, False
        while queue:
            record = type(queue[0]) is tuple
            if record and (moved := self._move_run((_TURN - count) * _RUN)):
                count += -(-moved // _RUN)
            else:
                item = queue.popleft()
                try:
                    await self._handle(item)
                except asyncio.CancelledError:
                    self._fail(item, ClientError("the producer was closed before this was sent"))
                    raise
                except Exception as error:
                    self._fail(item, error)
                count += 1
            if count >= _TURN:
                count = 0
                await self._ports.clock.sleep(0)
        return record

    def _move_run(self, most: int) -> int:
        try:
            return self.sender.take_from(self.inbox, most)
        except Exception:  # the record is still in front, and fails alone in `_handle`
            return 0

    async def _handle(self, item: Item) -> None:
        if isinstance(item, SendRecords):
            take = self.sender.send_columns if item.columns else self.sender.send_many
            await take(item.topic, item.values, into=item.deliveries, **item.options)
            item.latch.set()
        elif isinstance(item, _Watch):
            Delivery.watch(item.delivery, item.callback, heard=item.heard)
        elif isinstance(item, AwaitCapacity):
            await self.sender.room()
            item.latch.set()
        elif isinstance(item, RunCall):
            self._spawn(self._work(item))
            await self._ports.clock.sleep(0)  # it begins before more is taken
        else:
            while not self._move(item):
                await self.sender.room()

    def _move(self, item: SendRecord) -> bool:
        """Hand a record to the sender; False when there is no memory."""
        delivery, topic, partition, key, value, timestamp, headers, size = item
        try:
            taken = self.sender.try_send(
                topic,
                value,
                key=key,
                partition=partition,
                timestamp_ms=timestamp,
                headers=headers,
                into=delivery,
            )
        except (ClientError, KafkaError, ValueError, RuntimeError) as error:
            self.sender.refuse(delivery, topic, error)
        else:
            if taken is None:
                return False
        self.inbox.taken_bytes += size
        return True

    async def _work(self, item: RunCall) -> None:
        error: BaseException | None = None
        try:
            await item.begin(self.sender)
        except asyncio.CancelledError:
            error = ClientError("the producer was closed")
            raise
        except Exception as cause:
            error = cause
        finally:
            item.latch.set(error)

    def _fail_queued(self) -> None:
        """Fail the queued items after the loop has stopped. For any thread."""
        error = ClientError("the producer was closed before this was delivered")
        while True:
            try:
                item = self._queue.popleft()
            except IndexError:
                return
            self._fail(item, error)

    def _fail(self, item: Item, error: Exception) -> None:
        if isinstance(item, _Watch):
            Delivery.watch(item.delivery, item.callback, heard=item.heard)
        elif isinstance(item, SendRecords | RunCall | AwaitCapacity):
            item.latch.set(error)
        else:
            delivery, topic, *_, size = item
            self._counters.failed += 1
            delivery.batch = refused(topic, error)
            self.inbox.taken_bytes += size
