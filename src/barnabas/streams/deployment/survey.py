"""Reads an application's manifest, topics and offsets into one `Snapshot`.

It changes nothing and judges nothing: `decision.py` does that. The *manifest* is the record of what
is deployed (`manifest.py`). A *part* is a store or a repartition topic.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace as replace_config

from msgspec.structs import replace

from barnabas import NoOffset, OffsetAndMetadata
from barnabas.client.consumer.offset_reset import starts
from barnabas.client.lineage import locate
from barnabas.client.metadata import TopicState
from barnabas.streams.deployment.manifest import Manifest, Part, TopicRecord
from barnabas.streams.deployment.manifest_topic import ManifestTopic
from barnabas.streams.deployment.ownership import ownership
from barnabas.streams.deployment.parts import parts_of
from barnabas.streams.deployment.positions import SavedPosition, committed_by_task, resume_all
from barnabas.streams.deployment.renaming import with_deployed_names
from barnabas.streams.deployment.snapshot import (
    Change,
    Existing,
    Offsets,
    Snapshot,
    assumed,
    part_name,
    still_deployed,
)
from barnabas.streams.deployment.verdict import Verdict
from barnabas.streams.partitioning import MURMUR2, fitting_hashes, sample_keys, window_bytes
from barnabas.streams.restore import log_bounds
from barnabas.streams.scan import scan
from barnabas.streams.topics import MetadataAccess, describe, layout_of, topic_id
from barnabas.streams.topology.config import TaskConfig
from barnabas.streams.topology.plan import Layout, TopologyPlan
from barnabas.wire import lineage
from barnabas.wire.partitions import TopicPartition


async def read_snapshot(
    access: MetadataAccess,
    plan: TopologyPlan,
    had_changelog: Callable[[str], bool],
    *,
    rename: bool,
) -> Snapshot:
    """Read all that a check of `plan` needs. Raises `TopologyError` if an input is missing.

    Args:
        had_changelog: Returns whether the local state directory records a changelog for a store.
            That matters only to an application without a manifest.
        rename: Give the parts of `plan` their deployed names.
    """
    cluster, application = access.cluster, plan.application_id
    stored = deployed = await ManifestTopic(access).manifest()
    listed = (await access.admin.list_consumer_group_offsets([application]))[application]
    committed = {name: at for name, at in listed.items() if at is not None}
    known = [part.topic for part in stored.parts if part.topic] if stored else None
    found = await describe(cluster, plan, known)
    if stored is not None:
        home = topic_id(cluster.metadata.topics[plan.manifest_topic])
        deployed = still_deployed(stored, home, _existing(found), committed)
    if deployed is not None and rename:
        plan = with_deployed_names(plan, access.settings.task, deployed.parts)
    found |= await describe(cluster, plan)
    existing, layout = _existing(found), layout_of(plan, found)
    parts, first, strangers = _parts(plan, layout, access.settings.task), deployed is None, []
    if deployed is None:
        unused = _unused(plan, existing)
        own, doubtful = await ownership(access, None, unused, {topic for topic, _ in committed})
        own += [topic for topic in doubtful if had_changelog(part_name(application, topic))]
        strangers = [topic for topic in doubtful if topic not in own]
        used = [part for part in parts if part.topic in ("", *found) or had_changelog(part.name)]
        deployed = assumed(application, stored.epoch + 1 if stored else 0, used, own, existing)
    change = Change(plan, layout, parts, deployed, first, existing)
    in_group = {name: committed.get(name) for name in change.partitions(change.read_topics())}
    ids = {topic: record.id for topic, record in existing.items()}
    saved = await read_positions(access, deployed, ids, in_group)
    offsets = resume_all(application, deployed, in_group, saved, Verdict())
    tables = {each.topic for each in change.inputs() if first and each.is_whole}
    measured = change.changelogs() | change.changed_repartitions() | tables
    bounds = await log_bounds(cluster, change.partitions(measured))
    return Snapshot(
        change=change,
        stored=stored,
        committed=committed,
        saved=saved,
        bounds=bounds,
        unread=await _unread(access, change, bounds, offsets),
        misplaced=await _misplaced(access, change, bounds),
        starts=await _starts(access, change, offsets),
        strangers=strangers,
    )


async def read_positions(
    access: MetadataAccess,
    manifest: Manifest,
    ids: Mapping[str, str],
    offsets: Mapping[TopicPartition, OffsetAndMetadata | None],
) -> dict[TopicPartition, SavedPosition]:
    """Read the manifest's copies of the doubtful `offsets`. `ids` are the topics' current ids."""
    same = {topic for topic, record in manifest.topics.items() if record.id == ids.get(topic)}
    trusted = set() if manifest.restored else same
    doubtful = [n for n, at in offsets.items() if n[0] not in trusted or not committed_by_task(at)]
    if not doubtful or not manifest.home:
        return {}
    positions, found = await ManifestTopic(access).positions(manifest.epoch), {}
    for name in filter(positions.__contains__, doubtful):
        saved = positions[name]
        meaning = lineage.Verdict(lineage.Kinship.OURS, saved.offset)
        if saved.topic_id != ids[saved.topic]:
            position = lineage.Position(saved.topic_id, saved.partition, saved.offset)
            meaning = await locate(access.admin, saved.topic, position)
        found[name] = SavedPosition(saved, meaning)
    return found


def _existing(found: Mapping[str, TopicState]) -> Existing:
    return {name: TopicRecord(topic_id(each), len(each.partitions)) for name, each in found.items()}


def _parts(plan: TopologyPlan, layout: Layout, config: TaskConfig) -> list[Part]:
    subs = plan.subtopologies.values()
    read = {log.name: layout.source_topics[s.id] for s in subs for log in s.changelogs.values()}
    return [replace(part, task_inputs=read.get(part.topic, ())) for part in parts_of(plan, config)]


def _unused(plan: TopologyPlan, existing: Existing) -> set[str]:
    subs = (*plan.subtopologies.values(), *plan.global_subtopologies.values())
    sources = {source.topic for sub in subs for source in sub.sources}
    return existing.keys() - plan.internal_topics.keys() - sources


async def _unread(
    access: MetadataAccess, change: Change, bounds: Mapping[TopicPartition, range], offsets: Offsets
) -> set[str]:
    """Read the topics, since comparing offsets would mistake a transaction's marker for a record."""
    unread, ranges = set(), {}
    for name in change.partitions(change.changed_repartitions()):
        log, at = bounds[name], offsets.get(name)
        ranges[name] = range(max(log.start, at.offset if at else 0), log.stop)

    def take(name: TopicPartition, _records: object) -> bool:
        unread.add(name[0])
        return True

    await scan(access.cluster, access.settings.restore.consumer, ranges, take)
    return unread


