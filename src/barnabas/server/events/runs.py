"""A *run*: one immutable file of the key index, with the events of a range of offsets.

It is a tree of blocks that is written once, from the leaves up. A block is a sorted MessagePack
array of *entries*. An entry is a name and a `Place`. A key has its length in front, and the name of
an id has a 0. In an inner block, an entry's last 16 bytes instead point to the child that begins
with this name and version, and hold its CRC. A footer points to the root.

So every byte is checked before it is used, and damage can't make a key look absent. Everything here
but `decode` blocks.
"""

import re
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from struct import Struct
from typing import Final

import msgspec

from barnabas.ports import Disk
from barnabas.records.checksum import crc32c
from barnabas.server.events.decision import Name, Place, Stamp
from barnabas.server.log.names import KEY_RUN, TEMPORARY

#: The entries in a block, which then has about 4.5 KB with UUIDs as keys.
FANOUT: Final = 64
#: A long write is synced after this many steps of about 250 KB, so that no sync takes long.
SYNC_STEPS: Final = 32
PLACE: Final = Struct(">QQIIIq")
#: A block's position, size and CRC.
POINTER: Final = Struct(">QII")
#: A file with another magic, such as that of an earlier release, is built again.
_MAGIC: Final = b"BARNKEY2"
#: The magic, the first offset, the stamp, the root's height above the leaves, and its pointer.
_FOOTER: Final = Struct(">8sqqqiIqqB16s")
_CRC_BYTES: Final = 4
#: Every run begins with this entry, so a search always finds one that is not above its target.
_LOWEST: Final = bytes(17 + PLACE.size)
_NAME: Final = re.compile(re.escape(KEY_RUN) + r"(\d{1,19})-(\d{1,19})")
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(list[bytes]).decode


class BadRun(Exception):
    """The file at `path` is missing, unreadable or damaged."""

    def __init__(self, path: str, why: object) -> None:
        super().__init__(f"{path}: {why}")
        self.path, self.why = path, str(why)


@dataclass(frozen=True, eq=False, slots=True)
class Run:
    """The footer of a run of `size` bytes, which covers the offsets from `start` to its stamp."""

    path: str
    size: int
    start: int
    stamp: Stamp
    height: int
    root: bytes


def prefix_of(name: Name) -> bytes:
    """What the entries of `name` begin with, and no others."""
    return name.to_bytes(17) if isinstance(name, int) else bytes([len(name)]) + name


def sorted_entries(events: Mapping[Name, list[Place]]) -> Iterator[list[bytes]]:
    """Yield the entries of a new run with these events, as one chunk."""
    entries = [_LOWEST]
    for name, places in events.items():
        prefix = prefix_of(name)
        entries += [prefix + PLACE.pack(*place) for place in places]
    yield sorted(entries)


def decode(run: Run, data: bytes, crc: int) -> list[bytes]:
    """The entries of a block. Raises `BadRun`."""
    if crc32c(data) != crc:
        raise BadRun(run.path, "a block has a wrong checksum")
    return _decode(data)


def find_runs(disk: Disk, folder: str) -> list[Run]:
    """The intact runs that cover the offsets from 0 without a gap, the longest possible each time."""
    ranges = [found for name in disk.list_dir(folder) if (found := _NAME.fullmatch(name))]
    runs: list[Run] = []
    for found in sorted(ranges, key=lambda each: (int(each[1]), -int(each[2]))):
        start = runs[-1].stamp.end if runs else 0
        run = _read_footer(disk, f"{folder}/{found[0]}") if int(found[1]) == start else None
        if run is not None and run.start == start:
            runs.append(run)
    return runs


def _read_footer(disk: Disk, path: str) -> Run | None:
    try:
        size = disk.file_size(path)
        tail = _read(disk, path, _FOOTER.size + _CRC_BYTES, size - _FOOTER.size - _CRC_BYTES)
    except BadRun, FileNotFoundError:
        return None
    footer, crc = tail[:-_CRC_BYTES], int.from_bytes(tail[-_CRC_BYTES:])
    if not footer.startswith(_MAGIC) or crc32c(footer) != crc:
        return None
    _, start, *stamp, height, root = _FOOTER.unpack(footer)
    return Run(path, size, start, Stamp(*stamp), height, root)


