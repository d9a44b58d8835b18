"""A topology as text, in Java's layout, and as a Mermaid flowchart."""

import re
from collections.abc import Iterator, Sequence

from barnabas.streams.topology.graph import Node, ProcessorNode, SinkNode, SourceNode


class Description:
    """The result of `Topology.describe`: the nodes in `groups`, one for each sub-topology.

    Example:
        print(builder.build().describe().mermaid())
    """

    def __init__(self, groups: Sequence[Sequence[Node]]) -> None:
        self._groups = groups

    def __str__(self) -> str:
        lines = ["Topologies:"]
        for number, nodes in enumerate(self._groups):
            suffix = " for global store (will not generate tasks)" if _is_global(nodes) else ""
            lines.append(f"{'  ' if number else '   '}Sub-topology: {number}{suffix}")
            for node in nodes:
                lines += _text(node)
            lines.append("")
        return "\n".join(lines)

    __repr__ = __str__

    def mermaid(self) -> str:
        """A flowchart: topics are parallelograms, stores are cylinders."""
        ids: dict[tuple[str, str], str] = {}
        lines, edges = ["flowchart TD"], []

        def vertex(kind: str, name: str) -> str:
            return ids.setdefault((kind, name), f"{kind}{len(ids)}")

        for number, nodes in enumerate(self._groups):
            title = f"Sub-topology {number}" + " (global)" * _is_global(nodes)
            lines.append(f'  subgraph sub{number}["{title}"]')
            for node in nodes:
                me = vertex("node", node.name)
                lines.append(f'    {me}["{_escaped(node.name)}"]')
                arrow = "-- late -->" if isinstance(node, ProcessorNode) and node.late else "-->"
                edges += [f"{vertex('node', parent.name)} {arrow} {me}" for parent in node.parents]
                if isinstance(node, SourceNode):
                    edges += [f"{vertex('topic', _topic(t))} --> {me}" for t in node.topics]
                elif isinstance(node, SinkNode):
                    edges.append(f"{me} --> {vertex('topic', _topic(node.topic))}")
                elif isinstance(node, ProcessorNode):
                    edges += [f"{me} -.- {vertex('store', store)}" for store in node.stores]
            lines.append("  end")
        shapes = {"topic": '[/"{}"/]', "store": '[("{}")]'}
        for (kind, name), id_ in ids.items():
            if kind in shapes:
                lines.append(f"  {id_}{shapes[kind].format(_escaped(name))}")
        return "\n".join([*lines, *(f"  {edge}" for edge in edges)]) + "\n"


def _is_global(nodes: Sequence[Node]) -> bool:
    return any(isinstance(node, SourceNode) and node.is_global for node in nodes)


def _topic(topic: object) -> str:
    if isinstance(topic, re.Pattern):
        return str(topic.pattern)
    return topic if isinstance(topic, str) else getattr(topic, "__qualname__", "function")


def _escaped(text: str) -> str:
    return re.sub(r"[^\w .-]", lambda match: f"#{ord(match[0])};", text)


def _text(node: Node) -> Iterator[str]:
    if isinstance(node, SourceNode):
        topics = ", ".join(sorted(map(_topic, node.topics)))
        shown = topics if isinstance(node.topics[0], re.Pattern) else f"[{topics}]"
        yield f"    Source: {node.name} (topics: {shown})"
    elif isinstance(node, ProcessorNode):
        yield f"    Processor: {node.name} (stores: [{', '.join(node.stores)}])"
    elif isinstance(node, SinkNode):
        label = "extractor class" if callable(node.topic) else "topic"
        yield f"    Sink: {node.name} ({label}: {_topic(node.topic)})"
    if not isinstance(node, SinkNode):
        yield f"      --> {', '.join(child.name for child in node.children) or 'none'}"
    if node.parents:
        yield f"      <-- {', '.join(parent.name for parent in node.parents)}"
