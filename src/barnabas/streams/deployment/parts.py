"""Describes a plan's stores and repartition topics (its *parts*), for the manifest."""

import hashlib
import re
from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from barnabas.streams.deployment.manifest import REPARTITION, Manifest, Part
from barnabas.streams.deployment.source_hash import class_fields, source_hash
from barnabas.streams.topology.config import TaskConfig
from barnabas.streams.topology.graph import (
    RESEQUENCE,
    Node,
    ProcessorNode,
    SinkNode,
    SourceNode,
    ancestors,
    descendants,
)
from barnabas.streams.topology.plan import SubTopology, TopologyPlan
from barnabas.streams.topology.serdes import WrappingSerde
from barnabas.streams.topology.windows import JoinWindows

_GENERATED: Final = re.compile(r"(KSTREAM|KTABLE|STATE-STORE)[A-Z-]*-[0-9]{10}")
_FOLDS: Final = ("sum", "mean", "min", "max", "collect", "count", "aggregate")


def digest(texts: Iterable[str]) -> str:
    """Return a short hash of the texts, which does not depend on their order."""
    return hashlib.sha256(ascii(sorted(texts)).encode()).hexdigest()[:10]


def source_name(topic: str | re.Pattern[str]) -> str:
    """A topic's name, or a pattern between slashes."""
    return topic if isinstance(topic, str) else f"/{topic.pattern}/"


def reads(part: Part, topic: str) -> bool:
    """Whether the records of an input topic reach the part."""
    patterns = (name[1:-1] for name in part.inputs if name.startswith("/"))
    return topic in part.inputs or any(re.fullmatch(each, topic) for each in patterns)


def is_fold(role: str) -> bool:
    """Whether a step of this role aggregates."""
    return role.endswith(_FOLDS)


def _code(node: Node, config: TaskConfig) -> str:
    """Return a step's `role:hash`, or "" if it has no function that affects downstream records."""
    if isinstance(node, ProcessorNode):
        role, function, _ = node.meaning
    elif isinstance(node, SourceNode) and node.writer is None:
        role, function = "timestamp", node.timestamp_extractor or config.default_timestamp_extractor
    else:
        return ""
    if not node.code and function is not None and role != "peek":
        node.code = f"{role or 'step'}:{source_hash(function)}"
        node.fields = class_fields(function)
    return node.code


def _steps(nodes: list[Node]) -> list[Node]:
    """Return these nodes and all upstream ones, in processing order."""
    found: dict[Node, None] = {}
    pending = [(node, False) for node in reversed(nodes)]
    while pending:
        node, expanded = pending.pop()
        if expanded:
            found[node] = None
        elif node not in found:
            other = getattr(node, "writer", None) or getattr(node, "looks_up", None)
            before = [*node.parents, *filter(None, [other])]
            pending += [(node, True), *((each, False) for each in reversed(before))]
    # Leave out the joiner function of a join that these nodes belong to. The join's stores hold its
    # input records, which the joiner does not affect.
    joins = [node for node in _processors(nodes) if node.meaning.role == "join"]
    return [node for node in found if node not in joins]


def _serde(serde: object, default: object) -> str:
    """Return a serde's class name, or "" for raw bytes and users' serdes, of unknown format."""
    if isinstance(serde, WrappingSerde):
        return _serde(serde.inner, default)
    kind = type(default if serde is None else serde)
    known = kind.__module__.startswith("barnabas.serialization") and kind.__name__ != "Bytes"
    return kind.__name__ if known else ""


def _windows(windows: object) -> str:
    """Describe the parameters that decide which window a record is in.

    The result is empty for a join, whose stores hold the records themselves.
    """
    if windows is None or isinstance(windows, JoinWindows):
        return ""
    names = ("size_ms", "advance_ms", "gap_ms", "start_ms", "zone", "offset_ms")
    values = (f"{name}={getattr(windows, name)}" for name in names if hasattr(windows, name))
    return f"{type(windows).__name__}({', '.join(values)})"


