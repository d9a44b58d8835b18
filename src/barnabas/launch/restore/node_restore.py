"""Builds a node's log directories from a backup.

The nodes of the new cluster are restored independently. Each computes the same replica placement
from the backup and the list of brokers, and writes only its own replicas. These rules keep the
nodes consistent:

- The cluster id is derived from the backup and the brokers, so nodes that were restored differently
  refuse each other.
- The cluster id and the topic ids also depend on the restore id, a text that differs for each
  restore. The ids must differ, because a restored cluster reuses the offsets after the backup for
  other records (see `wire/lineage.py`).
- `meta.properties` is written last, so a node does not start on an interrupted restore.
- The metadata assigns each replica to a directory id that only a restore writes. A broker that was
  formatted instead of restored therefore cannot become leader with its empty logs.
"""

import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from itertools import count, cycle
from typing import Final, NamedTuple

from barnabas.backup.manifest import BackupError, Manifest, PartitionBackup
from barnabas.backup.offsets_log import CONSUMER_OFFSETS
from barnabas.backup.pauses import LINEAGE_CONFIGS, entries_of
from barnabas.backup.repository import Repository
from barnabas.backup.restored_log import Chunk, marker_epoch, restored_chunks
from barnabas.backup.selection import SHARE_STATE
from barnabas.backup.topic_restore import OnGap
from barnabas.launch.restore.coordinator_logs import (
    encode_by_partition,
    group_records,
    share_records,
)
from barnabas.launch.restore.restored_configs import MIN_ISR, pause_of
from barnabas.ports import Disk, Ports
from barnabas.records.builder import NewRecord, build_batch
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.topics import log_config
from barnabas.server.controller.internal_topics import SHAPES, own_configs
from barnabas.server.log import names
from barnabas.server.log.checkpoints import encode_partition_metadata, replace_file
from barnabas.server.log.directory import LogDirectory, MetaProperties
from barnabas.server.log.manifest import Listed, encode_manifest
from barnabas.server.metadata.bootstrap import bootstrap_records, encode_bootstrap
from barnabas.server.metadata.image.configs import TOPIC
from barnabas.server.metadata.image.partition import NO_LEADER
from barnabas.server.metadata.record_types import (
    AccessControlEntryRecord,
    ClientQuotaRecord,
    ConfigRecord,
    PartitionRecord,
    ProducerIdsRecord,
    TopicRecord,
)
from barnabas.server.metadata.records.client_quota_record import EntityData
from barnabas.server.metadata.snapshot import BATCH_LIMIT
from barnabas.server.metadata_store.metadata_batch import RECORD_OVERHEAD
from barnabas.server.storage.directories import format_directory, new_id
from barnabas.wire import uuids
from barnabas.wire.lineage import LINEAGE_TOPIC, Departure
from barnabas.wire.message import Message

_MAX_SPAN: Final = 2**31 - 1
_COMMITS_IN_A_BATCH: Final = 100
_ALLOWED_NAMES: Final = frozenset({names.LOCK, "lost+found", ".DS_Store"})


class NodePlan(NamedTuple):
    """The plan for restoring one node of the new cluster.

    Attributes:
        config: The node's configuration.
        brokers: The ids of all brokers of the new cluster.
        factors: The replication factor of each topic.
        configs: The configs of each topic.
        records: Further metadata records, for users and dynamic configs.
        restore_id: A text that is the same on all nodes, and different for each restore.
        on_gap: Called for each damaged object that is skipped. If None, damage fails the restore.
        before_format: Called after the replicas are written, and before the node can start.
    """

    config: BrokerConfig
    brokers: Sequence[int]
    factors: Mapping[str, int]
    configs: Mapping[str, Mapping[str, str]]
    records: Sequence[Message]
    restore_id: str
    on_gap: OnGap | None
    before_format: Callable[[], None] = lambda: None


class _Partition(NamedTuple):
    number: int
    replicas: list[int]
    start: int
    leader_epoch: int
    chunks: Callable[[], Iterable[Chunk]]


