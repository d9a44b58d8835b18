"""Describes the stores and repartition topics of a plan, for the manifest."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping
from types import FunctionType
from typing import Final

from msgspec.structs import replace

from barnabas.streams.deployment.bytecode import Reads, unwrapped, words
from barnabas.streams.deployment.formulas import Formula, either, opaque, result_of, variable
from barnabas.streams.deployment.manifest import REPARTITION, Part, Selection
from barnabas.streams.topology.config import TaskConfig
from barnabas.streams.topology.graph import (
    Node,
    ProcessorNode,
    SinkNode,
    SourceNode,
    ancestors,
    descendants,
)
from barnabas.streams.topology.plan import Plan, SubTopology
from barnabas.streams.topology.serdes import WrappingSerde
from barnabas.streams.topology.windows import JoinWindows

_GENERATED: Final = re.compile(r"(KSTREAM|KTABLE|STATE-STORE)[A-Z-]*-[0-9]{10}")
_SELECTORS: Final = ("select_key", "regroup", "foreign key")
_PAIRS: Final = ("map", "flat_map", "regroup")
"""The steps whose functions give keys together with values."""
_MAPPINGS: Final = ("map_values", "view map")
_MEASURES: Final = ("sum", "mean", "min", "max", "collect")
_FOLDS: Final = (*_MEASURES, "count", "aggregate")
_CONDITIONS: Final = ("view filter", "view join")


def digest(texts: Iterable[str]) -> str:
    """A short hash that does not depend on the order."""
    return hashlib.sha256(ascii(sorted(texts)).encode()).hexdigest()[:10]


def source_name(topic: str | re.Pattern[str]) -> str:
    """A topic's name, or a pattern between slashes."""
    return topic if isinstance(topic, str) else f"/{topic.pattern}/"


def reads(part: Part, topic: str) -> bool:
    """Whether the records of an input topic reach the part."""
    patterns = (name[1:-1] for name in part.inputs if name.startswith("/"))
    return topic in part.inputs or any(re.fullmatch(each, topic) for each in patterns)


def _code(node: ProcessorNode) -> str:
    if not node.code:
        role, function, _ = node.meaning
        node.code = digest({role, *words(function, data="filter" in role)})
    return node.code


def _selection(found: Reads) -> Selection:
    fields = tuple(sorted(digest([name]) for name in found.fields))
    return Selection(fields, digest(found.numbers), found.exact)


def _key(rekeying: set[ProcessorNode]) -> Selection:
    found = Reads(exact=len(rekeying) == 1)
    for node in rekeying:
        found.add(node.meaning.function, 0 if node.meaning.role in _PAIRS else None)
    return _selection(found)


def _value(aggregations: list[ProcessorNode]) -> Selection:
    """An aggregation that names no field gets its value from the mappings before it."""
    found = Reads(exact=aggregations[0].meaning.role in _MEASURES)
    for each in aggregations:
        found.add(each.meaning.function)
    before = [parent for each in aggregations for parent in each.parents]
    while len(before) == 1 and not found.fields:
        (node,) = before
        if isinstance(node, ProcessorNode):
            role, function, _ = node.meaning
            if role in (*_MAPPINGS, *_PAIRS):
                found.add(function, 1 if role in _PAIRS else None)
            elif node.stores or node.is_user_processor or node.maps_batches:
                break
        before = [node.writer] if isinstance(node, SourceNode) and node.writer else node.parents
    return _selection(found)


def _applied(function: object, full: list[Formula], short: list[Formula]) -> Formula:
    """Steps have a variant whose function does not take the key: it gets the `short` arguments."""
    required = 0
    if isinstance(function, FunctionType):
        required = function.__code__.co_argcount - len(function.__defaults__ or ())
    return result_of(function, full if required >= len(full) else short)


def _record(node: Node) -> Formula:
    """The (key, value) that a node forwards."""
    if isinstance(node, SourceNode):
        return _record(node.writer) if node.writer else variable("record")
    if not isinstance(node, ProcessorNode):
        return either(map(_record, node.parents))
    if not isinstance(node.formula, Formula):
        node.formula = _step(node, either(map(_given, node.parents)))
    return node.formula


