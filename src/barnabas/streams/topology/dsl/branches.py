"""`BranchedKStream`: the branches of a stream that is split."""

from collections.abc import Callable
from typing import Any, Generic, TypeVar

from barnabas.streams.topology.dsl import stream as streams
from barnabas.streams.topology.dsl.base import Flow
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.functions import plain
from barnabas.streams.topology.operators.stateless import branch, pass_through

K = TypeVar("K")
V = TypeVar("V")


class BranchedKStream(Generic[K, V]):
    """The result of `KStream.split`. A record that no branch takes is dropped.

    Example:
        branches = orders.split()
        branches.branch(lambda _, order: order["price"] > 100).to("large")
        branches.default_branch().to("small")
    """

    def __init__(self, flow: Flow, name: str | None) -> None:
        self._branches: list[tuple[Callable[..., Any], str]] = []
        self._flow = flow.then(flow.graph.name("KSTREAM-BRANCH", name), branch(self._branches))
        self._complete = False

    def branch(
        self, predicate: Callable[[K, V], object], *, name: str | None = None
    ) -> streams.KStream[K, V]:
        """Add a branch for the records that match `predicate` and no earlier branch.

        Args:
            predicate: Tests `(key, value)`.
            name: The suffix of the node's name.

        Raises:
            TopologyError: The default branch was already added.
        """
        predicate = plain("A branch's predicate", predicate, "key, value")
        return self._add(predicate, name or str(len(self._branches) + 1))

    def default_branch(self, *, name: str | None = None) -> streams.KStream[K, V]:
        """Add a branch for all remaining records. `name` is the suffix of the node's name."""
        stream = self._add(lambda _key, _value: True, name or "0")
        self._complete = True
        return stream

    def _add(self, predicate: Callable[..., Any], suffix: str) -> streams.KStream[K, V]:
        if self._complete:
            raise TopologyError("No record can reach a branch after the default branch.")
        name = self._flow.graph.name("", self._flow.node.name, suffix)
        self._branches.append((predicate, name))
        return streams.KStream(self._flow.then(name, pass_through).meaning("filter", predicate))
