"""Loads plain committed offsets quickly, from their bytes straight into the offset table.

One partition of __consumer_offsets may have a million offsets. An offset is *plain* if it has no
metadata and no expiry time. `BulkOffsets` parses such records without building messages, and caches
the table entry of each group and topic. Any other record takes the general path
(`framing.decode_record`, `GroupShard.replay`).
"""

from struct import Struct
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.groups.classic.group import ClassicGroup
from barnabas.server.coordinators.groups.offsets.table import NO_EXPIRY, Committed
from barnabas.server.coordinators.groups.records.offset_commit_key import OffsetCommitKey
from barnabas.wire.codec import decode
from barnabas.wire.errors import ProtocolError
from barnabas.wire.uuids import ZERO

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.effects import Rows
    from barnabas.server.coordinators.groups.state import GroupsState

#: An offset record's key starts with its record type and ends with the partition index.
_KEY_TYPE: Final = b"\0\1"
_PARTITION: Final = Struct(">i")

#: A value of version 3: version, offset, leader epoch, metadata length (0) and commit time.
_V3: Final = Struct(">hqihq")
#: A value of version 4: as `_V3`, but with a compact metadata length (1 means empty), followed by
#: the number of tagged fields (0).
_V4: Final = Struct(">hqiBqB")
#: As `_V4`, but with the topic id as its one tagged field: tag (0), size (16) and the id.
_V4_ID: Final = Struct(">hqiBqBBB16s")

MEMO_MAX: Final = 10_000
"""The most entries in each of the two caches of `BulkOffsets`. A full cache is cleared."""


class BulkOffsets:
    """Loads the plain offsets of one partition of __consumer_offsets."""

    def __init__(self, state: GroupsState) -> None:
        self._state = state
        self._places: dict[bytes, dict[int, Committed]] = {}
        """An encoded key without its partition -> the table's offsets for that group and topic."""
        self._numbers: dict[bytes, int] = {}

    def forget(self) -> None:
        """Clear the cache of table entries, because a tombstone may have removed one of them."""
        self._places.clear()

    def take(self, rows: Rows, start: int) -> int:
        """Load plain offsets from row `start` on, and return the index of the first row not loaded."""
        places, numbers = self._places, self._numbers
        table = self._state.offsets
        keys, values, offsets = rows.keys, rows.values, rows.offsets
        last_ms, last_id, added = -1, ZERO, 0
        at = start
        for at in range(start, len(keys)):
            key, value = keys[at], values[at]
            if key is None or value is None:
                break
            topic_id = ZERO
            if len(value) == _V4_ID.size:
                version, offset, epoch, empty, ms, tags, tag, size, topic_id = _V4_ID.unpack(value)
                if (version, empty, tags, tag, size) != (4, 1, 1, 0, 16):
                    break
            elif len(value) != _V4.size:
                break
            elif value[1] == 4:
                version, offset, epoch, empty, ms, tags = _V4.unpack(value)
                if (version, empty, tags) != (4, 1, 0):
                    break
            else:
                version, offset, epoch, empty, ms = _V3.unpack(value)
                if (version, empty) != (3, 0):
                    break
            place = places.get(key[:-4])
            if place is None:
                place = self._place(key, rows.timestamps[at])
                if place is None:
                    break
            partition = numbers.get(key[-4:])
            if partition is None:
                partition = self._number(key[-4:])
            if ms != last_ms:
                last_ms = table.shared_time(ms)
            if topic_id != last_id:
                last_id = table.shared_id(topic_id)
            former = place.get(partition)
            if former is None:
                added += 1
            elif former.metadata:
                table.replace_metadata(former.metadata, "")
            place[partition] = Committed(
                offset, epoch, "", last_ms, NO_EXPIRY, last_id, offsets[at]
            )
        else:
            at = len(keys)
        table.added(added)
        return at

    def _place(self, key: bytes, timestamp: int) -> dict[int, Committed] | None:
        """The table's offsets for this key's group and topic. The group is created if needed.

        Returns None if `key` is not a valid offset key.
        """
        if key[:2] != _KEY_TYPE:
            return None
        try:
            decoded = decode(OffsetCommitKey, 0, key, 2, exact=True)
        except ProtocolError:
            return None
        group_id = decoded.group
        if group_id not in self._state.groups:
            self._state.groups[group_id] = ClassicGroup(group_id, timestamp)
        if len(self._places) >= MEMO_MAX:
            self._places.clear()
        place = self._state.offsets.place(group_id, decoded.topic)
        self._places[key[:-4]] = place
        return place

    def _number(self, written: bytes) -> int:
        if len(self._numbers) >= MEMO_MAX:
            self._numbers.clear()
        partition = self._state.offsets.shared_number(_PARTITION.unpack(written)[0])
        self._numbers[written] = partition
        return partition
