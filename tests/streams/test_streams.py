"""`KafkaStreams` and `barnabas streams` in real processes, with RocksDB."""

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
import time
from datetime import timedelta

import pytest

from barnabas import AuthenticationFailed
from barnabas.operations.exits import Exit
from barnabas.serialization import Json, Long, String
from barnabas.streams import (
    KafkaStreams,
    RecordError,
    SessionWindows,
    State,
    StoreNotAvailable,
    StreamsBuilder,
    StreamsError,
    TimeWindows,
    TopologyError,
    UnknownStore,
)
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.server.security.secured import client as secured_client
from tests.server.security.secured import node as secured_node
from tests.streams.running import get, read
from tests.support.node import Shell
from tests.support.paths import REPOSITORY
from tests.support.waiting import eventually

pytestmark = pytest.mark.processes

MANUAL = (REPOSITORY / "docs/streams.md").read_text()
PROGRAM, QUERIES = re.findall(r"```python\n(.*?)```", MANUAL, re.DOTALL)
KEYS = [f"k/{n}" for n in range(8)]


def send(node, topic, rows, **options):
    with Producer(bootstrap_servers=node.bootstrap_servers) as producer:
        for key, value in rows:
            producer.send(topic, json.dumps(value).encode(), key=key.encode(), **options)


@pytest.fixture
def app(node, request, tmp_path):
    """Makes instances of an application that sums the values of a topic of the test's own."""
    name = re.sub(r"\W", "_", request.node.name)[-60:]
    node.create_topic(name, 2)

    def make(step=lambda value: value, **options):
        builder = StreamsBuilder()
        values = builder.stream(name, key=String(), value=Json()).map_values(step)
        values.group_by_key(value=Long()).reduce(lambda a, b: a + b, store="sums")
        settings = {"bootstrap.servers": node.bootstrap_servers, "heartbeat.interval.ms": 200}
        return KafkaStreams(
            builder.build(), settings, application_id=name, state_dir=tmp_path, **options
        )

    make.topic = name
    return make


@pytest.mark.release
@pytest.mark.slow
def test_the_manuals_program_runs_stops_is_queried_and_starts_over(node, tmp_path, monkeypatch):
    source = PROGRAM.replace("localhost:9092", node.bootstrap_servers)
    for name in ("orders", "paid", "orders-per-minute"):
        source = re.sub(rf'(stream|to)\("{name}"', rf'\1("shop.{name}"', source)
        node.create_topic(f"shop.{name}", 2)
    (tmp_path / "shop.py").write_text(source)
    minute = int(time.time()) // 60 * 60_000
    orders = [{"status": s, "amount": 10, "country": "DE"} for s in ("paid", "open", "paid")]
    send(node, "shop.orders", zip("abc", orders, strict=True), timestamp_ms=minute)
    counted = {b"DE@%d" % minute: (2).to_bytes(8, "big")}
    sh = Shell(node.bootstrap_servers)
    with subprocess.Popen([sys.executable, "shop.py"], cwd=tmp_path) as process:
        try:
            read(node, "shop.orders-per-minute", 2, counted.__eq__)
            paid = read(node, "shop.paid", 2, lambda found: len(found) == 2)
            assert json.loads(paid[b"c"]) == {**orders[2], "net": 8.0}
            assert "Stop all instances" in sh.fail("streams", "reset", "shop", "--execute")[1]
            process.send_signal(signal.SIGTERM)
            assert process.wait(60) == 0
        finally:
            process.kill()
    assert b"per-minute" in sh("streams", "describe", str(tmp_path / "shop.py"), "--mermaid")

    plan = sh.json("streams", "reset", "shop", "--execute")
    assert plan["topics"] == ["shop-per-minute-changelog", "shop-per-minute-repartition"]
    assert [change["new_offset"] for change in plan["offsets"]] == [0, 0]
    monkeypatch.chdir(tmp_path)
    names = {}
    exec(
        source.replace("KafkaStreams(\n", "streams = KafkaStreams(\n").replace(".run()", ""), names
    )
    with names["streams"] as streams:
        eventually(lambda: sum(t.counters["processed"] for t in streams.status()[0].tasks) == 5)
        exec(QUERIES, names)
    assert (names["count"], len(names["everything_here"]), names["where"].local) == (2, 1, True)