def _read(disk: Disk, path: str, size: int, position: int) -> bytes:
    try:
        with closing(disk.open(path)) as file:
            return file.pread(size, max(position, 0))
    except OSError as error:
        raise BadRun(path, error) from error


def merged_entries(disk: Disk, runs: Sequence[Run]) -> Iterator[list[bytes]]:
    """Yield the entries of `runs` in order, in chunks of a few thousand. Raises `BadRun`."""
    sources = {_chunks(disk, run, [run.root], run.height): list[bytes]() for run in runs}
    while True:
        sources = {each: left or next(each, []) for each, left in sources.items()}
        if not any(sources.values()):
            return
        # No later chunk has an entry below the lowest end of the current chunks.
        bound = min(left[-1] for left in sources.values() if left)
        chunk: list[bytes] = []
        for left in sources.values():
            count = bisect_right(left, bound)
            chunk += left[:count]
            del left[:count]
        yield sorted(chunk)


def _chunks(disk: Disk, run: Run, parents: list[bytes], height: int) -> Iterator[list[bytes]]:
    """Yield the leaves' entries below the blocks at `height` to which `parents` point."""
    pointers = [POINTER.unpack(entry[-POINTER.size :]) for entry in parents]
    if height:
        for position, size, crc in pointers:
            children = decode(run, _read(disk, run.path, size, position), crc)
            yield from _chunks(disk, run, children, height - 1)
        return
    # The leaves of one parent are adjacent, so one read gets them all.
    first = pointers[0][0]
    data = _read(disk, run.path, sum(size for _, size, _ in pointers), first)
    entries: list[bytes] = []
    for position, size, crc in pointers:
        entries += decode(run, data[position - first : position - first + size], crc)
    yield entries


def write_run(
    disk: Disk, folder: str, start: int, stamp: Stamp, chunks: Iterable[list[bytes]]
) -> Iterator[Run | None]:
    """Write a run with the sorted entries of `chunks`. Yields None after each, and last the run.

    No file is open between two steps, so the caller may stop after any of them. The run gets its
    name only when it is durable. Raises `OSError`, and what `chunks` raises.
    """
    path = f"{folder}/{KEY_RUN}{start}-{stamp.end}"
    temporary, tree = path + TEMPORARY, _Tree()

    def write(*, sync: bool) -> None:
        with closing(disk.open(temporary, create=not tree.written)) as file:
            tree.written += file.pwritev([tree.unwritten], tree.written)
            tree.unwritten = bytearray()
            if sync:
                file.sync()

    disk.unlink(temporary)
    try:
        for step, chunk in enumerate(chunks, 1):
            tree.add(chunk, 0)
            write(sync=not step % SYNC_STEPS)
            yield None
        height, root = tree.finish()
        footer = _FOOTER.pack(_MAGIC, start, *stamp, height, root)
        tree.unwritten += footer + crc32c(footer).to_bytes(_CRC_BYTES)
        write(sync=True)
    except OSError:
        disk.unlink(temporary)
        raise
    disk.rename(temporary, path)
    disk.sync_dir(folder)
    yield Run(path, tree.written, start, stamp, height, root)


class _Tree:
    """Encodes sorted entries as blocks. It holds only the unfinished block of each height."""

    def __init__(self) -> None:
        self.written = 0
        self.unwritten = bytearray()
        self._open: list[list[bytes]] = []

    def add(self, entries: list[bytes], height: int) -> None:
        if height == len(self._open):
            self._open.append([])
        entries = self._open[height] + entries
        whole = len(entries) - len(entries) % FANOUT
        self._open[height] = entries[whole:]
        for at in range(0, whole, FANOUT):
            self._close(entries[at : at + FANOUT], height)

    def _close(self, entries: list[bytes], height: int) -> None:
        block = _encode(entries)
        pointer = POINTER.pack(self.written + len(self.unwritten), len(block), crc32c(block))
        self.unwritten += block
        self.add([entries[0][: -POINTER.size] + pointer], height + 1)

    def finish(self) -> tuple[int, bytes]:
        """Close the unfinished blocks, and return the root's height and pointer."""
        height = 0
        while not (height and self._open[height:] == [self._open[height][:1]]):
            if entries := self._open[height]:
                self._close(entries, height)
            height += 1
        return height - 1, self._open[height][0][-POINTER.size :]
