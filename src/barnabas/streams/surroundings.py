"""Runs users' steps outside the event loop's view, and in OpenTelemetry spans.

A plain step runs on the thread of the worker's event loop, because another thread would cost a
switch for each slice of records. Django's ORM and `asyncio.run` refuse to work where they see a
running loop. So the loop can be hidden while plain steps run. The setting `steps.event.loop` decides
whether it is (`loop_use.py`), in the test driver too.

A record's spans continue the trace in its headers, and its results carry that trace on.
"""

import asyncio
import re
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from typing import Any, Final

from barnabas.client.tracing import attributes, error_type, tracer
from barnabas.context_variables import run_isolated
from barnabas.streams.topology.engine.surroundings import Surroundings
from barnabas.streams.topology.engine.task import Task
from barnabas.streams.topology.functions import Function
from barnabas.streams.topology.graph import Node, ProcessorNode, SinkNode, SourceNode, Step
from barnabas.streams.topology.rows import offset_of
from barnabas.telemetry import TRACING, Observed, message_of

_carrier: Final = ContextVar[dict[str, str] | None]("barnabas_trace_headers", default=None)
"""The headers from which the current trace context was taken."""
_MISSES_LOOP: Final = re.compile("no (running|current) (event )?loop|not in async context")
_REFUSES_LOOP: Final = re.compile(
    "from a running event loop|loop is (already )?running|an async (context|event loop)"
)
_MAX_CAUSES: Final = 8


@contextmanager
def _showing(shown: asyncio.AbstractEventLoop | None) -> Iterator[None]:
    loop = asyncio._get_running_loop()
    task = asyncio.current_task() if loop else None
    if task is not None:
        asyncio._leave_task(task.get_loop(), task)
    asyncio._set_running_loop(shown)
    try:
        yield
    finally:
        asyncio._set_running_loop(loop)
        if task is not None:
            asyncio._enter_task(task.get_loop(), task)


class HostSurroundings(Surroundings):
    """The surroundings on a real machine. Tracing is on if the program has set it up by now.

    `loop` is the event loop that plain functions see if their thread runs none. None hides any loop.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop | None) -> None:
        self._loop = loop
        self._tracer = tracer()

    def blocking(self) -> AbstractContextManager[object]:
        """Return the context in which plain functions run."""
        is_right = (self._loop is None) == (asyncio._get_running_loop() is None)
        return nullcontext() if is_right else _showing(self._loop)

    def advice(self, error: BaseException, /) -> str:
        """Return advice to change `steps.event.loop` if that may avoid the error, or ""."""
        symptom, other = (_REFUSES_LOOP, "hidden") if self._loop else (_MISSES_LOOP, "visible")
        cause: BaseException | None = error
        for _ in range(_MAX_CAUSES):
            if cause is None:
                break
            if symptom.search(message_of(cause)):
                return (
                    f" If a plain function has raised this, set steps.event.loop={other}. That "
                    "applies to all plain functions, while an `async def` always sees the loop."
                )
            cause = cause.__cause__ or cause.__context__
        return ""

    def span(self, name: str, /) -> AbstractContextManager[object]:
        """Return the span for a batch, a punctuator or a timer."""
        return nullcontext() if self._tracer is None else Observed(TRACING, self._span(name))

    @contextmanager
    def _span(self, name: str, **options: Any) -> Iterator[None]:
        assert self._tracer is not None
        with self._tracer.start_as_current_span(name, **options) as span:
            try:
                yield
            except Exception as error:
                span.set_attribute("error.type", error_type(error))
                raise

    def traced(self, step: Step, node: Node, task: Task, /) -> Step:
        """Return a node's step, with a span for each record. Nodes that only route get none."""
        if self._tracer is None:
            return step
        if isinstance(node, SinkNode):
            return step if node.tickets == "returns" else _in_trace(_carrying(step, task), task)
        if node.name in task.deferred:
            return _in_trace(step, task)
        if isinstance(node, ProcessorNode) and not (node.meaning.role or node.is_user_processor):
            return step

        def in_span(key: Any, value: Any, time: int) -> None:
            with self._receiving(task) if isinstance(node, SourceNode) else self.span(node.name):
                step(key, value, time)

        return _in_trace(in_span, task)

    def traced_call(self, call: Function, name: str, /) -> Function:
        """Return an async step's function, with a span for each call."""

        async def in_span(key: Any, value: Any) -> Any:
            with self.span(name):
                return await call(key, value)

        return call if self._tracer is None else in_span

    def _receiving(self, task: Task) -> AbstractContextManager[object]:
        from opentelemetry.trace import SpanKind

        more = {
            "messaging.destination.partition.id": str(task.partition),
            "messaging.kafka.offset": offset_of(task.row),
            "messaging.consumer.group.name": task.application_id,
        }
        about = attributes("process", str(task.topic), more)
        span = self._span(f"process {task.topic}", kind=SpanKind.CONSUMER, attributes=about)
        return Observed(TRACING, span)


def _in_trace(step: Step, task: Task) -> Step:
    """Run a step in the trace of its own record, which a store may have held back."""
    from opentelemetry import context, propagate

    fields: set[str] = set()
    with TRACING:
        fields = propagate.get_global_textmap().fields

    def switch(carrier: dict[str, str], key: Any, value: Any, time: int) -> None:
        _carrier.set(carrier)
        with TRACING:
            context.attach(propagate.extract(carrier, context.Context()))
        step(key, value, time)

    def in_trace(key: Any, value: Any, time: int) -> None:
        carrier = {name: v.decode("latin-1") for name, v in task.headers if v and name in fields}
        if (current := _carrier.get()) is None or carrier not in (current, {}):
            run_isolated(switch, carrier, key, value, time)
        else:
            step(key, value, time)

    return in_trace


def _carrying(write: Step, task: Task) -> Step:
    """Wrap a sink's step, to put the current trace context in each record's headers."""
    from opentelemetry import propagate

    def step(key: Any, value: Any, time: int) -> None:
        before = task.headers
        with TRACING:
            carrier: dict[str, str] = {}
            propagate.inject(carrier)
            kept = (header for header in before if header[0] not in carrier)
            task.headers = (*kept, *((name, text.encode()) for name, text in carrier.items()))
        try:
            write(key, value, time)
        finally:
            task.headers = before

    return step
