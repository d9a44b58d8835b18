"""OpenTelemetry spans for the records that a producer sends."""

import inspect
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import wraps
from typing import TYPE_CHECKING, Any

from barnabas.client.producer.deliveries import Delivery, RecordMetadata
from barnabas.client.producer.validation import GivenHeaders, checked_headers
from barnabas.client.tracing import attributes, carried, created_in, error_type, tracer
from barnabas.records.kernels.arguments import as_headers
from barnabas.records.record import Headers
from barnabas.telemetry import TRACING, message_of

if TYPE_CHECKING:
    from opentelemetry.trace import Span, Tracer


def traced(
    send: Callable[..., Delivery], send_many: Callable[..., Any], client_id: str
) -> dict[str, Callable[..., Any]]:
    """Wrap `send` and `send_many` in spans. Returns them by name, or {} if tracing is off."""
    if (active := tracer()) is None:
        return {}
    traces = _Traces(active, client_id)
    many = traces.many_later if inspect.iscoroutinefunction(send_many) else traces.many
    return {"send": traces.one(send), "send_many": many(send_many)}


class _Traces:
    """Creates the spans of one producer."""

    def __init__(self, tracer: Tracer, client_id: str) -> None:
        self._tracer = tracer
        self._client_id = client_id

    def _start(self, topic: str, count: int | None = None) -> Span:
        from opentelemetry.trace import INVALID_SPAN, SpanKind

        more = {"messaging.client.id": self._client_id, "messaging.batch.message_count": count}
        about = attributes("send", topic, more)
        with TRACING:
            return self._tracer.start_span(
                f"send {topic}", kind=SpanKind.PRODUCER, attributes=about
            )
        return INVALID_SPAN

    def one(self, send: Callable[..., Delivery]) -> Callable[..., Delivery]:
        """Wrap `send`. The span lasts until the record is delivered or fails."""

        @wraps(send)
        def with_span(
            topic: str,
            value: Any,
            *,
            headers: GivenHeaders = (),
            **options: Any,
        ) -> Delivery:
            given = as_headers(headers or ())
            span = self._start(topic)
            try:
                (marked,) = _marked(span, [given])
                delivery = send(topic, value, headers=marked, **options)
            except BaseException as error:
                _failed(span, error)
                raise
            with TRACING:
                if span.is_recording():
                    delivery.watch(lambda known: _end_span(span, known), heard=False)
            return delivery

        return with_span

    def many(self, send_many: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap a blocking `send_many`. One span covers the call, until all records are buffered."""

        @wraps(send_many)
        def with_span(topic: str, values: Sequence[Any], **options: Any) -> Any:
            with self._sending(topic, len(values), options):
                return send_many(topic, values, **options)

        return with_span

    def many_later(self, send_many: Callable[..., Awaitable[Any]]) -> Callable[..., Any]:
        """Wrap the asyncio `send_many`, with one span for the call as in `many`."""

        @wraps(send_many)
        async def with_span(topic: str, values: Sequence[Any], **options: Any) -> Any:
            with self._sending(topic, len(values), options):
                return await send_many(topic, values, **options)

        return with_span

    @contextmanager
    def _sending(self, topic: str, count: int, options: dict[str, Any]) -> Iterator[None]:
        span = self._start(topic, count)
        try:
            given = options.get("headers")
            options["headers"] = _marked(
                span, [()] * count if given is None else checked_headers(given)
            )
            yield
        except BaseException as error:
            _failed(span, error)
            raise
        with TRACING:
            span.end()


def _marked(span: Span, rows: list[Headers]) -> list[Headers]:
    """Add the span's trace context to the headers of each record.

    A record whose headers already carry a trace context keeps it, and the span is linked to that
    context.
    """
    with TRACING:
        own, marked = carried(span), []
        for headers in rows:
            if (created := created_in(headers)) is None:
                marked.append((*headers, *own))
            else:
                span.add_link(created)
                marked.append(headers)
        return marked
    return rows


@TRACING
def _end_span(span: Span, delivery: Delivery) -> None:
    outcome = delivery.outcome()
    if isinstance(outcome, RecordMetadata):
        span.set_attribute("messaging.destination.partition.id", str(outcome.partition))
        if outcome.offset >= 0:
            span.set_attribute("messaging.kafka.offset", outcome.offset)
        span.end()
    else:
        _failed(span, outcome)


@TRACING
def _failed(span: Span, error: BaseException) -> None:
    from opentelemetry.trace import Status, StatusCode

    span.set_attribute("error.type", error_type(error))
    span.set_status(Status(StatusCode.ERROR, message_of(error)))
    span.end()
