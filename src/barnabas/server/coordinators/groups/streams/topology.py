"""An application's topology, and its layout on the cluster's topics.

The *layout* is the set of tasks and internal topics that follows from the partition counts of the
topology's source topics.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from enum import IntEnum
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.server.coordinators.core.allowance import text_bytes
from barnabas.server.coordinators.groups.records import streams_group_topology_value as stored
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.wire.messages import streams_group_heartbeat_request as sent

MAX_TASKS: Final = 20_000
"""The most tasks in a group, which bounds the time of one assignment. Kafka has no limit."""
MAX_PASSES: Final = 50
"""The most passes over the subtopologies to derive the partition counts of repartition topics.

Java numbers subtopologies along the flow of records, so one or two passes are normally enough.
"""
ENTRY_BYTES: Final = 250
"""The estimated memory of a name, a config or a list in a topology, without its text."""
NAMES_SHOWN: Final = 3


class StatusCode(IntEnum):
    """The status codes in a StreamsGroupHeartbeat response."""

    STALE_TOPOLOGY = 0
    MISSING_SOURCE_TOPICS = 1
    INCORRECTLY_PARTITIONED_TOPICS = 2
    MISSING_INTERNAL_TOPICS = 3
    SHUTDOWN_APPLICATION = 4
    ASSIGNMENT_DELAYED = 5
    MISSING_CLIENT_TAGS = 6


class Topology:
    """A group's stored topology, with indexes of its topics. Immutable."""

    def __init__(self, value: stored.StreamsGroupTopologyValue) -> None:
        self.value = value
        self.epoch = value.epoch
        ordered = sorted(
            value.subtopologies, key=lambda s: (len(s.subtopology_id), s.subtopology_id)
        )
        self.subtopologies = {each.subtopology_id: each for each in ordered}
        self.readers = {name: each.subtopology_id for each in ordered for name in inputs(each)}
        """Source or repartition topic -> the id of the subtopology that reads it."""
        self.internal = {
            topic.name: topic
            for each in ordered
            for topic in each.repartition_source_topics + each.state_changelog_topics
        }
        self.required = frozenset(self.readers.keys() | self.internal.keys())
        self.weight = sum(ENTRY_BYTES + text_bytes(text) for s in ordered for text in _texts(s))

    def same_as(self, other: Topology) -> bool:
        """Whether the two topologies are equal, ignoring the order of their subtopologies."""
        return (self.epoch, self.subtopologies) == (other.epoch, other.subtopologies)


def inputs(subtopology: stored.Subtopology) -> list[str]:
    """The topics that a subtopology reads."""
    return subtopology.source_topics + [each.name for each in subtopology.repartition_source_topics]


def _texts(subtopology: stored.Subtopology) -> Iterator[str]:
    yield subtopology.subtopology_id
    yield from subtopology.source_topics + subtopology.repartition_sink_topics
    for topic in subtopology.repartition_source_topics + subtopology.state_changelog_topics:
        yield topic.name
        yield from (each.key + each.value for each in topic.topic_configs)
    for group in subtopology.copartition_groups:
        yield " " * 40 * (len(group.source_topics) + len(group.repartition_source_topics))


def topology_of(topology: sent.Topology) -> Topology:
    """Convert the topology that a joining member sent. Raises `KafkaError` if it is malformed."""
    subtopologies = [
        stored.Subtopology(
            each.subtopology_id,
            each.source_topics,
            [],
            _stored_topics(each.state_changelog_topics),
            each.repartition_sink_topics,
            _stored_topics(each.repartition_source_topics),
            [
                stored.CopartitionGroup(group.source_topics, [], group.repartition_source_topics)
                for group in each.copartition_groups
            ],
        )
        for each in topology.subtopologies
    ]
    found = Topology(stored.StreamsGroupTopologyValue(topology.epoch, subtopologies))
    if found.epoch < 0:
        raise _invalid("The topology epoch must not be negative.")
    if len(found.subtopologies) < len(subtopologies):
        raise _invalid("Two subtopologies have the same id.")
    for each in subtopologies:
        _check_subtopology(each)
    return found


def _stored_topics(topics: Iterable[sent.TopicInfo]) -> list[stored.TopicInfo]:
    return [
        stored.TopicInfo(
            topic.name,
            topic.partitions,
            topic.replication_factor,
            [stored.TopicConfig(each.key, each.value) for each in topic.topic_configs],
        )
        for topic in topics
    ]


def _check_subtopology(subtopology: stored.Subtopology) -> None:
    name = f"Subtopology {subtopology.subtopology_id}"
    sources, repartitions = subtopology.source_topics, subtopology.repartition_source_topics
    if not sources and not repartitions:
        raise _invalid(f"{name} has no source topic.")
    if any(topic.partitions < 0 for topic in repartitions):
        raise _invalid(f"{name} has a repartition topic with a negative partition count.")
    for topics in (repartitions, subtopology.state_changelog_topics):
        if len({topic.name for topic in topics}) < len(topics):
            raise _invalid(f"{name} lists an internal topic twice.")
        for topic in topics:
            if len({each.key for each in topic.topic_configs}) < len(topic.topic_configs):
                raise _invalid(f"Topic {topic.name} has a config twice.")
    for group in subtopology.copartition_groups:
        if not all(0 <= at < len(sources) for at in group.source_topics) or not all(
            0 <= at < len(repartitions) for at in group.repartition_source_topics
        ):
            raise _invalid(f"{name} has a copartition group with an index that names no topic.")


