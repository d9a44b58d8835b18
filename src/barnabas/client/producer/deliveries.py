"""The results of `send` (one record) and of `send_many` (many)."""

import asyncio
from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import suppress
from inspect import CO_COROUTINE
from types import FunctionType
from typing import Any, Final, NamedTuple, Self

from barnabas.client.errors import DeliveryFailed
from barnabas.client.processing.failures import check_result
from barnabas.client.producer.accumulator import Piece
from barnabas.client.producer.batches import ProducerBatch
from barnabas.client.producer.refusals import record_error
from barnabas.telemetry import get_logger

_log = get_logger("barnabas.client.producer")


class RecordMetadata(NamedTuple):
    """The position and the timestamp of a delivered record.

    `offset` is -1 with acks=0. `timestamp` is in ms, and is the broker's if the topic's
    `message.timestamp.type` is LogAppendTime.
    """

    topic: str
    partition: int
    offset: int
    timestamp: int


class RecordRange(NamedTuple):
    """A run of `records` consecutive records that starts at `offset`."""

    topic: str
    partition: int
    offset: int
    records: int


NO_BATCH: Final = ProducerBatch("", -1, 0, 0)
"""A placeholder for `Delivery.batch` while the record is not in a batch yet."""


def wake(future: asyncio.Future[None]) -> None:
    """Resolve the future unless it is done."""
    if not future.done():
        future.set_result(None)


def _settled(batch: ProducerBatch) -> asyncio.Future[None]:
    future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    batch.listeners.append(lambda _: wake(future))
    return future


def _on_this_loop(call: Callable[[object], None]) -> Callable[[object], None]:
    loop = asyncio.get_running_loop()

    def listener(result: object) -> None:
        with suppress(RuntimeError):  # the loop has closed, so nothing waits any more
            loop.call_soon_threadsafe(call, result)

    return listener


async def all_settled(batches: Iterable[ProducerBatch]) -> None:
    """Wait until all these batches are delivered or have failed."""
    for batch in batches:
        if not batch.done:
            await _settled(batch)


def refused(topic: str, error: Exception) -> ProducerBatch:
    """A failed placeholder batch for a record that was rejected before batching."""
    batch = ProducerBatch(topic, -1, 0, 0)
    batch.result_checked = True
    batch.finish(error)
    return batch


class _Result:
    """The base class of both results, with the methods of a future that `asyncio.wait` needs."""

    __slots__ = ("_removed",)
    _removed: list[Callable[[Any], object]]
    """The callbacks that `remove_done_callback` has removed.

    The attribute doesn't exist until one is removed, which keeps `send` fast.
    """

    def add_done_callback(self, callback: Callable[[Self], object]) -> None:
        """Call `callback` with this result when it is done, or immediately if it already is.

        Exceptions from the callback are logged, so that other callbacks still run. Raises
        `TypeError` for a coroutine function, which nothing would await.
        """
        if type(callback) is FunctionType and callback.__code__.co_flags & CO_COROUTINE:
            raise TypeError("the callback must be a plain function: with asyncio, await the result")
        if removed := getattr(self, "_removed", None):
            self._removed = [each for each in removed if each != callback]

        def call(_: object) -> None:
            if callback not in getattr(self, "_removed", ()):
                result = callback(self)
                if result is not None:
                    check_result(result, "the callback")

        # `asyncio.wait` expects its callback on its own event loop, which may not be the producer's.
        is_asyncio = getattr(callback, "__module__", None) == "asyncio.tasks"
        self._when_done(_on_this_loop(call) if is_asyncio else self._scheduled(call))

    def _finished(self) -> asyncio.Future[None]:
        """Return a future of the caller's event loop, for a producer in another thread."""
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._when_done(_on_this_loop(lambda _: wake(future)))
        return future

    @property
    def _condition(self) -> None:
        """Make `concurrent.futures.wait` and `as_completed`, which read this, fail clearly."""
        raise AttributeError("this is no concurrent.futures.Future: use result(), flush() or await")

    def _scheduled(self, call: Callable[[object], None]) -> Callable[[object], None]:
        """Return the listener that runs `call`. Blocking results override this to use a thread."""
        return call

    def remove_done_callback(self, callback: Callable[[Self], object]) -> None:
        """Undo `add_done_callback` for `callback`."""
        self._removed = [*getattr(self, "_removed", ()), callback]

    def cancelled(self) -> bool:
        """Always False: a record that was sent cannot be taken back."""
        return False

    def _when_done(self, callback: Callable[[object], None]) -> None:
        raise NotImplementedError


