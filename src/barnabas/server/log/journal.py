"""The file format of the journal, which makes appends to many logs durable with one sync.

Syncing 100 files can cost 10 times as much as one. So the batches that all logs of a
directory receive in one event loop iteration are written to its journal together, as one *frame*.
They are written to their segments later. `server/datapath/log/journaling.py` writes the journal. A
node reads it back only at startup, in `journal_restore.py`.

A journal has two files, which are filled in turn and overwritten in place. Each filling has a
number, its *generation*, which is one higher than the last.

```
file  = first frame, data frames, then stale frames or zeros
frame = CRC-32C (4), length (4), generation (8), mark, entries
entry = ENTRY, the partition directory's name, the batches
```

An entry says at which position of which segment its batches belong. The *first frame* has no
entries, and declares the file's generation. Frames of any other generation are stale, and are
ignored. The first frame lies within one sector, so it can be rewritten without being torn.

Each file goes through these states:

```
state     meaning                              ends when
void      holds nothing; generation VOID       the first frame of a generation is written
filling   frames are appended and synced       the file is full, and the other takes over
retiring  its batches are written to their     they are all there; the file is void again
          segments, and synced there
```

Retiring skips the sync for logs in page-cache mode. A file that has held only such logs is
overwritten without being made void first. Both files are emptied before a log is truncated,
repaired, moved or deleted, because the entries name file positions. A clean stop removes them.

A start has to tell two kinds of broken frame apart. A power cut may tear frames that were never
synced, which is harmless, since nothing counted on them to be durable. A frame that was synced and
is now unreadable means that acknowledged records may be lost. So each frame begins with a *mark*,
which records how many bytes of the journal had been synced when the frame was written.
`lacks_synced` compares the marks with what is still readable.
"""

from collections.abc import Callable, Iterator
from struct import Struct
from typing import Final, NamedTuple

from barnabas.ports import Buffer
from barnabas.records.checksum import crc32c
from barnabas.records.kernels import COMPILED
from barnabas.records.kernels.combining import crc_of_batches

CAPACITY: Final = 256 << 20
"""The largest size of one journal file."""
GROWTH: Final = 256 << 10
"""A file is extended by this many zeros at a time, because a sync that also changes the file's size
costs twice as much.
"""

RANDOM_GENERATIONS: Final = 1 << 62
"""A process starts counting generations at a random number at or above this.

A producer cannot guess the number, so the bytes of a record cannot be mistaken for a frame.
Releases 0.1 and 0.2 counted from 0.
"""
VOID: Final = 0
"""The generation of a file that holds nothing."""
CRC_BYTES: Final = 4
_FRAME: Final = Struct(">IQ")
"""A frame's header after its CRC: the length of its mark and entries, and its generation.

The CRC-32C covers this header and the rest of the frame.
"""
HEAD_BYTES: Final = CRC_BYTES + _FRAME.size
ENTRY: Final = Struct(">H16sQII")
"""The header of an entry.

Its fields are the length of the partition's name, the topic id, the segment's base offset, the
position in the segment's file, and the length of the batches.
"""
_MARK: Final = b"barnabas:synced\0"
"""Identifies a mark. A mark is encoded as an entry with this topic id, no name and no batches.

In a data frame, the base offset field holds the synced bytes of the previous generation, and the
position field those of this generation. In a first frame they hold the file's synced size, and 0.
"""
EMPTY_FRAME_BYTES: Final = HEAD_BYTES + ENTRY.size


def encode_frame(
    entries: list[Buffer],
    nbytes: int,
    generation: int,
    synced_before: int,
    synced: int,
    *,
    gathered: bool = False,
) -> list[Buffer]:
    """Encode a frame. `nbytes` is its total size: that of `entries` plus `EMPTY_FRAME_BYTES`.

    `synced_before` and `synced` go into its mark. They are the bytes that are synced so far in the
    previous generation and in this one.

    With `gathered`, the entries are fronts and rests (`datapath/log/held.py`), and one last buffer.
    The CRC of the rests is then derived from those of the batches.
    Without compiled kernels it is faster to join and read them.
    """
    mark = ENTRY.pack(0, _MARK, synced_before, synced, 0)
    head = _FRAME.pack(nbytes - HEAD_BYTES, generation) + mark
    crc = crc32c(head)
    if gathered and COMPILED:
        crc = crc32c(entries[-1], crc_of_batches(entries[:-1], crc))
    else:
        entries = [b"".join(entries)]
        crc = crc32c(entries[0], crc)
    return [crc.to_bytes(CRC_BYTES, "big") + head, *entries]