def _given(parent: Node) -> Formula:
    """A store's formula is compared once. The steps behind it start anew."""
    found = _record(parent)
    if isinstance(parent, ProcessorNode) and parent.meaning.role.endswith(_FOLDS):
        return Formula(fields={"0": found.item("0"), "1": opaque("aggregate")})
    return found


def _step(node: ProcessorNode, record: Formula) -> Formula:
    role, function = node.meaning.role, unwrapped(node.meaning.function)
    key, value, total = record.item("0"), record.item("1"), variable("total")
    if role in ("map", "regroup"):
        return result_of(function, [key, value])
    if role == "flat_map" or node.is_user_processor or node.maps_batches:
        return opaque("step")
    if role == "select_key":
        key = result_of(function, [key, value])
    elif role in (*_MAPPINGS, *_MEASURES):
        if function is not None or role in _MAPPINGS:
            value = _applied(function, [key, value], [value])
    elif role.endswith("aggregate"):
        value = _applied(function, [key, value, total], [total, value])
    elif (node.stores and role != "table" and "filter" not in role) or role == "flat_map_values":
        value = opaque("step")
    return Formula(fields={"0": key, "1": value})


def _formulas(nodes: list[ProcessorNode]) -> dict[str, tuple[str, ...]]:
    found = either(map(_record, nodes)).results()
    return {digest([name]): tuple(sorted(digest([n]) for n in each)) for name, each in found}


def _conditions(aggregations: list[ProcessorNode]) -> tuple[str, ...]:
    """Steps without a store compute a row's old value again, with the code that is deployed now."""
    computed = ancestors(
        aggregations, lambda n: isinstance(n, ProcessorNode) and n.fills_table and bool(n.stores)
    )
    steps = (node for node in _processors(computed) if node.meaning.role.startswith(_CONDITIONS))
    return tuple(sorted(map(_code, steps)))


def _serde(serde: object, default: object) -> str:
    """Empty for raw bytes and for users' serdes, whose format is not known."""
    if isinstance(serde, WrappingSerde):
        return _serde(serde.inner, default)
    kind = type(default if serde is None else serde)
    known = kind.__module__.startswith("barnabas.serialization") and kind.__name__ != "Bytes"
    return kind.__name__ if known else ""


def _windows(windows: object) -> str:
    """What decides the window of a record. A join stores the records themselves."""
    if windows is None or isinstance(windows, JoinWindows):
        return ""
    names = (n for n in ("size_ms", "advance_ms", "gap_ms", "start_ms") if hasattr(windows, n))
    return f"{type(windows).__name__}({', '.join(f'{n}={getattr(windows, n)}' for n in names)})"


def _processors(nodes: Iterable[Node]) -> list[ProcessorNode]:
    return [node for node in nodes if isinstance(node, ProcessorNode)]


def writers(sub: SubTopology, store: str) -> list[ProcessorNode]:
    """The nodes that fill a store, without those that only look it up."""
    users = [node for node in _processors(sub.nodes) if store in node.stores]
    first = users[0]
    if first.is_user_processor:
        return users
    return [n for n in users if n is first or n.meaning.role == first.meaning.role != ""]


def own_sources(nodes: Iterable[Node]) -> list[SourceNode]:
    """The sources before these nodes, within their sub-topology."""
    before = ancestors(nodes, lambda node: isinstance(node, SinkNode))
    return [node for node in before if isinstance(node, SourceNode)]


def by_murmur2(source: SourceNode) -> bool:
    """Whether it reads a repartition topic that has the default partitioner."""
    return source.writer is not None and source.writer.route is None


def table_sources(plan: Plan) -> set[str]:
    """The names of the source nodes whose records become a table's rows, also by `to_table`."""
    nodes = _processors(node for sub in plan.subtopologies.values() for node in sub.nodes)
    tables = [node for node in nodes if node.meaning.role == "table"]
    before = ancestors(tables, lambda node: isinstance(node, ProcessorNode) and bool(node.stores))
    return {node.name for node in before if isinstance(node, SourceNode)}


