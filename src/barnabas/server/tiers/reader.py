"""`RemoteReader`: serves fetches of remote records from a cache that it fills in the background.

A fetch never waits for the store directly. On a cache miss it starts a *load*, which is one
download, and then waits as if the partition had no records yet. So it can still respond as soon as
its other partitions have records.

The cache is bounded. It holds the indexes of segments, and *chunks*, which are about 1 MiB of
consecutive batches.
"""

from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from barnabas.ports import ObjectStore
from barnabas.records.errors import CorruptRecord
from barnabas.server.context import NodeContext
from barnabas.server.log.read import ColdRead, ReadResult, read
from barnabas.server.quotas.replication import Throttle
from barnabas.server.tiers import objects, upload
from barnabas.server.tiers.copier import RATE_WINDOW
from barnabas.server.tiers.lanes import Lanes
from barnabas.server.tiers.layout import RemoteSegment, Span
from barnabas.server.tiers.objects import Chunk, OpenSegment
from barnabas.server.tiers.remote_log import RemoteLog
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError

logger = get_logger("barnabas.server")

CACHE_BYTES: Final = 64 << 20
LOADS: Final = 8
READ_AHEAD: Final = 4
#: A partition counts as being read for this long after its last read. The cache's read-ahead space
#: is divided among those partitions.
ACTIVE_MS: Final = 10_000
ATTEMPTS: Final = 3
RETRY_MS: Final = 100
#: For how long after a failed load readers get its error, before the load is tried again.
FAILURE_MS: Final = 500
_INDEX: Final = -1

CacheKey = tuple[str, int]
"""Identifies a load or a cache entry.

It is `(stem, number)` for a chunk, `(stem, _INDEX)` for a segment's index, and `(folder, _INDEX)`
for the listing of a partition. A stem is the common prefix of a segment's keys.
"""
Loaded = Chunk | OpenSegment
Load = Callable[[], Awaitable[Loaded | None]]