class _Topic(NamedTuple):
    name: str
    id: bytes
    configs: Mapping[str, str]
    partitions: list[_Partition]


def restore_nodes(
    ports: Ports,
    repository: Repository,
    manifest: Manifest,
    plans: Sequence[NodePlan],
    progress: Callable[[int], None],
) -> str:
    """Fill the nodes' empty directories, and return the new cluster id. Blocks.

    After a failure the directories are emptied again. Raises `BackupError`, `DamagedObject` or
    `OSError`.
    """
    plan, disk, now_ms = plans[0], ports.disk, ports.clock.wall_ms()
    shapes = [_shape(plan, topic) for topic in (CONSUMER_OFFSETS, SHARE_STATE)]
    identity = repr((manifest.cluster_id, manifest.number, manifest.time_ms, shapes))
    identity += repr((plan.brokers, sorted(plan.factors.items()), plan.restore_id))
    cluster_id = uuids.to_text(_derived_id(identity))
    topics = list(_topics(repository, manifest, plan, identity))
    records = _first_records(manifest, plan, topics, identity, max(now_ms, manifest.time_ms))
    nodes = [
        (
            config,
            [
                LogDirectory(disk, path)
                for path in dict.fromkeys((*config.log_dirs, config.metadata_log_dir))
            ],
        )
        for config in (each.config for each in plans)
    ]
    directories = [directory for _, own in nodes for directory in own]
    with ExitStack() as locks:
        for directory in directories:
            need_empty(disk, directory.path)
        for directory in directories:
            directory.lock()
            locks.callback(directory.unlock)
            need_empty(disk, directory.path)
        try:
            for config, own in nodes:
                homes = [each for each in own if each.path in config.log_dirs]
                _write_replicas(config, homes, topics, progress)
            plan.before_format()
            for config, own in nodes:
                for index, directory in enumerate(own):
                    own_id = _directory_id(identity, config.node_id, index)
                    meta = MetaProperties(cluster_id, config.node_id, own_id)
                    format_directory(directory, meta, ports.clock, bootstrap=records)
        except BaseException as error:
            for directory in directories:
                for name in set(disk.list_dir(directory.path)) - _ALLOWED_NAMES:
                    path = f"{directory.path}/{name}"
                    (disk.remove_tree if disk.is_dir(path) else disk.unlink)(path)
            error.add_note(
                f"Nothing was restored to {', '.join(each.path for each in directories)}."
            )
            raise
    return cluster_id


def need_empty(disk: Disk, path: str) -> None:
    """Raise `BackupError` unless the directory is empty or missing.

    Empty `node-N/data` folders are allowed, because a failed restore with `--nodes` leaves them
    behind.
    """
    for name in sorted(set(disk.list_dir(path)) - _ALLOWED_NAMES) if disk.exists(path) else ():
        inner = f"{path}/{name}"
        if name.startswith("node-") and disk.is_dir(inner) and disk.list_dir(inner) == ["data"]:
            need_empty(disk, f"{inner}/data")
            continue
        raise BackupError(
            f"{path} is not empty: it holds {name}. A restore never overwrites data. "
            "Choose an empty directory."
        )


def _derived_id(text: str) -> bytes:
    """Derive a uuid from `text`, so that every node computes the same one."""
    tries = count()
    return new_id(lambda size: hashlib.sha256(f"{next(tries)} {text}".encode()).digest()[:size])


def _directory_id(identity: str, node_id: int, index: int = 0) -> bytes:
    """The id of a node's log directory number `index`.

    The initial metadata assigns all replicas to directory 0. A broker reports the replicas in its
    other directories after it starts.
    """
    return _derived_id(f"{identity} directory {node_id} {index}")


