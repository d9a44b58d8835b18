"""OpenTelemetry's spans of the own client, seen with its SDK's exporter in memory."""

import asyncio
import subprocess
import sys
from itertools import islice
from typing import Any

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.sdk.trace.sampling import ALWAYS_OFF
from opentelemetry.trace import SpanContext, SpanKind, StatusCode, TraceFlags

import barnabas
from barnabas import sync
from barnabas.client.consumer.records import Event
from barnabas.client.errors import DeliveryFailed
from tests.support.served import Served


def listen(monkeypatch: pytest.MonkeyPatch, **options: Any) -> InMemorySpanExporter:
    """As if the program had set up OpenTelemetry."""
    provider, exporter = TracerProvider(**options), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)
    return exporter


@pytest.fixture
def spans(monkeypatch: pytest.MonkeyPatch) -> InMemorySpanExporter:
    """All spans that have ended."""
    return listen(monkeypatch)


def told(span: ReadableSpan) -> dict[str, Any]:
    """Its attributes, without the prefix."""
    return {
        name.removeprefix("messaging."): value for name, value in (span.attributes or {}).items()
    }


def written(context: SpanContext) -> bytes:
    return b"00-%032x-%016x-%02x" % (context.trace_id, context.span_id, context.trace_flags)


def traceparent(span: ReadableSpan) -> bytes:
    context = span.get_span_context()
    assert context is not None
    return written(context)


def linked(span: ReadableSpan) -> list[bytes]:
    return [written(link.context) for link in span.links]


def read(node: Served, topic: str, count: int) -> list[Event]:
    with sync.Consumer(
        bootstrap_servers=node.bootstrap_servers, auto_offset_reset="earliest"
    ) as consumer:
        consumer.assign([(topic, 0)])
        return list(islice(consumer, count))


@pytest.mark.parametrize("blocking", [False, True])
def test_a_record_carries_the_span_in_which_it_was_sent(
    node: Served, spans: InMemorySpanExporter, blocking: bool
) -> None:
    topic = f"sent-{blocking}"
    node.create_topic(topic)
    options = {"bootstrap_servers": node.bootstrap_servers, "client_id": "me"}
    given = [("source", b"web")]

    async def send() -> None:
        async with barnabas.Producer(**options) as producer:
            await producer.send(topic, b"x", headers=given)

    tracer = trace.get_tracer("application")
    with tracer.start_as_current_span("order") as order:
        if blocking:
            with sync.Producer(**options) as producer:
                producer.send(topic, b"x", headers=given).result(30)
        else:
            asyncio.run(send())
    sent, outer = spans.get_finished_spans()
    assert (sent.name, sent.kind, outer.name) == (f"send {topic}", SpanKind.PRODUCER, "order")
    assert sent.parent == order.get_span_context()
    assert told(sent) == {
        "system": "kafka",
        "operation.name": "send",
        "operation.type": "send",
        "destination.name": topic,
        "client.id": "me",
        "destination.partition.id": "0",
        "kafka.offset": 0,
    }
    (event,) = read(node, topic, 1)
    assert event.headers == (("source", b"web"), ("traceparent", traceparent(sent)))


@pytest.mark.parametrize("blocking", [False, True])
def test_the_records_of_one_call_share_a_span(
    node: Served, spans: InMemorySpanExporter, blocking: bool
) -> None:
    topic = f"many-{blocking}"
    node.create_topic(topic)
    options = {"bootstrap_servers": node.bootstrap_servers}
    given = [(("n", b"0"),), ()]

    async def send() -> None:
        async with barnabas.Producer(**options) as producer:
            await producer.send_many(topic, [b"0", b"1"], headers=given)
            await producer.send_many(topic, [b"2"])

    if blocking:
        with sync.Producer(**options) as producer:
            producer.send_many(topic, [b"0", b"1"], headers=given)
            producer.send_many(topic, [b"2"])
    else:
        asyncio.run(send())
    first, second = spans.get_finished_spans()
    assert (first.name, told(first)["batch.message_count"]) == (f"send {topic}", 2)
    marks = [("traceparent", traceparent(span)) for span in (first, first, second)]
    assert [event.headers for event in read(node, topic, 3)] == [
        (("n", b"0"), marks[0]),
        (marks[1],),
        (marks[2],),
    ]


