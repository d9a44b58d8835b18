"""Creates an OpenTelemetry span for each call of a `process` handler."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import wraps
from typing import TYPE_CHECKING, Any

from barnabas.client.consumer.records import Event
from barnabas.client.handlers import runs_on_loop
from barnabas.client.processing.runners import Handler
from barnabas.client.tracing import attributes, baggage_of, created_in, error_type, tracer
from barnabas.telemetry import TRACING, Observed

if TYPE_CHECKING:
    from opentelemetry.trace import Tracer


def traced(handler: Handler, group_id: str | None) -> Handler:
    """Wrap the handler in a span per call, linked to the producer's span.

    If tracing is off, the handler is returned unchanged.
    """
    if (active := tracer()) is None:
        return handler
    if runs_on_loop(handler):

        @wraps(handler, updated=())
        async def later(event: Event) -> Any:
            with Observed(TRACING, _processing(active, event, group_id)):
                return await handler(event)

        return later

    @wraps(handler, updated=())
    def now(event: Event) -> Any:
        with Observed(TRACING, _processing(active, event, group_id)):
            return handler(event)

    return now


@contextmanager
def _processing(tracer: Tracer, event: Event, group_id: str | None) -> Iterator[None]:
    from opentelemetry import context
    from opentelemetry.trace import Link, SpanKind

    sent = created_in(event.headers)
    more = {
        "messaging.destination.partition.id": str(event.partition),
        "messaging.kafka.offset": event.offset,
        "messaging.consumer.group.name": group_id,
    }
    if (baggage := baggage_of(event.headers)) is not None:
        context.attach(baggage)  # it ends with the call, which has a context of its own
    with tracer.start_as_current_span(
        f"process {event.topic}",
        kind=SpanKind.CONSUMER,
        attributes=attributes("process", event.topic, more),
        links=() if sent is None else [Link(sent)],
    ) as span:
        try:
            yield
        except BaseException as error:
            span.set_attribute("error.type", error_type(error))
            raise
