"""Opens a node's log directories at startup: locks them, formats empty ones, checks the rest."""

import re
from collections.abc import Callable, Sequence
from functools import partial
from shlex import quote
from typing import Final

from barnabas.ports import Clock, Disk, Random
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.log import names
from barnabas.server.log.checkpoints import read_file, replace_file
from barnabas.server.log.directory import (
    MAX_PROPERTIES_BYTES,
    BadDirectory,
    LogDirectory,
    MetaProperties,
    Unformatted,
    reserved_id,
)
from barnabas.server.log.errors import LogDamaged
from barnabas.server.metadata.bootstrap import bootstrap_records, decode_bootstrap, encode_bootstrap
from barnabas.wire import uuids
from barnabas.wire.message import Message

BOOTSTRAP_CHECKPOINT: Final = "bootstrap.checkpoint"
METADATA_DIRECTORY: Final = "__cluster_metadata-0"
#: A file that marks each log directory of a broker whose metadata is in ZooKeeper.
ZOOKEEPER_MARKER: Final = "barnabas.zookeeper"


def previous_epoch(logs: Sequence[LogDirectory]) -> int:
    """The broker epoch of the last clean stop. -1 unless all directories are online and agree."""
    epochs = {directory.broker_epoch for directory in logs if directory.offline is None}
    whole = all(directory.offline is None for directory in logs)
    return epochs.pop() if whole and len(epochs) == 1 else -1


class Directories:
    """A node's locked directories, and the id of their cluster.

    `logs` are those of `log.dirs`. `metadata` holds `__cluster_metadata-0`, and may be one of them.
    """

    def __init__(self, logs: list[LogDirectory], metadata: LogDirectory, cluster_id: str) -> None:
        self.logs = logs
        self.metadata = metadata
        self.cluster_id = cluster_id

    @property
    def all(self) -> list[LogDirectory]:
        """Every directory, once."""
        return self.logs if self.metadata in self.logs else [*self.logs, self.metadata]

    def unlock(self) -> None:
        """Release the directories' locks."""
        for directory in self.all:
            directory.unlock()


def open_directories(
    config: BrokerConfig, disk: Disk, clock: Clock, random: Random, cluster_id: str | None = None
) -> Directories:
    """Lock every directory, and read or write its `meta.properties`. Blocks.

    If no directory is formatted, all are formatted now, with `cluster_id` or else a new id. An
    unformatted directory among formatted ones stays offline, and so does one that fails. Either is
    an error if the directory should hold the metadata log.

    Raises `BadDirectory` if ids contradict each other or the configuration, or if the metadata log
    is gone. Raises `BlockingIOError` if another process uses a directory, and `OSError`.
    """
    logs = [LogDirectory(disk, path) for path in config.log_dirs]
    metadata = next((d for d in logs if d.path == config.metadata_log_dir), None)
    if metadata is None:
        metadata = LogDirectory(disk, config.metadata_log_dir)
    directories = Directories(logs, metadata, "")
    if config.zookeeper is not None:
        # With ZooKeeper there is no metadata log, so any formatted directory can be the main one.
        directories.metadata = metadata = next(filter(_is_formatted, logs), logs[0])
    else:
        for directory in directories.all:
            refuse_zookeeper_directory(directory)
    _refuse_lost_folders(directories.all)
    try:
        for directory in directories.all:
            _try(directory, _lock, needed=directory is metadata)
        _need_live(logs)
        directories.cluster_id = _format(config, directories, clock, random, cluster_id)
        _need_live(logs)
        metadata_path = f"{metadata.path}/{METADATA_DIRECTORY}"
        if config.zookeeper is not None:
            for directory in logs:
                if directory.offline is None:
                    _try(directory, _mark_zookeeper, needed=directory is metadata)
        elif not disk.exists(metadata_path):
            disk.make_dirs(metadata_path)
            disk.sync_dir(metadata.path)
        is_extra = config.node_id != config.first_broker_id
        if is_extra and (marker := _marker(metadata)) and not disk.exists(marker):
            replace_file(disk, marker, b"This broker does not start without its folder.\n")
    except BaseException:
        directories.unlock()
        raise
    return directories


