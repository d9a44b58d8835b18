"""`LogDirectory`: one entry of `log.dirs`, with its lock, checkpoints and clean-shutdown marker.

A log directory also has a *journal*, which holds the newest small batches of all its logs until
they are synced in their segments (`journal.py`).
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from barnabas.ports import Disk
from barnabas.server.datapath.log.volume import Volume
from barnabas.server.log import names
from barnabas.server.log.checkpoints import decode_offsets, encode_offsets, read_file, replace_file
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.journal_restore import restore
from barnabas.server.log.log_starts import decode_log_starts, encode_log_starts
from barnabas.telemetry import get_logger
from barnabas.wire import uuids
from barnabas.wire.partitions import TopicPartition

logger = get_logger("barnabas.server")

MAX_PROPERTIES_BYTES: Final = 1 << 16
_IGNORED_DIRS: Final = frozenset(
    {
        names.METADATA_DIR,
        names.REMOTE_CACHE,
        names.JOURNAL_GUARD,
        *names.LARGE_JOURNAL_GUARDS.values(),
        "lost+found",
    }
)


class BadDirectory(Exception):
    """A log directory must not be used, because it has foreign content or the wrong ids.

    The message is written for the operator.
    """


class Unformatted(OSError):
    """A log directory has no `meta.properties`, although the node's other directories do.

    It is either new, or on a disk that is not mounted. It counts as offline until the metadata
    shows which.
    """

    def __init__(self, path: str) -> None:
        super().__init__(f"{path} is empty")


class MetaProperties(NamedTuple):
    """The content of a directory's `meta.properties`. `directory_id` is None until assigned."""

    cluster_id: str
    node_id: int
    directory_id: bytes | None


