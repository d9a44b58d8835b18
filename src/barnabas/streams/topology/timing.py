"""Derives from a topology's shape which tasks sort their input, and which input waits for which.

It covers three subjects.

Sorting. A repartition topic interleaves the records of several tasks, out of order. Sorting them
(`engine/sorter.py`) delays them, so a sub-topology sorts only if a step's results can depend on the
order. The sub-topologies between the inputs and that step then sort too.

Waiting. A task takes its inputs in order of time, so normally each input waits for all the others.
But an input cannot wait for a repartition topic that it feeds itself, as in a foreign-key join,
because that would deadlock. Such an input runs ahead of the topic. Where waits would form a cycle,
`_add_waits` decides which of them to keep.

Idleness. An idle input follows the time of the streams that it is joined or merged with (`peers`),
so that it does not hold their results back.

The *watermark* is the event time up to which the input counts as complete (`engine/watermark.py`).
"""

from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from itertools import permutations
from typing import Final

from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.graph import (
    Node,
    ProcessorNode,
    SinkNode,
    SourceNode,
    ancestors,
    descendants,
)
from barnabas.streams.topology.plan import SubTopology, TopologyPlan

_SELF_FED_TABLE_ERROR: Final = (
    "{join} looks up a table that its own stream fills through a repartition topic. The stream "
    "cannot wait for those rows, so a backlog would miss them. Call .repartition() on the stream "
    "just before the join. To join with whatever rows have arrived, set max.task.idle.ms=-1."
)


def sources_of(node: Node) -> set[SourceNode]:
    """Return the sources in the node's own sub-topology from which it gets records."""
    before = ancestors([node], lambda each: isinstance(each, SinkNode))
    return {each for each in (node, *before) if isinstance(each, SourceNode)}


def is_held_back(node: Node) -> bool:
    """Whether any step upstream of the node, in any sub-topology, holds results back."""
    return any(each.holds for each in processors(ancestors([node])))


def processors(nodes: Iterable[Node]) -> list[ProcessorNode]:
    """Return the processor nodes among `nodes`, leaving out sources and sinks."""
    return [node for node in nodes if isinstance(node, ProcessorNode)]


def _may_restamp(node: Node) -> bool:
    return isinstance(node, ProcessorNode) and (node.is_user_processor or node.maps_batches)


def _is_repartitioned(node: ProcessorNode) -> bool:
    return any(s.writer for each in (node, node.looks_up or node) for s in sources_of(each))


