"""The blocking producer's engine: a `Sender` on an event loop in a background thread.

The application's threads never touch the sender's state. They append items (records, or calls such
as `flush`) to a queue, and the engine's thread handles the items in order. Callers therefore need
no lock, and Ctrl-C in a caller can't leave the state half-changed.

The engine's thread is woken only if something becomes due sooner. It empties the queue whenever it
looks for batches to send, so the records of a linger period wait there until that ends.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple, Self, TypeAlias, cast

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
from barnabas.records.kernels.decoding import decode_headers
from barnabas.records.kernels.intake import Inbox, Page, Queued
from barnabas.wire.errors import KafkaError

_ITEMS_PER_YIELD: Final = 500
"""How many queue items are handled before the event loop gets control back."""
_RECORDS_PER_ITEM: Final = 16 if COMPILED else 1
"""This many records count as one item towards `_ITEMS_PER_YIELD`, if they fit in open batches."""


class BlockingDelivery(Delivery):
    """The result of the blocking producer's `send`. Any thread may use it, or await it.

    The producer creates it, for its `engine`.

    Example:
        metadata = producer.send("orders", b"value").result(timeout=10)
    """

    __slots__ = ("_called", "_page", "_record")
    _called: Latch
    """A latch that is set when the last callback has run.

    The attribute doesn't exist until a callback is added, which keeps `send` fast.
    """

    def __init__(self, engine: Engine) -> None:
        self._page = Page(engine)
        self._record = Queued(None, "", None, None, None, None, b"", 0)

    @property
    def batch(self) -> ProducerBatch:
        """The record's batch, or a placeholder while it has none."""
        batch: ProducerBatch = self._page.batches.get(self._record.batch_id, NO_BATCH)
        return batch

    @batch.setter
    def batch(self, batch: ProducerBatch) -> None:
        self._page.batches[id(batch)] = batch
        self._record.batch_id = id(batch)

    @property
    def index(self) -> int:
        """The record's place in its batch."""
        return self._record.index

    @index.setter
    def index(self, index: int) -> None:
        self._record.index = index

    @property
    def _engine(self) -> Engine:
        return cast(Engine, self._page.owner)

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
        """Wait, then return the delivery error or None.

        Raises `TimeoutError` after `timeout` seconds.
        """
        if not self.wait(timeout):
            text = f"the record is still on its way after {timeout:g} s"
            raise TimeoutError(text) from self._engine.cluster.refusal
        return super().exception()

    def result(self, timeout: float | None = None) -> RecordMetadata:
        """Wait, then return the record's metadata or raise the delivery error.

        Raises `TimeoutError` after `timeout` seconds.
        """
        self.exception(timeout)
        return super().result()

    def add_done_callback(self, callback: Callable[[Self], object]) -> None:
        """Call `callback` with this delivery when it is done.

        A producer's callbacks run one after the other in a separate thread, which has no event
        loop. They may block, and may use the producer. Their exceptions are logged.

        `flush` and `close` wait for the callbacks. `result` waits for the callbacks of this
        delivery, but stops waiting if any callback blocks for half a second.
        """
        super().add_done_callback(callback)

    def _scheduled(self, call: Callable[[object], None]) -> Callable[[object], None]:
        self._called = Latch()
        return self._engine.scheduled(call, self._called)

    def watch(self, callback: Callable[[Delivery], object], *, heard: bool) -> None:
        """Call `callback` on the producer's event loop when the delivery is done.

        With `heard=False` the result does not count as checked, so `flush` still raises a failure.
        """
        self._engine.put(_Watch(self, callback, heard), self._record)

    def __await__(self) -> Generator[Any, None, RecordMetadata]:
        if not self.done():
            yield from self._finished()
        return Delivery.result(self)


class BlockingDeliveries(Deliveries):
    """The result of the blocking producer's `send_many` or `send_columns`.

    The producer creates it, for its `engine`.

    Example:
        ranges = producer.send_many("orders", [b"one", b"two"]).result(timeout=10)
    """

    __slots__ = ("_called", "_engine")
    _called: Latch
    """A latch that is set when the last callback has run.

    The attribute doesn't exist until a callback is added, which keeps sending fast.
    """

    def __init__(self, engine: Engine) -> None:
        super().__init__()
        self._engine = engine

    def result(self, timeout: float | None = None) -> Sequence[RecordRange]:
        """Wait, then return the records' offsets or raise the first delivery error.

        Raises `TimeoutError` after `timeout` seconds.
        """
        if not self.done():
            self._engine.check_caller()
            if not self._engine.wait(self.pieces, timeout):
                text = f"records are still on their way after {timeout:g} s"
                raise TimeoutError(text) from self._engine.cluster.refusal
        if called := getattr(self, "_called", None):
            self._engine.callbacks.wait_for(called, timeout)
        return super().result()

    def _scheduled(self, call: Callable[[object], None]) -> Callable[[object], None]:
        self._called = Latch()
        return self._engine.scheduled(call, self._called)

    def _listen(self, batch: ProducerBatch, listener: Callable[[object], None]) -> None:
        self._engine.put(_Watch(Delivery(batch, 0), listener, False))

    def __await__(self) -> Generator[Any, None, Sequence[RecordRange]]:
        if not self.done():
            yield from self._finished()
        return Deliveries.result(self)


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


