"""Creates the directories of new partitions in batches, and their empty logs."""

import errno
from collections.abc import Callable, Sequence
from typing import Final

from barnabas.ports import Disk, File
from barnabas.server.config.log_config import LogConfig
from barnabas.server.datapath.log.log import Log
from barnabas.server.log import names
from barnabas.server.log.checkpoints import Unsynced, encode_partition_metadata, write_temporary
from barnabas.server.log.directory import LogDirectory
from barnabas.server.log.files import FilePool
from barnabas.server.log.segment import Segment, create_files
from barnabas.server.log.shortage import NO_INODES, lacking

#: Producers are refused when a volume has fewer free inodes than this. The remaining inodes are
#: kept for checkpoints and metadata.
INODE_RESERVE: Final = 32
#: The inodes to allow for each new partition. It takes five, and three jobs may be creating
#: partitions at the same time.
INODES_PER_NEW: Final = 15
#: The inodes that an existing partition may still need: for its leader epoch checkpoint, its
#: manifest and a producer snapshot.
INODES_LATER: Final = 3


def try_partitions(home: LogDirectory, bare_disk: Disk, new: Sequence[tuple[str, bytes]]) -> None:
    """Like `make_partitions`, but fail instead of waiting for a missing resource.

    After such a failure it removes the directories that it created. Otherwise a topic that is too
    large would use up the volume for all other topics, and could not even be deleted. Blocks.
    Raises `OSError`.
    """
    needed = 2 * INODE_RESERVE + INODES_PER_NEW * len(new) + INODES_LATER * len(home.partitions)
    if 0 <= bare_disk.free_inodes(home.path) < needed:
        raise OSError(errno.ENOSPC, NO_INODES, new[0][0])
    absent = [path for path, _ in new if not bare_disk.exists(path)]
    try:
        make_partitions(bare_disk, new)
    except OSError as error:
        error.filename = error.filename or new[0][0]
        for path in absent if lacking(error) else ():
            home.disk.remove_tree(path)
        raise


def make_partitions(disk: Disk, new: Sequence[tuple[str, bytes]]) -> None:
    """Create an empty partition for each (path, topic id). Blocks. Raises `OSError`.

    When this returns, the partitions survive a power cut. If a crash interrupts it, a folder may
    lack its id. It has no records then, and the next start calls `identify` for it.

    All file contents are synced together before the files get their final names, and the names are
    synced before anything is appended. That takes a handful of file system commits for any number
    of partitions.
    """
    files: list[File] = []
    try:
        for path, topic_id in new:
            disk.make_dirs(path)
            content = encode_partition_metadata(topic_id)
            files.append(write_temporary(disk, f"{path}/{names.PARTITION_METADATA}", content))
            create_files(disk, Segment(path, 0))
        disk.sync_files(files)
    finally:
        for file in files:
            file.close()
    for path, _ in new:
        target = f"{path}/{names.PARTITION_METADATA}"
        disk.rename(target + names.TEMPORARY, target)
    parents = sorted({path.rpartition("/")[0] for path, _ in new})
    disk.sync_dirs([path for path, _ in new] + parents)


def identify(disk: Disk, folders: Sequence[tuple[str, bytes]]) -> None:
    """Durably give each (path, topic id) its id, unless it has one, even a damaged one.

    An empty file counts as none, as in Kafka. Blocks. Raises `OSError`.
    """
    unsynced = Unsynced()
    for path, topic_id in folders:
        if not (disk.exists(file := f"{path}/{names.PARTITION_METADATA}") and disk.file_size(file)):
            unsynced.replacements[file] = encode_partition_metadata(topic_id)
            unsynced.directories.append(path)
    unsynced.sync(disk)


def new_log(
    topic: str,
    partition: int,
    path: str,
    config: LogConfig,
    topic_id: bytes,
    *,
    pool: FilePool,
    now_ms: Callable[[], int],
    pick_jitter: Callable[[int], int],
) -> Log:
    """The log of a partition that `make_partitions` has just made. Touches no file."""
    log = Log(topic, partition, path, config, pool=pool, now_ms=now_ms, pick_jitter=pick_jitter)
    log.files.topic_id = topic_id
    log.adopt_segments([Segment(path, 0)])
    log.start(0, 0, -1, -1)
    return log