async def _misplaced(
    access: MetadataAccess, change: Change, bounds: Mapping[TopicPartition, range]
) -> set[str]:
    misplaced = set()
    for topic, store in change.newly_repartitioned().items():
        ranges = {name: bounds[name] for name in change.partitions([topic])}
        keys = await sample_keys(access, ranges, {topic: window_bytes(store)})
        if MURMUR2 not in fitting_hashes(keys, change.deployed.topics[topic].partitions):
            misplaced.add(topic)
    return misplaced


async def _starts(
    access: MetadataAccess, change: Change, offsets: Offsets
) -> dict[TopicPartition, int | str]:
    """Look up where new inputs begin. Only here does `auto.offset.reset` skip records."""
    consumer = access.settings.main.consumer
    found: dict[TopicPartition, int | str] = {}
    for topic, source, is_whole in change.new_inputs():
        names = change.partitions([topic])
        missing = [name for name in names if name not in offsets]
        if not missing or any(committed_by_task(offsets.get(name)) for name in names):
            continue
        policy = source.offset_reset or consumer.auto_offset_reset
        policy = "earliest" if is_whole and policy != "none" else policy
        try:
            config = replace_config(consumer, auto_offset_reset=policy)
            found |= await starts(access.cluster, config, missing)
        except NoOffset as error:
            found |= dict.fromkeys(missing, str(error))
    return found
