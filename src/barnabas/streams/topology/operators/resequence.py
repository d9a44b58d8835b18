"""Puts records that have passed through several tasks back in the order of their tickets.

Every ticket (`engine/tickets.py`) returns, with its record or void. For each series of tickets the
step knows the next number, and treats an arriving record by its own:

  The number is  The record
  -------------  ------------------------------------------------------------------------------
  the next       is forwarded, followed by the waiting records that continue the series
  higher         waits in the store, and holds the downstream watermark back
  lower          is a repeat after a crash. It is dropped only if it is certainly the same record.

The task sorts its input by time, so normally only records with equal times wait for each other.
A ticket is lost only with the records of an internal topic. The step gives it up, with a warning,
once later times have arrived and `_PATIENCE_MS` have passed.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from contextvars import copy_context
from struct import Struct
from typing import Any, Final, NamedTuple

import msgspec

from barnabas.records.record import Headers
from barnabas.streams.topology.engine.task import Wiring
from barnabas.streams.topology.engine.tickets import ticket_of
from barnabas.streams.topology.engine.watermark import Hold
from barnabas.streams.topology.rows import NO_ENTRY, offset_of
from barnabas.streams.topology.serdes import INT64
from barnabas.streams.topology.state.cache import Cache
from barnabas.streams.topology.windows import FOREVER

_PATIENCE_MS: Final = 300_000
_SERIES: Final = Struct(">iq")
"""The store's key of a series. The key of a waiting record also has its number."""
_PROGRESS: Final = Struct(">qqq")
"""A series' next number, the run of its last record, and the first number taken from that run."""


class _Returned(NamedTuple):
    key: bytes | None
    value: bytes | None
    time: int
    headers: tuple[tuple[str, bytes | None], ...]
    run: int
    is_void: bool
    watermark: int
    offset: int


_read: Final = msgspec.msgpack.Decoder(list[_Returned]).decode


class Resequencer:
    """One task's step. It takes serialized records, and forwards what `decode` makes of them."""

    def __init__(
        self, wiring: Wiring, store: str, decode: Callable[[Any, Any, Headers], tuple[Any, Any]]
    ) -> None:
        self._task, self._forward, self._decode = wiring.task, wiring.forward, decode
        self._cache: Cache = self._task.stores[store].cache
        self._mark = wiring.watermark(store)
        self._mark.hold = Hold(lambda t: min(t, self._earliest()), lambda: False, self._earliest)
        stored = self._cache.scan(b"", None)
        found = [(_read(v)[0].watermark, k) for k, (v, _) in stored if len(k) > _SERIES.size]
        self._waiting = OrderedDict((key, watermark) for watermark, key in sorted(found))
        """The keys of the waiting records in order of arrival, with the watermark at that time."""
        self._overdue = -1, 0
        """A watermark that has overtaken a waiting record, and the wall-clock time when it did."""

    def _earliest(self) -> int:
        return next(iter(self._waiting.values()), FOREVER)

    def step(self, key: bytes | None, value: bytes | None, time: int) -> None:
        """Forward the record, or keep it until its turn."""
        headers = self._task.headers
        if (ticket := ticket_of(headers)) is None:
            self._forward(*self._decode(key, value, headers), time)
            return
        series, number = _SERIES.pack(ticket.partition, ticket.series), ticket.number
        data, _ = self._cache.get(series) or NO_ENTRY
        wanted, run, first = _PROGRESS.unpack(data) if data else (0, ticket.run, 0)
        if number == wanted and run == ticket.run and not self._waiting:
            self._put(series, _PROGRESS.pack(number + 1, run, first))
            if not ticket.is_void:
                self._task.headers = headers = headers[:-1]
                self._forward(*self._decode(key, value, headers), time)
            return
        arrival = self._mark.time, offset_of(self._task.row)
        record = _Returned(key, value, time, headers[:-1], ticket.run, ticket.is_void, *arrival)
        if number == wanted:
            self._emit(record)
            self._release(series, number + 1, ticket.run, first if run == ticket.run else number)
        elif number > wanted:
            self._keep(series + INT64.pack(number), record)
        elif run != ticket.run or number < first:
            self._emit(record)
        if self._waiting and self._earliest() < self._mark.time:
            self._give_up_if_overdue()

    def _keep(self, key: bytes, record: _Returned) -> None:
        others = self._kept(key) if key in self._waiting else []
        if all(other.run != record.run for other in others):
            self._waiting.setdefault(key, record.watermark)
            self._put(key, msgspec.msgpack.encode([*others, record]))

    def _kept(self, key: bytes) -> list[_Returned]:
        data, _ = self._cache.get(key) or NO_ENTRY
        return _read(data)

    def _put(self, key: bytes, data: bytes | None) -> None:
        self._cache.put(key, data, max(self._task.stream_time, 0))

    def _release(self, series: bytes, number: int, run: int, first: int) -> None:
        """Forward the waiting records from `number` to the next gap, and save the progress."""
        while self._waiting and (key := series + INT64.pack(number)) in self._waiting:
            for record in self._kept(key):
                self._task.record_done()
                self._emit(record)
                run, first = record.run, first if run == record.run else number
            self._put(key, None)
            if self._waiting.pop(key) < self._mark.time:
                self._task.watermarks.advance(self._mark)
            number += 1
        self._put(series, _PROGRESS.pack(number, run, first))

    def _emit(self, record: _Returned) -> None:
        if record.is_void:
            return
        task, (raw_key, raw_value, time, headers, *_) = self._task, record
        key, value = self._decode(raw_key, raw_value, headers)
        # Dead letters and late records must be copies of this record, not of the one that freed it.
        task.row = (record.offset, key, value, time, headers, None, raw_key, raw_value, time)
        task.headers = headers
        copy_context().run(self._forward, key, value, time)

    def _give_up_if_overdue(self) -> None:
        watermark, since_ms = self._overdue
        if self._earliest() >= watermark:
            self._overdue = self._mark.time, self._task.now_ms
        elif self._task.now_ms - since_ms >= _PATIENCE_MS:
            self._task.warn("drop_duplicates goes on without records that an internal topic lost")
            for key in sorted(self._waiting):
                if key in self._waiting and self._earliest() < watermark:
                    (number,) = INT64.unpack_from(key, _SERIES.size)
                    self._release(key[: _SERIES.size], number, -1, number)
