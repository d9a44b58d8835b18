"""Steps may block, keep their context to their record and have spans; failures and health show."""

import asyncio
import subprocess
import sys
import threading
from contextvars import Context, ContextVar
from dataclasses import fields
from datetime import timedelta
from itertools import count
from operator import methodcaller
from pathlib import Path
from types import ModuleType

import pytest
import sentry_sdk
from hypothesis import given
from hypothesis import strategies as st
from opentelemetry import baggage, trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from sentry_sdk.transport import Transport
from structlog.contextvars import bind_contextvars, bound_contextvars, get_contextvars

from barnabas import context_variables
from barnabas.client.options import ConsumerOptions, ProducerOptions
from barnabas.streams import (
    KafkaStreams,
    Processor,
    Record,
    RecordError,
    StreamsBuilder,
    StreamsError,
    TopologyTestDriver,
)
from barnabas.streams.config import StreamsConfig
from barnabas.streams.options import StreamsOptions
from barnabas.streams.topology.config import TaskConfig
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.sim.stream_queries import SERDES
from tests.streams.simulated import copying, counted, simulated
from tests.support.connections import Connection, Library, Pool
from tests.support.served import FAST
from tests.support.waiting import eventually, eventually_async


@pytest.fixture
def application(tmp_path):
    """Makes an application whose input has one record."""
    with Broker(FAST) as broker:
        with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
            producer.send("in", b"1", key=b"k")
        config = {"bootstrap.servers": broker.bootstrap_servers, "state.dir": tmp_path}
        config |= {"application.id": "app", "source.idle.ms": 0}
        yield lambda topology, **more: KafkaStreams(topology, config, **more)


@pytest.mark.slow
def test_plain_functions_see_no_event_loop(application):
    """`asyncio.run` makes the same check as Django's ORM."""
    builder, called = StreamsBuilder(), []

    def block(name):
        called.append(asyncio.run(asyncio.sleep(0, name)))
        return 1

    async def wait(value):
        return await asyncio.sleep(0.001, value)

    class Blocking(Processor):
        def init(self, _context):
            block("init")

        def process(self, record):
            assert app.status()
            self.context.forward(record.with_value(block("process")))

        def close(self):
            block("close")

    stream = builder.stream("in", timestamp_extractor=lambda *_: block("time"))
    stream.map_values(wait).process(Blocking).foreach_batch(lambda _: block("batch"))
    (app := application(builder.build())).run(until_drained=True)
    assert called == ["init", "time", "process", "batch", "close"]


@pytest.mark.slow
@pytest.mark.parametrize("step", ["foreach", "foreach_batch", "process"])
def test_a_plain_function_can_start_a_task(application, step):
    builder, tasks = StreamsBuilder(), []

    def start():
        tasks.append(asyncio.create_task(asyncio.sleep(0, "done")))

    class Starting(Processor):
        def process(self, _record):
            start()

    getattr(builder.stream("in"), step)(Starting if step == "process" else lambda *_: start())
    application(builder.build()).run(until_drained=True)
    assert [task.result() for task in tasks] == ["done"]


@pytest.mark.slow
@pytest.mark.parametrize("place", ["foreach", "foreach_batch", "init", "time"])
@pytest.mark.parametrize(("wrong", "right"), [("auto", "hidden"), ("hidden", "visible")])
def test_the_driver_and_an_application_obey_the_setting(application, place, wrong, right):
    builder, done = StreamsBuilder(), []
    unseen = {"hidden": asyncio.run, "visible": asyncio.create_task}

    async def note():
        done.append(1)

    def step(*_):
        try:
            unseen[right](work := note())
        except RuntimeError as error:
            work.close()
            raise ValueError("no price") from error
        return 1

    stream = builder.stream("in", timestamp_extractor=step if place == "time" else None)
    if place == "init":
        stream.process(type("Opening", (Processor,), {"init": step, "process": lambda *_: None}))
    elif place != "time":
        getattr(stream, place)(step)

    def in_driver(value):
        with TopologyTestDriver(builder.build(), steps_event_loop=value) as driver:
            driver.input_topic("in").pipe(b"k", b"1")

    async def in_async_test(value):
        in_driver(value)

    def in_application(value):
        application(builder.build(), steps_event_loop=value).run(until_drained=True)

    for run in (in_driver, lambda value: asyncio.run(in_async_test(value)), in_application):
        with pytest.raises(StreamsError, match=rf"set steps\.event\.loop={right}"):
            run(wrong)
        done.clear()
        run(right)
        assert done