def test_a_failed_send_ends_its_span_with_an_error_and_is_still_raised(
    node: Served, spans: InMemorySpanExporter
) -> None:
    node.create_topic("refused", configs={"cleanup.policy": "compact"})  # it wants keys
    options = {"bootstrap_servers": node.bootstrap_servers}
    with pytest.raises(DeliveryFailed), sync.Producer(**options) as producer:
        producer.send("refused", b"x")
    (span,) = spans.get_finished_spans()
    assert span.status.status_code is StatusCode.ERROR
    assert told(span)["error.type"] == "INVALID_RECORD"


@pytest.mark.parametrize("coroutine", [False, True])
def test_a_handlers_span_is_linked_to_the_senders(
    node: Served, spans: InMemorySpanExporter, coroutine: bool
) -> None:
    topic = f"processed-{coroutine}"
    node.create_topic(topic)
    options: dict[str, Any] = {"bootstrap_servers": node.bootstrap_servers}
    with sync.Producer(**options) as producer:
        producer.send(topic, b"x").result(30)
    (sent,) = spans.get_finished_spans()
    spans.clear()

    def work(_event: Event) -> None:
        with trace.get_tracer("application").start_as_current_span("work"):
            consumer.stop_processing()
        raise LookupError("no")

    async def later(event: Event) -> None:
        work(event)

    options |= {"group_id": topic, "auto_offset_reset": "earliest"}
    with sync.Consumer(topic, **options) as consumer, pytest.raises(LookupError):
        consumer.process(later if coroutine else work, retry=barnabas.Retry(attempts=1))
    inner, processed = spans.get_finished_spans()
    assert (processed.name, processed.kind) == (f"process {topic}", SpanKind.CONSUMER)
    assert linked(processed) == [traceparent(sent)]
    assert inner.parent == processed.get_span_context()
    assert processed.status.status_code is StatusCode.ERROR
    about = told(processed)
    assert (about["consumer.group.name"], about["kafka.offset"]) == (topic, 0)
    assert about["error.type"] == "LookupError"


def test_an_unsampled_trace_is_propagated_as_unsampled(
    node: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    exporter = listen(monkeypatch, sampler=ALWAYS_OFF)
    node.create_topic("unsampled")
    with sync.Producer(bootstrap_servers=node.bootstrap_servers) as producer:
        producer.send("unsampled", b"0")
        producer.send_many("unsampled", [b"1"])
    for event in read(node, "unsampled", 2):
        ((name, value),) = event.headers
        assert name == "traceparent"
        assert value is not None
        assert not int(value[-2:], 16) & TraceFlags.SAMPLED
    assert exporter.get_finished_spans() == ()


def test_a_record_keeps_the_context_in_which_it_was_created(
    node: Served, spans: InMemorySpanExporter
) -> None:
    """As one does that is passed on from topic to topic."""
    node.create_topic("passed-on")
    created = ("traceparent", b"00-%032x-%016x-01" % (1, 2))
    with sync.Producer(bootstrap_servers=node.bootstrap_servers) as producer:
        producer.send("passed-on", b"0", headers=[created]).result(30)
        producer.send_many("passed-on", [b"1"], headers=[(created,)])
    assert [event.headers for event in read(node, "passed-on", 2)] == [(created,)] * 2
    assert [linked(span) for span in spans.get_finished_spans()] == [[created[1]]] * 2


def test_without_a_tracer_provider_send_is_not_wrapped(node: Served) -> None:
    """OpenTelemetry is imported here, and nobody has set it up."""
    with sync.Producer(bootstrap_servers=node.bootstrap_servers) as producer:
        assert "send" not in vars(producer)


@pytest.mark.slow
@pytest.mark.processes
def test_nothing_is_imported_for_a_program_without_opentelemetry(node: Served) -> None:
    program = f"""
import sys
from barnabas.sync import Producer
with Producer(bootstrap_servers={node.bootstrap_servers!r}) as producer:
    producer.send("plain", b"x").result(30)
print([name for name in sys.modules if name.startswith("opentelemetry")])
"""
    ran = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=120, check=True
    )
    assert ran.stdout.strip() == "[]"
