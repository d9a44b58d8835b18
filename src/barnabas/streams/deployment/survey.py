"""Reads an application's manifest, topics and offsets, and compares a topology with them.

The *manifest* is the record of what is deployed (`manifest.py`). The result of the comparison is a
`Verdict` with refusals and warnings, and the manifest that a deployment would write. Nothing in the
cluster is changed. A *part* is a store or a repartition topic.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import replace as replace_config
from typing import Final

from msgspec.structs import replace

from barnabas import NoOffset, OffsetAndMetadata
from barnabas.client.consumer.offset_reset import starts
from barnabas.client.lineage import locate
from barnabas.client.metadata import TopicState
from barnabas.streams.deployment.manifest import (
    REPARTITION,
    InputPosition,
    Manifest,
    Part,
    TopicRecord,
)
from barnabas.streams.deployment.manifest_topic import ManifestTopic
from barnabas.streams.deployment.ownership import ownership
from barnabas.streams.deployment.parts import (
    parts_of,
    reads,
    source_name,
    table_filters,
    table_sources,
)
from barnabas.streams.deployment.positions import WouldRepeat, committed_by_task, resume
from barnabas.streams.deployment.renaming import with_deployed_names
from barnabas.streams.deployment.verdict import (
    Comparison,
    Facts,
    Verdict,
    deployment_digest,
    difference,
    reset_advice,
)
from barnabas.streams.partitioning import MURMUR2, fitting_hashes, sample_keys, window_bytes
from barnabas.streams.restore import log_bounds
from barnabas.streams.scan import scan
from barnabas.streams.topics import MetadataAccess, describe, layout_of, topic_id
from barnabas.streams.topology.plan import InputSource, TopologyPlan
from barnabas.wire import lineage
from barnabas.wire.partitions import TopicPartition

_REMEMBERED_DEPLOYMENTS: Final = 20


def no_offset(application_id: str, problem: object) -> str:
    """Return the error message for an input without an offset, under `auto.offset.reset=none`."""
    return (
        f"Cannot read on: {problem}. Set auto.offset.reset=earliest, or choose the offsets with "
        f"`barnabas groups reset-offsets {application_id}`."
    )


async def resumed_offsets(
    access: MetadataAccess,
    manifest: Manifest,
    ids: dict[str, str],
    offsets: dict[TopicPartition, OffsetAndMetadata | None],
    verdict: Verdict,
) -> dict[TopicPartition, OffsetAndMetadata]:
    """Return the offsets at which inputs resume: the group's, corrected from the manifest's copy.

    `ids` are the topics' current ids. If resuming would add records to the state again, a refusal
    is added to `verdict`.
    """
    application = access.settings.streams.application_id
    found = {name: at for name, at in offsets.items() if at is not None}
    same = {topic for topic, record in manifest.topics.items() if record.id == ids.get(topic)}
    trusted = set() if manifest.restored else same
    doubtful = [
        name for name, at in offsets.items() if name[0] not in trusted or not committed_by_task(at)
    ]
    if not doubtful or not manifest.home:
        return found
    positions = await ManifestTopic(access).positions(manifest.epoch)
    sums = [p for p in manifest.parts if p.is_store and p.retired_at is None and not p.holds_rows]
    for name in filter(positions.__contains__, doubtful):
        saved = positions[name]
        meaning = lineage.Verdict(lineage.Kinship.OURS, saved.offset)
        if saved.topic_id != ids[saved.topic]:
            position = lineage.Position(saved.topic_id, saved.partition, saved.offset)
            meaning = await locate(access.admin, saved.topic, position)
        try:
            found[name] = resume(
                application,
                offsets[name],
                saved,
                meaning,
                restored=saved.home != manifest.home,
                accumulates=any(reads(part, saved.topic) for part in sums),
            )
        except WouldRepeat as error:
            verdict.refusals.append(f"{error} {reset_advice(application)}")
    return found


class Survey:
    """One comparison of a plan with the cluster. `run` makes it, and sets the attributes.

    Args:
        had_changelog: Returns whether the local state directory records a changelog for a store.
            That matters only to an application without a manifest.
    """

    def __init__(
        self, access: MetadataAccess, plan: TopologyPlan, had_changelog: Callable[[str], bool]
    ) -> None:
        self._access = access
        self._had_changelog = had_changelog
        self.plan = plan
        self.verdict = Verdict()
        self.stored: Manifest | None = None
        self.found: dict[str, TopicState] = {}
        self.first = False
        """Whether no manifest applies: the application is new, was reset, or ran an older release.
        """
        self.lacks_topics = False

    async def run(self, *, rename: bool) -> None:
        """Read the cluster's state, and set `verdict` and the next `manifest`.

        With `rename`, the parts of `plan` get their deployed names. Raises `TopologyError` if an
        input is missing, and may raise the client's errors.
        """
        access, application = self._access, self.plan.application_id
        self.stored = await ManifestTopic(access).manifest()
        listed = (await access.admin.list_consumer_group_offsets([application]))[application]
        self._committed = {name: at for name, at in listed.items() if at is not None}
        known = [part.topic for part in self.stored.parts if part.topic] if self.stored else None
        self.found = await describe(access.cluster, self.plan, known)
        deployed = self._still_deployed()
        if deployed is not None and rename:
            self.plan = with_deployed_names(self.plan, access.settings.task, deployed.parts)
        self._filters, new = table_filters(self.plan, access.settings.task, deployed or Manifest())
        self.plan = replace_config(self.plan, new_filters=new)
        self.found |= await describe(access.cluster, self.plan)
        self.layout = layout_of(self.plan, self.found)
        read = {
            log.name: self.layout.source_topics[sub.id]
            for sub in self.plan.subtopologies.values()
            for log in sub.changelogs.values()
        }
        parts = parts_of(self.plan, access.settings.task)
        self._parts = [replace(part, task_inputs=read.get(part.topic, ())) for part in parts]
        self.first = deployed is None
        self._deployed = deployed = deployed or await self._assumed()
        inputs = {topic for topics in self.layout.source_topics.values() for topic in topics}
        inputs |= {
            t
            for t in self.found
            for p in deployed.parts
            if reads(p, t) or (p.topic == t and not p.is_store)
        }
        offsets = {name: self._committed.get(name) for name in self._partitions(inputs)}
        ids = {name: topic_id(each) for name, each in self.found.items()}
        self._offsets = await resumed_offsets(access, deployed, ids, offsets, self.verdict)
        facts = await self._facts()
        comparison = Comparison(access.settings.streams, facts, self.verdict)
        comparison.compare(deployed, self._parts)
        self._check_lost_offsets(facts)
        self.manifest = await self._next_manifest(comparison.retired)

    def _partitions(self, topics: Iterable[str]) -> list[TopicPartition]:
        return [
            (t, n) for t in sorted(self.found.keys() & topics) for n in self.found[t].partitions
        ]

    def _lost(self, manifest: Manifest) -> set[str]:
        """Return the internal topics in the manifest that have been deleted or replaced."""
        recorded = manifest.topics.keys() & {part.topic for part in manifest.parts}
        return {
            t
            for t in recorded
            if t not in self.found or topic_id(self.found[t]) != manifest.topics[t].id
        }

    def _still_deployed(self) -> Manifest | None:
        """Return the stored manifest, or None if there is none or the application has been reset.

        Some reset tools, such as Kafka's, delete the internal topics but leave the manifest in
        place.
        """
        manifest = self.stored
        if manifest is None:
            return None
        home = topic_id(self._access.cluster.metadata.topics[self.plan.manifest_topic])
        # The manifest was written to a topic with another id, so the topics were restored from a
        # backup. That gave all of them new ids, so record the new ids.
        if manifest.home != home:
            topics = {
                name: replace(record, id=topic_id(self.found[name]))
                if name in self.found
                else record
                for name, record in manifest.topics.items()
            }
            manifest = replace(manifest, home=home, restored=True, topics=topics)
        lost, used = self._lost(manifest), {part.topic for part in manifest.parts if part.topic}
        self.lacks_topics = bool(lost)
        was_reset = (
            lost and lost == used and not any(map(committed_by_task, self._committed.values()))
        )
        return None if was_reset else manifest

    async def _assumed(self) -> Manifest:
        """Build a manifest for an application that has none, from the topics that exist.

        These topics are assumed to have been written by the present topology.
        """
        application = self.plan.application_id
        parts = [
            p for p in self._parts if p.topic in ("", *self.found) or self._had_changelog(p.name)
        ]
        subs = (*self.plan.subtopologies.values(), *self.plan.global_subtopologies.values())
        unused = self.found.keys() - self.plan.internal_topics.keys()
        unused -= {source.topic for sub in subs for source in sub.sources}
        own, doubtful = await ownership(self._access, None, unused, {t for t, _ in self._committed})
        for topic in (*own, *doubtful):
            name = topic.removeprefix(f"{application}-").removesuffix("-changelog")
            if topic in doubtful and not self._had_changelog(name):
                self.verdict.warnings.append(
                    f"The topology does not use {topic}. If that is this application's state, and "
                    f"not another's, give its store or step the old name, {name!r}."
                )
                continue
            parts.append(
                Part(
                    name=name, topic=topic, role="" if topic.endswith("-changelog") else REPARTITION
                )
            )
        topics = {
            p.topic: TopicRecord(topic_id(state), len(state.partitions))
            if (state := self.found.get(p.topic))
            else TopicRecord("", 0)
            for p in parts
            if p.topic
        }
        return Manifest(
            epoch=self.stored.epoch + 1 if self.stored else 0, parts=tuple(parts), topics=topics
        )

    async def _facts(self) -> Facts:
        cluster, deployed = self._access.cluster, self._deployed
        existing = {name: len(each.partitions) for name, each in self.found.items()}
        needed, new = self.layout.partitions, {part.topic: part for part in self._parts}
        logs = {part.topic for part in (*deployed.parts, *self._parts) if part.is_store}
        changed = {
            old.topic
            for old in deployed.parts
            if not old.is_store and old.retired_at is None
            if needed.get(old.topic) != existing.get(old.topic)
            or difference(old, new.get(old.topic, old), [])
        }
        self.bounds = await log_bounds(cluster, self._partitions(logs | changed))
        filled = {topic for (topic, _), log in self.bounds.items() if topic in logs and log.stop}
        consumed: Counter[str] = Counter()
        for (topic, number), at in self._offsets.items():
            if committed_by_task(at) and at.offset > deployed.start(topic, number):
                consumed[topic] += at.offset
        resumed = {topic for (topic, _), at in self._offsets.items() if committed_by_task(at)}
        filled |= await self._unread(changed)
        return Facts(
            existing,
            needed,
            filled,
            self._lost(deployed),
            await self._misplaced(),
            resumed,
            consumed,
        )

    async def _unread(self, topics: set[str]) -> set[str]:
        """Return those of the topics that have records after their committed offsets.

        This reads the topics. Comparing offsets would mistake the last transaction's marker for a
        record.
        """
        unread, ranges = set(), {}
        for name in self._partitions(topics):
            log, at = self.bounds[name], self._offsets.get(name)
            ranges[name] = range(max(log.start, at.offset if at else 0), log.stop)

        def take(name: TopicPartition, _records: object) -> bool:
            unread.add(name[0])
            return True

        await scan(self._access.cluster, self._access.settings.restore.consumer, ranges, take)
        return unread

    async def _misplaced(self) -> set[str]:
        """Return the changelogs of stores that a newly added repartition would split.

        Such a store has keys whose records the repartition would send to a task other than the one
        that has their state.
        """
        direct = {part.topic for part in self._deployed.parts if not part.repartitioned}
        moved = {
            p.topic
            for p in self._parts
            if p.repartitioned and p.role not in ("buffer", "processor")
        }
        misplaced = set()
        for sub in self.plan.subtopologies.values():
            for store, log in sub.changelogs.items():
                if log.name in direct & moved and log.name in self._deployed.topics:
                    ranges = {name: self.bounds[name] for name in self._partitions([log.name])}
                    keys = await sample_keys(
                        self._access, ranges, {log.name: window_bytes(sub.stores[store])}
                    )
                    if MURMUR2 not in fitting_hashes(
                        keys, self._deployed.topics[log.name].partitions
                    ):
                        misplaced.add(log.name)
        return misplaced

    def _check_lost_offsets(self, facts: Facts) -> None:
        application = self.plan.application_id
        if self._offsets and not self._committed:
            self.verdict.warnings.append(
                f"Group {application!r} has lost its offsets, so it goes on from their copy in "
                f"{self.plan.manifest_topic}. {reset_advice(application)}"
            )
        for part in self._parts if self.first else ():
            known = any(reads(part, topic) for topic, _ in self._offsets)
            if part.is_store and part.topic in facts.filled and not (known or part.holds_rows):
                self.verdict.refusals.append(
                    f"Store {part.name!r} has state, but group {application!r} has no offsets, so "
                    "the input would be added to it again. To keep the state, choose the offsets "
                    f"with `barnabas groups reset-offsets {application}`. {reset_advice(application)}"
                )

    async def _next_manifest(self, retired: list[Part]) -> Manifest:
        deployed, tables = self._deployed, table_sources(self.plan)
        topics = {
            name: record
            for name, record in deployed.topics.items()
            if name in self.found and record.id == topic_id(self.found[name])
        }
        sources = []
        for sub in self.plan.subtopologies.values():
            for source in (s for s in sub.sources if s.topic not in self.plan.repartition_topics):
                sources.append(source_name(source.topic))
                for topic in filter(source.matches, self.layout.source_topics[sub.id]):
                    begin = topics[topic].starts if topic in topics else ()
                    if sources[-1] not in deployed.sources and topic not in topics:
                        begin = await self._starts(source, topic, is_table=source.node in tables)
                    topics[topic] = TopicRecord(
                        topic_id(self.found[topic]), self.layout.partitions[topic], begin
                    )
        earlier = tuple(dict.fromkeys([deployment_digest(self._parts), *deployed.earlier]))
        return replace(
            deployed,
            restored=deployed.restored
            and any(at != self._committed.get(n) for n, at in self._offsets.items()),
            sources=tuple(sources),
            parts=(*self._parts, *retired),
            topics=topics,
            filters=self._filters,
            earlier=earlier[:_REMEMBERED_DEPLOYMENTS],
        )

    async def _starts(self, source: InputSource, topic: str, *, is_table: bool) -> tuple[int, ...]:
        """Return the offsets at which to begin reading the partitions of a newly deployed input.

        This is the only time that `auto.offset.reset` skips records. A table is read from its
        beginning, unless its source has its own policy.
        """
        consumer = self._access.settings.main.consumer
        names = sorted(self._partitions([topic]))
        if any(committed_by_task(self._offsets.get(name)) for name in names):
            return ()
        policy = source.offset_reset or consumer.auto_offset_reset
        if is_table and source.offset_reset is None and policy != "none":
            policy = "earliest"
        found = {name: self._offsets[name].offset for name in names if name in self._offsets}
        if missing := [name for name in names if name not in found]:
            try:
                found |= await starts(
                    self._access.cluster,
                    replace_config(consumer, auto_offset_reset=policy),
                    missing,
                )
            except NoOffset as error:
                self.verdict.refusals.append(no_offset(self.plan.application_id, error))
        return tuple(found.get(name, 0) for name in names)

    def _inherited(self) -> dict[TopicPartition, OffsetAndMetadata]:
        """Return initial positions for new repartition topics that feed an existing store.

        They carry the metadata of the store's former task, so that its new task knows which results
        are already final.
        """
        before, found = {part.topic: part for part in self._deployed.parts}, {}
        resumed = {topic for topic, _ in self._offsets}
        for part in self._parts:
            if part.topic not in before or not resumed.isdisjoint(part.task_inputs):
                continue
            for (topic, number), at in self._offsets.items():
                fed = reads(part, topic) if self.first else topic in before[part.topic].task_inputs
                if fed and at.metadata and self.bounds.get((part.topic, number)):
                    for new in self.plan.repartition_topics.keys() & part.task_inputs:
                        found[new, number] = OffsetAndMetadata(0, at.metadata)
        return found

    def positions(self, manifest: Manifest) -> list[InputPosition]:
        """Return the input positions to write together with the manifest.

        For an application's first manifest, these include all its committed offsets.
        """
        offsets = self._inherited() | (self._offsets if self.first else {})
        return [
            InputPosition(
                topic,
                number,
                manifest.topics[topic].id,
                at.offset,
                at.metadata,
                manifest.epoch,
                manifest.home,
            )
            for (topic, number), at in sorted(offsets.items())
            if at.metadata and topic in manifest.topics
        ]