def _topics(
    repository: Repository, manifest: Manifest, plan: NodePlan, identity: str
) -> Iterator[_Topic]:
    """Yield the topics of the new cluster, including the internal ones.

    Replicas are assigned to the brokers round-robin.
    """
    turns, brokers = count(), plan.brokers

    def replicas(factor: int) -> list[int]:
        first = next(turns)
        return [brokers[(first + n) % len(brokers)] for n in range(factor)]

    def chunks(name: tuple[str, int], partition: PartitionBackup) -> Callable[[], Iterable[Chunk]]:
        on_gap = None if plan.on_gap is None else partial(plan.on_gap, name)
        return partial(restored_chunks, repository, partition, manifest.time_ms, on_gap)

    def written(
        name: str, configs: Mapping[str, str], factor: int, logs: Sequence[Sequence[NewRecord]]
    ) -> _Topic:
        partitions = [
            _Partition(index, replicas(factor), 0, 1, partial(_commit_chunks, records))
            for index, records in enumerate(logs)
        ]
        return _Topic(name, _derived_id(identity + name), configs, partitions)

    ids = {topic.name: _derived_id(identity + topic.name) for topic in manifest.topics}
    cluster_id, pauses = uuids.to_text(_derived_id(identity)), []
    departures = [
        *manifest.departures,
        Departure(cluster_id, manifest.cluster_id, manifest.time_ms, ()),
    ]
    for topic in manifest.topics:
        factor, new_id_text = plan.factors[topic.name], uuids.to_text(ids[topic.name])
        departures.append(topic.departure(new_id_text, manifest.time_ms))
        pauses.append(pause_of(topic, new_id_text))
        partitions = [
            _Partition(
                index,
                replicas(factor),
                each.start,
                marker_epoch(each) + 1,
                chunks((topic.name, index), each),
            )
            for index, each in enumerate(topic.partitions)
        ]
        yield _Topic(topic.name, ids[topic.name], plan.configs[topic.name], partitions)
    for name, make in [(CONSUMER_OFFSETS, group_records), (SHARE_STATE, share_records)]:
        (number, factor), configs = _shape(plan, name), dict(own_configs(plan.config, name))
        if MIN_ISR in configs:
            configs[MIN_ISR] = str(min(int(configs[MIN_ISR]), factor))
        if any(logs := encode_by_partition(make(manifest, ids), number, manifest.time_ms)):
            yield written(name, configs, factor, logs)
    entries = [(*each, manifest.time_ms, ()) for each in entries_of(departures, pauses)]
    yield written(LINEAGE_TOPIC, LINEAGE_CONFIGS, min(len(brokers), 3), [entries])


def _shape(plan: NodePlan, topic: str) -> tuple[int, int]:
    """The number of partitions and the replication factor of a coordinator's topic."""
    partitions, factor = map(plan.config.get_int, SHAPES[topic])
    return partitions, min(factor, len(plan.brokers))


def _commit_chunks(records: Sequence[NewRecord]) -> Iterator[Chunk]:
    for base in range(0, len(records), _COMMITS_IN_A_BATCH):
        some = records[base : base + _COMMITS_IN_A_BATCH]
        data = build_batch(some, base_offset=base, leader_epoch=0)
        yield Chunk(base, base + len(some), bytes(data))


