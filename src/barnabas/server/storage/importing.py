"""Checks the log directories of a ZooKeeper broker for an import, and converts them to Raft."""

from collections.abc import Sequence

from barnabas.ports import Ports
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.log import names
from barnabas.server.log.directory import BadDirectory, LogDirectory, MetaProperties
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.storage.directories import (
    ZOOKEEPER_MARKER,
    format_directory,
    metadata_log_files,
    need_empty,
    new_id,
)
from barnabas.wire.message import Message


def check_directories(
    config: BrokerConfig, ports: Ports, cluster_id: str, image: MetadataImage
) -> list[LogDirectory]:
    """The node's directories, if they can join the imported cluster. Blocks; writes nothing.

    Raises BadDirectory and OSError.
    """
    paths = dict.fromkeys((config.metadata_log_dir, *config.log_dirs))
    directories = [LogDirectory(ports.disk, path) for path in paths]
    for directory in directories:
        if ports.disk.exists(directory.path):
            _check(directory, config, cluster_id)
    holds_replicas = any(
        config.node_id in partition.replicas
        for topic in image.topics.by_id.values()
        for partition in topic.partitions.values()
    )
    if config.zookeeper is None and holds_replicas:
        for directory in directories:
            if directory.meta is None and directory.path in config.log_dirs:
                raise BadDirectory(
                    f"Broker {config.node_id} holds replicas, and {directory.path} has no "
                    "meta.properties. Run the import on that broker's machine, with its log.dirs."
                )
    return directories


def _check(directory: LogDirectory, config: BrokerConfig, cluster_id: str) -> None:
    path = directory.path
    if metadata_log_files(directory):
        raise BadDirectory(f"{path} holds a metadata log: this node runs on Raft already.")
    meta = directory.read_meta()
    if meta is None:
        need_empty(directory)
    elif (meta.cluster_id, meta.node_id) != (cluster_id, config.node_id):
        raise BadDirectory(
            f"{path} belongs to broker {meta.node_id} of cluster {meta.cluster_id}, not to broker "
            f"{config.node_id} of cluster {cluster_id}."
        )
    elif names.JOURNAL_GUARD in (found := directory.disk.list_dir(path)) or (
        names.CLEAN_SHUTDOWN not in found and any(map(names.parse_partition, found))
    ):
        raise BadDirectory(
            f"Broker {meta.node_id} was not stopped cleanly, so {path} may lack records. Start it "
            "as before, let it catch up, and stop it with SIGTERM."
        )


def convert_to_raft(
    directories: Sequence[LogDirectory],
    ports: Ports,
    cluster_id: str,
    node_id: int,
    records: Sequence[Message],
) -> None:
    """Give each directory the cluster's first records and a meta.properties of version 1. Blocks.

    An interrupted conversion can be repeated. Raises OSError, BlockingIOError if one is in use.
    """
    try:
        for directory in directories:
            directory.lock()
        for directory in directories:
            former = None if directory.meta is None else directory.meta.directory_id
            meta = MetaProperties(cluster_id, node_id, former or new_id(ports.random.bytes))
            format_directory(directory, meta, ports.clock, bootstrap=records)
            marker = f"{directory.path}/{ZOOKEEPER_MARKER}"
            if ports.disk.exists(marker):
                ports.disk.unlink(marker)
                ports.disk.sync_dir(directory.path)
    finally:
        for directory in directories:
            directory.unlock()
