"""What the runtime puts around users' code. `barnabas.streams.surroundings` implements it."""

from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING

from barnabas.streams.topology.functions import Function

if TYPE_CHECKING:
    from barnabas.streams.topology.engine.task import Task
    from barnabas.streams.topology.graph import Node, Step


class Surroundings:
    """The default, which adds nothing."""

    def blocking(self) -> AbstractContextManager[object]:
        """Return the context in which plain functions run."""
        return nullcontext()

    def advice(self, _error: BaseException, /) -> str:
        """Return text to append to an error that these surroundings may have caused, or ""."""
        return ""

    def span(self, _name: str, /) -> AbstractContextManager[object]:
        """Return the span for a batch, a punctuator or a timer."""
        return nullcontext()

    def traced(self, step: Step, _node: Node, _task: Task, /) -> Step:
        """Return a node's step, with a span for each record."""
        return step

    def traced_call(self, call: Function, _name: str, /) -> Function:
        """Return an async step's function, with a span for each call."""
        return call
