"""Adds the nodes, stores and topics that a stream's joins need to the graph."""

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Any

from barnabas.streams.topology.dsl.base import Flow, StepOptions, StoreSettings, internal_store
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.graph import ProcessorNode, ancestors
from barnabas.streams.topology.operators import joins
from barnabas.streams.topology.operators.stateless import pass_through
from barnabas.streams.topology.operators.tables import Table
from barnabas.streams.topology.serdes import BYTES
from barnabas.streams.topology.windows import JoinWindows, millis


class Joined(StepOptions, StoreSettings, total=False):
    """The keywords of a stream's join. `store` is the prefix of a windowed join's stores."""

    grace: timedelta


def with_stream(
    left: Flow,
    right: Flow,
    windows: JoinWindows,
    outer: tuple[bool, bool],
    joiner: joins.Joiner,
    options: Joined,
) -> Flow:
    """Add a windowed join of two streams. Each side stores its records and searches the other's."""
    graph, name, prefix = left.graph, options.get("name"), options.get("store")
    left = left.by_key(f"{name}-left" if name else left.node.name)
    right = right.by_key(f"{name}-right" if name else right.node.name)
    sources = graph.copartition(left, right)
    left_outer, right_outer = outer
    suffixes = "-outer" * right_outer + "-this-join", "-outer" * left_outer + "-other-join"
    windowed = [
        graph.name("KSTREAM-WINDOWED", name, f"-{side}-windowed") for side in ("this", "other")
    ]
    generated = (
        graph.name("KSTREAM-OUTERTHIS" if right_outer else "KSTREAM-JOINTHIS"),
        graph.name("KSTREAM-OUTEROTHER" if left_outer else "KSTREAM-JOINOTHER"),
    )
    merge = graph.name("KSTREAM-MERGE", name, "-merge")
    stores = [f"{prefix + suffixes[i] if prefix else generated[i]}-store" for i in (0, 1)]
    size = windows.before_ms + windows.after_ms
    shape = {"retention_ms": size + windows.grace_ms, "window_size_ms": size, "duplicates": True}
    shared = []
    if left_outer:
        named = f"{prefix}-{'outer' if right_outer else 'left'}-shared-join"
        base = named if prefix else f"KSTREAM-OUTERSHARED-{generated[0][-10:]}"
        spec = internal_store(f"{base}-store", options, kind="buffer", key=BYTES, value=BYTES)
        shared = graph.add_store(spec)
        graph.keep_null_keys(left.node, right.node)
    join = joins.StreamJoin(
        joiner, windows, (stores[0], stores[1]), outer, next(iter(shared), None)
    )
    kept = []
    for flow, node, store in zip((left, right), windowed, stores, strict=True):
        spec = internal_store(
            store, options, kind="window", key=left.key, value=flow.value, **shape
        )
        remembered = flow.then(node, joins.remember(store), graph.add_store(spec))
        kept.append(remembered.needing_every_update().meaning("join", (joiner, outer), windows))
    sides = [
        kept[i].then(
            name + suffixes[i] if name else generated[i],
            partial(join.side, i),
            [stores[1 - i], *shared],
        )
        for i in (0, 1)
    ]
    for side in sides:
        side.processor.holds, side.processor.order = left_outer, "updates"
    merged = graph.add(merge, pass_through, [side.node for side in sides])
    return replace(left, node=merged, sources=sources)


def with_table(
    stream: Flow, other: Flow, table: Table, left: bool, joiner: joins.Joiner, options: Joined
) -> Flow:
    """Add a stream-table join. Each record is looked up immediately, or after a grace period."""
    graph = stream.graph
    stream = stream.by_key(options.get("name") or stream.node.name)
    sources = graph.copartition(stream, other)
    name = graph.name("KSTREAM-LEFTJOIN" if left else "KSTREAM-JOIN", options.get("name"))
    stores, buffer = table.lookup_stores(), None
    # A lookup must see all earlier updates of the table, so no upstream cache may delay them.
    for node in (other.node, *ancestors([other.node])):
        if isinstance(node, ProcessorNode) and node.fills_table and set(node.stores) & set(stores):
            node.needs_every_update = True
    if "grace" in options:
        if not table.versioned:
            raise TopologyError(
                "grace= needs a versioned table. Give the table history_retention=."
            )
        store = options.get("store", f"{name}-Buffer")
        buffer = joins.GraceBuffer(
            store, millis("grace", options["grace"]), stream.key, stream.value
        )
        stores += graph.add_store(
            internal_store(store, options, kind="buffer", key=BYTES, value=BYTES)
        )
    if left:
        graph.keep_null_keys(stream.node)
    joined = stream.then(name, joins.join_table(table, joiner, left, buffer), stores)
    joined.processor.looks_up = other.node
    joined.processor.holds = buffer is not None
    return replace(joined.needing_every_update().meaning("", (joiner, left)), sources=sources)


def with_global_table(
    stream: Flow,
    store: str,
    on: Callable[[Any, Any], Any] | None,
    left: bool,
    joiner: joins.Joiner,
    options: Joined,
) -> Flow:
    """Add a join with a global table. Every instance has all rows, so nothing is repartitioned."""
    if left:
        stream.graph.keep_null_keys(stream.node)
    operator = joins.join_global(store, on or (lambda key, _value: key), joiner, left)
    name = stream.graph.name("KSTREAM-LEFTJOIN", options.get("name"))
    return stream.then(name, operator).meaning("", (on, joiner, left))
