"""What an application asks of the nodes under steady traffic, and while it is idle."""

import asyncio
from datetime import timedelta

import pytest

from barnabas.client.admin.topics import NewTopic
from barnabas.serialization import Long, String
from barnabas.streams import StreamsBuilder, TimeWindows
from barnabas.streams.config import streams_settings
from tests.sim.stream_world import StreamWorld
from tests.streams.simulated import AT_LEAST_ONCE, EOS, copying

pytestmark = [pytest.mark.simulated, pytest.mark.slow]
WRITES = ("Produce", "OffsetCommit", "TxnOffsetCommit", "EndTxn", "DeleteRecords")


def regrouped_windows():
    builder = StreamsBuilder()
    regrouped = builder.stream("in", key=String()).group_by(lambda key, _: key[:1], key=String())
    windows = TimeWindows(timedelta(seconds=1), grace=timedelta(0))
    counts = regrouped.windowed_by(windows, emit="on_window_close")
    results = counts.count(store="counts").to_stream().map(lambda window, n: (window.key, n))
    results.to("out", key=String(), value=Long())
    return builder.build()


async def traffic(sim, count, pause_ms=15):
    """Send records with a pause after each. Return the requests, without the sender's."""
    before = sim.requests()
    for number in range(count):
        await sim.send("in", [(b"%d" % number, b"x")])
        await asyncio.sleep(pause_ms / 1000)
    found = sim.requests() - before
    found["Produce"] -= count
    return found


@pytest.mark.parametrize("interval", [None, 1_000])
def test_a_transaction_is_written_at_its_commit(interval):
    async def scenario(sim):
        await sim.create("in", 3)
        await sim.create("out", 3)
        sim.instance(copying(), EOS | {"commit.interval.ms": interval}).start()
        await traffic(sim, 5)
        await sim.settle()
        found = await traffic(sim, 250, pause_ms=8)
        assert 2 <= found["EndTxn"] <= found["Produce"] <= found["EndTxn"] + 1
        assert found["Fetch"] <= 250 // 3
        await sim.settle()
        assert len(await sim.rows("out")) == 255

    StreamWorld().run(scenario)


@pytest.mark.parametrize("settings", [{}, AT_LEAST_ONCE], ids=["exactly once", "at least once"])
def test_an_idle_application_writes_nothing(settings):
    async def scenario(sim):
        await sim.create("in", 2)
        await sim.create("out", 1)
        app = sim.instance(regrouped_windows(), settings).start()
        await sim.until(lambda: app.running, "it runs")
        await traffic(sim, 60)
        await asyncio.sleep(10)
        before = sim.requests()
        await asyncio.sleep(5)
        assert {name: n for name, n in (sim.requests() - before).items() if name in WRITES} == {}
        assert await sim.rows("out")

    StreamWorld().run(scenario)


def test_gathering_takes_nothing_from_max_task_idle_ms():
    async def scenario(sim):
        for topic in ("early", "late", "out"):
            await sim.create(topic, 1)
        builder = StreamsBuilder()
        builder.stream("early").merge(builder.stream("late")).to("out")
        app = sim.instance(builder.build(), {"gather.ms": 600, "max.task.idle.ms": 200}).start()
        await sim.until(lambda: app.running, "it runs")
        for number in range(1, 40):
            for topic, time in (("late", 2 * number), ("early", 2 * number + 7)):
                await sim.send(topic, [(b"k", b"%d" % time)], timestamps_ms=time)
            await asyncio.sleep(0.05)
        await sim.settle()
        times = [int(value) for _, value in await sim.rows("out")]
        assert times == sorted(times) != []

    StreamWorld().run(scenario)


def test_a_record_from_a_distant_node_is_joined_with_an_earlier_update(monkeypatch):
    async def scenario(sim):
        for topic in ("table", "in", "out"):
            await sim.client(sim.admin.create_topics([NewTopic(topic, 3, 1)]))
            await sim.client(sim.cluster.topic(topic))
        leader = sim.cluster.metadata.leader
        partition = next(n for n in range(3) if leader("table", n) != leader("in", n))
        builder = StreamsBuilder()
        builder.stream("in").join(builder.table("table"), lambda value, _: value).to("out")
        app = sim.instance(builder.build(), AT_LEAST_ONCE | {"fetch.max.wait.ms": 100}).start()
        await sim.until(lambda: app.running, "it runs")
        link = {app.host.address, sim.nodes[leader("in", partition) - 1].host.address}
        usual = sim.world.network.delay_us
        monkeypatch.setattr(
            sim.world.network, "delay_us", lambda *ends: usual(*ends) + 25_000 * ({*ends} == link)
        )
        for number in range(80):
            for topic in ("table", "in"):
                await sim.send(topic, [(b"%d" % number, b"x")], partition=partition)
        await asyncio.sleep(1)
        assert len(await sim.rows("out")) == 80

    StreamWorld(brokers=3).run(scenario)


def test_a_topology_that_merges_topics_gathers_only_if_it_is_told_to():
    builder = StreamsBuilder()
    builder.stream("a").merge(builder.stream("b")).to("out")
    merging = builder.build()
    for topology, given, expected in (
        (regrouped_windows(), {}, 60),
        (merging, {}, 0),
        (merging, {"gather.ms": 5}, 5),
        (merging, {"main.consumer.gather.ms": 60}, 60),
    ):
        found = streams_settings(given, {"application_id": "a"}).for_plan(topology.plan("a"))
        assert found.main.consumer.gather_ms == expected


def test_a_global_table_gathers_only_if_its_own_consumer_is_told_to():
    for given, expected in (
        ({}, (60, 0)),
        ({"gather.ms": 5}, (5, 0)),
        ({"consumer.gather.ms": 0, "restore.consumer.gather.ms": 9}, (0, 9)),
    ):
        found = streams_settings(given, {"application_id": "a"})
        assert (found.main.consumer.gather_ms, found.restore.consumer.gather_ms) == expected