def first_frame(generation: int = VOID, synced_size: int = 0) -> list[Buffer]:
    """Encode a file's first frame, which makes the frames of all other generations stale."""
    return encode_frame([], EMPTY_FRAME_BYTES, generation, synced_size, 0)


def lacks_synced(files: list[bytes]) -> bool:
    """Whether the journal has lost data that was synced. `files` are its files' contents.

    That is so if a first frame is unreadable, if a file is shorter than its synced size, or if a
    mark counts more synced bytes of a generation than can be read without a break.
    """
    whole: dict[int, int] = {}
    needed: list[tuple[int, int]] = []
    for data in files:
        generation = generation_of(data)
        at = whole[generation] = _end_of_frame(data, 0, generation)
        if not at or _mark(data, 0)[0] > len(data):
            return True
        while at >= 0:
            if end := _end_of_frame(data, at, generation):
                before, synced = _mark(data, at)
                needed += (generation - 1, before), (generation, synced)
                if whole[generation] == at:
                    whole[generation] = end
            at = end or _next_frame(data, at, generation)
    return any(nbytes > whole.get(generation, nbytes) for generation, nbytes in needed)


def _mark(data: bytes, at: int) -> tuple[int, int]:
    """The two numbers in the mark of the frame at `at`, or zeros if it has no mark."""
    _, kind, first, second, _ = ENTRY.unpack_from(data, at + HEAD_BYTES)
    return (first, second) if kind == _MARK else (0, 0)


def generation_of(data: bytes) -> int:
    """A file's generation, which orders the files by when they were written."""
    return int(_FRAME.unpack_from(data, CRC_BYTES)[1]) if len(data) >= HEAD_BYTES else -1


class Entry(NamedTuple):
    """A journal entry: batches that belong at `position` in the segment at `base_offset`."""

    name: str
    """The name of the partition's directory."""
    topic_id: bytes
    base_offset: int
    position: int
    data: bytes | memoryview


def read_frames(data: bytes, on_hole: Callable[[int], None] = lambda _: None) -> Iterator[Entry]:
    """Yield, in order, the entries of all intact frames of the file's current generation.

    A broken frame is skipped. `on_hole` is called with its position, unless it is merely the last
    frame.
    """
    generation, at = generation_of(data), 0
    if data and not _end_of_frame(data, 0, generation):
        # The first frame is broken, perhaps in its length field. Report it only if something other
        # than zeros follows it.
        length = int.from_bytes(data[CRC_BYTES : CRC_BYTES + 4], "big")
        if data[HEAD_BYTES + length if length < len(data) else 0 :].strip(b"\0"):
            on_hole(0)
    while at >= 0:
        if end := _end_of_frame(data, at, generation):
            yield from _entries(data, at + HEAD_BYTES, end)
        elif (end := _next_frame(data, at, generation)) > 0 < at:
            on_hole(at)
        at = end


def _end_of_frame(data: bytes, at: int, generation: int) -> int:
    """The end of the frame at `at`, or 0 unless it is intact and of this generation."""
    if at + HEAD_BYTES > len(data):
        return 0
    nbytes, number = _FRAME.unpack_from(data, at + CRC_BYTES)
    end: int = at + HEAD_BYTES + nbytes
    if not nbytes or end > len(data) or number != generation:
        return 0
    crc = int.from_bytes(data[at : at + CRC_BYTES], "big")
    return end if crc32c(memoryview(data)[at + CRC_BYTES : end]) == crc else 0


def _next_frame(data: bytes, at: int, generation: int) -> int:
    """Search for the next intact frame after the one at `at`. Returns its position, or -1.

    Only a random generation is searched for, because a record could imitate any other.
    """
    if generation < RANDOM_GENERATIONS:
        return -1
    mark = generation.to_bytes(8, "big")
    while (found := data.find(mark, at + HEAD_BYTES)) >= 0:
        at = found + len(mark) - HEAD_BYTES
        if _end_of_frame(data, at, generation):
            return at
    return -1


def _entries(data: bytes, at: int, end: int) -> Iterator[Entry]:
    view = memoryview(data)
    while at < end:
        length, topic_id, base, position, nbytes = ENTRY.unpack_from(data, at)
        at += ENTRY.size
        name = data[at : at + length].decode()
        at += length
        if name:
            yield Entry(name, topic_id, base, position, view[at : at + nbytes])
        at += nbytes
