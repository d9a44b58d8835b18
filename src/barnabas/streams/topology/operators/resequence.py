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

from collections import OrderedDict
from collections.abc import Callable, Iterator
from struct import Struct
from typing import Any, Final, NamedTuple

import msgspec

from barnabas.context_variables import run_isolated
from barnabas.records.record import Headers
from barnabas.streams.topology.engine.slices import Job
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
_PROGRESS: Final = Struct(">qq")
"""A series' next number, and the run of the record that took the number before."""
_RUNS: Final = b"runs"
"""Ends the key of a series' history: a `_PROGRESS` for each number at which the run changed."""
_MAX_HISTORY_BYTES: Final = 1_000 * _PROGRESS.size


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
        found = [(_read(v)[0].watermark, k) for k, (v, _) in stored if len(k) == _SERIES.size + 8]
        self._waiting = OrderedDict((key, watermark) for watermark, key in sorted(found))
        """The keys of the waiting records in order of arrival, with the watermark at that time."""
        self._overdue = -1, 0
        """A watermark that has overtaken a waiting record, and the wall-clock time when it did."""
        self._series = sorted({key[: _SERIES.size] for key in self._waiting})
        """The series whose next record may be waiting."""
        self._job = Job(self._forward_waiting)
        if self._series:
            self._task.slicer.restore(self._job)

    def _earliest(self) -> int:
        return next(iter(self._waiting.values()), FOREVER)

    def step(self, key: bytes | None, value: bytes | None, time: int) -> None:
        """Forward the record, or keep it until its turn."""
        headers = self._task.headers
        if (ticket := ticket_of(headers)) is None:
            self._forward(*self._decode(key, value, headers), time)
            return
        series, number = _SERIES.pack(ticket.partition, ticket.series), ticket.number
        wanted, run = self._progress(series)
        if number == wanted and run == ticket.run and not self._waiting:
            self._put(series, _PROGRESS.pack(number + 1, run))
            if not ticket.is_void:
                self._task.headers = headers = headers[:-1]
                self._forward(*self._decode(key, value, headers), time)
            return
        arrival = self._mark.time, offset_of(self._task.row)
        record = _Returned(key, value, time, headers[:-1], ticket.run, ticket.is_void, *arrival)
        if number == wanted:
            self._emit(record)
            self._release(series, number + 1, self._taken(series, number, ticket.run, run))
        elif number > wanted:
            self._keep(series + INT64.pack(number), record)
        elif not ticket.is_void and ticket.run != self._run_of(series, number):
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

    def _progress(self, series: bytes) -> tuple[int, ...]:
        data, _ = self._cache.get(series) or NO_ENTRY
        return _PROGRESS.unpack(data) if data else (0, -1)

    def _history(self, series: bytes) -> bytes:
        data, _ = self._cache.get(series + _RUNS) or NO_ENTRY
        return data or b""

    def _taken(self, series: bytes, number: int, run: int, previous: int) -> int:
        """Note that a record of `run` has taken `number`, and return `run`."""
        if run != previous:
            history = self._history(series) + _PROGRESS.pack(number, run)
            self._put(series + _RUNS, history[-_MAX_HISTORY_BYTES:])
        return run

    def _run_of(self, series: bytes, number: int) -> int:
        """Return the run of the record that took `number`, or -1 if that is not known."""
        changes = _PROGRESS.iter_unpack(self._history(series))
        return [-1, *(int(run) for first, run in changes if first <= number)][-1]

    def _release(self, series: bytes, number: int, run: int) -> None:
        """Save the progress, and forward the waiting records from `number` to the next gap."""
        self._put(series, _PROGRESS.pack(number, run))
        self._series.append(series)
        self._task.slicer.run(self._job, in_step=True)

    def _forward_waiting(self) -> Iterator[None]:
        while self._series:
            number, run = self._progress(series := self._series.pop())
            while (key := series + INT64.pack(number)) in self._waiting:
                records = sorted(self._kept(key), key=lambda record: record.is_void)
                run = self._taken(series, number, records[0].run, run)
                for record in records:
                    self._task.record_done()
                    self._emit(record)
                self._put(key, None)
                if self._waiting.pop(key) < self._mark.time:
                    self._task.watermarks.advance(self._mark)
                number += 1
                self._put(series, _PROGRESS.pack(number, run))
                yield

    def _emit(self, record: _Returned) -> None:
        if record.is_void:
            return
        task, (raw_key, raw_value, time, headers, *_) = self._task, record
        key, value = self._decode(raw_key, raw_value, headers)
        # Dead letters and late records must be copies of this record, not of the one that freed it.
        task.row = (record.offset, key, value, time, headers, None, raw_key, raw_value, time)
        task.headers = headers
        run_isolated(self._forward, key, value, time)

    def _give_up_if_overdue(self) -> None:
        watermark, since_ms = self._overdue
        if self._earliest() >= watermark:
            self._overdue = self._mark.time, self._task.now_ms
        elif self._task.now_ms - since_ms >= _PATIENCE_MS:
            self._task.warn("drop_duplicates goes on without records that an internal topic lost")
            for key in sorted(self._waiting):
                if key in self._waiting and self._earliest() < watermark and not self._job.running:
                    (number,) = INT64.unpack_from(key, _SERIES.size)
                    series = key[: _SERIES.size]
                    wanted, run = self._progress(series)
                    self._release(series, number, self._taken(series, wanted, -1, run))