def _processors(nodes: Iterable[Node]) -> list[ProcessorNode]:
    return [node for node in nodes if isinstance(node, ProcessorNode)]


def writers(sub: SubTopology, store: str) -> list[ProcessorNode]:
    """Return the nodes that write to a store, leaving out those that only read it."""
    users = [node for node in _processors(sub.nodes) if store in node.stores]
    first = users[0]
    if first.is_user_processor:
        return users
    return [n for n in users if n is first or n.meaning.role == first.meaning.role != ""]


def local_sources(nodes: Iterable[Node]) -> list[SourceNode]:
    """Return the sources upstream of these nodes, within their own sub-topology."""
    before = ancestors(nodes, lambda node: isinstance(node, SinkNode))
    return [node for node in before if isinstance(node, SourceNode)]


def by_murmur2(source: SourceNode) -> bool:
    """Whether the source reads a repartition topic that uses the default partitioner, murmur2."""
    writer = source.writer
    return writer is not None and writer.route is None and writer.tickets == "none"


def row_sources(plan: TopologyPlan) -> dict[str, list[str]]:
    """Map the store of each regrouped aggregate to the stores that hold the rows it subtracts."""
    filled = {
        writers(sub, name)[0]: plan.stored_name(name)
        for sub in plan.subtopologies.values()
        for name in sub.stores
    }
    # A buffer, as of `suppress`, only passes on the old rows that it has got.
    tables = {n: name for n, name in filled.items() if n.fills_table or is_fold(n.meaning.role)}
    found = {}
    for node, name in tables.items():
        if node.meaning.role.startswith("table "):
            parents = {p for each in ancestors([node], tables.__contains__) for p in each.parents}
            found[name] = [store for each, store in tables.items() if each in parents]
    return found


def table_sources(plan: TopologyPlan) -> set[str]:
    """Return the names of the source nodes whose records become table rows, even by `to_table`."""
    nodes = _processors(node for sub in plan.subtopologies.values() for node in sub.nodes)
    tables = [node for node in nodes if node.meaning.role == "table"]
    filters = ("drop_duplicates", RESEQUENCE)
    stateful = {node for node in nodes if node.stores and node.meaning.role not in filters}
    before = ancestors(tables, stateful.__contains__)
    return {node.name for node in before if isinstance(node, SourceNode)}


def table_inputs(manifest: Manifest) -> set[str]:
    """Return the topics that fill the deployed tables.

    For a manifest that does not list them, these are the certain ones. The next start rewinds any
    others (`decision.py`).
    """
    if manifest.tables is not None:
        return set(manifest.tables)
    direct = [p for p in manifest.parts if p.role == "table" and len(p.inputs) == 1]
    return {t for t in manifest.topics for p in direct if reads(p, t) and not p.functions}


def _connected(
    part: Part, nodes: list[Node], sinks: dict[str, set[Node]], config: TaskConfig
) -> Part:
    """Return the part with its input topics, output topics and function hashes filled in."""
    sources = [n for n in ancestors(nodes) if isinstance(n, SourceNode) and n.writer is None]
    steps = _steps(nodes)
    functions = tuple(filter(None, (_code(node, config) for node in steps)))
    return replace(
        part,
        inputs=tuple(sorted(source_name(topic) for node in sources for topic in node.topics)),
        outputs=tuple(sorted(topic for topic, each in sinks.items() if not each.isdisjoint(nodes))),
        functions=functions,
        fields=tuple(sorted({name for node in steps for name in node.fields})),
    )