def _first_records(
    manifest: Manifest, plan: NodePlan, topics: Sequence[_Topic], identity: str, now_ms: int
) -> list[Message]:
    """The metadata records that the new cluster's first controller appends."""
    records = [*bootstrap_records(), *plan.records]
    directories = {broker: _directory_id(identity, broker) for broker in plan.brokers}
    for topic in topics:
        records.append(TopicRecord(topic.name, topic.id))
        records += (ConfigRecord(TOPIC, topic.name, *pair) for pair in topic.configs.items())
        records += (
            PartitionRecord(
                partition_id=each.number,
                topic_id=topic.id,
                replicas=each.replicas,
                isr=each.replicas,
                leader=NO_LEADER,
                leader_epoch=each.leader_epoch,
                partition_epoch=0,
                directories=[directories[broker] for broker in each.replicas],
            )
            for each in topic.partitions
        )
    records += (AccessControlEntryRecord(_derived_id(repr(acl)), *acl) for acl in manifest.acls)
    for quota in manifest.quotas:
        entity = [EntityData(*pair) for pair in quota.entity.items()]
        records += (ClientQuotaRecord(entity, *pair) for pair in quota.values.items())
    # Skip far ahead in the producer ids. The original cluster kept giving out ids after the backup,
    # and the backup may be restored more than once. So skip 1,024 ids for each millisecond since
    # 1970. That keeps the ids of all these clusters apart, if each uses at most a million a second.
    seen = max((p.max_producer_id for t in manifest.topics for p in t.partitions), default=-1)
    records.append(ProducerIdsRecord(-1, -1, seen + 1 + (now_ms << 10)))
    if len(encode_bootstrap(records, 0)) + RECORD_OVERHEAD * len(records) > BATCH_LIMIT:
        raise BackupError(
            "This backup has more than 8 MiB of metadata, the most that a new cluster starts with. "
            "Restore some topics with --topic, and the others into the running cluster."
        )
    return records


def _write_replicas(
    config: BrokerConfig,
    directories: Sequence[LogDirectory],
    topics: Sequence[_Topic],
    progress: Callable[[int], None],
) -> None:
    homes = cycle(directories)
    for topic in topics:
        segment_bytes = log_config(config, topic.configs).segment_bytes
        for partition in topic.partitions:
            if config.node_id in partition.replicas:
                home, name = next(homes), (topic.name, partition.number)
                path = f"{home.path}/{topic.name}-{partition.number}"
                home.disk.make_dirs(path)
                end = _write_log(home.disk, path, partition, segment_bytes, progress)
                metadata = encode_partition_metadata(topic.id)
                replace_file(home.disk, f"{path}/{names.PARTITION_METADATA}", metadata)
                home.log_starts[name], home.high_watermarks[name] = partition.start, end
    for home in directories:
        home.checkpoint(names.LOG_STARTS, home.log_starts)
        home.checkpoint(names.HIGH_WATERMARKS, home.high_watermarks)


def _read_ahead(chunks: Iterable[Chunk]) -> Iterator[Chunk]:
    """Yield the chunks, while a thread already reads and verifies the next one."""
    rest = iter(chunks)
    pool = ThreadPoolExecutor(1)
    try:
        coming = pool.submit(next, rest, None)
        while (chunk := coming.result()) is not None:
            coming = pool.submit(next, rest, None)
            yield chunk
    finally:
        pool.shutdown(wait=False)  # don't wait: the thread may be stuck waiting for the store


def _write_log(
    disk: Disk,
    path: str,
    partition: _Partition,
    segment_bytes: int,
    progress: Callable[[int], None],
) -> int:
    """Write a partition's `.log` files, and return its log end offset.

    The node builds the indexes when it starts.
    """
    sizes: dict[int, int] = {}
    base = end = partition.start

    def file_of(base: int) -> str:
        return f"{path}/{names.offset_name(base)}{names.LOG}"

    for chunk in _read_ahead(partition.chunks()):
        if not sizes:
            base = min(base, chunk.base_offset)
        elif sizes[base] + len(chunk.data) > segment_bytes:
            base = chunk.base_offset
        if chunk.next_offset - base > _MAX_SPAN:
            sizes.setdefault(base, 0)  # an empty first segment preserves the log start offset
            base = chunk.base_offset
        with closing(disk.open(file_of(base), create=True)) as file:
            size = sizes.get(base, 0)
            sizes[base] = size + file.pwritev([chunk.data], size)
        end = chunk.next_offset
        progress(len(chunk.data))
    sizes[end] = 0
    for base in sizes:
        with closing(disk.open(file_of(base), create=True)) as file:
            file.sync()
    # Write the list of segments. It shows the node that gaps between segments come from compaction,
    # and not from lost files.
    listed = encode_manifest({base: Listed(size) for base, size in sizes.items()})
    replace_file(disk, f"{path}/{names.MANIFEST}", listed)
    return end
