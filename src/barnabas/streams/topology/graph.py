"""The nodes of a topology."""

import inspect
import re
import sys
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, TypeAlias

from barnabas.streams.topology.batches import Route
from barnabas.streams.topology.config import TimestampExtractor

if TYPE_CHECKING:
    from barnabas.streams.topology.engine.task import Wiring

Step: TypeAlias = Callable[[Any, Any, int], object]
"""The function that a node runs for each record. It takes the key, value and timestamp.

Downstream of a table's node, the value is a tuple with the row's new and old values (`Change` in
`rows.py`).
"""

Operator: TypeAlias = Callable[["Wiring"], Step]
"""Makes a node's step for one task."""

Partitioner: TypeAlias = Callable[[str, Any, Any, int], int | Iterable[int] | None]
"""Maps (topic, key, value, partition count) to a partition, several, or None for the default."""

RESEQUENCE: Final = "resequence"
"""The role of the step that restores the records' order after `drop_duplicates`."""


class Meaning(NamedTuple):
    """What a step computes. A new deployment uses this to recognise the step's old state."""

    role: str = ""
    """The kind of step, such as "filter" or "count"."""
    function: object = None
    """The user's function, or a tuple of functions and parameters."""
    windows: object = None


class Call(NamedTuple):
    """The program's call that added a node. It is only shown, and never stored or compared."""

    method: str
    functions: tuple[object, ...]


def _running_call() -> Call:
    """Return the outermost call into this package that led here, such as `group_by`."""
    frame, package = sys._getframe(), __name__.rpartition(".")[0]
    while frame.f_back and str(frame.f_back.f_globals.get("__name__")).startswith(package):
        frame = frame.f_back
    names, _, _, values = inspect.getargvalues(frame)
    return Call(frame.f_code.co_name, tuple(filter(callable, map(values.get, names))))


@dataclass(eq=False, kw_only=True)
class Node:
    """A node of the topology. Its children receive each record in the order they were added."""

    name: str
    parents: list[Node] = field(default_factory=list, repr=False)
    children: list[Node] = field(default_factory=list, repr=False)
    call: Call = field(default_factory=_running_call, repr=False)
    code: str = field(default="", repr=False)
    """The hash of the node's functions.

    It is computed only once, because the functions' variables change as they run.
    """
    fields: frozenset[str] = field(default=frozenset(), repr=False)
    """The fields of the classes that those functions use. It is computed together with `code`."""


@dataclass(eq=False, kw_only=True)
class SourceNode(Node):
    """A node that reads topics."""

    topics: tuple[str | re.Pattern[str], ...]
    key: Any = None
    value: Any = None
    timestamp_extractor: TimestampExtractor | None = None
    offset_reset: str | None = None
    writer: SinkNode | None = None
    """The sink that writes this source's topic, if that is a repartition topic."""
    is_global: bool = False
    is_table: bool = False


@dataclass(eq=False, kw_only=True)
class ProcessorNode(Node):
    """A node that runs an operator."""

    operator: Operator
    meaning: Meaning = field(default=Meaning(), repr=False)
    stores: list[str] = field(default_factory=list)
    late: bool = False
    """Whether it receives its parents' late records instead of their results."""
    needs_every_update: bool = False
    """Whether the node's results would change if an upstream cache merged or delayed updates."""
    emits_final_results: bool = False
    """Whether the node emits only final results, so that upstream caches may merge updates."""
    fills_table: bool = False
    is_user_processor: bool = False
    looks_up: Node | None = field(default=None, repr=False)
    """For a stream-table join, the node of the table that it looks up."""
    maps_batches: bool = False
    holds: bool = False
    """Whether the node delays its results until event time has advanced, as `suppress` does."""
    order: Literal["nothing", "updates", "results"] = "nothing"
    """What depends on the order in which the node gets its records.

    "results" means its final results. "updates" means only the intermediate updates that it emits.
    """

    @property
    def defers(self) -> bool:
        """Whether the node forwards its results only at the end of a chunk of records."""
        return self.maps_batches or getattr(self.operator, "is_async", False)


@dataclass(eq=False, kw_only=True)
class SinkNode(Node):
    """A node that writes to a topic."""

    topic: str | Callable[[Any, Any], str]
    key: Any = None
    value: Any = None
    route: Callable[[str, Any, Any], Route] | None = None
    internal: bool = False
    partitions: int | None = None
    keeps_null_keys: bool = True
    subtracts: bool = False
    """Whether its records subtract old rows from a table's groups, and so must not be repeated."""
    tickets: Literal["none", "issues", "returns"] = "none"
    """Whether it numbers its records, or sends them back to the partition that numbered them."""


def ancestors(nodes: Iterable[Node], stop: Callable[[Node], bool] = lambda _: False) -> set[Node]:
    """Return the nodes upstream of `nodes`, following repartition topics too.

    The search neither includes nor passes a node for which `stop` is true.
    """
    found: set[Node] = set()
    pending = list(nodes)
    while pending:
        node = pending.pop()
        writers = [node.writer] if isinstance(node, SourceNode) and node.writer else []
        new = [each for each in (*node.parents, *writers) if each not in found and not stop(each)]
        found.update(new)
        pending += new
    return found


def descendants(node: Node) -> set[Node]:
    """Return the nodes downstream of `node` in the same sub-topology."""
    found: set[Node] = set()
    pending = [node]
    while pending:
        new = set(pending.pop().children) - found
        found |= new
        pending += new
    return found


def route_by(partitioner: Partitioner | None) -> Callable[[str, Any, Any], Route] | None:
    """Convert a user's partitioner into a sink's `route` function."""
    if partitioner is None:
        return None
    return lambda topic, key, value: lambda count: partitioner(topic, key, value, count)
