"""What a deployment check knows about the cluster, and which topics it needs to know about. Pure.

The *manifest* is the record of what is deployed (`manifest.py`). A *part* is a store or a
repartition topic.
"""

from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import NamedTuple, TypeAlias

from msgspec.structs import replace

from barnabas import OffsetAndMetadata
from barnabas.streams.deployment.manifest import REPARTITION, Manifest, Part, TopicRecord
from barnabas.streams.deployment.parts import reads, source_name, table_sources
from barnabas.streams.deployment.positions import SavedPosition, committed_by_task
from barnabas.streams.deployment.verdict import difference
from barnabas.streams.topology.plan import InputSource, Layout, TopologyPlan
from barnabas.streams.topology.state.spec import StoreSpec
from barnabas.wire.partitions import TopicPartition

Existing: TypeAlias = Mapping[str, TopicRecord]
"""The id and the partition count of each topic that exists."""
Offsets: TypeAlias = Mapping[TopicPartition, OffsetAndMetadata]


class Input(NamedTuple):
    """An input topic, and the source that reads it."""

    topic: str
    source: InputSource
    is_whole: bool
    """Whether it is read from its beginning: it feeds a table, and has no other policy of its own."""


@dataclass(frozen=True, slots=True)
class Change:
    """A topology, the deployed one that it is to replace, and the topics that exist."""

    plan: TopologyPlan
    layout: Layout
    parts: Sequence[Part]
    deployed: Manifest
    first: bool
    """Whether no manifest applies: the application is new, was reset, or ran an older release."""
    existing: Existing

    def partitions(self, topics: Iterable[str]) -> list[TopicPartition]:
        """Return the partitions of those of `topics` that exist."""
        found = sorted(self.existing.keys() & topics)
        return [(topic, n) for topic in found for n in range(self.existing[topic].partitions)]

    def inputs(self) -> list[Input]:
        """Return the new topology's input topics."""
        tables = table_sources(self.plan)
        return [
            Input(
                topic, source, source.node in tables and source.offset_reset in (None, "earliest")
            )
            for sub in self.plan.subtopologies.values()
            for source in sub.sources
            if source.topic not in self.plan.repartition_topics
            for topic in filter(source.matches, self.layout.source_topics[sub.id])
        ]

    def kept_topics(self) -> dict[str, TopicRecord]:
        """Return the deployed topics that have not been deleted or replaced."""
        return _kept(self.deployed, self.existing)

    def new_inputs(self) -> list[Input]:
        """Return the inputs that the deployed topology does not read."""
        kept, sources = self.kept_topics(), self.deployed.sources
        new = (each for each in self.inputs() if source_name(each.source.topic) not in sources)
        return [each for each in new if each.topic not in kept]

    def read_topics(self) -> set[str]:
        """Return the inputs and repartition topics of both topologies."""
        topics = {topic for each in self.layout.source_topics.values() for topic in each}
        topics |= {part.topic for part in self.deployed.parts if not part.is_store}
        return topics | {t for t in self.existing for p in self.deployed.parts if reads(p, t)}

    def changelogs(self) -> set[str]:
        """Return the changelogs of both topologies."""
        return {part.topic for part in (*self.deployed.parts, *self.parts) if part.is_store}

    def changed_repartitions(self) -> set[str]:
        """Return the repartition topics that are removed, or change their format or partitions."""
        new = {part.topic: part for part in self.parts}
        return {
            old.topic
            for old in self.deployed.parts
            if not old.is_store and old.retired_at is None and old.topic in self.existing
            if self.layout.partitions.get(old.topic) != self.existing[old.topic].partitions
            or difference(old, new.get(old.topic, old), [])
        }

    def newly_repartitioned(self) -> dict[str, StoreSpec]:
        """Return, by changelog, the stores by key that get a repartition topic in front of them."""
        direct = {part.topic for part in self.deployed.parts if not part.repartitioned}
        keyed = (part for part in self.parts if part.role not in ("buffer", "processor"))
        moved = direct & {part.topic for part in keyed if part.repartitioned}
        return {
            log.name: sub.stores[store]
            for sub in self.plan.subtopologies.values()
            for store, log in sub.changelogs.items()
            if log.name in moved and log.name in self.deployed.topics
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """Everything that `decision.py` needs to judge a change."""

    change: Change
    stored: Manifest | None
    committed: Offsets
    saved: Mapping[TopicPartition, SavedPosition]
    """The manifest's copies of those offsets of the group that cannot be trusted."""
    bounds: Mapping[TopicPartition, range]
    """The offsets in the changelogs, the changed repartition topics and the tables' inputs."""
    unread: Set[str]
    """The changed repartition topics that have unread records."""
    misplaced: Set[str]
    """The newly repartitioned changelogs that have keys where murmur2 would not put them."""
    starts: Mapping[TopicPartition, int | str]
    """Where `auto.offset.reset` begins each new input that has no offset, or why it cannot."""
    strangers: Sequence[str]
    """Unused topics that, by their names, may belong to this application or to another."""


def _kept(manifest: Manifest, existing: Existing) -> dict[str, TopicRecord]:
    topics = manifest.topics.items()
    return {t: record for t, record in topics if t in existing and record.id == existing[t].id}


def lost_topics(manifest: Manifest, existing: Existing) -> set[str]:
    """Return the internal topics in the manifest that have been deleted or replaced."""
    recorded = manifest.topics.keys() & {part.topic for part in manifest.parts}
    return recorded - _kept(manifest, existing).keys()


def still_deployed(
    manifest: Manifest, home: str, existing: Existing, committed: Offsets
) -> Manifest | None:
    """Return the stored manifest, or None if the application has been reset.

    Some reset tools, such as Kafka's, delete the internal topics but leave the manifest in place.
    `home` is the present id of the manifest's topic.
    """
    # The manifest was written to a topic with another id, so the topics were restored from a
    # backup. That gave all of them new ids, so record the new ids.
    if manifest.home != home:
        topics = {t: replace(r, id=existing.get(t, r).id) for t, r in manifest.topics.items()}
        manifest = replace(manifest, home=home, restored=True, topics=topics)
    lost, used = lost_topics(manifest, existing), {p.topic for p in manifest.parts if p.topic}
    was_reset = lost and lost == used and not any(map(committed_by_task, committed.values()))
    return None if was_reset else manifest


def part_name(application_id: str, topic: str) -> str:
    """Return the name of the store or repartition that an internal topic's name suggests."""
    return topic.removeprefix(f"{application_id}-").removesuffix("-changelog")


def assumed(
    application_id: str, epoch: int, used: Iterable[Part], unused: Iterable[str], existing: Existing
) -> Manifest:
    """Build a manifest for an application that has none.

    The topics of the parts in `used` are assumed to have been written by the present topology.
    """
    roles = {topic: "" if topic.endswith("-changelog") else REPARTITION for topic in unused}
    others = (Part(name=part_name(application_id, t), topic=t, role=r) for t, r in roles.items())
    parts = (*used, *others)
    topics = {p.topic: existing.get(p.topic, TopicRecord("", 0)) for p in parts if p.topic}
    return Manifest(epoch=epoch, parts=parts, topics=topics)
