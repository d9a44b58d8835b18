"""Loads the sizes of many segments on the executor.

After a clean start old segments are only listed. Loading one size is cheap (`Segment.load_sizes`),
but loading all of a node's would block the event loop.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from barnabas.ports import Disk, Executor
from barnabas.server.datapath.log.log import Log
from barnabas.server.log import names
from barnabas.server.log.segment import UNKNOWN, Segment, whole

#: `SEGMENTS_PER_JOB` limits the segments in one executor job, which opens three files for each. `SEGMENTS_PER_CALL`
#: limits, roughly, the segments in one call of `learn_sizes`.
SEGMENTS_PER_JOB: Final = 256
SEGMENTS_PER_CALL: Final = 4096

_Sizes = tuple[int, int, int]


async def learn_sizes(
    logs: Sequence[Log], disk: Disk, executor: Executor, turn: Callable[[], Awaitable[None]]
) -> None:
    """Load the sizes of up to `SEGMENTS_PER_CALL` segments. Those that cannot be read stay unknown.

    `turn` yields to the event loop, and is awaited after every `SEGMENTS_PER_JOB` logs.
    """
    learned = 0
    for start in range(0, len(logs), SEGMENTS_PER_JOB):
        unknown = [
            (log, segment)
            for log in logs[start : start + SEGMENTS_PER_JOB]
            if log.offline is None
            for segment in log.segments
            if segment.size == UNKNOWN
        ]
        for at in range(0, len(unknown), SEGMENTS_PER_JOB):
            if learned >= SEGMENTS_PER_CALL:
                return
            learned += SEGMENTS_PER_JOB
            await _learn(unknown[at : at + SEGMENTS_PER_JOB], disk, executor)
        await turn()


async def _learn(batch: Sequence[tuple[Log, Segment]], disk: Disk, executor: Executor) -> None:
    paths = [segment.path for _, segment in batch]
    found = await executor.run(lambda: [_sizes(disk, path) for path in paths])
    for (log, segment), sizes in zip(batch, found, strict=True):
        # Meanwhile the size may have been loaded, or the log truncated.
        if sizes is not None and segment.size == UNKNOWN and log.offline is None:
            segment.size, segment.offset_bytes, segment.time_bytes = sizes


def known_size(log: Log) -> int | None:
    """The log's size including unwritten batches, or None while a segment's size is unknown.

    It does no I/O.
    """
    if any(segment.size == UNKNOWN for segment in log.segments):
        return None
    return log.size()


def _sizes(disk: Disk, path: str) -> _Sizes | None:
    """What `Segment.load_sizes` would find."""
    try:
        return (
            _size(disk, path + names.LOG),
            whole(_size(disk, path + names.OFFSET_INDEX), 8),
            whole(_size(disk, path + names.TIME_INDEX), 12),
        )
    except OSError:
        return None


def _size(disk: Disk, path: str) -> int:
    file = disk.open(path)
    try:
        return file.size()
    finally:
        file.close()