@pytest.mark.slow
def test_the_programs_own_loop_can_be_hidden(application):
    builder, seen = StreamsBuilder(), []
    builder.stream("in").foreach(lambda *_: seen.append(asyncio.run(asyncio.sleep(0, "done"))))

    async def main():
        async with application(builder.build(), steps_event_loop="hidden"):
            await eventually_async(lambda: seen == ["done"])

    asyncio.run(main())


LIBRARY = """
import asyncio

class Client:
    def notify(self):
        return self._start()

    def _start(self):
        return asyncio.create_task(asyncio.sleep(0, "done"))

    def fetch(self):
        return _wait()

def _wait():
    return asyncio.run(asyncio.sleep(0, "done"))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "case", ["starts", "starts unseen", "starts beside Django", "Django allows", "blocks"]
)
def test_a_plain_function_can_call_a_library_that_uses_asyncio(application, monkeypatch, case):
    library = ModuleType("notifier")
    library.__file__ = "/lib/site-packages/notifier/__init__.py"
    exec(LIBRARY, vars(library))
    monkeypatch.setitem(sys.modules, "notifier", library)
    if "Django" in case:
        monkeypatch.setitem(sys.modules, "django.db", ModuleType("django.db"))
    builder, client, results = StreamsBuilder(), library.Client(), []
    calls = {
        "blocks": lambda: client.fetch(),
        "starts unseen": lambda: methodcaller("notify")(client),
    }
    if case == "Django allows":
        monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "true")
        calls[case] = calls["starts unseen"]
    call = calls.get(case, lambda: client.notify())
    builder.stream("in").foreach(lambda *_: results.append(call()))
    application(builder.build()).run(until_drained=True)
    assert [each if case == "blocks" else each.result() for each in results] == ["done"]


@pytest.mark.slow
def test_a_step_that_hangs_and_then_fails_shows_in_the_health_and_in_sentry(application):
    events, entered, release = [], threading.Event(), threading.Event()

    class InMemory(Transport):
        def capture_envelope(self, envelope):
            events.extend(filter(None, [envelope.get_event()]))

    def hang(_value):
        entered.set()
        release.wait(120)
        raise KeyError("price")

    app = application(copying(hang), max_poll_interval_ms=1_000)
    assert not app.health()
    options = {"default_integrations": False}
    sentry_sdk.init("http://key@127.0.0.1:1/1", transport=InMemory, **options)
    try:
        app.start()
        eventually(lambda: entered.is_set() and "has not returned" in app.health().reason)
        release.set()
        with pytest.raises(RecordError):
            app.close()
    finally:
        sentry_sdk.get_client().close()
        sentry_sdk.get_global_scope().set_client(None)
    assert "KeyError" in app.health().reason
    (event,) = events
    cause = event["exception"]["values"][0]
    assert (cause["type"], cause["stacktrace"]["frames"][-1]["function"]) == ("KeyError", "hang")


@pytest.mark.simulated
@simulated
async def test_an_application_is_unhealthy_while_its_broker_is_gone(sim):
    app, (node,) = await counted(sim), sim.nodes
    assert app.worker.health()
    node.host.kill()
    await sim.until(lambda: "keeps failing" in app.worker.health().reason, "it is unhealthy", 30)
    await node.start()
    await sim.until(app.worker.health, "it is healthy", 60)


def test_context_variables_follow_their_record_and_reach_no_other():
    builder, seen = StreamsBuilder(), []

    def bind(key, _value):
        seen.append((key, get_contextvars()))
        bind_contextvars(**{key: get_contextvars().get(key, 0) + 1})

    async def later(key, value):
        await asyncio.sleep(0)
        bind(key, value)

    stream = builder.stream("in", **SERDES).peek(bind).peek(later, concurrency=1).peek(bind)
    stream.group_by_key().count().to_stream().foreach(bind)
    with TopologyTestDriver(builder.build()) as driver, bound_contextvars(service="shop"):
        driver.input_topic("in").pipe_batch(Record(key, 1, 0) for key in "ab")
        assert get_contextvars() == {"service": "shop"}
    expected = [
        (k, {"service": "shop"} | ({k: n} if n else {})) for n in (0, 1, 2, 0) for k in "ab"
    ]
    assert seen == expected


@pytest.mark.slow
@given(
    st.lists(st.sampled_from(["plain", "async", "count", "batch", "async batch"]), max_size=5),
    st.lists(st.integers(1, 20), max_size=3),
    st.booleans(),
)
def test_connections_last_and_no_two_calls_use_one_at_a_time(kinds, batches, is_shared):
    builder, libraries = StreamsBuilder(), {}
    stream = builder.stream("in", **SERDES)
    for number, kind in enumerate(kinds):
        library = libraries.setdefault("async" in kind if is_shared else number, Library())
        query = library.query_later if "async" in kind else library.query
        if kind == "count":
            stream = stream.group_by_key().count().to_stream()
        elif "batch" in kind:
            stream.foreach_batch(query, max_records=2)
        else:
            stream = stream.peek(query, **({"concurrency": 2} if kind == "async" else {}))
    with TopologyTestDriver(builder.build()) as driver:
        context, pipe = Context(), driver.input_topic("in").pipe_batch
        for size in batches:
            context.run(pipe, [Record(str(n), 1, 0) for n in range(size)])
    most = len(kinds) + kinds.count("async") - kinds.count("count")
    assert sum(len(each.opened) for each in libraries.values()) <= most


STEPS = st.lists(st.booleans(), min_size=1, max_size=4)
"""Whether each step is async."""


def pipe_through(steps, function, batches):
    """Call `function(step's number, value)` in each step, for records whose values count up."""
    builder = StreamsBuilder()
    stream = builder.stream("in", **SERDES)
    for number, is_async in enumerate(steps):

        async def later(_, value, number=number):
            await asyncio.sleep(0)
            function(number, value)

        if is_async:
            stream = stream.peek(later, concurrency=2)
        else:
            stream = stream.peek(lambda _, value, number=number: function(number, value))
    values, skip = count(), {"processing.exception.handler": "log_and_continue"}
    with TopologyTestDriver(builder.build(), skip) as driver:
        for size in batches:
            driver.input_topic("in").pipe_batch([Record("k", next(values), 0) for _ in range(size)])


@pytest.mark.slow
@given(STEPS, st.lists(st.integers(1, 9), min_size=1, max_size=3), st.integers(0, 3))
def test_a_variable_with_a_connection_reaches_the_later_steps_of_its_record(steps, batches, setter):
    tenant, seen = ContextVar("tenant"), []

    def step(number, value):
        if number == setter:
            tenant.set({"name": value, "client": Connection()})
        elif number > setter:
            seen.append(tenant.get()["name"] == value)

    pipe_through(steps, step, batches)
    assert seen == [True] * (sum(batches) * len(steps[setter + 1 :]))


@pytest.mark.slow
@given(STEPS, st.lists(st.integers(1, 9), min_size=1, max_size=3), st.data())
def test_a_failed_step_leaves_no_connection_to_the_next_record(steps, batches, data):
    failing = data.draw(st.integers(0, len(steps) - 1))
    values = data.draw(st.sets(st.integers(0, sum(batches) - 1), min_size=1))
    library, spoilt, seen = Library(), [], []

    def step(number, value):
        if number == failing:
            library.query()
            seen.append(library.current.get() in spoilt)
            if value in values:
                spoilt.append(library.current.get())
                raise KeyError(value)

    pipe_through(steps, step, batches)
    assert seen == [False] * sum(batches)


@pytest.mark.parametrize("steps", [[False], [True], [True, False], [False, True]])
@pytest.mark.parametrize("resets", [False, True])
def test_a_failed_step_has_its_connection_left_alone(steps, resets, tmp_path, caplog, monkeypatch):
    monkeypatch.setattr(context_variables, "_warned", set())
    pool = Pool(tmp_path / "db")

    def work(number, value):
        return number + 1 < len(steps) or pool.add(value, resets=resets)

    pipe_through(steps, work, [7, 13])
    pool.check(caplog.text, resets=resets)


def test_steps_have_spans_in_the_trace_of_their_record(monkeypatch):
    provider, exporter = TracerProvider(shutdown_on_exit=False), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "_TRACER_PROVIDER", provider)

    async def look_up(value):
        await asyncio.sleep(0)
        assert (trace.get_current_span().name, baggage.get_baggage("n")) == ("fetch", str(value))
        return 6 // value

    def record(n):
        headers = ("traceparent", b"00-%032x-%016x-01" % (n + 1, 7)), ("baggage", b"n=%d" % n)
        return Record(f"k{n}", n, 0, headers)

    builder = StreamsBuilder()
    stream = builder.stream("in", **SERDES).drop_duplicates(lambda k, _: k, within=timedelta(1))
    sums = stream.map_values(look_up, name="fetch").group_by_key().sum(name="add")
    sums.to_stream().map_values(str, name="text").to("out")
    skip = {"processing.exception.handler": "log_and_continue"}
    with TopologyTestDriver(builder.build(), skip) as driver:
        driver.input_topic("in").pipe_batch(map(record, range(3)))
        results = driver.output_topic("out").read_records()
    spans = {(each.context.trace_id - 1, each.name): each for each in exporter.get_finished_spans()}
    assert spans[0, "fetch"].attributes["error.type"] == "ZeroDivisionError"
    for n, result in zip((1, 2), results, strict=True):
        assert spans[n, "process in"].parent.span_id == 7
        assert {(n, "fetch"), (n, "add")} <= spans.keys()
        parent = b"00-%032x-%016x-01" % (n + 1, spans[n, "text"].context.span_id)
        assert sorted(result.headers) == [("baggage", b"n=%d" % n), ("traceparent", parent)]


def test_annotations_are_not_evaluated():
    def same(order: NeverImported):  # noqa: F821
        return order

    assert "MAPVALUES" in str(copying(same).describe())


@pytest.mark.parametrize(
    ("config", "text"),
    [
        ({"commit.intervall.ms": 1}, r"did you mean 'commit\.interval\.ms'"),
        ({"processes": "${CORES}", "max.request.size": "${SIZE}"}, "processes"),
        ({"statestore.cache.max.bytes": 1e6}, "not a whole number"),
        ({"max.task.idle.ms": 0}, "its own stream fills"),
    ],
)
def test_the_driver_warns_of_what_a_start_would_refuse_and_runs(config, text):
    builder = StreamsBuilder()
    stream = builder.stream("in", **SERDES)
    stream.join(stream.group_by(lambda key, _: key).count(), max).to("out", **SERDES)
    with pytest.warns(UserWarning, match=text):
        driver = TopologyTestDriver(builder.build(), {"max.task.idle.ms": -1} | config)
    with driver:
        for value in (5, 6):
            driver.input_topic("in").pipe("k", value)
        assert driver.output_topic("out").read() == [("k", 6)]


def test_every_setting_has_a_type():
    clients = ProducerOptions.__annotations__ | ConsumerOptions.__annotations__
    own = {each.name for kind in (StreamsConfig, TaskConfig) for each in fields(kind)}
    assert StreamsOptions.__annotations__.keys() - clients.keys() == own


def test_the_driver_warns_of_an_aggregate_that_outgrows_its_changelog():
    builder = StreamsBuilder()
    builder.stream("in", **SERDES).group_by_key().collect(store="all")

    def run(config):
        with TopologyTestDriver(builder.build(), config) as driver:
            for _ in range(2):
                driver.input_topic("in").pipe("k", "x" * 600_000)

    with pytest.warns(UserWarning, match=r"all-changelog.*max\.request\.size"):
        run({})
    run({"max.request.size": 2_000_000})


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize(
    ("fault", "expected"),
    [("raises", {"KeyError", "span"}), ("freezes", {"unhealthy", "StreamsError"})],
)
def test_the_failure_of_a_worker_process_is_seen(tmp_path, fault, expected):
    program = Path(__file__).with_name("reporting_program.py")
    with Broker(FAST) as broker:
        with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
            producer.send("in", b"1", key=b"k")
        command = [sys.executable, program, broker.bootstrap_servers, tmp_path, fault]
        done = subprocess.run(command, capture_output=True, text=True, timeout=300)
    assert set(done.stdout.split()) == expected, done.stderr