Item: TypeAlias = Queued | SendRecords | _Watch | RunCall | AwaitCapacity


class Engine:
    """Owns the thread, the event loop, the `Cluster` and the `Sender` of one blocking producer."""

    def __init__(self, settings: ProducerSettings, counters: ProducerCounters) -> None:
        """Start the thread and connect to a bootstrap server. Raises `CannotConnect`."""
        self._settings, self._counters = settings, counters
        self._queue: deque[Item] = deque()
        self.awake = self.stopped = False
        """After queuing a record, a caller must call `wake` if `stopped` is set, or if the inbox
        needs that and `awake` is not set.
        """
        self._tasks: set[asyncio.Task[None]] = set()
        self.callbacks = Callbacks()
        self.pid = process_id()
        """The process that runs the thread. A forked copy of the engine has no thread."""
        self.marker = fork_marker()
        self.exiting = False
        """Whether the program is exiting. No flush will follow, so each send flushes its records.
        """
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
        self.inbox = Inbox(
            self._queue, self.sender.open_batches, BlockingDelivery, self._ports.clock.wall_ms, self
        )
        self._is_feeding = asyncio.Event()
        """Set while `_feed` owns the queue, and for good once the producer stops."""
        self.sender.inbox, self.sender.dispatcher.collect = self.inbox, self._collect
        self._spawn(self._feed())

    def stop(self) -> None:
        """Disconnect and end the thread. Records that are not yet delivered fail."""
        if self.pid == process_id():
            try:
                self._thread.call(self._stop())
            finally:
                self._thread.stop()

    def in_thread(self, work: Callable[[], object]) -> None:
        """Run `work` in a new thread. A finalizer may call this: it takes no lock and never waits."""

        def start() -> None:
            with suppress(RuntimeError):  # the interpreter is shutting down
                Thread(target=work, name="barnabas-producer-close", daemon=True).start()

        with suppress(RuntimeError):  # the event loop has stopped
            self._thread.soon(start)

    async def _stop(self) -> None:
        await cancel_all(self._tasks)
        self._is_feeding.set()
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

    # -- called from the application's threads --

    def put(self, item: Item, after: Queued | None = None) -> None:
        """Queue an item for the engine's thread. If the producer is closed, the item fails.

        While the record `after` is queued, the thread will come for that anyway, and is not woken.
        Raises `ClientError` in a forked process.
        """
        self._check_process()
        self._queue.append(item)
        if after is None or after.page is None or self.stopped:
            self.wake()

    def scheduled(self, call: Callable[[object], None], called: Latch) -> Callable[[object], None]:
        """Wrap `call` in a listener that runs it in the callback thread and then sets `called`."""
        self._check_process()
        self.callbacks.prepare(0 if self.in_callback else self._settings.producer.max_block_ms)

        def run(result: object) -> None:
            try:
                call(result)
            finally:
                called.set()

        return lambda result: self.callbacks.put(partial(run, result))

    def wake(self) -> None:
        """Wake the engine's thread to process the queue. If it has stopped, fail the queued items."""
        # Callers check `stopped` after they append an item, and `_stop` sets `stopped` before it
        # clears the queue. So either the caller or `_stop` always sees the item, and fails it.
        if self.stopped:
            self._fail_queued()
            return
        try:
            self.awake = True
            self._thread.soon(self.sender.dispatcher.pump)
        except RuntimeError:  # the event loop has closed meanwhile
            self._fail_queued()
        except BaseException:  # after Ctrl-C, the next caller must wake the thread
            self.awake = False
            raise

    def _check_process(self) -> None:
        if not self.marker[0] and self.pid != process_id():
            raise ClientError("this belongs to the process that was forked")

    @property
    def in_callback(self) -> bool:
        """Whether the caller runs in the engine's thread, as a logging handler may."""
        return self._thread.is_current

    def wait_for_capacity(self, timeout_ms: int) -> None:
        """Wait for buffer memory. Raises `BufferFull` after the timeout.

        In the engine's thread it raises immediately, because waiting there would deadlock.
        """
        latch = Latch()
        if not self._thread.is_current:
            self.put(AwaitCapacity(latch))
            if latch.wait(timeout_ms / 1000):
                return
        text = f"buffer.memory was used up for {timeout_ms / 1000:g} s"
        raise BufferFull(text) from self.cluster.refusal

    def check_caller(self) -> None:
        """Raise `RuntimeError` in the engine's thread, where a blocking call would deadlock."""
        if self._thread.is_current:
            raise RuntimeError("a callback of the producer must not wait for the producer")

    def run(self, begin: Callable[[Sender], Coroutine[Any, Any, None]]) -> None:
        """Run the coroutine `begin(sender)` after all items that are already queued.

        Waits for it to finish, and then for the callbacks that are due.
        """
        self.check_caller()
        latch = Latch()
        self.put(RunCall(begin, latch))
        try:
            latch.wait()
        finally:
            if latch.is_set:  # not set if Ctrl-C interrupted the wait
                self.callbacks.wait()

    def flush(self) -> None:
        """Like `Sender.flush`, but callbacks run before any failure is raised.

        A callback may check a failed result, and that failure must then not be raised.
        """
        if self.callbacks.is_used:
            self.run(Sender.quiesce)
            self.run(Sender.raise_unchecked)
        else:
            self.run(Sender.flush)

    def wait(self, pieces: Sequence[Piece], timeout: float | None) -> bool:
        """Wait up to `timeout` seconds for the batches of `pieces`. Returns whether all are done."""
        self._check_process()
        try:
            self._thread.call(all_settled(batch for batch, _, _ in pieces), timeout)
        except TimeoutError:
            return False
        except ClientError:  # the producer was closed meanwhile
            if not all(batch.done for batch, _, _ in pieces):
                raise
        return True

    def partitions(self, topic: str) -> int:
        """Return a topic's number of partitions. Raises `KafkaError` or `ClientError`."""
        return self._thread.call(self.sender.prepare(topic))

    # -- run in the engine's thread --

    def _collect(self) -> Inbox | None:
        """Handle the queued items that need no waiting, and leave the rest to `_feed`.

        Returns the inbox if that has emptied it, and otherwise None.
        """
        inbox = self.inbox
        if self._is_feeding.is_set():
            return None
        inbox.allow(0)
        inbox.needs_wake = self.awake = False
        if self._queue:
            self._take_ready()
            if self._queue:
                self.awake = True
                self._is_feeding.set()
                return None
            inbox.settle()
        return inbox

    def _take_ready(self) -> bool:
        """Handle queued items until one may have to wait. Returns True if it is time to yield."""
        queue, left = self._queue, _ITEMS_PER_YIELD
        while queue and left > 0:
            if type(item := queue[0]) is _Watch:
                queue.popleft()
                Delivery.watch(item.delivery, item.callback, heard=item.heard)
                left -= 1
            elif moved := self._move_run(left * _RECORDS_PER_ITEM):
                left += -moved // _RECORDS_PER_ITEM
            else:
                break
        return left <= 0

    async def _feed(self) -> None:
        """Pass queued items to the sender, in order, waiting for buffer memory when necessary."""
        queue, dispatcher, count = self._queue, self.sender.dispatcher, 0
        while True:
            await self._is_feeding.wait()
            while queue:
                count += 1
                must_yield = self._take_ready() or not count % _ITEMS_PER_YIELD
                dispatcher.pump_if_needed()
                if must_yield:
                    await self._ports.clock.sleep(0)
                elif queue:
                    item = queue.popleft()
                    try:
                        await self._handle(item)
                    except asyncio.CancelledError:
                        self._fail(
                            item, ClientError("the producer was closed before this was sent")
                        )
                        raise
                    except Exception as error:
                        self._fail(item, error)
            self.inbox.settle()
            self._is_feeding.clear()
            dispatcher.pump()

    def _move_run(self, most: int) -> int:
        try:
            return self.sender.take_from(self.inbox, most)
        except Exception:  # the record stays first in the queue, and `_handle` fails it alone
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
            await self._ports.clock.sleep(0)  # let the call start before the next item is taken
        else:
            while not self._move(item):
                await self.sender.room()

    def _move(self, item: Queued) -> bool:
        """Pass a record to the sender. Returns False if buffer memory is full."""
        delivery, topic, headers = (
            self.inbox.result_of(item),
            item.topic,
            decode_headers(item.headers),
        )
        try:
            taken = self.sender.try_send(
                topic, item.value, item.key, item.partition, item.timestamp, headers, delivery
            )
        except (ClientError, KafkaError, ValueError, RuntimeError) as error:
            self.sender.refuse(delivery, topic, error)
        else:
            if taken is None:
                return False
        self.inbox.taken(item)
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
        """Fail the queued items after the event loop has stopped. Any thread may call this."""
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
            self._counters.failed += 1
            self.inbox.result_of(item).batch = refused(item.topic, error)
            self.inbox.taken(item)
