"""With nothing set, a crash changes no result, and no record or store is given away."""

import asyncio
import re
from datetime import timedelta
from random import Random

import pytest

from barnabas import streams
from barnabas.client.config import ProducerConfig
from barnabas.client.producer.sender import Sender
from barnabas.serialization import Long, String
from barnabas.streams import KafkaStreams, StreamsBuilder, StreamsError
from barnabas.streams.config import streams_settings
from barnabas.sync import Consumer, Producer
from barnabas.testing import Broker
from barnabas.testing.sim import FaultPlan
from tests.sim import stream_world
from tests.sim.stream_run import long
from tests.streams.running import get
from tests.streams.simulated import (
    AT_LEAST_ONCE,
    KEYS,
    ROUND,
    copying,
    counting,
    expect_counts,
    failure,
)
from tests.support.waiting import eventually

SECOND = timedelta(seconds=1)


@pytest.fixture
def run(monkeypatch):
    """Run a scenario in a world whose instances have no transaction timeout of their own."""
    monkeypatch.delitem(stream_world.SETTINGS, "transaction.timeout.ms")
    return lambda scenario, seed=1: stream_world.StreamWorld(seed).run(scenario)


def regrouped(step=lambda value: value):
    builder = StreamsBuilder()
    grouped = builder.stream("in", key=String()).map_values(step).group_by(lambda *_: "all")
    grouped.count().to_stream().to("out", key=String(), value=Long())
    return builder.build()


@pytest.mark.parametrize(
    ("topology", "given", "expected"),
    [
        (copying, {}, (False, True, 10_000, 10)),
        (copying, {"isolation.level": "read_uncommitted"}, (False, False, 10_000, 10)),
        (counting, {}, (True, True, 46_000, 2_000)),
        (counting, AT_LEAST_ONCE, (False, True, 10_000, 10)),
        (counting, {"commit.interval.ms": 30_000}, (True, True, 75_000, 2_000)),
        (counting, {"session.timeout.ms": 1_200_000}, (True, True, 900_000, 2_000)),
        (counting, {"isolation.level": "read_uncommitted"}, (True, False, 46_000, 2_000)),
        (
            counting,
            {"transaction.timeout.ms": 5_000, "producer.linger.ms": 1},
            (True, True, 5_000, 1),
        ),
    ],
)
def test_state_turns_transactions_on_and_each_given_setting_wins(topology, given, expected):
    found = streams_settings(given, {"application_id": "a"}).for_plan(topology().plan("a"))
    assert expected == (
        found.streams.exactly_once,
        found.main.consumer.read_committed,
        found.producer.transaction_timeout_ms,
        found.producer.linger_ms,
    )


@pytest.mark.simulated
def test_kills_change_no_count_that_began_without_transactions(run, seed):
    async def scenario(sim):
        chance = Random(seed)
        await sim.create("in", 2)
        before = sim.instance(regrouped(), AT_LEAST_ONCE).start()
        await sim.send("in", ROUND)
        await sim.settle()
        await before.stop()
        app = sim.instance(regrouped()).start()
        for _ in range(8):
            await sim.until(lambda: app.running, "it runs")
            await sim.send("in", ROUND)
            await asyncio.sleep(chance.random() * 0.4)
            app.kill()
            app.start(lose_state=chance.random() < 0.3)
        await sim.settle()
        return dict(await sim.rows("out"))

    assert run(scenario, seed) == {b"all": long(9 * len(KEYS))}


@pytest.mark.simulated
def test_a_backlog_on_a_distant_broker_is_not_committed_after_each_fetch():
    async def scenario(sim):
        await sim.create("in", 1)
        for _ in range(40):
            await sim.send("in", ROUND)
        app = sim.instance(counting(), {"max.partition.fetch.bytes": 1}).start()
        await expect_counts(sim, 40)
        return app.worker.commits

    distant = FaultPlan(latency_us=(60_000, 60_000))
    assert stream_world.StreamWorld(faults=distant).run(scenario) <= 10