def test_the_http_endpoint_finds_the_instance_that_owns_a_key(node, app):
    send(node, app.topic, [(key, 21) for key in KEYS * 2])
    with app(http_listener=0) as first, app(http_listener=0, num_standby_replicas=0) as second:
        both = first, second
        eventually(lambda: all([t.state for t in s.status()[0].tasks] == ["running"] for s in both))
        eventually(
            lambda: [v for s in both for _, v in s.store("sums").all()] == [42] * len(KEYS),
            ignoring=StoreNotAvailable,
        )
        eventually(lambda: first.state is second.state is State.RUNNING)
        here, there = (each.status()[0].endpoint for each in both)
        assert here.startswith("http://127.0.0.1:")
        for key in KEYS:
            status, body, url = get(f"{here}/stores/sums/{key.replace('/', '%2F')}")
            assert (status, json.loads(body)["value"]) == (200, 42)
            assert url.startswith(first.query_metadata_for_key("sums", key).endpoint)
        far = second.store("sums").all()[0][0]
        with pytest.raises(StoreNotAvailable) as elsewhere:
            first.store("sums").get(far)
        assert elsewhere.value.owner == there
        with pytest.raises(UnknownStore, match="The topology has: sums"):
            first.store("sum")
        paths = ("stores/sums/none", "stores/none/k", "stores/sums?limit=x", "health", "nothing")
        assert [get(f"{here}/{path}")[0] for path in paths] == [404, 404, 400, 200, 404]
        assert get(f"{here}/stores", Host="example.test")[0] == 403
        metrics = get(f"{here}/metrics")[1]
        assert re.search(
            r'task_metrics_process_total\{thread_id="\w+",task_id="0_."\} \d+', metrics
        )
    assert first.state is State.NOT_RUNNING


def test_async_with_runs_steps_on_the_callers_loop_and_raises_fatal_errors(node, app):
    async def main():
        loop, states = asyncio.get_running_loop(), []

        async def step(value):
            assert asyncio.get_running_loop() is loop
            return 10 // value

        async def run():
            async with app(step, state_listener=states.append) as streams:
                while streams.state is not State.RUNNING or streams.store("sums").get("a") != 5:
                    await asyncio.sleep(0.02)
                with pytest.raises(RuntimeError, match="wait_async"):
                    streams.wait()
                await asyncio.to_thread(send, node, app.topic, [("a", 0)])
                await streams.wait_async()

        with pytest.raises(RecordError, match="offset 1") as stopped:
            await run()
        assert isinstance(stopped.value.__cause__, ZeroDivisionError)
        assert states == [State.REBALANCING, State.RUNNING, State.ERROR]

    send(node, app.topic, [("a", 2)])
    asyncio.run(asyncio.wait_for(main(), 90))


WORKERS = """
import os, sys, time
from barnabas.serialization import Json, String
from barnabas.streams import KafkaStreams, StoreNotAvailable, StreamsBuilder

builder = StreamsBuilder()
builder.table(sys.argv[1], key=String(), value=Json(), store="values")
settings = {"bootstrap.servers": sys.argv[2], "heartbeat.interval.ms": 200}
streams = KafkaStreams(builder.build(), settings, application_id=sys.argv[1], processes=2).start()
while True:
    try:
        if streams.health() and [len(each.tasks) for each in streams.status()] == [1, 1]:
            if [streams.store("values").get(f"k/{n}") for n in range(8)] == [1] * 8:
                break
    except StoreNotAvailable:
        pass
    time.sleep(0.05)
import multiprocessing
multiprocessing.active_children()[0].kill()
streams.wait()
"""


@pytest.mark.slow
def test_worker_processes_share_tasks_serve_queries_and_exit_together(node, app, tmp_path):
    send(node, app.topic, [(key, 1) for key in KEYS])
    command = [sys.executable, "-c", WORKERS, app.topic, node.bootstrap_servers]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, timeout=110, check=False)
    assert done.returncode == 1
    assert b"was killed by signal 9" in done.stderr.splitlines()[-1]
    assert sorted(os.listdir(tmp_path / "barnabas-streams" / app.topic)) == ["0", "1"]


def test_start_raises_for_a_missing_input_or_an_unreachable_broker(node, tmp_path, free_port):
    builder = StreamsBuilder()
    builder.stream("no-such-input").to("anywhere")
    settings = {"application.id": "refused", "state.dir": tmp_path}
    with pytest.raises(TopologyError, match="no-such-input"):
        KafkaStreams(builder.build(), settings, bootstrap_servers=node.bootstrap_servers).start()
    with pytest.raises(StreamsError, match=f"Cannot start: .*{free_port}"):
        KafkaStreams(builder.build(), settings, bootstrap_servers=f"127.0.0.1:{free_port}").start()


FAILING = """
import asyncio, sys
from barnabas.streams import KafkaStreams, StreamsBuilder

topic, address, how, processes = sys.argv[1:]
builder = StreamsBuilder()
builder.stream(topic).foreach(lambda key, value: 1 / int(value))
streams = KafkaStreams(
    builder.build(), application_id=topic, bootstrap_servers=address, processes=processes
)

async def enter():
    async with streams:
        pass

asyncio.run(enter()) if how == "async" else getattr(streams, how)()
"""


def failure_of(directory, *arguments):
    """The lines that the program `FAILING` writes to stderr."""
    (directory / "failing.py").write_text(FAILING)
    command = [sys.executable, "failing.py", *map(str, arguments)]
    done = subprocess.run(command, cwd=directory, capture_output=True, timeout=110, check=False)
    assert done.returncode == 1
    return done.stderr.decode().splitlines()