class LogDirectory:
    """One log directory, which the node locks while it runs. The methods block.

    Attributes:
        clean: Whether the last stop was clean. `load` sets it, and then deletes the marker.
        broker_epoch: The epoch in the clean-shutdown marker, or -1.
        partitions: The path of each partition's directory. `__cluster_metadata-0` is left out,
            because the broker must not manage it.
        doomed: The paths of the `-delete` directories.
        strays: The paths of the `-stray` directories.
        futures: The paths of the `-future` directories.
        extra_brokers: The ids of the node's other brokers that have a folder here.
    """

    def __init__(self, disk: Disk, path: str) -> None:
        self.disk = disk
        self.path = path
        self.volume = Volume()
        self.clean = False
        self.copied = False
        """Set before `load` if the directory's files are known to be copies of the originals."""
        self.broker_epoch = -1
        self.had_partitions = False
        """Whether the directory held any partitions when it was loaded."""
        self.offline: OSError | None = None
        self.meta: MetaProperties | None = None
        self.partitions: dict[TopicPartition, str] = {}
        self.doomed: list[str] = []
        self.strays: list[str] = []
        self.futures: list[str] = []
        self.extra_brokers: list[int] = []
        self.recovery_points: dict[TopicPartition, int] = {}
        self.log_starts: dict[TopicPartition, int] = {}
        self.high_watermarks: dict[TopicPartition, int] = {}
        self.cleaner_points: dict[TopicPartition, int] = {}
        self.in_sync_ms: dict[TopicPartition, int] = {}
        self._unlock: Callable[[], None] | None = None
        self._written: dict[str, bytes] = {}

    def lock(self) -> None:
        """Create the directory if needed, lock it, and make durable what it lists.

        A power cut then can't bring back a file that the caller has found missing, such as the
        journal's guard. The lock keeps Apache Kafka out too.

        Raises `BlockingIOError` if another process holds the lock, and `OSError`.
        """
        if not self.disk.exists(f"{self.path}/{names.META_PROPERTIES}"):
            make_durable_dirs(self.disk, self.path)
        self._unlock = self.disk.lock(f"{self.path}/{names.LOCK}")
        try:
            self.disk.sync_dir(self.path)
        except OSError:
            self.unlock()
            raise

    def unlock(self) -> None:
        """Release the lock. Idempotent."""
        if self._unlock is not None:
            self._unlock()
            self._unlock = None

    def read_meta(self) -> MetaProperties | None:
        """Read `meta.properties`. None if the directory is unformatted. Raises `BadDirectory`."""
        path = f"{self.path}/{names.META_PROPERTIES}"
        try:
            data = read_file(self.disk, path, MAX_PROPERTIES_BYTES)
            self.meta = None if data is None else decode_meta(data)
        except (LogDamaged, ValueError) as error:
            raise BadDirectory(f"{path} cannot be used: {error}") from error
        return self.meta

    def write_meta(self, meta: MetaProperties) -> None:
        """Write `meta.properties` durably, to format the directory or to assign its id."""
        replace_file(self.disk, f"{self.path}/{names.META_PROPERTIES}", encode_meta(meta))
        self.meta = meta

    def load(self, neighbours: Sequence[str] = ()) -> None:
        """List the partitions, read the checkpoints, restore the journal, and set `clean`.

        The clean-shutdown marker is deleted. `neighbours` are the node's log directories, in which
        journal entries may also find their partitions.

        Raises `BadDirectory` for a subdirectory that is not a partition, and for a damaged journal.
        Raises `LogDamaged` for a broken high watermark checkpoint. Broken recovery point and
        cleaner checkpoints count as absent, as in Kafka.
        """
        self._scan()
        self.had_partitions = bool(self.partitions)
        self.recovery_points = self._offsets(names.RECOVERY_POINTS, strict=False)
        self.log_starts = self._log_starts()
        self.high_watermarks = self._offsets(names.HIGH_WATERMARKS, strict=True)
        self.cleaner_points = self._offsets(names.CLEANER_POINTS, strict=False)
        self.in_sync_ms = self._offsets(names.IN_SYNC, strict=False)
        path = f"{self.path}/{names.CLEAN_SHUTDOWN}"
        data = read_file(self.disk, path, MAX_PROPERTIES_BYTES)
        if data is not None and self.disk.exists(f"{self.path}/{names.JOURNAL_GUARD}"):
            # The guard directory exists while the journal is in use, and a clean stop removes it.
            # So this marker is stale. It comes from an older copy of the log directory, or from an
            # older release that refused to start here.
            _remove_durably(self.disk, path)
            data = None
        self.clean = data is not None
        try:
            restore(self.disk, self.path, neighbours, clean=self.clean, copied=self.copied)
        except LogDamaged as error:
            raise BadDirectory(error.message) from error
        if data is not None:
            self.broker_epoch = _broker_epoch(data)
            self.disk.unlink(path)
        # Sync before any write, because a crash from here on must not look like a clean stop.
        self.disk.sync_dir(self.path)

    def mark_clean(self, broker_epoch: int) -> None:
        """Write the clean-shutdown marker, after all logs are closed and checkpointed."""
        text = f'{{"version":0,"brokerEpoch":{broker_epoch}}}'
        replace_file(self.disk, f"{self.path}/{names.CLEAN_SHUTDOWN}", text.encode())

    def checkpoint(self, name: str, offsets: dict[TopicPartition, int]) -> None:
        """Write one of the offset checkpoint files, unless it is unchanged."""
        encode = encode_log_starts if name == names.LOG_STARTS else encode_offsets
        data = encode(dict(sorted(offsets.items())))
        if self._written.get(name) != data:
            replace_file(self.disk, f"{self.path}/{name}", data)
            self._written[name] = data

    def _scan(self) -> None:
        for name in self.disk.list_dir(self.path):
            path = f"{self.path}/{name}"
            if name in _IGNORED_DIRS or name.startswith(".") or not self.disk.is_dir(path):
                continue
            kind = names.marked_kind(name)
            partition = names.parse_partition(name)
            if kind == names.DELETE_DIR:
                self.doomed.append(path)
            elif kind == names.STRAY_DIR:
                self.strays.append(path)
            elif kind == names.FUTURE_DIR:
                self.futures.append(path)
            elif partition is not None:
                self.partitions[partition] = path
            elif (broker := names.parse_broker(name)) is not None:
                self.extra_brokers.append(broker)
            else:
                raise BadDirectory(
                    f"{self.path} holds a directory {name!r} that is no partition "
                    "(<topic>-<number>); a log directory must hold nothing else"
                )

    def _log_starts(self) -> dict[TopicPartition, int]:
        path = f"{self.path}/{names.LOG_STARTS}"
        try:
            data = read_file(self.disk, path)
        except LogDamaged:
            data = b"too long"
        if data is None:
            return {}
        self._written[names.LOG_STARTS] = data
        starts, damaged = decode_log_starts(data)
        if damaged:
            logger.warning(
                "%s is damaged, and is written anew from its intact lines (log starts: %d). "
                "If one is missing, records that DeleteRecords removed may be readable again",
                path,
                len(starts),
            )
        return starts

    def _offsets(self, name: str, *, strict: bool) -> dict[TopicPartition, int]:
        try:
            data = read_file(self.disk, f"{self.path}/{name}")
            offsets = {} if data is None else decode_offsets(data)
        except LogDamaged as error:
            if strict:
                text = f"the damaged file {name} has to be removed; it is written anew"
                raise LogDamaged(text) from error
            return {}
        if data is not None:
            self._written[name] = data
        return offsets


