"""Java's byte formats for table repartition topics and for buffered records."""

from dataclasses import dataclass
from struct import Struct
from typing import Any, Final

from barnabas.records.record import Headers
from barnabas.streams.topology.engine.task import Task
from barnabas.streams.topology.rows import offset_of
from barnabas.streams.topology.serdes import INT32, INT64, TWO_INT64, Codec, WrappingSerde

_SAME_AS_PRIOR: Final = -2
_NULL: Final = INT32.pack(-1)
_TWO_INT32: Final = Struct(">ii")


class ChangeSerde(WrappingSerde):
    """Serializes the (new, old) values of a regrouped table row. Either value may be None."""

    def wrap(self, inner: Codec) -> Codec:
        """Return the codec of such pairs, given the codec of the values."""

        def encode(values: tuple[Any, Any]) -> bytes:
            new, old = map(inner.dump, values)
            if new is None or old is None:
                return (old or b"") + b"\x00" if new is None else new + b"\x01"
            length, rest = bytearray(), len(new) << 1  # the length is a zigzag varint
            while rest > 0x7F:
                length.append(rest & 0x7F | 0x80)
                rest >>= 7
            return bytes([*length, rest]) + new + old + b"\x02"

        def decode(data: bytes) -> tuple[Any, Any]:
            if data[-1] == 0:
                return None, inner.decode(data[:-1])
            if data[-1] == 1:
                return inner.decode(data[:-1]), None
            if data[-1] != 2:
                raise ValueError(f"Unknown format {data[-1]} of a table's change")
            start = next(index for index, byte in enumerate(data) if byte < 0x80) + 1
            end = start + (sum((b & 0x7F) << 7 * i for i, b in enumerate(data[:start])) >> 1)
            return inner.decode(data[start:end]), inner.decode(data[end:-1])

        return Codec(encode, decode)


def sized(data: bytes | None) -> bytes:
    """Prefix the bytes with their length as an int32. None is written as the length -1."""
    return _NULL if data is None else INT32.pack(len(data)) + data


def read_sized(data: bytes, position: int) -> tuple[bytes | None, int]:
    """Read what `sized` wrote at `position`. Return the bytes and the position after them."""
    (length,) = INT32.unpack_from(data, position)
    position += 4
    return (
        (None, position) if length < 0 else (data[position : position + length], position + length)
    )


@dataclass(slots=True)
class Buffered:
    """A record that `suppress`, or a join with a grace period, holds back."""

    time: int
    """The time by which the buffer orders its records."""
    timestamp: int
    offset: int
    topic: bytes
    partition: int
    headers: Headers
    prior: bytes | None
    """The key's value as the downstream steps last saw it."""
    old: bytes | None
    new: bytes | None

    @classmethod
    def of(
        cls, task: Task, time: int, timestamp: int, old: bytes | None, new: bytes | None
    ) -> Buffered:
        """Make a buffered record with the current record's topic, offset and headers."""
        topic, offset = (task.topic or "").encode(), offset_of(task.row)
        return cls(time, timestamp, offset, topic, task.partition, task.headers, old, old, new)

    @property
    def size(self) -> int:
        """The record's size without its key, as Java counts it against `max_bytes`."""
        values = self.prior, self.new, None if self.old == self.prior else self.old
        headers = sum(len(name) + len(value or b"") for name, value in self.headers)
        return 28 + len(self.topic) + headers + sum(len(value or b"") for value in values)

    def encode(self) -> bytes:
        """Serialize the record as the value for the buffer's store and changelog."""
        repeated = self.old is not None and self.old == self.prior
        return b"".join(
            [
                TWO_INT64.pack(self.timestamp, self.offset),
                sized(self.topic),
                _TWO_INT32.pack(self.partition, len(self.headers)),
                *(sized(name.encode()) + sized(value) for name, value in self.headers),
                sized(self.prior),
                INT32.pack(_SAME_AS_PRIOR) if repeated else sized(self.old),
                sized(self.new),
                INT64.pack(self.time),
            ]
        )

    @classmethod
    def decode(cls, data: bytes) -> Buffered:
        """Parse the result of `encode`."""
        timestamp, offset = TWO_INT64.unpack_from(data)
        topic, position = read_sized(data, 16)
        partition, count = _TWO_INT32.unpack_from(data, position)
        position += 8
        headers = []
        for _ in range(count):
            name, position = read_sized(data, position)
            value, position = read_sized(data, position)
            headers.append(((name or b"").decode(), value))
        prior, position = read_sized(data, position)
        repeated = INT32.unpack_from(data, position)[0] == _SAME_AS_PRIOR
        old, position = read_sized(data, position)
        new, position = read_sized(data, position)
        (time,) = INT64.unpack_from(data, position)
        old = prior if repeated else old
        return cls(
            time, timestamp, offset, topic or b"", partition, tuple(headers), prior, old, new
        )