def _connected(part: Part, nodes: list[Node], sinks: dict[str, set[Node]]) -> Part:
    before = ancestors(nodes)
    sources = [node for node in before if isinstance(node, SourceNode) and node.writer is None]
    steps = [node for node in _processors(before) if node.meaning.function is not None]
    rekeying = {node for node in steps if node.meaning.role in (*_SELECTORS, *_PAIRS)}
    last = rekeying - ancestors(rekeying)
    selectors = [node for node in last if node.meaning.role in _SELECTORS]
    opaque = len(selectors) < len(last) or any(n.is_user_processor for n in _processors(before))
    return replace(
        part,
        inputs=tuple(sorted(source_name(topic) for node in sources for topic in node.topics)),
        outputs=tuple(sorted(topic for topic, each in sinks.items() if not each.isdisjoint(nodes))),
        steps=tuple(sorted(set(map(_code, steps)))),
        rekeyed=None if opaque else bool(selectors),
        key=_key(last),
        key_code=digest(map(_code, selectors)) if selectors else "",
    )


def _store(plan: Plan, sub: SubTopology, name: str, config: TaskConfig) -> Part:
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
        repartitioned=all(map(by_murmur2, own_sources(nodes))),
        holds_rows=role.startswith(("table", "view"))
        or (role == "buffer" and "subscription" in name.lower()),
        code=digest(map(_code, nodes)),
        value=_value(nodes) if role.endswith((*_MEASURES, "aggregate")) else Selection(),
        formulas=_formulas(nodes),
        conditions=_conditions(nodes) if role.startswith("table ") else (),
        persistent=spec.persistent,
    )


def parts_of(plan: Plan, config: TaskConfig) -> list[Part]:
    """The stores, then the repartition topics, in the order of the program."""
    subs = plan.subtopologies.values()
    all_sinks = [node for sub in subs for node in sub.nodes if isinstance(node, SinkNode)]
    sinks: dict[str, set[Node]] = {}
    for sink in all_sinks:
        if isinstance(sink.topic, str) and not sink.internal:
            sinks.setdefault(sink.topic, set()).update(ancestors([sink]))
    parts, before = [], {}
    for sub in subs:
        for node in sub.nodes:  # Parents first, so that a long chain needs no deep recursion.
            _record(node)
        for name in sub.stores:
            nodes: list[Node] = [*writers(sub, name)]
            parts.append(_connected(_store(plan, sub, name, config), nodes, sinks))
            before[plan.stored_name(name)] = {source.writer for source in own_sources(nodes)}
    for sink in all_sinks:
        if sink.internal:
            part = Part(
                name=str(sink.topic),
                topic=f"{plan.application_id}-{sink.topic}",
                role=REPARTITION,
                generated=_GENERATED.search(str(sink.topic)) is not None,
                shape="changes" if sink.subtracts else "records",
                key_serde=_serde(sink.key, config.default_key_serde),
                value_serde=_serde(sink.value, config.default_value_serde),
                feeds=tuple(sorted(store for store, each in before.items() if sink in each)),
            )
            parts.append(_connected(part, [sink], sinks))
    return parts


def table_filters(
    plan: Plan, deployed: Mapping[str, tuple[str, ...]]
) -> tuple[dict[str, tuple[str, ...]], frozenset[str]]:
    """The next `Manifest.filters`, and `Plan.new_filters`.

    A filter on an aggregate is usually an alert, whose readers expect no tombstones. It is new
    only if there was none before, and no function behind it could fail on a None.
    """
    filters: dict[str, set[str]] = {}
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
            alert = any(n.meaning.role.endswith(_FOLDS) for n in _processors(ancestors([node])))
            calls = any(n.meaning.function or n.is_user_processor for n in _processors(behind))
            code = "alert" if alert else _code(node)
            for target in filter(None, map(targets.get, behind)):
                if code in deployed.get(target, [code]):
                    filters[target].add(code)
                elif not (alert and calls):
                    new.add(node.name)
    return {target: tuple(sorted(codes)) for target, codes in filters.items()}, frozenset(new)
