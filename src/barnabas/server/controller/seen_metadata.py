"""The file `barnabas.seen-metadata`: the latest metadata position that a log directory has seen.

Restored metadata looks as valid as current metadata. Only something that was written after the
backup can show that it is old, and this file serves that purpose (`restored_metadata.py`).

The functions that take a directory or a disk do blocking I/O.
"""

import json
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Final

from barnabas.server.log.checkpoints import read_file, replace_file
from barnabas.server.log.directory import BadDirectory, LogDirectory, make_durable_dirs
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.names import META_PROPERTIES, TEMPORARY
from barnabas.server.metadata_store.kraft.kraft import METADATA_DIRECTORY
from barnabas.server.metadata_store.kraft.metadata_files import (
    COMMITTED_OFFSET,
    QUORUM_STATE,
    read_quorum_state,
    set_aside,
    write_quorum_state,
)
from barnabas.server.metadata_store.raft.election import ElectionState
from barnabas.server.metadata_store.raft.errors import QuorumError
from barnabas.server.storage.directories import ZOOKEEPER_MARKER
from barnabas.wire.lineage import Seen, locate_seen

if TYPE_CHECKING:
    from barnabas.ports import Disk
    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.metadata_store.store import MetadataStore

SEEN_METADATA: Final = "barnabas.seen-metadata"
#: The file that earlier releases wrote instead. It holds a broker epoch, which is also an offset in
#: the metadata log.
SYNCED_EPOCH: Final = "barnabas.synced-epoch"
MAX_BYTES: Final = 4_096


def rollback(seen: Seen, broker_id: int, metadata: MetadataStore) -> str | None:
    """Describe the evidence that the metadata is older than `seen`, or return None if it is not."""
    image = metadata.image
    own = image.cluster.brokers.get(broker_id)
    current = Seen(
        image.provenance.offset,
        broker_epoch=-1 if own is None else own.epoch,
        next_producer_id=image.producer_ids.next_producer_id,
    )
    replaced = metadata.contradicts(seen.offset, seen.epoch)
    return locate_seen(seen, current, replaced=replaced).reason or None


def read_seen(directory: LogDirectory) -> Seen | None:
    """Read a directory's position. Returns None if it has no usable file. Raises `OSError`."""
    disk, path = directory.disk, directory.path
    try:
        data = read_file(disk, f"{path}/{SEEN_METADATA}", MAX_BYTES)
        if data is None:
            epoch = int(read_file(disk, f"{path}/{SYNCED_EPOCH}", MAX_BYTES) or b"")
            return Seen(offset=epoch, broker_epoch=epoch)
        stored = {"removed": "", "time_ms": 0, **json.loads(data)}
        *numbers, accepted, removed, time_ms = (stored[name] for name in Seen._fields)
        offset, epoch, broker_epoch, next_producer_id, leader_epoch = map(int, numbers)
        return Seen(
            offset,
            epoch,
            broker_epoch,
            next_producer_id,
            leader_epoch,
            accepted is True,
            str(removed),
            int(time_ms),
        )
    except LogDamaged, ValueError, KeyError, TypeError, OverflowError:
        return None


def write_seen(directory: LogDirectory, seen: Seen) -> None:
    """Replace a directory's position file durably. Raises `OSError`."""
    disk, path = directory.disk, f"{directory.path}/{SEEN_METADATA}"
    disk.open(path + TEMPORARY, create=True).close()
    fields = {**seen._asdict(), "inode_generation": disk.inode_generation(path + TEMPORARY)}
    replace_file(disk, path, json.dumps(fields).encode() + b"\n")


def can_detect_copies(directory: LogDirectory) -> bool:
    """Whether the directory's file system has the inode generations that `is_put_back` needs."""
    with suppress(OSError):
        return bool(directory.disk.inode_generation(f"{directory.path}/{META_PROPERTIES}"))
    return False


def is_put_back(directory: LogDirectory) -> bool:
    """Whether the position file is a copy of the file that the node wrote.

    The file stores the generation number of its own inode. A copy is a new file, whose inode has a
    different generation from the stored one. So this detects a restore by `rsync`, and even a copy
    that got the original's inode numbers.
    """
    disk, path = directory.disk, f"{directory.path}/{SEEN_METADATA}"
    try:
        written = json.loads(read_file(disk, path, MAX_BYTES) or b"")["inode_generation"]
        return bool(written) and disk.inode_generation(path) not in (0, written)
    except OSError, LogDamaged, ValueError, KeyError, TypeError:
        return False


def note_seen(directories: Iterable[LogDirectory], seen: Seen) -> None:
    """Write the position to every directory, ignoring failures.

    A directory that keeps an older position does no harm, because the broker has seen that position
    too.
    """
    for each in directories:
        try:
            write_seen(each, seen)
        except OSError:
            continue


def accept_restored(config: BrokerConfig, disk: Disk) -> list[str]:
    """Allow a stopped node to start from restored metadata. Returns the directories it marked.

    A node that is not a controller also sets aside its copy of the metadata log, which is ahead of
    the restored log. A voter that has lost its log is allowed to vote again.

    Raises `BadDirectory`, `OSError`, or `BlockingIOError` if the node is running.
    """
    paths = dict.fromkeys([*config.log_dirs, config.metadata_log_dir])
    homes = [LogDirectory(disk, path) for path in paths if disk.exists(path)]
    homes = [each for each in homes if each.read_meta() is not None]
    if not homes:
        raise BadDirectory(f"{', '.join(paths)}: no node has used this. Check log.dirs.")
    with ExitStack() as locks:
        for each in homes:
            each.lock()
            locks.callback(each.unlock)
        marked = [each for each in homes if each.path in config.log_dirs]
        copy = f"{config.metadata_log_dir}/{METADATA_DIRECTORY}"
        on_raft = not any(disk.exists(f"{each.path}/{ZOOKEEPER_MARKER}") for each in homes)
        if on_raft and "controller" in config.process_roles:
            _allow_votes(disk, copy)
        if "broker" not in config.process_roles:
            return []
        for each in marked:
            write_seen(each, (read_seen(each) or Seen())._replace(accepted=True))
        if "controller" not in config.process_roles and disk.exists(f"{copy}/{QUORUM_STATE}"):
            aside = set_aside(disk, copy)
            disk.rename(f"{copy}/{QUORUM_STATE}", f"{aside}/{QUORUM_STATE}")
            disk.sync_dir(copy)
    return [each.path for each in marked]


def _allow_votes(disk: Disk, directory: str) -> None:
    """Let a voter that has lost its metadata log vote again.

    Such a voter still cannot win an election against one that has kept its log.
    """
    make_durable_dirs(disk, directory)
    with suppress(QuorumError, LogDamaged):  # startup will report a damaged file
        state = read_quorum_state(disk, directory)
        segments = (each for each in disk.list_dir(directory) if each.endswith(".log"))
        if state.catching_up if state else not any(segments):
            disk.unlink(f"{directory}/{COMMITTED_OFFSET}")
            state = (state or ElectionState(0))._replace(catching_up="")
            write_quorum_state(disk, directory, state, 1, ())
