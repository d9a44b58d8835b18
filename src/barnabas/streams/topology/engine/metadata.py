"""Encodes a task's times in the metadata of its committed offsets.

A task reads this metadata after a restart, to resume its *watermarks*: the event times up to which
the input of each step counts as complete. Other tasks read it to learn how far the task has written
its repartition topics (see `barnabas.streams.watermarks`).

The metadata is the stream time and a set of named 64-bit entries. It uses Java's format as long as
that fits: brokers accept 4,096 characters by default. A task with too many entries writes a compact
format instead. There the watermarks that are equal share one default value, and the other entries
are identified by a hash of their name.
"""

import base64
import struct
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

import mmh3

from barnabas.streams.topology.engine.sorter import Cursor
from barnabas.streams.topology.errors import StreamsError
from barnabas.streams.topology.serdes import INT32, INT64
from barnabas.streams.topology.windows import FOREVER

_MAX_BYTES: Final = 3_000
_COMPACT: Final = b"\x7f"
_COMPACT_AS_READ: Final = b"\x7e"
_HEAD: Final = struct.Struct(">qqqq")
_ENTRY: Final = struct.Struct(">6sq")
_MAX_ENTRIES: Final = (_MAX_BYTES - 1 - _HEAD.size) // _ENTRY.size
_WATERMARK: Final = ":watermark"
_HELD: Final = ":held"
_AS_READ: Final = ":as-read"
EMITTED: Final = ":emitted"
"""The suffix of the entry that holds a store's *closed bound*.

The store's contents up to that time are final or have expired.
"""
EXACT: Final = "="
"""The prefix of entries that the compact format must never drop or replace by its default."""
DUE: Final = f"{EXACT}:due"
"""An entry that is 1 while a sorted topic has unprocessed records that its watermark has reached.

The task's times do not show these records if their sort time equals the watermark.
"""
UNFINISHED: Final = f"{EXACT}:unfinished"
"""An entry that exists while a job is paused (`slices.py`).

It is `BEFORE_RECORD` if the record whose time started the job has yet to run, and otherwise 1.
"""
BEFORE_RECORD: Final = 2


class SinkTimes(NamedTuple):
    """How far a task has written a repartition topic."""

    watermark: int
    bound: int
    """The task will send no record with a time before this. It is at least `watermark`."""
    sent: int
    """The largest time that the task has sent, or its watermark if that is larger."""
    held: int
    """The earliest time of a result that is still held back, or `FOREVER`.

    Unless the task gets new input, it sends nothing earlier.
    """

    def entries(self, topic: str) -> dict[str, int]:
        """Return the metadata entries that `TaskTimes.sink` reads back."""
        found = {f"{topic}:sent": self.sent, f"{EXACT}{topic}:out": self.watermark}
        if self.bound != self.watermark:
            found[f"{EXACT}{topic}:bound"] = self.bound
        return found | ({f"{EXACT}{topic}:held": self.held} if self.held != FOREVER else {})


class SourceTimes(NamedTuple):
    """How far a task has processed a source.

    `time` is the source's watermark. `cap` is the upper limit that the source puts on the
    watermarks downstream, because records from that time on may still arrive.
    """

    time: int = -1
    cap: int = FOREVER
    read: int = 0
    """For a repartition topic that the task sorts by time: the offset up to which it has been read.

    All earlier records are processed, or are waiting to be sorted.
    """
    waiting: int = 0
    """1 if delayed results or expiring entries are waiting for the source's time to advance."""
    sweeping: int = 0
    """1 if the task has yet to delete rows that have expired."""
    behind: int = 0
    """How far the producers' current time (`latest`) is behind `time`."""
    reported: bool = True
    """False if the metadata comes from an earlier release, which did not write these times."""

    @property
    def latest(self) -> int:
        """The event time that the partition's producers are writing now, or -1 if it is unknown.

        It is also -1 if their clocks run ahead. See `ClockCheck.latest` in `clock_check.py`.
        """
        return self.time - self.behind

    def entries(self, topic: str) -> dict[str, int]:
        """Return the metadata entries that `TaskTimes.source` reads back. Defaults are left out."""
        values = zip(self._fields, self, SourceTimes(FOREVER), strict=True)
        return {f"{EXACT}{topic}:{name}": value for name, value, usual in values if value != usual}


