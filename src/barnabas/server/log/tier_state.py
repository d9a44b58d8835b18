"""`barnabas.tier`: a replica's record of the part of its log that is only in the object store.

The file holds the log start and the leader epochs, which the local segments no longer show. It is
made durable before any segment of a tiered log is deleted.

Its first line is a checksum of the rest. Then come the version, the log start, and a line for each
epoch with its first offset.
"""

from binascii import crc32
from collections.abc import Sequence
from typing import Final, NamedTuple

from barnabas.ports import Disk
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.state.epochs import LeaderEpochs
from barnabas.server.log import names
from barnabas.server.log.checkpoints import read_file, replace_file
from barnabas.server.log.errors import LogDamaged

VERSION: Final = 1


class TierState(NamedTuple):
    """The log start across both tiers, and the (epoch, first offset) pairs from there on."""

    start: int
    epochs: Sequence[tuple[int, int]]


class RemotePart(NamedTuple):
    """What a new replica needs to know about the records that it leaves in the object store.

    `producers` is an encoded producer snapshot at the replica's first local offset.
    """

    state: TierState
    producers: bytes


def write_tier_state(disk: Disk, directory: str, state: TierState | None) -> None:
    """Replace the file durably, or with None remove it. Blocks. Raises `OSError`."""
    path = f"{directory}/{names.TIER_STATE}"
    if state is None:
        disk.unlink(path)
        disk.sync_dir(directory)
        return
    body = b"%d\n%d\n" % (VERSION, state.start) + b"".join(b"%d %d\n" % e for e in state.epochs)
    replace_file(disk, path, b"%08x\n" % crc32(body) + body)


def read_tier_state(disk: Disk, directory: str, fallback: TierState | None) -> TierState:
    """The file's content, or `fallback` if it is damaged. Blocks. Raises `LogDamaged`, `OSError`."""
    path = f"{directory}/{names.TIER_STATE}"
    checksum, _, body = (read_file(disk, path) or b"").partition(b"\n")
    if checksum != b"%08x" % crc32(body):
        if fallback is None:
            raise LogDamaged(f"{path} has a wrong checksum")
        return fallback
    version, start, *lines = body.splitlines()
    if int(version) != VERSION:
        raise LogDamaged(f"{path} has version {int(version)}, and this release reads {VERSION}")
    return TierState(int(start), [(int(epoch), int(at)) for epoch, at in map(bytes.split, lines)])


def attach_remote_part(log: Log, state: TierState) -> None:
    """Extend the log start and epochs of a locally opened log back to the start in `state`."""
    log.begin_tiering(state.start)
    epochs = LeaderEpochs()
    earlier = [entry for entry in state.epochs if entry[1] < log.log_start_offset]
    for epoch, offset in (*earlier, *log.epochs.entries()):
        if epoch > epochs.latest:
            epochs.assign(epoch, offset)
    epochs.truncate_from_start(log.tiered_start)
    log.adopt_epochs(epochs)
