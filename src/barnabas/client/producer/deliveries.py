"""What becomes of records, for those who ask: of one record, and of the many of one call."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Generator, Iterable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from barnabas.client.errors import DeliveryFailed
from barnabas.client.producer.accumulator import Piece
from barnabas.client.producer.batches import Batch

_log = logging.getLogger("barnabas.client.producer")


class RecordMetadata(NamedTuple):
    """Where a record is. `offset` is -1 with acks=0; `timestamp` in ms, the node's if the topic
    says so (`message.timestamp.type`)."""

    topic: str
    partition: int
    offset: int
    timestamp: int


class RecordRange(NamedTuple):
    """Where `records` records are that follow each other; `offset` is that of the first."""

    topic: str
    partition: int
    offset: int
    records: int


NOWHERE: Final = Batch("", -1, 0, 0)
"""Stands for the batch of a record that is in none yet."""


def wake(future: asyncio.Future[None]) -> None:
    """Let whoever waits go on."""
    if not future.done():
        future.set_result(None)


def told_of(future: asyncio.Future[None], _batch: Batch) -> None:
    """A batch's listener that lets whoever waits go on."""
    wake(future)


def _settled(batch: Batch) -> Generator[Any, None, None]:
    future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    batch.listeners.append(partial(told_of, future))
    yield from future


async def all_settled(batches: Iterable[Batch]) -> None:
    """Return when the fate of all these is known."""
    for batch in batches:
        if not batch.done:
            future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            batch.listeners.append(partial(told_of, future))
            await future


def refused(topic: str, error: Exception) -> Batch:
    """The batch of a record that got into none."""
    batch = Batch(topic, -1, 0, 0)
    batch.heard = True
    batch.finish(error)
    return batch


class Delivery:
    """The fate of one record. Await it for where the record is; any number of times."""

    __slots__ = ("batch", "index")

    def __init__(self, batch: Batch, index: int) -> None:
        self.batch = batch
        self.index = index

    def done(self) -> bool:
        """Whether its fate is known."""
        batch = self.batch
        # What only stood for its batch is done, too; another thread may see that.
        return batch.done and batch is self.batch

    def exception(self) -> Exception | None:
        """Why it was not delivered; None if it was. Raises `RuntimeError` before that is known."""
        self._hear()
        return self._place()[0].error

    def _hear(self) -> None:
        if not self.done():
            raise RuntimeError("the record is still on its way")
        self.batch.heard = True

    def outcome(self) -> RecordMetadata | Exception:
        """Where it is, or why not, once that is known. Unlike with `result`, nobody has heard of a
        failure by this."""
        batch, index, _ = self._place()
        if batch.error is not None:
            return batch.error
        offset = -1 if batch.base_offset < 0 else batch.base_offset + index
        return RecordMetadata(batch.topic, batch.partition, offset, batch.timestamp_of(index))

    def _place(self) -> Piece:
        """Where it ended up: a batch may have been cut on the way."""
        if not self.batch.parts:
            return self.batch, self.index, 1
        return next(self.batch.pieces(self.index, 1))

    def result(self) -> RecordMetadata:
        """Where it is, or raises why it was not delivered; `RuntimeError` before that is known."""
        self._hear()
        outcome = self.outcome()
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    def add_done_callback(self, callback: Callable[[Delivery], object]) -> None:
        """Call `callback` with this once the fate is known; at once if it is. What it raises is
        logged: it must not keep others from hearing of theirs."""
        self.watch(callback, heard=True)

    def watch(self, callback: Callable[[Delivery], object], *, heard: bool) -> None:
        """As `add_done_callback`; without `heard` a failure still counts as one that nobody knows."""
        batch = self.batch
        batch.heard = batch.heard or heard
        if batch.done:
            self._tell(callback)
            return

        def settled(known: Batch) -> None:
            if known is self.batch:
                self._tell(callback)
            else:  # it waited for its topic or its key's hash, and is in a batch now
                self.watch(callback, heard=heard)

        batch.listeners.append(settled)

    def _tell(self, callback: Callable[[Delivery], object]) -> None:
        try:
            callback(self)
        except Exception:
            _log.exception("a callback of a record for %s raised", self.batch.topic)

    def __await__(self) -> Generator[Any, None, RecordMetadata]:
        while not self.batch.done:
            self.batch.heard = True
            yield from _settled(self.batch)
        return self.result()


class Deliveries:
    """The fate of the records of one call, piece by piece. Await it for where they are."""

    __slots__ = ("pieces",)

    def __init__(self) -> None:
        self.pieces: list[Piece] = []

    @property
    def count(self) -> int:
        """How many records there are."""
        return sum(count for _, _, count in self.pieces)

    def done(self) -> bool:
        """Whether the fate of all is known."""
        return all(batch.done for batch, _, _ in self.pieces)

    def failed(self) -> int:
        """How many are known not to be delivered."""
        return sum(count for batch, _, count in self._places() if batch.error is not None)

    def _places(self) -> list[Piece]:
        """Where they ended up: a batch may have been cut on the way."""
        return [
            place for batch, first, count in self.pieces for place in batch.pieces(first, count)
        ]

    def result(self) -> Sequence[RecordRange]:
        """Where they are, or raises why the first that failed did; `RuntimeError` too early."""
        if not self.done():
            raise RuntimeError("records are still on their way")
        for batch, _, _ in self.pieces:
            batch.heard = True
        places = self._places()
        for batch, _, _ in places:
            if batch.error is not None:
                raise batch.error
        return [
            RecordRange(
                batch.topic,
                batch.partition,
                -1 if batch.base_offset < 0 else batch.base_offset + first,
                count,
            )
            for batch, first, count in places
        ]

    def __await__(self) -> Generator[Any, None, Sequence[RecordRange]]:
        for batch, _, _ in self.pieces:
            batch.heard = True
            if not batch.done:
                yield from _settled(batch)
        return self.result()


_MOST_UNHEARD: Final = 1_000
"""Failed batches that are kept until somebody asks, at most."""


class UnreportedFailures:
    """Failed batches, kept until `flush` reports those whose result nobody has looked at."""

    def __init__(self) -> None:
        self._batches: list[Batch] = []

    def note(self, batch: Batch) -> None:
        """A batch was given up."""
        if len(self._batches) < _MOST_UNHEARD:
            self._batches.append(batch)

    def tell(self) -> None:
        """Raises `DeliveryFailed`, once, when nobody has asked for the fate of some of them."""
        failed, self._batches = [batch for batch in self._batches if not batch.heard], []
        if failed:
            first = failed[0].error
            error = DeliveryFailed(
                f"{sum(batch.lost for batch in failed)} records were not delivered; "
                f"the first of them: {first}",
                maybe_written=any(batch.maybe_written for batch in failed),
                attempts=max(batch.attempts for batch in failed),
            )
            raise error from first