def _marker(folder: LogDirectory) -> str | None:
    """The path of `BROKER_MARKER` for an extra broker's folder, or None for another directory."""
    parent, _, name = folder.path.rpartition("/")
    broker = names.parse_broker(name)
    return None if broker is None else f"{parent}/{names.BROKER_MARKER}{broker}"


def _refuse_lost_folders(folders: Sequence[LogDirectory]) -> None:
    """Raise `BadDirectory` if an extra broker has had folders, and none is left.

    It would otherwise format new ones. A replaced disk passes, because the marker is lost with it.
    """
    for each in folders:
        marker = _marker(each)
        if marker and not any(map(_is_formatted, folders)) and each.disk.exists(marker):
            each.read_meta()  # an unreadable folder raises its own error
            raise BadDirectory(
                f"{each.path} is missing, or has no meta.properties. Put it back. If it is lost for "
                f"good, run `rm {quote(marker)}`: the broker then starts empty, and partitions "
                "without a replica on another node lose their records."
            )


def format_directory(
    directory: LogDirectory,
    meta: MetaProperties,
    clock: Clock,
    *,
    bootstrap: Sequence[Message] | None = None,
) -> None:
    """Format a directory: write `bootstrap.checkpoint` and `meta.properties`.

    `bootstrap` are the cluster's first metadata records. The default is those of a new cluster of
    this release. Blocks. Raises `OSError`.
    """
    records = bootstrap_records() if bootstrap is None else bootstrap
    # Write `meta.properties` last, because that file marks the directory as formatted.
    replace_file(
        directory.disk,
        f"{directory.path}/{BOOTSTRAP_CHECKPOINT}",
        encode_bootstrap(records, clock.wall_ms()),
    )
    directory.write_meta(meta)


def metadata_log_files(directory: LogDirectory) -> list[str]:
    """Names of the files of the metadata log, if there is one. Blocks. Raises `OSError`."""
    path = f"{directory.path}/{METADATA_DIRECTORY}"
    return directory.disk.list_dir(path) if directory.disk.exists(path) else []


def bootstrap_of(directory: LogDirectory) -> list[Message]:
    """The cluster's first metadata records, from `bootstrap.checkpoint`. Blocks.

    Without that file, the result is the default records of a new cluster. The file is read only
    while the metadata log is still empty, so the records are needed, and a damaged file is an
    error.
    """
    path = f"{directory.path}/{BOOTSTRAP_CHECKPOINT}"
    data = read_file(directory.disk, path)
    return bootstrap_records() if data is None else decode_bootstrap(data)


def _format(
    config: BrokerConfig, directories: Directories, clock: Clock, random: Random, wanted: str | None
) -> str:
    usable = [directory for directory in directories.all if directory.offline is None]
    metas = [directory.meta for directory in usable if directory.meta is not None]
    clusters = {meta.cluster_id for meta in metas}
    if len(clusters) > 1:
        raise BadDirectory(
            f"The log directories belong to different clusters: {', '.join(sorted(clusters))}."
        )
    for directory in usable:
        meta = directory.meta
        if meta is not None and meta.node_id != config.node_id:
            raise BadDirectory(
                f"{directory.path} belongs to node {meta.node_id}, the configuration says "
                f"node.id={config.node_id}."
            )
    taken = {meta.directory_id for meta in metas}
    if len(taken - {None}) < sum(meta.directory_id is not None for meta in metas):
        raise BadDirectory("Two log directories have the same directory.id.")
    metadata = directories.metadata
    if metas and metadata.meta is None:
        raise BadDirectory(
            f"{metadata.path} is empty and should hold the metadata log: other log directories "
            f"belong to cluster {metas[0].cluster_id} already. Is its disk mounted?"
        )
    if metadata.meta is None and metadata_log_files(metadata):
        raise BadDirectory(
            f"{metadata.path} has a metadata log and no meta.properties: it is not empty, and not "
            "formatted. Where formatting was interrupted, do it again with `barnabas format`."
        )
    if not metas and wanted is None and not is_whole_quorum(config):
        raise BadDirectory(
            f"{metadata.path} is not formatted, and this node belongs to a cluster of several: run "
            "`barnabas format` with the cluster's --cluster-id (or --standalone, for its first node)."
        )
    if not metas:
        for directory in usable:
            need_empty(directory)
    cluster_id = clusters.pop() if clusters else wanted or uuids.to_text(new_id(random.bytes))
    for directory in usable:
        meta, needed = directory.meta, directory is metadata
        if meta is None and metas:
            directory.offline = Unformatted(directory.path)
        elif meta is None:
            _try(
                directory,
                partial(
                    format_directory,
                    meta=MetaProperties(cluster_id, config.node_id, new_id(random.bytes)),
                    clock=clock,
                ),
                needed=needed,
            )
        elif meta.directory_id is None:
            given = MetaProperties(cluster_id, config.node_id, new_id(random.bytes))
            _try(directory, partial(_give_id, given), needed=needed)
    return cluster_id


