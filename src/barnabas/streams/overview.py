"""An application's topology and task counters as plain values, for the console."""

import re
from functools import partial
from pathlib import PurePath
from types import FunctionType
from typing import Any

from barnabas.streams.deployment.source_hash import unwrapped
from barnabas.streams.status import ProcessStatus
from barnabas.streams.topology.graph import Node, ProcessorNode, SinkNode, SourceNode
from barnabas.streams.topology.plan import SubTopology, TopologyPlan


def overview(plan: TopologyPlan, statuses: list[ProcessStatus]) -> dict[str, Any]:
    """Return the response body of `GET /topology`."""
    return {
        "application_id": plan.application_id,
        "states": [status.state.name for status in statuses],
        "subtopologies": [
            {
                "id": sub.id,
                "global": sub.id in plan.global_subtopologies,
                "nodes": [_node(plan, sub, node) for node in sub.nodes],
            }
            for sub in (*plan.subtopologies.values(), *plan.global_subtopologies.values())
        ],
        "tasks": [
            {"id": task.id, "state": task.state, "lag": sum(task.lag.values()), **task.counters}
            for status in statuses
            for task in status.tasks
        ],
    }


def _node(plan: TopologyPlan, sub: SubTopology, node: Node) -> dict[str, Any]:
    kind, topics, (step, functions) = "processor", [], node.call
    if isinstance(node, SourceNode):
        found = [each.topic for each in sub.sources if each.node == node.name]
        kind, topics = "source", [t.pattern if isinstance(t, re.Pattern) else t for t in found]
    elif isinstance(node, SinkNode):
        prefix = f"{plan.application_id}-" if node.internal else ""
        kind, topics = "sink", [prefix + node.topic] if isinstance(node.topic, str) else []
    elif isinstance(node, ProcessorNode) and (node.meaning.role or node.stores):
        functions += (node.meaning.function,)
    elif any(isinstance(n, SinkNode) and n.internal and n.call == node.call for n in node.children):
        step, functions = "repartition", ()
    return {
        "name": node.name,
        "kind": kind,
        "parents": [parent.name for parent in node.parents],
        "topics": topics,
        "stores": list(node.stores) if isinstance(node, ProcessorNode) else [],
        "step": step,
        "functions": list(dict.fromkeys(map(_name, filter(callable, unwrapped(functions))))),
    }


def _name(function: object) -> str:
    """Return a function's name. A lambda has none, so it is named by its place in the program."""
    if isinstance(function, partial):
        return _name(function.func)
    if isinstance(function, FunctionType) and function.__name__ == "<lambda>":
        code = function.__code__
        return f"lambda at {PurePath(code.co_filename).name}:{code.co_firstlineno}"
    return str(getattr(function, "__name__", type(function).__name__))
