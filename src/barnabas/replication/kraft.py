"""Builds a node's KRaft store from its configuration."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from barnabas.config.broker import BrokerConfig
from barnabas.log.files import MIN_LIMIT, FilePool
from barnabas.log.writer import LogWriter
from barnabas.ports import Ports
from barnabas.replication.metadata_log import MetadataLog, MetadataLogSettings
from barnabas.replication.snapshotter import SnapshotSettings
from barnabas.wire.message import Message

METADATA_DIRECTORY = "__cluster_metadata-0"


def make_kraft(
    config: BrokerConfig,
    ports: Ports,
    *,
    log_directory: str,
    directory_id: bytes,
    cluster_id: str,
    bootstrap: Sequence[Message],
    clean: bool,
    on_failed: Callable[[BaseException], None],
) -> MetadataLog:
    """The store in `log_directory`, not started yet. `clean`: the last stop was a clean one."""
    settings = MetadataLogSettings.single(
        f"{log_directory}/{METADATA_DIRECTORY}", config.node_id, directory_id, cluster_id
    )._replace(
        bootstrap=bootstrap,
        default_min_isr=config.get_int("min.insync.replicas"),
        clean=clean,
        segment_bytes=config.get_int_or_none("internal.metadata.log.segment.bytes")
        or config.get_int("metadata.log.segment.bytes"),
        segment_ms=config.get_int("metadata.log.segment.ms"),
        snapshots=SnapshotSettings(
            config.get_int("metadata.log.max.record.bytes.between.snapshots"),
            config.get_int("metadata.log.max.snapshot.interval.ms"),
            config.get_int("metadata.max.retention.bytes"),
            config.get_int("metadata.max.retention.ms"),
        ),
    )
    pool = FilePool(ports.disk, MIN_LIMIT)

    def schedule(callback: Callable[[], None]) -> None:
        asyncio.get_running_loop().call_soon(callback)

    writer = LogWriter(
        pool,
        ports.executor,
        ports.clock,
        schedule=schedule,
        on_failure=lambda _, error: store.fail(error),
    )
    store = MetadataLog(
        settings,
        clock=ports.clock,
        random=ports.random,
        executor=ports.executor,
        pool=pool,
        writer=writer,
        on_failed=on_failed,
    )
    return store