def cursor_entries(topic: str, cursor: Cursor) -> dict[str, int]:
    """Return the metadata entries for the cursor of a sorted topic. See `TaskTimes.cursor`."""
    return {f"{EXACT}{topic}:{name}": value for name, value in cursor._asdict().items()}


def _has_default(name: str) -> bool:
    return not (name.startswith(EXACT) or name.endswith(EMITTED))


def _hashed(name: str) -> bytes:
    return mmh3.hash_bytes(name.encode())[:6]


@dataclass(frozen=True, slots=True)
class TaskTimes:
    """The times of a task at a commit."""

    stream_time: int = -1
    watermark: int = FOREVER
    """The largest watermark of any operator. `FOREVER` if the task reads no repartition topic."""
    held: int = FOREVER
    """The earliest timestamp of a result that an operator has yet to emit."""
    named: Mapping[str, int] = field(default_factory=dict)
    hashed: Mapping[bytes, int] = field(default_factory=dict)
    default: int | None = None
    """In the compact format, the value of every watermark that is not in `hashed`."""
    keys_as_read: bool | None = False
    """Whether the task serializes keys as release 0.1.0 did (`KeysAsRead` in `topology/config.py`).

    None if Java or release 0.1.0 wrote the metadata.
    """

    def get(self, name: str, missing: int = -1) -> int:
        """Return the value of an entry, or `missing`."""
        if self.default is None:
            return self.named.get(name, missing)
        return self.hashed.get(_hashed(name), self.default if _has_default(name) else missing)

    def horizon(self, store: str) -> int:
        """Return the event time that a store may use as "now" when it expires entries.

        A restart does not resume at an earlier time, so it will not need the expired entries.
        """
        own = min(self.get(f"{store}:time", self.stream_time), self.watermark)
        return self.get(f"{EXACT}{store}:horizon", own)

    def sink(self, topic: str) -> SinkTimes:
        """The times of a repartition topic that the task writes."""
        sent = self.get(f"{topic}:sent", self.stream_time)
        if (watermark := self.get(f"{EXACT}{topic}:out", FOREVER)) == FOREVER:
            # A new deployment has added the topic, so nothing has been sent to it yet.
            if self._has_exact_entries():
                return SinkTimes(-1, -1, -1, FOREVER)
            # Earlier releases wrote no entry for the sink's watermark, so derive it from what they
            # did write.
            watermark = min(sent, self.watermark, self.held)
            return SinkTimes(watermark, watermark, sent, self.held)
        bound = self.get(f"{EXACT}{topic}:bound", watermark)
        return SinkTimes(watermark, bound, sent, self.get(f"{EXACT}{topic}:held", FOREVER))

    def _has_exact_entries(self) -> bool:
        return _hashed(EXACT) in self.hashed or any(name.startswith(EXACT) for name in self.named)

    def source(self, topic: str) -> SourceTimes:
        """The times of a source."""
        prefix = f"{EXACT}{topic}:"
        if (time := self.get(f"{prefix}time", FOREVER)) == FOREVER:
            return SourceTimes(reported=self.stream_time < 0)
        counts = (self.get(prefix + name, 0) for name in ("read", "waiting", "sweeping", "behind"))
        read, waiting, sweeping, behind = counts
        return SourceTimes(time, self.get(f"{prefix}cap", FOREVER), read, waiting, sweeping, behind)

    def cursor(self, topic: str) -> Cursor:
        """Return the cursor of a topic that the task sorts by time (see `sorter.py`).

        Sorted records are not processed in offset order. The cursor says which records after the
        committed offset have already been processed.
        """
        usual = Cursor()._asdict().items()
        return Cursor(*(self.get(f"{EXACT}{topic}:{name}", value) for name, value in usual))

    def encode(self) -> str:
        """Return the metadata as Base64, in Java's format if that fits and otherwise compactly.

        Java's format is the version (2), the stream time, the number of entries, and the entries.
        """
        own = {_WATERMARK: self.watermark, _HELD: self.held}
        times = {**self.named, **{name: time for name, time in own.items() if time != FOREVER}}
        if self.keys_as_read is not None:
            times[_AS_READ] = int(self.keys_as_read)
        parts = [b"\x02", INT64.pack(self.stream_time), INT32.pack(len(times)) if times else b""]
        for name, time in times.items():
            parts += INT32.pack(len(name.encode())), name.encode(), INT64.pack(time)
        data = b"".join(parts)
        return base64.b64encode(data if len(data) <= _MAX_BYTES else self._compact()).decode()

    def _compact(self) -> bytes:
        times = {name: time for name, time in self.named.items() if _has_default(name)}
        exact = [(t, name) for name, t in self.named.items() if name.startswith(EXACT)]
        # Hashes hide the `EXACT` prefix, so add a marker that shows that such entries exist.
        exact += [(1, EXACT)] if exact else []
        closed = [(t, name) for name, t in self.named.items() if name.endswith(EMITTED)]
        if len(exact) > _MAX_ENTRIES:
            raise StreamsError(
                "A task has too many sources and repartition topics for the metadata of its "
                f"offsets: it needs {len(exact)} entries, and {_MAX_ENTRIES} fit."
            )
        ((default, count),) = Counter(times.values() or [-1]).most_common(1)
        if len(exact) + len(times) - count > _MAX_ENTRIES:
            # Some watermarks will not fit, and will resume from the default. Make that the
            # smallest: resuming too early only repeats results, whereas resuming too late loses
            # them.
            default = min(times.values())
        others = sorted(((t, name) for name, t in times.items() if t != default), reverse=True)
        # If not all entries fit, drop closed bounds first. A store's closed bound can be derived
        # from its watermark.
        kept = [*exact, *others, *closed][:_MAX_ENTRIES]
        entries = (_ENTRY.pack(_hashed(name), time) for time, name in kept)
        head = _HEAD.pack(self.stream_time, self.watermark, self.held, default)
        return b"".join([_COMPACT_AS_READ if self.keys_as_read else _COMPACT, head, *entries])

    @classmethod
    def decode(cls, text: str | None) -> TaskTimes:
        """Parse the result of `encode`. Metadata that another tool wrote gives an empty result."""
        try:
            data = base64.b64decode(text or "", validate=True)
            if data[:1] in (_COMPACT, _COMPACT_AS_READ):
                stream_time, watermark, held, default = _HEAD.unpack_from(data, 1)
                hashed = dict(_ENTRY.iter_unpack(data[1 + _HEAD.size :]))
                return cls(stream_time, watermark, held, {}, hashed, default, data[:1] != _COMPACT)
            if data[:1] not in (b"\x01", b"\x02"):
                return cls()
            times, position = {}, 13
            while position < len(data):
                end = position + 4 + struct.unpack_from(">I", data, position)[0]
                times[data[position + 4 : end].decode()] = INT64.unpack_from(data, end)[0]
                position = end + 8
            watermark, held = times.pop(_WATERMARK, FOREVER), times.pop(_HELD, FOREVER)
            as_read = bool(times.pop(_AS_READ)) if _AS_READ in times else None
            return cls(INT64.unpack_from(data, 1)[0], watermark, held, times, keys_as_read=as_read)
        except ValueError, struct.error:
            return cls()

    @classmethod
    def latest(cls, texts: Iterable[str | None]) -> TaskTimes:
        """Combine the metadata of all inputs of a task into the task's times.

        The inputs normally have the same metadata. It differs if a deployment has merged several
        tasks into one. Each input then has the times of the stores of its former task.
        """
        found = [cls.decode(text) for text in dict.fromkeys(texts) if text] or [cls()]
        newest = max(found, key=lambda times: times.stream_time)
        if len(found) == 1:
            return newest
        # Sorting puts the largest value of each name last, so the dict keeps that value.
        named = dict(sorted(entry for times in found for entry in times.named.items()))
        hashed = [entry for times in found for entry in times.hashed.items()]
        hashed += [(_hashed(name), time) for name, time in named.items()]
        return replace(
            newest,
            watermark=max(times.watermark for times in found),
            named=named,
            hashed=dict(sorted(hashed)),
            default=min((t.default for t in found if t.default is not None), default=None),
        )
