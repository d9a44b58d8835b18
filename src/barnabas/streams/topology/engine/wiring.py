"""Composes a sub-topology's nodes into nested functions, with one entry point per source.

Each node becomes a *step*: a closure that takes a key, a value and a timestamp, and directly calls
the steps of its children. Nodes are therefore built children first. The graph is not consulted
while records flow. `guard` wraps the steps only if the processing handler may skip a record.
"""

import struct
from asyncio import CancelledError
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from barnabas.serialization.base import Context, Part, SerializationError, frozen
from barnabas.streams.topology.batches import Route, Turn
from barnabas.streams.topology.engine.outlets import Outlet
from barnabas.streams.topology.engine.task import Task, Wiring
from barnabas.streams.topology.engine.tickets import numbering, ticket_of
from barnabas.streams.topology.errors import as_failure
from barnabas.streams.topology.functions import finished
from barnabas.streams.topology.graph import Node, ProcessorNode, SinkNode, Step
from barnabas.streams.topology.names import check_name
from barnabas.streams.topology.serdes import WindowedSerde, bind
from barnabas.telemetry import message_of


def wire(nodes: Sequence[Node], task: Task, outlets: Mapping[str, Outlet]) -> dict[str, Step]:
    """Build each node's step, and return them by name. `nodes` has parents before children."""
    guarded, racing = task.survives_errors, _racing_sinks(nodes)
    steps: dict[str, Step] = {}
    for node in reversed(nodes):
        late = [c for c in node.children if isinstance(c, ProcessorNode) and c.late]
        children = [child for child in node.children if child not in late]
        step = _fan_out([steps[child.name] for child in children])
        if isinstance(node, SinkNode):
            step = _sink(node, task)
            if node in racing:
                step = _noting_turns(step, task, str(node.topic))
            if node.tickets == "issues":
                step = numbering(step, task, task.timing.topic(node))
            if node.internal:
                step = outlets[task.timing.topic(node)].placing(step)
        elif isinstance(node, ProcessorNode):
            by_name = {child.name: steps[child.name] for child in children}
            side = _fan_out([steps[child.name] for child in late]) if late else None
            step = node.operator(Wiring(task, node, step, by_name, side))
        step = task.surroundings.traced(step, node, task)
        steps[node.name] = guard(step, node.name, task) if guarded and node.parents else step
    return steps


def discard(_key: Any, _value: Any, _timestamp: int) -> None:
    """The `forward` of a node without children."""


def _fan_out(steps: list[Step]) -> Step:
    if len(steps) <= 1:
        return steps[0] if steps else discard

    def step(key: Any, value: Any, timestamp: int) -> None:
        for child in steps:
            child(key, value, timestamp)

    return step


def guard(inner: Step, name: str, task: Task) -> Step:
    """Wrap a step, so that its errors go to the processing handler under the node's `name`."""

    def step(key: Any, value: Any, timestamp: int) -> None:
        try:
            inner(key, value, timestamp)
        except (Exception, CancelledError) as error:
            task.failed("processing", name, as_failure(error))

    return step


def _racing_sinks(nodes: Sequence[Node]) -> set[Node]:
    """Return the sinks that share a topic, if one's records could overtake another's."""
    if not any(isinstance(node, ProcessorNode) and node.defers for node in nodes):
        return set()
    sinks = (node for node in nodes if isinstance(node, SinkNode) and not node.internal)
    topics = {sink: sink.topic for sink in sinks if isinstance(sink.topic, str)}
    counts = Counter(topics.values())
    return {sink for sink, topic in topics.items() if counts[topic] > 1}


def _noting_turns(write: Step, task: Task, topic: str) -> Step:
    """Wrap a sink's step, so that `OutputBatch.take` can put its records in their places."""
    output, path = task.output(topic), list[tuple[Turn, int]]()
    output.paths.append(path)

    def step(key: Any, value: Any, timestamp: int) -> None:
        index = len(output)
        write(key, value, timestamp)
        if len(output) > index:
            path.append(((*task.turn, next(task.turns)), index))

    return step


def _sink(node: SinkNode, task: Task) -> Step:
    choose = node.topic
    if isinstance(choose, str):
        return _writer(node, task, f"{task.application_id}-{choose}" if node.internal else choose)
    writers: dict[str, Step] = {}

    def step(key: Any, value: Any, timestamp: int) -> None:
        topic = finished("A sink's function", choose(key, value))
        if topic not in writers:
            try:
                check_name("The topic that a sink's function returns", topic)
            except Exception as error:
                # This record is at fault, so raise an error that the handler may skip.
                raise ValueError(str(error)) from None
            writers[topic] = _writer(node, task, topic)
        writers[topic](key, value, timestamp)

    return step


def _encoder(node: SinkNode, task: Task, topic: str, part: Part) -> Callable[[Any], bytes]:
    serde = node.key if part == "key" else node.value
    codec = bind(serde, task.config, topic, part, output=not node.internal)
    if codec.serde is None:
        return codec.encode
    serialize, plain = codec.serde.serialize, Context(topic, part)
    return lambda value: frozen(
        serialize(value, Context(topic, part, task.headers) if task.headers else plain)
    )


def _route_back(task: Task) -> Callable[[str, Any, Any], Route]:
    def route(_topic: str, _key: Any, _value: Any) -> Route:
        ticket = ticket_of(task.headers)
        return (task.partition if ticket is None else ticket.partition).__mod__

    return route


def _writer(node: SinkNode, task: Task, topic: str) -> Step:
    encode_key = _encoder(node, task, topic, "key")
    encode_value = _encoder(node, task, topic, "value")
    output = task.output(topic)
    route = _route_back(task) if node.tickets == "returns" else node.route
    keys, values, timestamps, headers = (
        output.keys,
        output.values,
        output.timestamps,
        output.headers,
    )
    window_bytes = node.key.suffix_bytes if isinstance(node.key, WindowedSerde) else 0

    def step(key: Any, value: Any, timestamp: int) -> None:
        part = "key"
        try:
            raw_key = None if key is None else encode_key(key)
            part = "value"
            raw_value = None if value is None else encode_value(value)
        except Exception as error:
            misfit = _serde_mismatch(
                error, part, finished("A step", key), finished("A step", value), topic
            )
            advice = f"Serdes are inherited from upstream; pass {part}= where the type changes."
            task.failed("production", node.name, misfit or error, advice=advice if misfit else None)
            return
        if route is not None:
            output.routes[len(keys)] = route(topic, key, value)
        elif window_bytes and raw_key is not None:
            output.routes[len(keys)] = raw_key[:-window_bytes]
        keys.append(raw_key)
        values.append(raw_value)
        timestamps.append(timestamp)
        headers.append(task.headers)

    return step


def _serde_mismatch(
    error: Exception, part: str, key: Any, value: Any, topic: str
) -> Exception | None:
    """Return a clearer error if the serde seems not to fit the value's type, otherwise None."""
    if not isinstance(error, TypeError | AttributeError | SerializationError | struct.error):
        return None
    kind = type(key if part == "key" else value).__name__
    wrapped = SerializationError(
        f"The {part} serde for topic {topic!r} cannot write this {kind} ({message_of(error)})"
    )
    wrapped.__cause__ = error
    return wrapped