class Timing:
    """The ordering and waiting rules of one plan. If `sorts` is False, no task sorts its input."""

    def __init__(self, plan: TopologyPlan, *, sorts: bool) -> None:
        self._application_id = plan.application_id
        self._stored_name = plan.stored_name
        self._subs = [*plan.subtopologies.values(), *plan.global_subtopologies.values()]
        self.sub_of = {node: sub for sub in self._subs for node in sub.nodes}
        self.sources = [node for node in self.sub_of if isinstance(node, SourceNode)]
        self._before = {node: ancestors([node]) for node in self.sub_of}
        lookups = [(node, node.looks_up) for node in processors(self.sub_of) if node.looks_up]
        self.tables = {
            source
            for node, table in lookups
            for source in self._before[table] - self._before[node]
            if isinstance(source, SourceNode)
        }
        """The sources that feed the table side of a stream-table join, but not its stream side."""
        self.sorted = self._with_writers(lambda node: sorts and self._needs_order(node))
        """The ids of the sub-topologies that process their repartition topics in order of time."""
        self.timed = self.sorted | self._with_writers(self._reads_time)
        """The ids of the sub-topologies that need the watermarks of their repartition topics."""
        self.waits: dict[SourceNode, set[SourceNode]] = {source: set() for source in self.sources}
        """For each source, the other sources of its task whose earlier records it must wait for."""
        self._lookups = [
            (node, stream, rows)
            for node, table in lookups
            for stream in self._in_order(sources_of(node))
            for rows in self._in_order(sources_of(table) - {stream})
        ]
        self._add_waits()
        self.overtaken = {
            source
            for source in self.sources
            if not source.writer and any(source not in self.waits[s] for s in self.siblings(source))
        }
        """The sources of input topics that another source of the same task may run ahead of."""

    def check(self) -> None:
        """Raise `TopologyError` for a join whose stream cannot wait for its table."""
        for node, stream, rows in self._lookups:
            if rows not in self.waits[stream] and not node.holds:
                raise TopologyError(_SELF_FED_TABLE_ERROR.format(join=node.name))

    def topic(self, node: SourceNode | SinkNode) -> str:
        """Return a repartition topic's full name, or an input's first topic or pattern."""
        if isinstance(node, SinkNode):
            return f"{self._application_id}-{node.topic}"
        if node.writer is not None:
            return self.topic(node.writer)
        return min(each if isinstance(each, str) else each.pattern for each in node.topics)

    def sorts(self, source: SourceNode) -> bool:
        """Whether the source reads a repartition topic that its task sorts by time."""
        return source.writer is not None and self.sub_of[source].id in self.sorted

    def siblings(self, source: SourceNode) -> list[SourceNode]:
        """Return the other sources of the same sub-topology."""
        sub = self.sub_of[source]
        return [each for each in self.sources if self.sub_of[each] is sub and each is not source]

    @cached_property
    def peers(self) -> dict[SourceNode, set[SourceNode]]:
        """For each source, the input streams that it is joined or merged with downstream.

        While the source is idle, its watermark follows theirs.
        """
        streams = {each for each in self.sources if not (each.writer or each.is_table)}
        found: dict[SourceNode, set[SourceNode]] = {source: set() for source in self.sources}
        for node in self.sub_of:
            if len(node.parents) > 1:
                met = ancestors([node], _may_restamp)
                for source in found.keys() & met:
                    found[source] |= streams.intersection(met) - self._before[source] - {source}
        return found

    @cached_property
    def restamping(self) -> dict[Node, str]:
        """The user's steps that may change timestamps, with their names in commit metadata."""
        names: dict[Node, str] = {}
        for sub in self._subs:
            owners: list[str] = []
            for node in processors(filter(_may_restamp, reversed(sub.nodes))):
                owner = "".join(map(self._stored_name, node.stores[:1]))
                names[node] = f"{owner}:stamped:{owners.count(owner)}"
                owners.append(owner)
        return names

    @cached_property
    def uses_time(self) -> bool:
        """Whether any step depends on the watermark or on the order of time."""
        return bool(self.sorted) or any(map(self._reads_time, processors(self.sub_of)))

    def feeds_watermark(self, node: Node) -> bool:
        """Whether a step downstream of the node, in any sub-topology, reads the watermark."""
        return any(node in self._before[n] and self._reads_time(n) for n in processors(self.sub_of))

    def waits_for_time(self, source: SourceNode) -> bool:
        """Whether a step downstream of the source emits or expires data as time advances."""
        steps = processors(descendants(source))
        return any(n.holds or self.expires(n) or self._has_timers(n) for n in steps)

    def _has_timers(self, node: ProcessorNode) -> bool:
        return any(self.sub_of[node].stores[name].timers for name in node.stores)

    def expires(self, node: ProcessorNode) -> bool:
        """Whether the node fills a table with a time to live, or reads another step's windows."""
        specs = [self.sub_of[node].stores[name] for name in node.stores]
        if node.fills_table or node.is_user_processor or node.meaning.windows:
            return any(spec.ttl_ms is not None for spec in specs)
        return any(spec.kind in ("window", "session") and not spec.duplicates for spec in specs)

    @cached_property
    def windowed(self) -> set[SourceNode]:
        """The sources whose records reach a window, a timer or a step that holds results."""
        steps = (
            n
            for n in processors(self.sub_of)
            if n.holds or n.meaning.windows or self._has_timers(n)
        )
        return set(self.sources).intersection(ancestors(steps))

    def is_behind_cache(self, node: Node) -> bool:
        """Whether updates for the node can wait in a cache of its task until the next flush."""
        sub = self.sub_of[node]
        tables = (
            n for n in processors(self._before[node].intersection(sub.nodes)) if n.fills_table
        )
        return any(not sub.eager_stores.issuperset(table.stores) for table in tables)

    def needs_history(self, node: Node) -> bool:
        """Whether a downstream step needs every update of the node, in order of time."""
        needy = (n for n in processors(self.sub_of) if n.needs_every_update or n.is_user_processor)
        return any(node in self._before[n] and self.sub_of[n].id in self.sorted for n in needy)

    def _in_order(self, sources: set[SourceNode]) -> list[SourceNode]:
        return [source for source in self.sources if source in sources]

    def _reads_time(self, node: ProcessorNode) -> bool:
        specs = [self.sub_of[node].stores[name] for name in node.stores]
        timed = any(s.kind not in ("key_value", "buffer") or s.ttl_ms is not None for s in specs)
        return timed or node.holds or node.is_user_processor

    def _needs_order(self, node: ProcessorNode) -> bool:
        """Whether the node needs its records sorted by time.

        Downstream of a step that holds results back, such as `suppress`, sorting would delay all
        records for as long as that step delays its results. So a node in that position gets
        unsorted records if its final results are the same in any order.
        """
        sub: SubTopology = self.sub_of[node]
        if node.order == "results" or node.is_user_processor or node.looks_up:
            return True
        if any(sub.stores[name].ttl_ms is not None for name in node.stores):
            return True
        if node.fills_table and sub.eager_stores.intersection(node.stores):
            return True
        return node.order == "updates" and not is_held_back(node)

    def _with_writers(self, wanted: Callable[[ProcessorNode], bool]) -> frozenset[int]:
        """Return the ids of the sub-topologies that have a matching step after a repartition.

        A step matches if the function `wanted` returns True for it. The result also includes each
        sub-topology further upstream that itself reads a repartition topic.
        """
        steps = [n for n in processors(self.sub_of) if _is_repartitioned(n) and wanted(n)]
        found: set[int] = set()
        new = {self.sub_of[node].id for node in steps}
        while new:
            found |= new
            before = ancestors(s for s in self.sources if self.sub_of[s].id in new)
            new = {self.sub_of[s].id for s in self.sources if s.writer and s in before} - found
        return frozenset(found)

    def _subscriptions(self) -> Iterator[tuple[SourceNode, SourceNode]]:
        """For each foreign-key join, yield the sources of its right table and its subscriptions.

        A subscription is a left row's request for the right row that it refers to.
        """
        for source in self.sources:
            senders = processors(source.writer.parents if source.writer else ())
            if any(node.meaning.role == "foreign key" for node in senders):
                (receiver,) = processors(source.children)
                for node in processors(self.sub_of[source].nodes):
                    if node is not receiver and node.stores == receiver.stores:
                        yield from ((rows, source) for rows in self._in_order(sources_of(node)))

    def right_table_runs_ahead(self, responder: Node) -> bool:
        """Whether a foreign-key join's right table cannot wait for the join's subscriptions.

        That happens when a table is joined with itself, for example.
        """
        own = sources_of(responder)
        return any(s in own and s not in self.waits[rows] for rows, s in self._subscriptions())

    def _add_waits(self) -> None:
        """Fill `waits`. In a sub-topology that sorts, leave out each wait that would deadlock.

        Waits that are added earlier take priority:

        1. A stream waits for the tables that it looks up.
        2. The right table of a foreign-key join waits for the subscriptions.
        3. A table waits for the streams that look it up, so that they find no newer rows.
        4. Each source waits for all other sources of its task. Sources that feed their own task
           through a repartition topic come last, because whatever they wait for has to run ahead
           too.
        """
        feeding = {s for s in self.sources for each in self.siblings(s) if s in self._before[each]}
        sources = sorted(self.sources, key=feeding.__contains__)
        pairs = [(stream, rows) for _, stream, rows in self._lookups]
        pairs += self._subscriptions()
        pairs += [(rows, stream) for _, stream, rows in self._lookups]
        pairs += [p for p in permutations(sources, 2) if p[1] in self.siblings(p[0])]
        for source, other in pairs:
            if self.sub_of[source].id not in self.sorted or not self._depends(other, source):
                self.waits[source].add(other)

    def _depends(self, source: SourceNode, on: SourceNode) -> bool:
        """Whether `source` waits, even indirectly, for records that `on` sends via a topic."""
        seen: set[tuple[SourceNode, bool]] = set()
        pending = [(source, False)]
        while pending:
            each, crossed = pending.pop()
            new = {(other, crossed) for other in self.waits[each]}
            if each.writer is not None:
                new |= {(feeder, True) for feeder in sources_of(each.writer)}
            pending += new - seen
            seen |= new
        return (on, True) in seen
