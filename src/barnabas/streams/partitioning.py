"""Verifies that each key is in one partition only, wherever state or a query relies on that.

A task sees only its own partition. If a key is *split* over two partitions, each task counts part
of its records, and joins miss their partners. Producers may use any hash, as long as all use the
same.

The check has three levels, each more expensive than the one before:

1. Every input key is hashed with murmur2, the hash of repartition topics. A key that is not in its
   murmur2 partition is a *stray*. If there are none, nothing else needs to be done.
2. Strays are searched for in samples of the other partitions and of the changelogs. This happens
   before a commit, which would make their state permanent.
3. If no known hash fits all keys, those that do not fit the most common hash are *outliers*. A
   *sweep* searches the whole changelogs for them, one part at a time, before commits.

The same observations show which hash an interactive query must use to locate a key.
"""

import zlib
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Final, TypeAlias

from barnabas.client.fetching.offsets import EARLIEST, LATEST, list_offsets
from barnabas.records.kernels.hashing import murmur2
from barnabas.records.record import Record
from barnabas.streams.deployment.manifest import Manifest
from barnabas.streams.deployment.parts import by_murmur2, local_sources, writers
from barnabas.streams.deployment.verdict import reset_advice
from barnabas.streams.scan import scan
from barnabas.streams.topics import MetadataAccess
from barnabas.streams.topology.batches import InputBatch
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.graph import Node, ProcessorNode, SourceNode
from barnabas.streams.topology.plan import Layout, SubTopology, TopologyPlan
from barnabas.streams.topology.serdes import WindowedSerde
from barnabas.streams.topology.state.spec import StoreSpec
from barnabas.wire.backoff import backoff_ms
from barnabas.wire.partitions import TopicPartition

MURMUR2: Final = "murmur2"
HASHES: Final[dict[str, Callable[[bytes], int]]] = {
    MURMUR2: lambda key: murmur2(key) & 0x7FFFFFFF,
    "crc32": zlib.crc32,
}
"""The known partitioning hashes: murmur2 is Java's default, and CRC32 is librdkafka's."""
SAMPLE_RECORDS: Final = 50_000
_MAX_PLACED: Final = 20_000
_CONCLUSIVE_KEYS: Final = 32
_SWEEP_MS: Final = 5_000
_LAST_SWEEPS: Final = 10
_MAX_PAUSE_MS: Final = 600_000

Keys: TypeAlias = dict[TopicPartition, set[bytes]]


def window_bytes(spec: StoreSpec) -> int:
    """Return the length of the window suffix on the keys of a store's changelog.

    The bytes before the suffix are the record's key, which decides the partition.
    """
    own = spec.key.suffix_bytes if isinstance(spec.key, WindowedSerde) else 0
    return own + {"window": 12, "session": 16}.get(spec.kind, 0)


def fitting_hashes(keys: Keys, count: int, among: Collection[str] = HASHES) -> list[str]:
    """Return the hashes that map all these keys to the partitions in which they were found."""
    return [
        name
        for name in among
        if all(
            HASHES[name](key) % count == number
            for (_, number), each in keys.items()
            for key in each
        )
    ]