@pytest.mark.simulated
def test_a_topology_without_state_reads_nothing_that_was_aborted(run):
    async def abort(cluster):
        sender = Sender(cluster, ProducerConfig(transactional_id="t"))
        await sender.transactions.initialize()
        await sender.transactions.begin()
        await (await sender.send_many("in", [b"aborted"]))
        await sender.transactions.abort()

    async def scenario(sim):
        await sim.create("in", 1)
        await sim.client(abort(sim.cluster))
        await sim.send("in", [(b"k", b"kept")])
        sim.instance(copying()).start()
        await sim.settle()
        return await sim.rows("out")

    assert run(scenario) == [(b"k", b"kept")]


@pytest.mark.simulated
@pytest.mark.parametrize("broker_max_ms", [900_000, 20_000])
def test_a_step_that_outlasts_the_transaction_gets_a_longer_one(
    run, monkeypatch, caplog, broker_max_ms
):
    monkeypatch.setitem(stream_world.NODE, "transaction.max.timeout.ms", str(broker_max_ms))

    async def look_up(value):
        await asyncio.sleep(30 if value == b"slow" else 0.3)
        return value

    async def scenario(sim):
        await sim.create("in", 2)
        await sim.send("in", ROUND, partition=0)
        await sim.send("in", [(b"k", b"slow")], partition=1)
        settings = {"commit.interval.ms": 5_000, "task.timeout.ms": 50_000}
        app = sim.instance(regrouped(look_up), settings).start()
        if broker_max_ms < 30_000:
            assert "task.timeout.ms" in str(await failure(sim, app))
            assert "Raise the broker's transaction.max.timeout.ms to 60" in caplog.text
            return
        await sim.settle()
        assert dict(await sim.rows("out")) == {b"all": long(len(KEYS) + 1)}
        assert app.worker.rollbacks == 1

    run(scenario)


@pytest.mark.interop
@pytest.mark.release
def test_a_kafka_that_is_too_small_for_transactions_fails_the_start_with_the_remedy(tmp_path):
    from tests.support.served import kafka_alone

    kafka = kafka_alone(tmp_path / "kafka")
    kafka.settings["transaction.state.log.replication.factor"] = "3"
    with kafka:
        client = {"bootstrap.servers": kafka.bootstrap_servers}
        with Producer(client) as producer:
            producer.send("in", b"x", key=b"k")
        own = client | {"application.id": "a", "state.dir": tmp_path, "max.block.ms": 5_000}
        with pytest.raises(StreamsError, match=r"log\.replication\.factor.*=at_least_once"):
            KafkaStreams(counting(), own).start()
        KafkaStreams(counting(), own | AT_LEAST_ONCE).run(until_drained=True)
        with Consumer(client) as consumer:
            consumer.assign({("out", 0): 0})
            assert [each.value for each in consumer.events(until_end=True)] == [long(1)]


@pytest.mark.parametrize(
    "make",
    [
        lambda: streams.TimeWindows(2 * SECOND, advance=SECOND),
        lambda: streams.LocalDayWindows("Europe/Oslo"),
        lambda: streams.SlidingWindows(SECOND),
        lambda: streams.SessionWindows(gap=SECOND),
        lambda: streams.JoinWindows(after=SECOND),
    ],
)
def test_windows_without_grace_are_refused_with_a_line_that_works(make):
    with pytest.raises(TypeError, match="grace= is required") as raised:
        make()
    name, arguments = re.search(r"Write (\w+)(.*?\))\. ", str(raised.value)).groups()
    assert eval(f"streams.{name}{arguments}").grace_ms == 60_000


def test_beyond_loopback_only_health_and_metrics_need_no_login(tmp_path, monkeypatch):
    monkeypatch.setattr("barnabas.streams.http.is_loopback", lambda _: False)
    paths = ("health", "metrics?x", "topology", "stores", "stores/counts", "%73tores/counts/k")
    with Broker({"offsets.topic.num.partitions": 1}) as broker:
        broker.create_topic("in")
        own = {"application_id": "a", "state_dir": tmp_path, "http_listener": 0}
        with KafkaStreams(counting(), bootstrap_servers=broker.bootstrap_servers, **own) as app:
            url = eventually(app.status)[0].endpoint
            eventually(lambda: get(f"{url}/health")[0] == 200)
            assert [get(f"{url}/{path}")[0] for path in paths] == [200, 200, 403, 403, 403, 403]
            assert "http.auth.file" in get(f"{url}/stores")[1]
