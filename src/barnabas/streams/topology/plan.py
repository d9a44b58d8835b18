"""What the runtime must know of a topology: its sub-topologies, topics and stores."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from barnabas.streams.topology.errors import TopologyError

if TYPE_CHECKING:
    from barnabas.streams.topology.graph import Node
    from barnabas.streams.topology.state.spec import StoreSpec

MANIFEST_SUFFIX: Final = "-streams-manifest"


@dataclass(frozen=True, slots=True)
class InternalTopic:
    """A repartition or changelog topic, with Java's configs."""

    name: str
    configs: Mapping[str, str]
    partitions: int | None = None
    """The partition count that the user requested, if any."""


@dataclass(frozen=True, slots=True)
class InputSource:
    """A topic, or a pattern of topics, that a sub-topology reads."""

    topic: str | re.Pattern[str]
    node: str
    offset_reset: str | None = None
    """The source's `auto.offset.reset`. None uses the application's setting."""

    def matches(self, topic: str) -> bool:
        """Whether this source reads the topic."""
        if isinstance(self.topic, str):
            return topic == self.topic
        return self.topic.fullmatch(topic) is not None


@dataclass(frozen=True, slots=True)
class SubTopology:
    """A connected part of a topology. Task `<id>_<p>` reads partition p of each source."""

    id: int
    sources: tuple[InputSource, ...]
    """The topics that it reads, including repartition topics by their full names."""
    sink_topics: tuple[str, ...]
    """The topics that it writes, including repartition topics, but not those a function chooses."""
    stores: Mapping[str, StoreSpec]
    changelogs: Mapping[str, InternalTopic]
    """The changelog of each store, by store name. A store without logging has no entry."""
    nodes: tuple[Node, ...] = field(repr=False)
    """The nodes, with parents before their children."""
    eager_stores: frozenset[str] = frozenset()
    """Stores whose cache is flushed after each record, because a later step needs every update."""

    @property
    def merges(self) -> bool:
        """Whether its tasks may read several topics."""
        return len(self.sources) > 1 or any(not isinstance(s.topic, str) for s in self.sources)


@dataclass(frozen=True, slots=True)
class Layout:
    """The tasks and partition counts that a plan has, given the topics of a particular cluster."""

    source_topics: Mapping[int, tuple[str, ...]]
    """The source topics of each sub-topology, with patterns resolved."""
    tasks: Mapping[int, int]
    """The number of tasks of each sub-topology."""
    partitions: Mapping[str, int]
    """The partition count of each source, repartition and changelog topic.

    It is 0 for an internal topic whose count depends on a pattern that matches no topic yet.
    """