async def sample_keys(
    access: MetadataAccess,
    ranges: Mapping[TopicPartition, range],
    suffixes: Mapping[str, int],
    records: int = SAMPLE_RECORDS,
) -> Keys:
    """Read about `records` records from the start and end of the ranges, and return their keys.

    `suffixes` gives, for each topic, the number of bytes to cut from the end of its keys.
    """
    keys: Keys = {name: set() for name in ranges}
    share = max(records // max(2 * len(ranges), 1), 16)

    def take(name: TopicPartition, found: list[Record]) -> bool:
        cut = -suffixes[name[0]] or None
        keys[name].update(each.key[:cut] for each in found if each.key and each.value is not None)
        counts[name] += len(found)
        return counts[name] >= share

    for part in (ranges, {name: log[share:][-share:] for name, log in ranges.items()}):
        counts = dict.fromkeys(ranges, 0)
        await scan(access.cluster, access.settings.restore.consumer, part, take)
    return keys


@dataclass(eq=False, slots=True)
class _Group:
    """Topics whose records reach the same stores, and so must partition their keys alike.

    `inputs` and `changelogs` map each topic to the length of the window suffix on its keys.
    """

    tasks: int
    inputs: dict[str, int]
    changelogs: dict[str, int]
    anchor: str | None
    """A repartition topic that feeds the same stores. If there is one, the hash must be murmur2."""
    filtered: set[str] = field(default_factory=set)
    """The inputs whose records a step may drop before they reach the state."""
    hashes: list[str] = field(default_factory=lambda: list(HASHES))
    strays: Keys = field(default_factory=dict)
    """The keys that do not fit murmur2, and have not yet been searched for in other partitions."""
    placed: dict[int, set[bytes]] = field(default_factory=dict)
    """For each partition, keys that are known to fit murmur2 and need not be hashed again."""
    unverified: bool = False
    due_ms: int = 0
    searches: int = 0
    outliers: dict[bytes, TopicPartition] = field(default_factory=dict)
    """The keys that do not fit the most common hash, each with the partition where it was seen."""
    fits: Counter[str] = field(default_factory=Counter)
    """For each hash, the number of keys that it maps to their actual partition."""
    swept: dict[TopicPartition, int] = field(default_factory=dict)
    swept_for: int = 0
    """The number of outliers when the current sweep began.

    The field `swept` has the changelog offsets that the sweep has reached.
    """
    sweep_ms: int = 0


def _sources_by_shared_store(sub: SubTopology) -> list[tuple[set[SourceNode], set[str]]]:
    """Group the sources that feed common stores, and return each group with its stores.

    Users' processors are left out, because their state need not be organised by the record's key.
    """
    groups: list[tuple[set[SourceNode], set[str]]] = []
    for store in sub.stores:
        users = [n for n in sub.nodes if isinstance(n, ProcessorNode) and store in n.stores]
        if sources := set(local_sources(node for node in users if not node.is_user_processor)):
            joined = [group for group in groups if group[0] & sources]
            groups = [group for group in groups if group not in joined]
            groups.append(
                (sources.union(*(g[0] for g in joined)), {store}.union(*(g[1] for g in joined)))
            )
    return groups


def _reaches_state(node: Node) -> bool:
    """Whether every record of the node is certain to reach a store, with no filter in between."""
    steps = (n for n in node.children if isinstance(n, ProcessorNode) and not n.is_user_processor)
    return any(
        n.stores or (not n.meaning.role.startswith(("filter", "flat_map")) and _reaches_state(n))
        for n in steps
    )


class Placement:
    """Tracks how the keys that this process has seen are partitioned, and detects split keys."""

    def __init__(self, access: MetadataAccess, plan: TopologyPlan) -> None:
        self._access = access
        self._plan = plan
        self._layout = Layout({}, {}, {})
        self._of_input: dict[str, _Group] = {}
        self._of_store: dict[str, _Group] = {}
        self._sampled: dict[str, list[str]] = {}
        self._concluded: set[str] = set()

    def use(self, layout: Layout) -> None:
        """Adopt the topic layout of an assignment. Unchanged groups keep their findings."""
        if layout == self._layout:
            return
        self._layout, before, self._of_input = layout, self._of_input, {}
        for sub in self._plan.subtopologies.values():
            tasks = layout.tasks[sub.id]
            for sources, stores in _sources_by_shared_store(sub) if tasks > 1 else ():
                group = self._group(sub, sources, stores)
                for old in filter(None, map(before.get, group.inputs)):
                    group = old if (old.tasks, old.inputs) == (tasks, group.inputs) else group
                self._of_input |= dict.fromkeys(group.inputs, group)
                self._of_store |= dict.fromkeys(stores, group)

    def _group(self, sub: SubTopology, sources: set[SourceNode], stores: set[str]) -> _Group:
        layout, nodes = self._layout, {node.name: node for node in sources}
        group = _Group(layout.tasks[sub.id], {}, {}, None)
        for source in (each for each in sub.sources if each.node in nodes):
            node = nodes[source.node]
            for topic in filter(source.matches, layout.source_topics[sub.id]):
                if by_murmur2(node) and layout.partitions[topic] == group.tasks:
                    group.anchor = topic
                elif node.writer is None or by_murmur2(node):
                    # Skip a repartition topic with a custom partitioner, which may broadcast a key.
                    group.filtered |= set() if _reaches_state(node) else {topic}
                    group.inputs[topic] = (
                        node.key.suffix_bytes if isinstance(node.key, WindowedSerde) else 0
                    )
        for store in sorted(stores & sub.changelogs.keys()):
            nodes_of_store = writers(sub, store)
            if nodes_of_store[0].meaning.role and all(
                s.writer is None or by_murmur2(s) for s in local_sources(nodes_of_store)
            ):
                group.changelogs[sub.changelogs[store].name] = window_bytes(sub.stores[store])
        return group

    def look_at(self, batch: InputBatch) -> None:
        """Check the keys of an input batch, and note any strays and outliers for `verify`."""
        if (group := self._of_input.get(batch.topic)) is None:
            return
        keys, name = set(filter(None, batch.keys)), (batch.topic, batch.partition)
        if suffix := group.inputs[batch.topic]:
            keys = {key[:-suffix] for key in keys}
        count, number = group.tasks, batch.partition
        placed = group.placed.setdefault(number, set())
        strays = [key for key in keys - placed if (murmur2(key) & 0x7FFFFFFF) % count != number]
        group.fits.update(dict.fromkeys(group.hashes, len(keys)))
        if not strays and group.hashes == [MURMUR2]:
            if len(placed) < _MAX_PLACED // count:
                placed |= keys
            return
        hashes = fitting_hashes({name: keys}, count, group.hashes)
        if hashes != group.hashes:
            group.hashes, group.due_ms = hashes, 0
        if MURMUR2 not in hashes and not self._access.settings.task.allow_split_keys:
            kept = group.strays.setdefault(name, set())
            kept.update(islice(strays, max(SAMPLE_RECORDS // count - len(kept), 0)))
            group.unverified = True
            if not hashes and len(group.outliers) < SAMPLE_RECORDS:
                off = {h: [k for k in keys if HASHES[h](k) % count != number] for h in HASHES}
                group.fits.update({h: len(keys) - len(each) for h, each in off.items()})
                group.outliers |= dict.fromkeys(off[max(HASHES, key=group.fits.__getitem__)], name)

    async def verify(self, manifest: Manifest, *, last: bool) -> bool:
        """Search for the noted strays and outliers, if a search is due. Call this before a commit.

        `last` marks the final commit, before which a search is always due. Returns False if an
        input has gained partitions. Raises `TopologyError` if a key is split.
        """
        cluster = self._access.cluster
        for group in dict.fromkeys(self._of_input.values()):
            if group.unverified:
                found = (await cluster.refresh(sorted(group.inputs))).topics
                if any(
                    len(t.partitions) > self._layout.partitions[t.name] for t in found if t.name
                ):
                    return False
                group.unverified = False
            now = cluster.ports.clock.monotonic_ms()
            if group.strays and (last or now >= group.due_ms):
                if await self._search(group, manifest):
                    group.strays = {}
                group.due_ms = now + backoff_ms(group.searches, 1_000, _MAX_PAUSE_MS)
                group.searches += 1
            if group.outliers and group.changelogs and (last or now >= group.sweep_ms):
                for _ in range(_LAST_SWEEPS if last else 1):
                    if await self._sweep(group):
                        break
                group.sweep_ms = now + _SWEEP_MS
        return True

    async def _sweep(self, group: _Group) -> bool:
        """Search the next part of the changelogs for the outliers. Return True when finished."""
        logs, swept = await self._readable(group.changelogs), group.swept
        if not swept:
            group.swept_for = len(group.outliers)
        ranges = {n: range(max(log.start, swept.get(n, 0)), log.stop) for n, log in logs.items()}
        left = dict.fromkeys(logs, SAMPLE_RECORDS // len(logs) + 1)

        def take(name: TopicPartition, found: list[Record]) -> bool:
            cut = -group.changelogs[name[0]] or None
            keys = (each.key[:cut] for each in found if each.key and each.value is not None)
            for key in filter(group.outliers.__contains__, keys):
                if group.outliers[key][1] != name[1]:
                    raise self._split(group, key, group.outliers[key], name)
            if found:
                swept[name], left[name] = found[-1].offset + 1, left[name] - len(found)
            return left[name] <= 0

        await scan(self._access.cluster, self._access.settings.restore.consumer, ranges, take)
        if min(left.values()) <= 0:
            return False
        if group.swept_for < len(group.outliers):
            swept.clear()
        return group.swept_for == len(group.outliers)

    async def _readable(self, topics: Collection[str]) -> dict[TopicPartition, range]:
        """Return the offsets that can be read without waiting, for each partition of the topics.

        Each range ends at the first open transaction, which may be this process's own.
        """
        cluster = self._access.cluster
        names = [(topic, n) for topic in topics for n in (await cluster.topic(topic)).partitions]
        starts = await list_offsets(cluster, dict.fromkeys(names, EARLIEST))
        ends = await list_offsets(cluster, dict.fromkeys(names, LATEST), read_committed=True)
        return {name: range(starts[name].offset, ends[name].offset) for name in names}

    async def _search(self, group: _Group, manifest: Manifest) -> bool:
        """Search samples of the inputs and changelogs for the strays. Raise if a key is split.

        Returns False if a key is split, but only between inputs whose records a filter may drop
        before they reach a store. The changelog will show later whether such a key reaches the
        store.
        """
        suffixes = group.inputs | group.changelogs
        for name, keys in group.strays.items():
            harmless = _CONCLUSIVE_KEYS if name[0] in group.filtered else 0
            if len(keys) > harmless and group.anchor is not None:
                home = HASHES[MURMUR2](min(keys)) % group.tasks
                raise self._split(group, min(keys), name, (group.anchor, home))
        ranges = {
            name: range(max(log.start, manifest.start(*name)), log.stop)
            for name, log in (await self._readable(suffixes)).items()
        }
        sample = await sample_keys(self._access, ranges, suffixes)
        places: dict[bytes, TopicPartition] = {}
        decided, seen = True, (*group.strays.items(), *sample.items())
        for name, keys in sorted(seen, key=lambda each: each[0][0] in group.filtered):
            for key in keys:
                if (first := places.setdefault(key, name))[1] != name[1]:
                    if first[0] not in group.filtered:
                        raise self._split(group, key, first, name)
                    decided = False
        return decided

    def _split(
        self, group: _Group, key: bytes, one: TopicPartition, other: TopicPartition
    ) -> TopologyError:
        return TopologyError(
            f"The key {key[:80]!r} is in partition {one[1]} of {one[0]!r} and in partition {other[1]} of "
            f"{other[0]!r}, so its records would not meet. A topic has grown, or its producers use "
            f"different partitioners. Read {', '.join(map(repr, group.inputs))} with "
            f"builder.stream(...).repartition(partitions={group.tasks}), followed by .to_table() "
            f"for a table. {reset_advice(self._plan.application_id)} If you want results per "
            "partition, set allow.split.keys=true."
        )

    async def sample_stores(self) -> bool:
        """Sample the changelogs to learn which hash partitions each store's keys, for queries.

        Returns True if some store has too few keys for a conclusion, so that another call may help.
        """
        open_question = False
        for sub in self._plan.subtopologies.values():
            tasks = self._layout.tasks[sub.id]
            for store, log in sub.changelogs.items():
                nodes, spec = writers(sub, store), sub.stores[store]
                placed = not nodes[0].is_user_processor and all(
                    map(by_murmur2, local_sources(nodes))
                )
                if tasks <= 1 or placed or spec.kind == "buffer" or store in self._concluded:
                    continue
                ranges = await self._readable([log.name])
                keys = await sample_keys(
                    self._access, ranges, {log.name: window_bytes(spec)}, 1_000
                )
                self._sampled[store] = fitting_hashes(keys, tasks, self._sampled.get(store, HASHES))
                if (group := self._of_store.get(store)) and log.name in group.changelogs:
                    group.hashes = self.hashes(store)
                if sum(map(len, keys.values())) >= _CONCLUSIVE_KEYS:
                    self._concluded.add(store)
                else:
                    open_question = True
        return open_question

    def hashes(self, store: str) -> list[str]:
        """Return the hashes that fit all the store's keys seen so far, the most likely first."""
        group = self._of_store.get(store)
        return [h for h in self._sampled.get(store, HASHES) if group is None or h in group.hashes]