class Delivery(_Result):
    """The result of `Producer.send`. Await it, any number of times, for the `RecordMetadata`.

    The producer creates it, for the record at `index` in `batch`.

    Example:
        delivery = producer.send("orders", b"value")
        delivery.add_done_callback(lambda done: print(done.exception()))
        metadata = await delivery
    """

    __slots__ = ("batch", "index")

    def __init__(self, batch: ProducerBatch, index: int) -> None:
        self.batch = batch
        self.index = index

    def done(self) -> bool:
        """Whether the record was delivered or has failed."""
        batch = self.batch
        # A placeholder batch finishes when the record moves to its real batch. Another thread may
        # have read the placeholder just before that, so check that `self.batch` is unchanged.
        return batch.done and batch is self.batch

    def exception(self) -> Exception | None:
        """The delivery error, or None on success. Raises `RuntimeError` until `done()`."""
        self._mark_checked()
        batch, index, _ = self._place()
        return None if batch.error is None else record_error(batch.error, index)

    def _mark_checked(self) -> None:
        if not self.done():
            raise RuntimeError("the record is still on its way")
        self.batch.result_checked = True

    def outcome(self) -> RecordMetadata | Exception:
        """Return the metadata or the error of a record that is `done()`.

        Unlike `result`, this does not mark the result as checked, so `flush` still raises the
        error.
        """
        batch, index, _ = self._place()
        if batch.error is not None:
            return record_error(batch.error, index)
        offset = -1 if batch.base_offset < 0 else batch.base_offset + index
        return RecordMetadata(batch.topic, batch.partition, offset, batch.timestamp_of(index))

    def _place(self) -> Piece:
        """Return the batch and index that hold the record, following any split of its batch."""
        if not self.batch.parts:
            return self.batch, self.index, 1
        return next(self.batch.pieces(self.index, 1))

    def result(self) -> RecordMetadata:
        """The record's metadata. Raises the delivery error, or `RuntimeError` until `done()`."""
        self._mark_checked()
        outcome = self.outcome()
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    def _when_done(self, callback: Callable[[object], None]) -> None:
        self.watch(callback, heard=True)

    def watch(self, callback: Callable[[Delivery], object], *, heard: bool) -> None:
        """Call `callback` on the producer's event loop when the delivery is done.

        With `heard=False` the result does not count as checked, so `flush` still raises a failure.
        """
        batch = self.batch
        batch.result_checked = batch.result_checked or heard
        if batch.done:
            self._notify(callback)
            return

        def settled(known: ProducerBatch) -> None:
            if known is self.batch:
                self._notify(callback)
            else:
                # `known` was a placeholder while the record waited for metadata or for its schema.
                self.watch(callback, heard=heard)

        batch.listeners.append(settled)

    def _notify(self, callback: Callable[[Delivery], object]) -> None:
        try:
            callback(self)
        except Exception:
            _log.exception("a callback of a record for %s raised", self.batch.topic)

    def __await__(self) -> Generator[Any, None, RecordMetadata]:
        while not self.batch.done:
            self.batch.result_checked = True
            yield from _settled(self.batch)
        return self.result()


class Deliveries(_Result):
    """The result of `send_many` or `send_columns`. Await it for a list of `RecordRange`.

    Example:
        deliveries = await producer.send_many("orders", [b"one", b"two"])
        ranges = await deliveries
    """

    __slots__ = ("pieces",)

    def __init__(self) -> None:
        self.pieces: list[Piece] = []

    @property
    def count(self) -> int:
        """The number of records in the call."""
        return sum(count for _, _, count in self.pieces)

    def done(self) -> bool:
        """Whether every record was delivered or has failed."""
        return all(batch.done for batch, _, _ in self.pieces)

    def exception(self) -> Exception | None:
        """The first delivery error, or None on success. Raises `RuntimeError` until `done()`."""
        if not self.done():
            raise RuntimeError("records are still on their way")
        for batch, _, _ in self.pieces:
            batch.result_checked = True
        return next((b.error for b, _, _ in self._places() if b.error is not None), None)

    def _when_done(self, callback: Callable[[object], None]) -> None:
        waiting = next((batch for batch, _, _ in reversed(self.pieces) if not batch.done), None)
        if waiting is None:
            try:
                callback(self)
            except Exception:
                _log.exception("a callback of send_many raised")
        else:
            self._listen(waiting, lambda _: self._when_done(callback))

    def _listen(self, batch: ProducerBatch, listener: Callable[[object], None]) -> None:
        batch.listeners.append(listener)

    def failed(self) -> int:
        """How many records have failed so far."""
        return sum(count for batch, _, count in self._places() if batch.error is not None)

    def _places(self) -> list[Piece]:
        """Return the batches and indexes that hold the records, following any splits."""
        return [
            place for batch, first, count in self.pieces for place in batch.pieces(first, count)
        ]

    def result(self) -> Sequence[RecordRange]:
        """The records' offsets. Raises the first delivery error, or `RuntimeError` until `done()`."""
        if (error := self.exception()) is not None:
            raise error
        return [
            RecordRange(
                batch.topic,
                batch.partition,
                -1 if batch.base_offset < 0 else batch.base_offset + first,
                count,
            )
            for batch, first, count in self._places()
        ]

    def last_timestamps(self) -> list[int]:
        """Return the timestamp in ms of the last record of each range in `result()`."""
        return [batch.timestamp_of(first + count - 1) for batch, first, count in self._places()]

    def __await__(self) -> Generator[Any, None, Sequence[RecordRange]]:
        for batch, _, _ in self.pieces:
            batch.result_checked = True
            if not batch.done:
                yield from _settled(batch)
        return self.result()


_MAX_UNREPORTED: Final = 1_000
"""The maximum number of failed batches that are kept for `flush` to report."""


class UnreportedFailures:
    """Keeps failed batches, so that `flush` can raise the errors that were never checked."""

    def __init__(self) -> None:
        self._batches: list[ProducerBatch] = []

    def note(self, batch: ProducerBatch) -> None:
        """Remember a failed batch."""
        if len(self._batches) < _MAX_UNREPORTED:
            self._batches.append(batch)

    def raise_unchecked(self) -> None:
        """Raise `DeliveryFailed`, once, for the failures whose results were not checked."""
        failed, self._batches = [batch for batch in self._batches if not batch.result_checked], []
        if failed:
            first = failed[0].error
            lost = sum(batch.lost for batch in failed)
            error = DeliveryFailed(
                f"1 record was not delivered: {first}"
                if lost == 1
                else f"{lost} records were not delivered; the first of them: {first}",
                maybe_written=any(batch.maybe_written for batch in failed),
                attempts=max(batch.attempts for batch in failed),
            )
            raise error from first