@dataclass(frozen=True, slots=True)
class TopologyPlan:
    """A topology divided into sub-topologies, with topic names for one application id.

    `Topology.plan` makes it.
    """

    application_id: str
    subtopologies: Mapping[int, SubTopology]
    global_subtopologies: Mapping[int, SubTopology]
    """The global stores' sub-topologies. Each has one source topic, one store and no changelog."""
    repartition_topics: Mapping[str, InternalTopic]
    copartition_groups: tuple[frozenset[str], ...]
    """Sets of source node names. The topics of one set must have equal partition counts."""
    named_stores: frozenset[str] = frozenset()
    """The names given with `store=`. They count as user-chosen even if they look generated."""
    stored_names: Mapping[str, str] = field(default_factory=dict)
    """Maps a store's generated name to the name that it had when first deployed, if they differ.

    A generated name has a number in it, which changes when a step is added earlier in the program.
    """
    new_filters: frozenset[str] = frozenset()
    """The table filters that are new or changed since an earlier deployment.

    Their outputs may still have rows that the earlier deployment let through.
    """

    def stored_name(self, store: str) -> str:
        """Return the name that a store has in its changelog, directory and commit metadata."""
        return self.stored_names.get(store, store)

    @property
    def manifest_topic(self) -> str:
        """The topic that records what is deployed."""
        return self.application_id + MANIFEST_SUFFIX

    @property
    def internal_topics(self) -> dict[str, InternalTopic]:
        """Repartition and changelog topics by name."""
        logs = (log for sub in self.subtopologies.values() for log in sub.changelogs.values())
        return {**self.repartition_topics, **{log.name: log for log in logs}}

    def layout(self, partitions: Mapping[str, int]) -> Layout:
        """Derive the tasks and the internal topics' partition counts from the cluster's topics.

        `partitions` has the partition count of each existing topic. Raises `TopologyError` for a
        missing source topic, or for inputs that are not co-partitioned.
        """
        by_node = self._resolve(partitions)
        topics = {
            sub.id: tuple(dict.fromkeys(t for s in sub.sources for t in by_node[s.node]))
            for sub in self.subtopologies.values()
        }
        internal = self.repartition_topics
        counts = {t: partitions[t] for ts in by_node.values() for t in ts if t not in internal}
        counts |= {t.name: t.partitions for t in internal.values() if t.partitions}
        groups = [{t for node in group for t in by_node[node]} for group in self.copartition_groups]
        for group in groups:
            fixed = {topic: counts[topic] for topic in sorted(group) if topic in counts}
            if len(set(fixed.values())) > 1:
                found = ", ".join(f"{topic!r} has {count}" for topic, count in fixed.items())
                raise TopologyError(
                    f"Topics that are joined must have the same number of partitions: {found}. "
                    f"Call .repartition(partitions={max(fixed.values())}) on the smaller input "
                    "before the join, or create the topics with equal counts."
                )
            counts |= dict.fromkeys(group, max(fixed.values())) if fixed else {}
        # An existing repartition topic keeps its partition count when an input gets more
        # partitions, so that no key moves to another task.
        for group in (*groups, *({name} for name in internal)):
            if group.isdisjoint(counts) and (existing := group & partitions.keys()):
                counts |= dict.fromkeys(group, max(partitions[topic] for topic in existing))
        derived = [name for name in internal if name not in counts]
        # Each pass propagates the partition counts across one more repartition topic.
        for _ in derived:
            for sub in self.subtopologies.values():
                widest = max((counts.get(topic, 0) for topic in topics[sub.id]), default=0)
                for name in set(sub.sink_topics).intersection(derived):
                    counts[name] = max(counts.get(name, 0), widest)
            for group in groups:
                counts |= dict.fromkeys(group, max((counts.get(t, 0) for t in group), default=0))
        tasks = {id_: max((counts[t] for t in ts), default=0) for id_, ts in topics.items()}
        for sub in self.subtopologies.values():
            counts |= {log.name: tasks[sub.id] for log in sub.changelogs.values()}
        return Layout(topics, tasks, counts)

    def _resolve(self, partitions: Mapping[str, int]) -> dict[str, list[str]]:
        internal = self.internal_topics
        candidates = sorted(t for t in partitions if t not in internal and not t.startswith("__"))
        candidates = [topic for topic in candidates if not topic.endswith(MANIFEST_SUFFIX)]
        by_node: dict[str, list[str]] = {}
        readers: dict[str, str] = {}
        for sub in (*self.subtopologies.values(), *self.global_subtopologies.values()):
            for source in sub.sources:
                wanted = source.topic
                named = isinstance(wanted, str)
                found = [str(wanted)] if named else list(filter(source.matches, candidates))
                by_node.setdefault(source.node, []).extend(found)
                for topic in found:
                    if readers.setdefault(topic, source.node) != source.node:
                        raise TopologyError(
                            f"Topic {topic!r} matches two sources, {readers[topic]} and "
                            f"{source.node}. Narrow the pattern so that only one reads it."
                        )
        missing = sorted(t for t in readers if t not in partitions and t not in internal)
        if missing:
            raise TopologyError(
                f"Source topics do not exist: {', '.join(missing)}. Create them first, "
                f"with `admin.create_topics([NewTopic({missing[0]!r})])` or "
                f"`barnabas topics create {missing[0]}`."
            )
        return by_node
