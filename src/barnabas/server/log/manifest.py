"""The manifest: a file in a partition's directory that lists the segments it must have.

It gives each segment's minimum size and fingerprint, and the log start. Offsets alone cannot show
whether a missing segment was lost, or was removed by retention or compaction. The manifest can,
because it is deleted durably before either of those removes anything.

A manifest is only a lower bound, so an outdated one is still true. A damaged one fails its checksum
and counts as absent.

Its name ends in `.deleted`, because Apache Kafka removes such files when it loads a log. So a
manifest cannot survive changes that Kafka makes to the partition.
"""

from binascii import crc32
from typing import NamedTuple

from barnabas.ports import Disk
from barnabas.server.log import names
from barnabas.server.log.checkpoints import read_file
from barnabas.server.log.errors import LogDamaged


class Listed(NamedTuple):
    """The manifest's entry for one segment.

    `size` is the segment's minimum size, and `fingerprint` the checksum of its first batch.
    `log_start` is set only in the first entry, and only if the log starts above that segment's
    base. `txn_crc` is the checksum of the first `txn_bytes` bytes of its transaction index.
    """

    size: int = 0
    fingerprint: int = 0
    log_start: int = 0
    txn_bytes: int = 0
    txn_crc: int = 0


def read_manifest(disk: Disk, directory: str) -> dict[int, Listed]:
    """Segments by base offset, ascending; empty without a manifest. Blocks. Raises `OSError`."""
    try:
        data = read_file(disk, f"{directory}/{names.MANIFEST}") or b""
        checksum, _, body = data.partition(b"\n")
        if int(checksum, 16) != crc32(body):
            return {}
        lines = map(bytes.split, body.splitlines())
        return {int(base): Listed(*map(int, rest[:5])) for base, *rest in lines}
    except ValueError, LogDamaged:
        return {}


def encode_manifest(segments: dict[int, Listed]) -> bytes:
    """Encode a manifest. The segments must already be durable at the listed sizes."""
    body = b"".join(b"%d %d %d %d %d %d\n" % (base, *listed) for base, listed in segments.items())
    return b"%08x\n" % crc32(body) + body


def discard_manifest(disk: Disk, directory: str) -> None:
    """Delete the manifest durably. Call it before a segment is removed or shortened.

    Blocks. Raises `OSError`.
    """
    if disk.exists(path := f"{directory}/{names.MANIFEST}"):
        disk.unlink(path)
        disk.sync_dir(directory)
