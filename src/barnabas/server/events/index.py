"""`KeyIndex`: where each version of each key is, and which ids a key has, for one replica.

The newest events are in memory. When there are enough, they become a run (`runs.py`), and runs of
a similar size are merged. So every write is sequential, whatever the order of the keys. Memory is
bounded, a few runs cover any log, and after a crash only the events in memory are read again.

Look-ups run on the event loop, and wait only for a block that is not in the page cache. Memory is
emptied only together with a change of the runs, and a look-up starts again after such a change.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar

from barnabas.server.events import runs as files
from barnabas.server.events.decision import NO_EVENT, Name, Place, Stamp
from barnabas.server.events.runs import PLACE, POINTER, BadRun, Run
from barnabas.server.log.errors import Exhausted
from barnabas.server.log.names import KEY_RUN
from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.log.log import Log

logger = get_logger("barnabas.server")
T = TypeVar("T")

#: An index writes a run when it has read this many records, which take about 4 MB in memory.
RUN_RECORDS: Final = 8192
#: It also does after this many bytes of the log, since a start after a crash reads those again.
RUN_BYTES: Final = 16 << 20
#: With many indexes on a broker, each gets a share of this, but at least `FEWEST_RUN_RECORDS`.
BROKER_RECORDS: Final = 131_072
FEWEST_RUN_RECORDS: Final = 256
#: A run is merged with the later ones unless it is this many times as large as they are together.
#: A higher ratio means fewer runs to search, and more bytes to write.
MERGE_RATIO: Final = 6
#: The inner blocks that a broker keeps decoded, about 7 KB each with UUIDs as keys.
CACHED_BLOCKS: Final = 512
#: The bytes of records that a broker keeps, since a key is usually read again for its next command.
CACHED_BYTES: Final = 8 << 20
#: Appended to a key and a version, it is above the rest of any entry.
_ABOVE: Final = b"\xff" * PLACE.size


class Indexing:
    """What the indexes of one broker share."""

    def __init__(self, node: NodeContext) -> None:
        self.node = node
        #: Files are written and removed on one thread, so never ahead of a log's sync.
        self.executor = node.executor.dedicated()
        #: Decoded inner blocks, the least recently used first.
        self.blocks: dict[tuple[Run, bytes], list[bytes]] = {}
        #: Records by topic id and place, which has their CRC, and the memory that they take.
        self.records: dict[tuple[bytes, Place], bytes] = {}
        self._record_bytes = self.indexes = 0

    def keep(self, topic_id: bytes, place: Place, record: bytes) -> None:
        """Put a record into `records`. That is emptied when it is full, so a hit costs no upkeep."""
        if self._record_bytes >= CACHED_BYTES:
            self.records, self._record_bytes = {}, 0
        self.records[topic_id, place] = record
        self._record_bytes += len(record) + 400


class KeyIndex:
    """The events of `log` below `stamp.end`. `on_damage` is called when a run proves to be bad.

    One task changes and closes it. Any task may look up.
    """

    def __init__(
        self,
        shared: Indexing,
        log: Log,
        folder: str,
        runs: Sequence[Run],
        on_damage: Callable[[BadRun], None],
    ) -> None:
        self._shared, self._log = shared, log
        self._on_damage: Callable[[BadRun], None] | None = on_damage
        self.folder = folder
        self.runs = tuple(runs)
        self.stamp = runs[-1].stamp if runs else Stamp()
        self._memory: dict[Name, list[Place]] = {}
        self._memory_start, self._bytes_read = self.stamp.end, 0
        self._merging: set[Run] = set()
        shared.indexes += 1

    def close(self) -> None:
        """Close the files, and end the merges. Running look-ups return nothing that can be used."""
        self._shared.indexes -= 1
        self._on_damage = None
        for run in self.runs:
            self._log.pool.drop(run.path)
        self.runs = ()

    # -- looking up ------------------------------------------------------------------------------

    async def heads(self, names: Collection[Name]) -> list[Place]:
        """The head of each name, at the moment of the return. Raises `BadRun` or `OSError`."""

        async def search() -> dict[Name, Place]:
            older = [name for name in names if name not in self._memory] if self.runs else ()
            if not older:
                return {}
            return {
                name: await self._head(name) async for name in self._shared.node.slices.each(older)
            }

        stored, memory = await self._search(search), self._memory
        return [memory[n][-1] if n in memory else stored.get(n, NO_EVENT) for n in names]

    async def places(self, name: Name, first: int, last: int) -> list[Place]:
        """The name's events with the versions `first` to `last`. Raises `BadRun` or `OSError`."""
        prefix = files.prefix_of(name)
        low, high = prefix + first.to_bytes(8), prefix + last.to_bytes(8) + _ABOVE

        async def search() -> list[Place]:
            found = between(self._memory.get(name, []), first, last)
            for run in reversed(self.runs):
                if found and found[0].version == first:
                    break
                found[:0] = map(_place, await self._between(run, run.root, run.height, low, high))
            return found

        return await self._search(search)

    async def _search(self, search: Callable[[], Awaitable[T]]) -> T:
        while True:
            runs = self.runs
            try:
                found = await search()
            except BadRun as damage:
                if runs is self.runs:
                    self._damaged(damage)
                    raise
            else:
                if runs is self.runs:
                    return found

    async def _head(self, name: Name) -> Place:
        prefix = files.prefix_of(name)
        above = prefix + _ABOVE
        for run in reversed(self.runs):
            entry = run.root
            for height in range(run.height, -1, -1):
                block = await self._block(run, entry, height)
                entry = block[bisect_right(block, above) - 1]
            if entry.startswith(prefix):
                return _place(entry)
        return NO_EVENT

    async def _between(
        self, run: Run, parent: bytes, height: int, low: bytes, high: bytes
    ) -> list[bytes]:
        block = await self._block(run, parent, height)
        start, stop = bisect_right(block, low), bisect_right(block, high)
        if not height:
            return block[start:stop]
        found = []
        for entry in block[max(start - 1, 0) : stop]:
            found += await self._between(run, entry, height - 1, low, high)
        return found

    async def _block(self, run: Run, parent: bytes, height: int) -> list[bytes]:
        """The block at `height` to which the entry `parent` points."""
        cache, pool = self._shared.blocks, self._log.pool
        if height and (block := cache.pop((run, parent), None)):
            cache[run, parent] = block
            return block
        if run not in self.runs:
            raise BadRun(run.path, "it was merged")  # The pool must not open it again.
        position, size, crc = POINTER.unpack_from(parent, len(parent) - POINTER.size)
        try:
            data = pool.get(run.path).pread_nowait(size, position)
            if data is None:
                read = partial(pool.pin(run.path).pread, size, position)
                try:
                    data = await self._shared.node.executor.run(read)
                finally:
                    pool.unpin([run.path])
        except Exhausted:
            raise
        except OSError as error:
            raise BadRun(run.path, error) from error
        block = files.decode(run, data, crc)
        if height:
            cache[run, parent] = block
            if len(cache) > CACHED_BLOCKS:
                del cache[next(iter(cache))]
        return block

    def _damaged(self, damage: BadRun) -> None:
        if self._on_damage is not None:
            self._on_damage(damage)

    # -- writing ---------------------------------------------------------------------------------

    def add(self, entries: dict[Name, list[Place]], stamp: Stamp, size: int) -> None:
        """Add the entries between the current stamp and `stamp`, which are `size` bytes apart."""
        for name, places in entries.items():
            if places:
                self._memory.setdefault(name, []).extend(places)
        self.stamp = stamp
        self._bytes_read += size

    @property
    def unsaved(self) -> int:
        """The number of offsets that no run covers."""
        return self.stamp.end - self._memory_start

    @property
    def is_full(self) -> bool:
        """Whether `flush` must come before the next `add`."""
        share = max(BROKER_RECORDS // self._shared.indexes, FEWEST_RUN_RECORDS)
        return self.unsaved >= min(share, RUN_RECORDS) or self._bytes_read >= RUN_BYTES

    async def flush(self) -> None:
        """Move the events from memory to a new run. Raises `OSError`."""
        run = await self._write(self._memory_start, self.stamp, files.sorted_entries(self._memory))
        assert run is not None, "only this task closes the index"
        self._log.volume.charge(run.size)
        self.runs, self._memory, self._memory_start = (*self.runs, run), {}, run.stamp.end
        self._bytes_read = 0
        self.begin_merge()

    async def _write(self, start: int, stamp: Stamp, chunks: Iterator[list[bytes]]) -> Run | None:
        """Write a run in short jobs. Returns None if the index is closed meanwhile."""
        steps = files.write_run(self._log.pool.disk, self.folder, start, stamp, chunks)
        run = None
        while run is None:
            run = await self._shared.executor.run(steps.__next__)
            if self._on_damage is None:
                return None
        return run

    def begin_merge(self) -> None:
        """Start to merge the newest runs, if they are of a similar size."""
        chosen: list[Run] = []
        size = 0
        for run in reversed(self.runs):
            if run in self._merging or (chosen and run.size >= MERGE_RATIO * size):
                break
            chosen.insert(0, run)
            size += run.size
        volume = self._log.volume
        # A merge can wait until the disk has space for a second copy of its runs.
        if len(chosen) > 1 and volume.usable - volume.reserve > 2 * size:
            volume.charge(size)
            self._merging.update(chosen)
            self._shared.node.spawn(self._merge(chosen))

    async def _merge(self, chosen: list[Run]) -> None:
        pool = self._log.pool
        try:
            entries = files.merged_entries(pool.disk, chosen)
            merged = await self._write(chosen[0].start, chosen[-1].stamp, entries)
            if merged is None:
                return
            at = self.runs.index(chosen[0])
            self.runs = (*self.runs[:at], merged, *self.runs[at + len(chosen) :])
            self.begin_merge()
            for run in chosen:
                pool.drop(run.path)
            for run in chosen:
                await self._shared.executor.run(partial(pool.disk.unlink, run.path))
        except BadRun as damage:
            self._damaged(damage)
        except OSError as error:
            if self._on_damage is not None and self.folder == self._log.path:
                logger.warning("%s: can't merge the key index's files: %s", self.folder, error)
        finally:
            self._merging.difference_update(chosen)

    async def remove_other_files(self) -> None:
        """Remove the index's files that are not among its runs. Raises `OSError`."""
        disk, kept = self._log.pool.disk, {run.path for run in self.runs}

        def remove() -> None:
            for name in disk.list_dir(self.folder):
                if name.startswith(KEY_RUN) and (path := f"{self.folder}/{name}") not in kept:
                    disk.unlink(path)

        await self._shared.executor.run(remove)


def between(places: list[Place], first: int, last: int) -> list[Place]:
    """Those of one name's `places` that have the versions `first` to `last`."""
    return places[bisect_left(places, (first,)) : bisect_left(places, (last + 1,))]


def _place(entry: bytes) -> Place:
    return tuple.__new__(Place, PLACE.unpack_from(entry, -PLACE.size))
