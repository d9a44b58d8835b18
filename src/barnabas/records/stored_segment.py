"""The description of a log segment in an object store. Backups and tiered storage share it.

The segment's object holds record batches exactly as a `.log` file does. The description is JSON
with a version.

The description has a CRC-32C for each block of the object, for two reasons. A batch's CRC does not
cover its offset, and a ranged read has to be checked without reading the rest of the object.
"""

from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

import msgspec

from barnabas.records.checksum import crc32c
from barnabas.records.errors import CorruptRecord
from barnabas.wire.primitives import Buffer

VERSION: Final = 1
BLOCK_BYTES: Final = 1 << 20

RangeReader = Callable[[str, int, int], bytes]
"""The type of `ObjectStore.get`, which takes a key, a start and a length."""


class DamagedObject(CorruptRecord):
    """An object differs from its description, or a description cannot be read."""


class StoredObject(msgspec.Struct, frozen=True):
    """An object's key, with the size and checksums that its content must have."""

    key: str
    size: int
    block_bytes: int
    checksums: tuple[int, ...]
    """The CRC-32C of each block. The last block may be shorter."""

    def __post_init__(self) -> None:
        if self.block_bytes < 1 or len(self.checksums) != -(-self.size // self.block_bytes):
            raise ValueError(f"the checksums of {self.key} do not cover its size")

    def read(self, get: RangeReader, start: int = 0, length: int | None = None) -> bytes:
        """Up to `length` verified bytes from `start`. Whole blocks are fetched, in one request.

        Raises `DamagedObject`, and whatever `get` raises.
        """
        end = self.size if length is None else min(start + length, self.size)
        if start >= end:
            return b""
        block = self.block_bytes
        first = start // block * block
        wanted = min(-(-end // block) * block, self.size) - first
        data = get(self.key, first, wanted)
        if len(data) != wanted:
            raise DamagedObject(
                f"{self.key} is damaged: it ends at byte {first + len(data)}, not {self.size}"
            )
        view = memoryview(data)
        for at in range(0, wanted, block):
            if crc32c(view[at : at + block]) != self.checksums[(first + at) // block]:
                raise DamagedObject(
                    f"{self.key} is damaged: wrong checksum in the block at byte {first + at}"
                )
        return data[start - first : end - first]

    def chunks(self, get: RangeReader, blocks: int = 8) -> Iterator[bytes]:
        """The whole verified content, `blocks` blocks at a time. Raises as `read` does."""
        step = blocks * self.block_bytes
        for start in range(0, self.size, step):
            yield self.read(get, start, step)


class ObjectDigest:
    """Computes a `StoredObject` from the content, in pieces of any size."""

    def __init__(self, block_bytes: int = BLOCK_BYTES) -> None:
        self._block_bytes = block_bytes
        self._checksums: list[int] = []
        self.size = 0

    def update(self, data: Buffer) -> None:
        """Add the next piece."""
        block, view = self._block_bytes, memoryview(data)
        while view:
            filled = self.size % block
            piece, view = view[: block - filled], view[block - filled :]
            self._checksums.append(crc32c(piece, self._checksums.pop() if filled else 0))
            self.size += len(piece)

    def finish(self, key: str) -> StoredObject:
        """Describe the content that was added so far, as the object `key`."""
        return StoredObject(key, self.size, self._block_bytes, tuple(self._checksums))


class EpochStart(NamedTuple):
    """The first offset of a leader epoch."""

    epoch: int
    start_offset: int


class StoredSegment(msgspec.Struct, frozen=True, kw_only=True):
    """A segment in an object store: complete batches of one partition, in the order of their
    offsets.

    Compaction may have left gaps between the offsets.
    """

    version: int = VERSION
    topic: str
    topic_id: str
    """The topic's id, in Kafka's base64. A topic that is created again has another id."""
    partition: int
    base_offset: int
    next_offset: int
    """The offset after the last batch."""
    max_timestamp: int
    epochs: tuple[EpochStart, ...]
    """The leader epochs of the batches, ascending."""
    log: StoredObject
    attachments: dict[str, StoredObject] = {}
    """Objects that go with the batches, such as indexes, by kind."""

    def __post_init__(self) -> None:
        if self.version != VERSION:
            raise ValueError(f"its version is {self.version}, and this release reads {VERSION}")


def encode_segment(segment: StoredSegment) -> bytes:
    """The description as JSON."""
    return msgspec.json.encode(segment)


def decode_segment(data: Buffer) -> StoredSegment:
    """The description in `data`. Unknown fields are ignored. Raises `DamagedObject`."""
    try:
        return msgspec.json.decode(data, type=StoredSegment)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise DamagedObject(f"cannot read the description of a segment: {error}") from None
