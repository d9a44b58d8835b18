"""Decides from a `Snapshot` whether a topology may start, and what its deployment records. Pure."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from dataclasses import replace as replace_fields
from typing import Final

from msgspec.structs import replace

from barnabas import OffsetAndMetadata
from barnabas.streams.config import Settings
from barnabas.streams.deployment.manifest import InputPosition, Manifest, TopicRecord
from barnabas.streams.deployment.parts import reads, row_sources, source_name, table_filters
from barnabas.streams.deployment.positions import committed_by_task, no_offset, resume_all
from barnabas.streams.deployment.snapshot import Existing, Offsets, Snapshot, lost_topics, part_name
from barnabas.streams.deployment.verdict import (
    Comparison,
    Facts,
    Verdict,
    deployment_digest,
    reset_advice,
)
from barnabas.streams.topology.plan import Layout, TopologyPlan
from barnabas.wire.partitions import TopicPartition

_REMEMBERED_DEPLOYMENTS: Final = 20


@dataclass(frozen=True, slots=True, kw_only=True)
class Decision:
    """The verdict on a topology, and what its deployment needs. See also `Snapshot` and `Change`."""

    verdict: Verdict
    plan: TopologyPlan
    layout: Layout
    manifest: Manifest
    """The manifest that replaces `stored`."""
    offsets: Offsets
    """The offsets to write together with the manifest."""
    stored: Manifest | None
    first: bool
    lacks_topics: bool
    existing: Existing
    bounds: Mapping[TopicPartition, range]

    def positions(self, manifest: Manifest) -> list[InputPosition]:
        """Return `offsets` as records of `manifest`, which has the ids of the created topics."""
        topics, version = manifest.topics, (manifest.epoch, manifest.home)
        return [
            InputPosition(topic, number, topics[topic].id, at.offset, at.metadata or "", *version)
            for (topic, number), at in sorted(self.offsets.items())
            if topic in topics
        ]


def decide(snapshot: Snapshot, settings: Settings) -> Decision:
    """Compare a topology with what is deployed."""
    change, verdict = snapshot.change, Verdict()
    plan, deployed, committed = change.plan, change.deployed, snapshot.committed
    verdict.warnings += [
        f"The topology does not use {topic}. If that is this application's state, and not "
        f"another's, give its store or step the old name, {part_name(plan.application_id, topic)!r}."
        for topic in snapshot.strangers
    ]
    in_group = {name: committed.get(name) for name in change.partitions(change.read_topics())}
    offsets = resume_all(plan.application_id, deployed, in_group, snapshot.saved, verdict)
    facts = _facts(snapshot, offsets)
    comparison = Comparison(settings.streams, facts, verdict)
    comparison.compare(deployed, change.parts)
    _check_lost_offsets(snapshot, offsets, facts, verdict)
    rewound = _rewound_tables(snapshot, offsets, facts, verdict) if change.first else {}
    filters, new_filters = table_filters(plan, settings.task, deployed)
    sources = (source.topic for sub in plan.subtopologies.values() for source in sub.sources)
    earlier = tuple(dict.fromkeys([deployment_digest(change.parts), *deployed.earlier]))
    manifest = replace(
        deployed,
        restored=deployed.restored and any(at != committed.get(n) for n, at in offsets.items()),
        sources=tuple(source_name(each) for each in sources if each not in plan.repartition_topics),
        tables=tuple(each.topic for each in change.inputs() if each.is_whole),
        parts=(*change.parts, *comparison.retired),
        topics=_topics(snapshot, offsets | rewound, verdict),
        filters=filters,
        earlier=earlier[:_REMEMBERED_DEPLOYMENTS],
    )
    adopted = {name: at for name, at in offsets.items() if change.first and at.metadata}
    return Decision(
        verdict=verdict,
        plan=replace_fields(plan, new_filters=new_filters),
        layout=change.layout,
        manifest=manifest,
        offsets=_inherited(snapshot, offsets) | adopted | rewound,
        stored=snapshot.stored,
        first=change.first,
        lacks_topics=snapshot.stored is not None and (change.first or bool(facts.lost)),
        existing=change.existing,
        bounds=snapshot.bounds,
    )


def _facts(snapshot: Snapshot, offsets: Offsets) -> Facts:
    change, logs = snapshot.change, snapshot.change.changelogs()
    own = {name: at.offset for name, at in offsets.items() if committed_by_task(at)}
    consumed: Counter[str] = Counter()
    for (topic, number), offset in own.items():
        if offset > change.deployed.start(topic, number):
            consumed[topic] += offset
    filled = {topic for (topic, _), log in snapshot.bounds.items() if topic in logs and log.stop}
    return Facts(
        existing={name: each.partitions for name, each in change.existing.items()},
        needed=change.layout.partitions,
        filled=filled | snapshot.unread,
        lost=lost_topics(change.deployed, change.existing),
        misplaced=snapshot.misplaced,
        resumed={topic for topic, _ in own},
        consumed=consumed,
        row_sources=row_sources(change.plan),
    )


def _check_lost_offsets(
    snapshot: Snapshot, offsets: Offsets, facts: Facts, verdict: Verdict
) -> None:
    change, application = snapshot.change, snapshot.change.plan.application_id
    if offsets and not snapshot.committed:
        verdict.warnings.append(
            f"Group {application!r} has lost its offsets, so it goes on from their copy in "
            f"{change.plan.manifest_topic}. {reset_advice(application)}"
        )
    for part in change.parts if change.first else ():
        known = any(reads(part, topic) for topic, _ in offsets)
        if part.is_store and part.topic in facts.filled and not (known or part.holds_rows):
            verdict.refusals.append(
                f"Store {part.name!r} has state, but group {application!r} has no offsets, so "
                "the input would be added to it again. To keep the state, choose the offsets "
                "with `admin.alter_consumer_group_offsets` or "
                f"`barnabas groups reset-offsets {application}`. {reset_advice(application)}"
            )


def _rewound_tables(
    snapshot: Snapshot, offsets: Offsets, facts: Facts, verdict: Verdict
) -> dict[TopicPartition, OffsetAndMetadata]:
    """Return the first offsets of the tables that a reset has emptied, but has not rewound."""
    change = snapshot.change
    found: dict[TopicPartition, OffsetAndMetadata] = {}
    for topic in (each.topic for each in change.inputs() if each.is_whole):
        logs = {part.topic for part in change.parts if part.is_store and reads(part, topic)}
        if topic in facts.resumed or not logs or not logs.isdisjoint(facts.filled):
            continue
        starts = {name: snapshot.bounds[name].start for name in change.partitions([topic])}
        if skipped := [n for n in starts if n in offsets and offsets[n].offset > starts[n]]:
            found |= {name: OffsetAndMetadata(starts[name]) for name in skipped}
            verdict.warnings.append(
                f"Topic {topic!r} is read from its beginning, and not from the group's offsets, "
                "because its table has to be built again."
            )
    return found


def _topics(snapshot: Snapshot, offsets: Offsets, verdict: Verdict) -> dict[str, TopicRecord]:
    """Return the next manifest's topics, with the offsets at which new inputs begin."""
    change = snapshot.change
    topics, new = change.kept_topics(), change.new_inputs()
    starts = {name: at for name, at in snapshot.starts.items() if isinstance(at, int)}
    starts |= {name: at.offset for name, at in offsets.items()}
    problems = dict.fromkeys(at for at in snapshot.starts.values() if isinstance(at, str))
    verdict.refusals += [no_offset(change.plan.application_id, each) for each in problems]
    for each in change.inputs():
        topic, names = each.topic, change.partitions([each.topic])
        begin = topics[topic].starts if topic in topics else ()
        if each in new and not any(committed_by_task(offsets.get(name)) for name in names):
            begin = tuple(starts.get(name, 0) for name in names)
        topics[topic] = replace(change.existing[topic], starts=begin)
    return topics


def _inherited(snapshot: Snapshot, offsets: Offsets) -> dict[TopicPartition, OffsetAndMetadata]:
    """Return initial positions for new repartition topics that feed an existing store.

    They carry the metadata of the store's former task, so that its new task knows which results
    are already final.
    """
    change, found = snapshot.change, {}
    before = {part.topic: part for part in change.deployed.parts}
    resumed = {topic for topic, _ in offsets}
    for part in change.parts:
        if part.topic not in before or not resumed.isdisjoint(part.task_inputs):
            continue
        for (topic, number), at in offsets.items():
            fed = reads(part, topic) if change.first else topic in before[part.topic].task_inputs
            if fed and at.metadata and snapshot.bounds.get((part.topic, number)):
                for new in change.plan.repartition_topics.keys() & part.task_inputs:
                    found[new, number] = OffsetAndMetadata(0, at.metadata)
    return found