@pytest.mark.release
@pytest.mark.parametrize("how", [("run", 1), ("run", 2), ("start", 1), ("async", 1)], ids=str)
@pytest.mark.slow
def test_a_program_without_a_broker_ends_with_one_line(how, tmp_path, free_port):
    (line,) = failure_of(tmp_path, "orders", f"127.0.0.1:{free_port}", *how)
    assert line.startswith(f"StreamsError: Cannot start: 127.0.0.1:{free_port}: ")
    assert line.endswith(". Start a broker with `barnabas start`, or correct bootstrap.servers.")


@pytest.mark.slow
def test_a_program_without_its_input_ends_with_one_line(node, tmp_path):
    (line,) = failure_of(tmp_path, "absent", node.bootstrap_servers, "run", 1)
    assert line.startswith("TopologyError: ")
    assert "`barnabas topics create absent`" in line


@pytest.mark.slow
@pytest.mark.parametrize("processes", [1, 2])
def test_a_program_whose_step_fails_ends_with_its_own_traceback(node, app, tmp_path, processes):
    send(node, app.topic, [("a", 0)], partition=1)
    lines = failure_of(tmp_path, app.topic, node.bootstrap_servers, "run", processes)
    assert any('failing.py", line 7' in line for line in lines)
    assert not any(re.search("barnabas/streams/(?!topology/)", line) for line in lines)
    assert re.match("RecordError: .*partition 1, offset 0", lines[-1])


@pytest.mark.parametrize("windows", [TimeWindows, SessionWindows])
def test_a_key_without_windows_is_not_found(node, app, tmp_path, windows):
    builder = StreamsBuilder()
    grouped = builder.stream(app.topic, key=String()).group_by_key()
    grouped.windowed_by(windows(timedelta(minutes=1), grace=timedelta(0))).count(store="counts")
    send(node, app.topic, [("a", 1)])
    settings = {"application.id": app.topic, "bootstrap.servers": node.bootstrap_servers}
    with KafkaStreams(builder.build(), settings, state_dir=tmp_path, http_listener=0) as streams:
        eventually(
            lambda: streams.state is State.RUNNING and streams.store("counts").fetch("a"),
            ignoring=StoreNotAvailable,
        )
        url = f"{streams.status()[0].endpoint}/stores/counts"
        assert [row["value"] for row in json.loads(get(f"{url}/a")[1])] == [1]
        assert [get(f"{url}/{path}")[0] for path in ("b", "a?to=1", "a?limit=0")] == [404, 404, 200]


def test_the_command_asks_for_an_id_and_shows_no_traceback_of_its_own(node, app, tmp_path):
    program = tmp_path / "unwritable.py"
    program.write_text(
        "from barnabas.streams import StreamsBuilder\n"
        "builder = StreamsBuilder()\n"
        f"builder.stream({app.topic!r}).map_values(lambda value: {{}}).to('unwritten')\n"
    )
    send(node, app.topic, [("a", 0)])
    line = ("streams", "run", str(program), "--state-dir", str(tmp_path))
    assert "Add --application-id ID" in Shell(node.bootstrap_servers).fail(*line)[1]
    _, told = Shell(node.bootstrap_servers).fail(*line, "--application-id", app.topic)
    assert "cannot write this dict" in told
    assert "Traceback" not in told


def test_the_command_shows_the_users_own_traceback(node, app, tmp_path):
    program = tmp_path / "divide.py"
    program.write_text(
        "from barnabas.streams import StreamsBuilder\n"
        "builder = StreamsBuilder()\n"
        f"builder.stream({app.topic!r}).foreach(lambda key, value: 1 / int(value))\n"
    )
    send(node, app.topic, [("a", 0)], partition=1)
    options = ("--application-id", app.topic, "--state-dir", str(tmp_path))
    code, told = Shell(node.bootstrap_servers).fail("streams", "run", str(program), *options)
    assert code == Exit.FAILED
    assert 'divide.py", line 3' in told
    assert "partition 1, offset 0" in told.splitlines()[-1]


@pytest.mark.slow
def test_security_settings_reach_every_inner_client(tmp_path):
    builder = StreamsBuilder()
    builder.stream("in", key=String()).group_by_key().count(store="counts")
    with Broker(secured_node("SASL_SSL")) as broker:
        broker.create_topic("in")
        with Producer(secured_client(broker)) as producer:
            producer.send("in", b"", key=b"a")
        options = {"application_id": "secure", "processing_guarantee": "exactly_once_v2"}
        for state in ("first", "restored"):
            settings = secured_client(broker, state_dir=tmp_path / state)
            with KafkaStreams(builder.build(), settings, **options) as streams:
                eventually(
                    lambda s=streams: s.store("counts").get("a") == 1, ignoring=StoreNotAvailable
                )
        with pytest.raises(StreamsError, match="Cannot start") as refused:
            KafkaStreams(builder.build(), settings | {"sasl.password": "no"}, **options).start()
        assert isinstance(refused.value.__cause__, AuthenticationFailed)