class RemoteReader:
    """Reads remote records for all partitions of a broker, through one LRU cache.

    Invariant: at most `LOADS` loads run at a time. The cache exceeds `CACHE_BYTES` only if it needs
    that to hold a single chunk with its index.
    """

    def __init__(self, node: NodeContext, store: ObjectStore, lanes: Lanes) -> None:
        self._node = node
        self._cache_bytes = CACHE_BYTES // node.config.broker_count
        self._store = store
        self._lanes = lanes
        self._throttle = Throttle(*RATE_WINDOW)
        self._cache: OrderedDict[CacheKey, Loaded] = OrderedDict()
        self.cached_bytes = 0
        self._loading: set[CacheKey] = set()
        self._failed: dict[CacheKey, ErrorCode] = {}
        self._waiting: dict[RemoteLog, None] = {}
        #: When each partition was last read, the oldest first.
        self._read_ms: OrderedDict[str, int] = OrderedDict()

    def read(
        self,
        remote: RemoteLog,
        offset: int,
        max_bytes: int,
        upper: int,
        *,
        at_least_one: bool,
        aborted: bool,
    ) -> ReadResult | ColdRead | None:
        """Read like `read` in `log/read.py`, but at an offset below the local segments.

        Returns None if the records are still being loaded. The partition's readers are woken when a
        load ends. Raises `KafkaError`.
        """
        self._note_read(remote)
        while offset < min(remote.log.log_start_offset, upper):
            span = remote.find(offset)
            if span is None:
                self._need(remote, (remote.folder, _INDEX), partial(self._list, remote, offset))
                return None
            segment = span.segment
            opened = self._cached((segment.stem, _INDEX))
            if not isinstance(opened, OpenSegment):
                self._need(remote, (segment.stem, _INDEX), partial(self._open, remote, segment))
                return None
            if (number := opened.chunk_of(offset)) >= 0:
                chunk = self._cached((segment.stem, number))
                if not isinstance(chunk, Chunk):
                    load = partial(self._chunk, remote, segment, opened, number)
                    self._need(remote, (segment.stem, number), load)
                    return None
                first = bisect_left(chunk.lasts, offset)
                if first < len(chunk.lasts) and chunk.lasts[first] < span.end:
                    self._read_ahead(remote, span, opened, number)
                    offsets = range(offset, min(span.end, upper))
                    return _slice(chunk, offsets, max_bytes, at_least_one, aborted)
            offset = span.end  # this segment has no records from `offset` on
        offset = max(offset, remote.log.log_start_offset)
        return read(
            remote.log, offset, max_bytes, upper, at_least_one=at_least_one, aborted=aborted
        )

    def _note_read(self, remote: RemoteLog) -> None:
        now_ms = self._read_ms[remote.folder] = self._node.clock.monotonic_ms()
        self._read_ms.move_to_end(remote.folder)
        while now_ms - next(iter(self._read_ms.values())) > ACTIVE_MS:
            self._read_ms.popitem(last=False)

    def _cached(self, key: CacheKey) -> Loaded | None:
        found = self._cache.get(key)
        if found is not None:
            self._cache.move_to_end(key)
        return found

    def _need(self, remote: RemoteLog, key: CacheKey, load: Load) -> None:
        if key in self._failed:
            raise KafkaError(self._failed[key])
        self._waiting[remote] = None
        self._start(remote, key, load)

    def _read_ahead(self, remote: RemoteLog, span: Span, opened: OpenSegment, number: int) -> None:
        """Start to load the chunks after chunk `number`.

        Nothing is started while other partitions wait for loads. The amount is limited to this
        partition's share of the cache, so that other readers' chunks are not evicted before they
        are read.
        """
        share = self._cache_bytes // (2 * upload.CHUNK_BYTES * len(self._read_ms))
        ahead = min(READ_AHEAD, share - 1)
        while ahead > 0 and len(self._loading) < LOADS - 2 and not self._waiting.keys() - {remote}:
            number, ahead, segment = number + 1, ahead - 1, span.segment
            if number < len(opened.contents.chunks):
                load = partial(self._chunk, remote, segment, opened, number)
                self._start(remote, (segment.stem, number), load)
                continue
            following = remote.find(span.end) if span.end < remote.log.log_start_offset else None
            if following is None:
                return
            key = (following.segment.stem, _INDEX)
            known = self._cached(key)
            if not isinstance(known, OpenSegment):
                self._start(remote, key, partial(self._open, remote, following.segment))
                return
            span, opened, number = following, known, max(0, known.chunk_of(span.end)) - 1

    def _start(self, remote: RemoteLog, key: CacheKey, load: Load) -> None:
        known = key in self._cache or key in self._loading or key in self._failed
        if not known and len(self._loading) < LOADS:
            self._loading.add(key)
            self._node.spawn(self._load(remote, key, load))

    async def _load(self, remote: RemoteLog, key: CacheKey, load: Load) -> None:
        try:
            found = await self._attempts(remote, load)
        except (OSError, CorruptRecord) as error:
            remote.counts["remotefetcherrors"] += 1
            if not remote.read_failure and not remote.hosted.gone:
                logger.error("can't read %s from the object store: %s", remote.name, error)
            remote.read_failure = str(error)
            damaged = isinstance(error, CorruptRecord)
            self._failed[key] = (
                ErrorCode.CORRUPT_MESSAGE if damaged else ErrorCode.KAFKA_STORAGE_ERROR
            )
            self._node.clock.call_later(FAILURE_MS, partial(self._forget_failure, key))
        else:
            if found is not None:
                self._keep(key, found)
        finally:
            self._loading.discard(key)
        waiting, self._waiting = self._waiting, {}
        for each in waiting:
            each.hosted.changed()

    def _forget_failure(self, key: CacheKey) -> None:
        del self._failed[key]

    async def _attempts(self, remote: RemoteLog, load: Load) -> Loaded | None:
        """Try a load up to `ATTEMPTS` times.

        A retry can succeed, because a failure may affect only one request to the store, or only one
        copy of the records.
        """
        for _ in range(ATTEMPTS - 1):
            remote.counts["remotefetchrequests"] += 1
            try:
                return await load()
            except OSError, CorruptRecord:
                await self._node.clock.sleep(RETRY_MS)
        remote.counts["remotefetchrequests"] += 1
        return await load()

    def _keep(self, key: CacheKey, found: Loaded) -> None:
        self._cached((key[0], _INDEX))
        self._cache[key] = found
        self.cached_bytes += found.weight
        while self.cached_bytes > self._cache_bytes and len(self._cache) > 2:
            self.cached_bytes -= self._cache.popitem(last=False)[1].weight

    async def _list(self, remote: RemoteLog, offset: int) -> None:
        await remote.refresh(self._store, self._lanes)
        if offset >= remote.log.earliest_offset and remote.find(offset) is None:
            raise FileNotFoundError(f"no object in {remote.folder} has offset {offset}")

    async def _open(self, remote: RemoteLog, segment: RemoteSegment) -> Loaded | None:
        return await self._get(remote, segment, partial(objects.open_segment, self._store, segment))

    async def _chunk(
        self, remote: RemoteLog, segment: RemoteSegment, opened: OpenSegment, number: int
    ) -> Loaded | None:
        node, throttle = self._node, self._throttle
        while True:
            throttle.limit = node.config.share("remote.log.manager.fetch.max.bytes.per.second")
            if not (delay_ms := throttle.delay_ms(node.clock.monotonic_ms())):
                break
            await node.clock.sleep(min(delay_ms, FAILURE_MS))
        job = partial(objects.read_chunk, self._store, opened, number)
        chunk = await self._get(remote, segment, job)
        if isinstance(chunk, Chunk):
            remote.read_failure = ""
            remote.counts["remotefetchbytes"] += len(chunk.data)
            throttle.record(len(chunk.data), node.clock.monotonic_ms())
        return chunk

    async def _get(
        self, remote: RemoteLog, segment: RemoteSegment, job: Callable[[], Loaded]
    ) -> Loaded | None:
        """Run a download from `segment`. If the segment is damaged or missing, mark it as bad.

        The first such failure returns None, so that the reader looks for another copy. If a segment
        that is already marked fails again and is still in the store's listing, the error is raised.
        """
        try:
            return await self._lanes.run(job)
        except CorruptRecord, FileNotFoundError:
            was_sound = remote.is_sound(segment)
            remote.distrust(segment)
            await remote.refresh(self._store, self._lanes)
            if was_sound or segment.stem not in remote.listing.segments:
                return None
            raise


def _slice(
    chunk: Chunk, offsets: range, max_bytes: int, at_least_one: bool, aborted: bool
) -> ReadResult:
    """Return the complete batches of `chunk` that lie within `offsets` and fit in `max_bytes`."""
    first, stop = bisect_left(chunk.lasts, offsets.start), bisect_left(chunk.lasts, offsets.stop)
    start = chunk.positions[first]
    fitting = bisect_right(chunk.positions, start + max_bytes) - 1
    stop = min(stop, max(fitting, first + at_least_one))
    result = ReadResult(chunk.data[start : chunk.positions[stop]], offsets.start, start)
    if aborted:
        last = chunk.lasts[stop - 1] if stop > first else -1
        result.aborted = [
            txn
            for txn in chunk.aborted
            if txn.last_offset >= offsets.start and txn.first_offset <= last
        ]
    return result