def make_durable_dirs(disk: Disk, path: str) -> None:
    """Create a directory and its parents, all of whose names survive a power cut.

    Those that exist are synced too, up to the volume's root, since an earlier start may have created
    them and failed. A parent that this user can't read can't be synced, and is left out.
    """
    disk.make_dirs(path)
    volume = disk.file_id(path)[0]
    while "/" in path:
        path = path.rpartition("/")[0]
        try:
            if disk.file_id(f"{path}/")[0] != volume:
                return
        except OSError:  # Above a network share there is no directory.
            return
        with suppress(PermissionError):
            disk.sync_dir(path or "/")


def encode_meta(meta: MetaProperties) -> bytes:
    """`meta.properties`, version 1."""
    lines = ["#", f"cluster.id={meta.cluster_id}"]
    if meta.directory_id is not None:
        lines.append(f"directory.id={uuids.to_text(meta.directory_id)}")
    lines += [f"node.id={meta.node_id}", "version=1", ""]
    return "\n".join(lines).encode()


def decode_meta(data: bytes) -> MetaProperties:
    """Parse `meta.properties` of version 1, or of ZooKeeper's version 0. Raises `ValueError`."""
    fields: dict[str, str] = {}
    for line in data.decode().splitlines():
        line = line.strip()
        if line and line[0] not in "#!":
            key, _, value = line.partition("=")
            fields[key.strip()] = value.strip().replace("\\", "")
    version = fields.get("version", "0")
    if version not in ("0", "1"):
        raise ValueError(f"meta.properties of version {version}")
    node = fields.get("node.id" if version == "1" else "broker.id")
    if node is None or "cluster.id" not in fields:
        raise ValueError("node.id or cluster.id is missing")
    text = fields.get("directory.id")
    directory_id = None if text is None else uuids.from_text(text)
    if directory_id is not None and reserved_id(directory_id):
        raise ValueError(f"reserved directory id {text}")
    return MetaProperties(fields["cluster.id"], int(node), directory_id)


def reserved_id(uuid: bytes) -> bool:
    """Whether this is one of the first hundred UUIDs, which Kafka reserves."""
    return int.from_bytes(uuid, "big") < 100


def _broker_epoch(data: bytes) -> int:
    """The broker epoch in a clean-shutdown marker, or -1 if the marker is empty or unreadable.

    Such a marker still means that the stop was clean.
    """
    _, found, rest = data.decode(errors="replace").partition('"brokerEpoch":')
    text = rest.strip(" }\r\n")
    return int(text) if found and text.removeprefix("-").isdecimal() else -1


def _remove_durably(disk: Disk, path: str) -> None:
    disk.unlink(path)
    disk.sync_dir(path.rpartition("/")[0])