class Layout(NamedTuple):
    """The tasks and internal topics of a topology, given the cluster's current topics.

    The layout is *ready* if `problem` is None.
    """

    metadata_hash: int
    problem: tuple[StatusCode, str] | None = None
    tasks: Mapping[str, int] = MappingProxyType({})
    """How many tasks each subtopology has. Empty unless the layout is ready."""
    partitions: Mapping[str, int] = MappingProxyType({})
    """The partition count of each topic that exists or is to be created."""
    missing: tuple[stored.TopicInfo, ...] = ()
    """The internal topics to create."""
    stateful: frozenset[str] = frozenset()
    """The subtopologies that have changelogs."""


class _MispartitionedError(Exception):
    """Raised when topics do not have the partition counts that the topology needs."""


def lay_out(topology: Topology, existing: Mapping[str, int], metadata_hash: int) -> Layout:
    """Compute the layout. `existing` has the partition counts of the topology's topics that exist.

    Raises `KafkaError` STREAMS_INVALID_TOPOLOGY if the partition counts of the repartition topics
    cannot be derived, or if there are too many tasks.
    """
    subtopologies = topology.subtopologies.values()
    if absent := {name for s in subtopologies for name in s.source_topics if name not in existing}:
        detail = f"Source topics {summary(absent)} are missing."
        return Layout(metadata_hash, (StatusCode.MISSING_SOURCE_TOPICS, detail))
    wanted = _repartition_counts(subtopologies, existing)
    try:
        _copartition(topology, existing, wanted)
        counts = {**wanted, **existing}
        tasks = {s.subtopology_id: max(counts[name] for name in inputs(s)) for s in subtopologies}
        for each in subtopologies:
            for topic in each.state_changelog_topics:
                wanted[topic.name] = tasks[each.subtopology_id]
        _check_existing(topology, existing, wanted)
    except _MispartitionedError as error:
        return Layout(metadata_hash, (StatusCode.INCORRECTLY_PARTITIONED_TOPICS, str(error)))
    if (total := sum(tasks.values())) > MAX_TASKS:
        raise _invalid(f"The topology has {total} tasks; a group can have {MAX_TASKS}.")
    counts = {**wanted, **existing}
    if missing := [topic for name, topic in topology.internal.items() if name not in existing]:
        detail = f"Internal topics are missing: {summary([topic.name for topic in missing])}"
        problem = (StatusCode.MISSING_INTERNAL_TOPICS, detail)
        return Layout(metadata_hash, problem, partitions=counts, missing=tuple(missing))
    stateful = frozenset(s.subtopology_id for s in subtopologies if s.state_changelog_topics)
    return Layout(metadata_hash, None, tasks, counts, stateful=stateful)


def _repartition_counts(
    subtopologies: Collection[stored.Subtopology], existing: Mapping[str, int]
) -> dict[str, int]:
    """Derive the partition count of each repartition topic.

    A topic without a fixed count gets the count of the largest input of the subtopology that writes
    it.
    """
    read = [topic for each in subtopologies for topic in each.repartition_source_topics]
    counts = {topic.name: topic.partitions for topic in read if topic.partitions}
    unresolved = list(subtopologies)
    for _ in range(MAX_PASSES):
        for each in unresolved:
            known = [existing[name] for name in each.source_topics]
            known += [counts[t.name] for t in each.repartition_source_topics if t.name in counts]
            if largest := max(known, default=0):
                for name in each.repartition_sink_topics:
                    counts.setdefault(name, largest)
        unresolved = [s for s in unresolved if not counts.keys() >= set(s.repartition_sink_topics)]
        if not unresolved:
            break
    if unresolved:
        raise _invalid("The repartition topics form a loop that no source topic feeds.")
    if unwritten := {topic.name for topic in read} - counts.keys():
        raise _invalid(f"No subtopology writes the repartition topics {summary(unwritten)}.")
    return counts


def _copartition(topology: Topology, existing: Mapping[str, int], wanted: dict[str, int]) -> None:
    """Update `wanted` so that the topics of each copartition group have the same partition count.

    The counts of source topics, and of repartition topics whose count the topology sets, cannot be
    changed. Raises `_MispartitionedError` if two of those differ.
    """
    for each in topology.subtopologies.values():
        for group in each.copartition_groups:
            topics = [each.repartition_source_topics[at] for at in group.repartition_source_topics]
            counts = {t.name: existing.get(t.name, wanted[t.name]) for t in topics}
            sources = [each.source_topics[at] for at in group.source_topics]
            fixed = {name: existing[name] for name in sources}
            fixed |= {topic.name: counts[topic.name] for topic in topics if topic.partitions}
            if len(set(fixed.values())) > 1:
                shown = ", ".join(f"{name} has {count}" for name, count in sorted(fixed.items()))
                raise _MispartitionedError(
                    f"Copartitioned topics need equal partition counts, but {shown}."
                )
            wanted.update(dict.fromkeys(counts, max((fixed or counts).values(), default=0)))


def _check_existing(
    topology: Topology, existing: Mapping[str, int], wanted: Mapping[str, int]
) -> None:
    for name, topic in topology.internal.items():
        needed = topic.partitions or wanted[name]
        if existing.get(name, needed) != needed:
            raise _MispartitionedError(
                f"Internal topic {name} has {existing[name]} partitions; the topology needs {needed}."
            )


def summary(names: Collection[str]) -> str:
    """List the first few names and count the rest, for an error or status message."""
    more = len(names) - NAMES_SHOWN
    return ", ".join(sorted(names)[:NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")


def _invalid(text: str) -> KafkaError:
    return KafkaError(ErrorCode.STREAMS_INVALID_TOPOLOGY, text)
