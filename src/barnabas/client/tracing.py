"""The tracing code that the producer and the record handlers share.

Spans follow OpenTelemetry's conventions for messaging
(https://opentelemetry.io/docs/specs/semconv/messaging/).

Tracing is on only if the program sets up OpenTelemetry before it creates the client. Otherwise
OpenTelemetry is not imported, and the client's methods are not wrapped.
"""

import sys
from typing import TYPE_CHECKING, Any, Final

from barnabas import __version__
from barnabas.records.record import Headers
from barnabas.telemetry import TRACING
from barnabas.wire.errors import KafkaError

if TYPE_CHECKING:
    from opentelemetry.context import Context
    from opentelemetry.trace import Span, SpanContext, Tracer

_API: Final = "opentelemetry.trace"
_PROVIDERS: Final = {
    _API: "get_tracer_provider",
    "opentelemetry._logs": "get_logger_provider",
    "opentelemetry.metrics": "get_meter_provider",
}


@TRACING
def tracer() -> Tracer | None:
    """The tracer, or None if tracing is off."""
    if _API not in sys.modules:  # tracing can't be set up without importing this module
        return None
    from opentelemetry import trace

    found = trace.get_tracer("barnabas", __version__)
    return None if isinstance(found, trace.ProxyTracer | trace.NoOpTracer) else found


def flush_telemetry() -> None:
    """Export what OpenTelemetry has queued, in a process that will not run its `atexit` functions."""
    for module, getter in _PROVIDERS.items():
        with TRACING:
            provider = getattr(sys.modules[module], getter)() if module in sys.modules else None
            if flush := getattr(provider, "force_flush", None):
                flush()


def attributes(operation: str, topic: str, more: dict[str, Any]) -> dict[str, Any]:
    """Return the attributes that every span has, plus those in `more` that are not None."""
    known = {
        "messaging.system": "kafka",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": topic,
        **more,
    }
    return {name: value for name, value in known.items() if value is not None}


def error_type(error: BaseException) -> str:
    """Return the `error.type` attribute: the name of Kafka's error code, or the exception's class."""
    return error.code.name if isinstance(error, KafkaError) else type(error).__qualname__


def carried(span: Span) -> Headers:
    """Return the headers, such as `traceparent`, that carry the span's context.

    Their format is that of the program's configured propagator.
    """
    from opentelemetry import propagate, trace

    carrier: dict[str, str] = {}
    propagate.inject(carrier, trace.set_span_in_context(span))
    return tuple((name, value.encode()) for name, value in carrier.items())


def baggage_of(headers: Headers) -> Context | None:
    """Return the current context with the baggage of a record's headers, or None if they have none."""
    if not (header := dict(headers).get("baggage")):
        return None
    from opentelemetry import context, propagate

    return propagate.extract({"baggage": header.decode("latin-1")}, context.get_current())


def created_in(headers: Headers) -> SpanContext | None:
    """The context in which a record was created, if its headers carry one."""
    if not headers:
        return None
    from opentelemetry import propagate, trace
    from opentelemetry.context import Context

    fields = propagate.get_global_textmap().fields
    carrier = {
        name: value.decode("latin-1")
        for name, value in headers
        if name in fields and value is not None
    }
    if not carrier:
        return None
    found = trace.get_current_span(propagate.extract(carrier, Context())).get_span_context()
    return found if found.is_valid else None