def _store(plan: TopologyPlan, sub: SubTopology, name: str, config: TaskConfig) -> Part:
    spec, nodes = sub.stores[name], writers(sub, name)
    first = nodes[0]
    other = "processor" if first.is_user_processor else "view" if first.fills_table else "buffer"
    role = "view" if first.meaning.role.startswith("view") else first.meaning.role or other
    return Part(
        name=plan.stored_name(name),
        topic=sub.changelogs[name].name if name in sub.changelogs else "",
        role=role,
        generated=name not in plan.named_stores and _GENERATED.search(name) is not None,
        shape=spec.fingerprint,
        windows=_windows(first.meaning.windows),
        key_serde=_serde(spec.key, config.default_key_serde),
        value_serde=_serde(spec.value, config.default_value_serde),
        repartitioned=all(map(by_murmur2, local_sources(nodes))),
        holds_rows=role.startswith(("table", "view"))
        or (role == "buffer" and "subscription" in name.lower()),
        persistent=spec.persistent,
    )


def parts_of(plan: TopologyPlan, config: TaskConfig) -> list[Part]:
    """Describe the plan's stores and then its repartition topics, in the order of the program."""
    subs = plan.subtopologies.values()
    all_sinks = [node for sub in subs for node in sub.nodes if isinstance(node, SinkNode)]
    sinks: dict[str, set[Node]] = {}
    for sink in all_sinks:
        if isinstance(sink.topic, str) and not sink.internal:
            sinks.setdefault(sink.topic, set()).update(ancestors([sink]))
    parts, before = [], {}
    for sub in subs:
        for name in sub.stores:
            nodes: list[Node] = [*writers(sub, name)]
            parts.append(_connected(_store(plan, sub, name, config), nodes, sinks, config))
            before[plan.stored_name(name)] = {source.writer for source in local_sources(nodes)}
    for sink in all_sinks:
        if sink.internal:
            shape = "changes" if sink.subtracts else "records"
            part = Part(
                name=str(sink.topic),
                topic=f"{plan.application_id}-{sink.topic}",
                role=REPARTITION,
                generated=_GENERATED.search(str(sink.topic)) is not None,
                shape=RESEQUENCE if sink.tickets == "returns" else shape,
                key_serde=_serde(sink.key, config.default_key_serde),
                value_serde=_serde(sink.value, config.default_value_serde),
                feeds=tuple(sorted(store for store, each in before.items() if sink in each)),
            )
            parts.append(_connected(part, [sink], sinks, config))
    return parts


def table_filters(
    plan: TopologyPlan, config: TaskConfig, deployed: Manifest
) -> tuple[dict[str, tuple[str, ...]], frozenset[str]]:
    """Find the table filters that this deployment adds.

    Returns the next `Manifest.filters`, and the names of the added filters for
    `TopologyPlan.new_filters`. An added filter sends tombstones for the rows that it excludes,
    because earlier deployments let those rows through.

    A filter on an aggregate, such as `count > 100`, is usually an alert, whose readers expect no
    tombstones. So it counts as added only if its output had no filter on an aggregate before, and
    no function downstream could fail on a None.
    """
    filters: dict[str, set[str]] = {}
    comparable = any(part.functions is not None for part in deployed.parts)
    new = set()
    for sub in plan.subtopologies.values():
        targets: dict[Node, str] = {writers(sub, s)[0]: plan.stored_name(s) for s in sub.stores}
        sinks = (node for node in sub.nodes if isinstance(node, SinkNode))
        targets |= {sink: sink.topic for sink in sinks if isinstance(sink.topic, str)}
        filters |= {target: set() for target in targets.values() if target not in filters}
        for node in _processors(sub.nodes):
            if not node.meaning.role.startswith("view filter"):
                continue
            behind = descendants(node)
            alert = any(is_fold(n.meaning.role) for n in _processors(ancestors([node])))
            calls = any(
                n.meaning.function and not n.meaning.role.startswith("view join")
                for n in _processors(behind)
            )
            code = "alert" if alert else _code(node, config)
            for target in filter(None, map(targets.get, behind)):
                before = deployed.filters.get(target, [code])
                if code in before or (before and not comparable):
                    filters[target].add(code)
                elif not (alert and calls):
                    new.add(node.name)
    return {target: tuple(sorted(codes)) for target, codes in filters.items()}, frozenset(new)