def is_whole_quorum(config: BrokerConfig) -> bool:
    """Whether the configuration makes this node the only voter, so that it may found a cluster."""
    if config.quorum_voters:
        return config.quorum_voters.keys() == {config.node_id}
    return config.is_own_bootstrap_server


def need_empty(directory: LogDirectory) -> None:
    """Raise `BadDirectory` if an unformatted directory already has partitions.

    A new cluster would not know them, and would set them aside as strays.
    """
    for name in directory.disk.list_dir(directory.path):
        if name != METADATA_DIRECTORY and (names.parse_partition(name) or names.parse_broker(name)):
            raise BadDirectory(
                f"{directory.path} holds {name}, and no meta.properties that says whose it is. Put "
                "that file back, or choose an empty directory."
            )


def refuse_zookeeper_directory(directory: LogDirectory) -> None:
    """Raises `BadDirectory`, before anything is written, for a directory of a broker on ZooKeeper.

    The topics of such a directory are listed in ZooKeeper, so all its partitions would count as strays.
    """
    try:
        data = read_file(
            directory.disk, f"{directory.path}/{names.META_PROPERTIES}", MAX_PROPERTIES_BYTES
        )
        ours = directory.disk.exists(f"{directory.path}/{ZOOKEEPER_MARKER}")
    except LogDamaged, OSError:
        return  # `read_meta` reports it
    if ours or (
        data
        and re.search(rb"(?m)^\s*broker\.id\s*=", data)
        and not re.search(rb"(?m)^\s*version\s*=\s*[1-9]", data)
    ):
        raise BadDirectory(
            f"{directory.path} belongs to a broker that ran with ZooKeeper. Nothing in it was "
            "changed. Move that cluster with `barnabas zookeeper import`, or choose an empty "
            "directory."
        )


def _is_formatted(directory: LogDirectory) -> bool:
    try:
        return directory.read_meta() is not None
    except OSError:
        return False


def _mark_zookeeper(directory: LogDirectory) -> None:
    path = f"{directory.path}/{ZOOKEEPER_MARKER}"
    if not directory.disk.exists(path):
        replace_file(directory.disk, path, b"The metadata of this directory is in ZooKeeper.\n")


def _lock(directory: LogDirectory) -> None:
    directory.lock()
    directory.read_meta()


def _give_id(meta: MetaProperties, directory: LogDirectory) -> None:
    directory.write_meta(meta)


def _try(directory: LogDirectory, step: Callable[[LogDirectory], object], *, needed: bool) -> None:
    """Run a step on a directory. A failure takes it offline, or is raised if it is `needed`."""
    try:
        step(directory)
    except BlockingIOError:
        raise
    except OSError as error:
        if needed:
            raise
        directory.offline = error


def _need_live(logs: list[LogDirectory]) -> None:
    """Raises `OSError` when every log directory has failed."""
    failures = [directory.offline for directory in logs]
    if all(failure is not None and not isinstance(failure, Unformatted) for failure in failures):
        raise next(failure for failure in failures if failure is not None)


def new_id(random_bytes: Callable[[int], bytes]) -> bytes:
    """A random version 4 UUID that Kafka does not reserve, and whose text has no leading dash."""
    while True:
        raw = bytearray(random_bytes(16))
        raw[6] = raw[6] & 0x0F | 0x40
        raw[8] = raw[8] & 0x3F | 0x80
        candidate = bytes(raw)
        if not reserved_id(candidate) and not uuids.to_text(candidate).startswith("-"):
            return candidate
