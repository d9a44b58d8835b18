"""A call costs what it returns. Each cost is counted at one size, and at ten times that."""

import asyncio

import pytest

from barnabas.client.cluster import Cluster
from barnabas.events import EventStore
from barnabas.server.events import reading, serving
from barnabas.server.handlers import events as handler
from tests.server.calm import calm

pytestmark = pytest.mark.simulated


def with_store(scenario):
    async def opened(s):
        async with (
            Cluster(s.host.ports, [s.node.host_address]) as cluster,
            EventStore.over(cluster, "t", create=True) as store,
        ):
            await scenario(s, store)

    calm(opened)


@pytest.fixture
def exchanges(monkeypatch):
    """Each request that has reads, with its response."""
    found, serve = [], handler._serve

    async def noted(broker, request, message, serving, response):
        found.extend([(message, response)] * bool(message.reads))
        await serve(broker, request, message, serving, response)

    monkeypatch.setattr(handler, "_serve", noted)
    return found


@pytest.mark.parametrize("width", [30, 300])
@pytest.mark.parametrize("cold_rate", [0, 1])
def test_one_key_of_wide_appends_is_read_alone(width, cold_rate, exchanges, monkeypatch):
    async def scenario(s, store):
        for night in range(3):
            await store.append_all({f"k{n}": (night, [bytes(200)]) for n in range(width)})
        await s.sleep(5_000)
        s.node.host.disk.faults.cold_rate = cold_rate
        monkeypatch.delattr(reading, "Unpacked")
        assert len(await store.read("k7")) == 3
        ((_, response),) = exchanges
        assert len(response.reads[0].records) < 3 * 300

    with_store(scenario)


@pytest.mark.parametrize("count", [100, 1_000])
def test_adjacent_events_share_their_reads_of_the_disk(count, monkeypatch):
    reads, window_at = [], reading.RecordReader._window_at

    def noted(reader, place):
        reads.append(place)
        return window_at(reader, place)

    async def scenario(s, store):
        values = [b"%d" % n for n in range(count)]
        await store.append("k", values, expected=0)
        await s.sleep(60_000)
        s.node.host.disk.faults.cold_rate = 1
        monkeypatch.setattr(reading.RecordReader, "_window_at", noted)
        assert [event.value for event in await store.read("k")] == values
        assert 1 <= len(reads) <= count // 100

    with_store(scenario)


@pytest.mark.parametrize("count", [100, 1_000])
def test_reads_at_once_are_each_sent_about_twice(count, exchanges, monkeypatch):
    monkeypatch.setattr(serving, "RESPONSE_EVENTS", 5)

    async def scenario(_, store):
        await store.append("k", [b"x"], expected=0)
        histories = await asyncio.gather(*(store.read("k") for _ in range(count)))
        assert {len(each) for each in histories} == {1}
        assert sum(len(request.reads) for request, _ in exchanges) <= 3 * count
        assert sum(len(response.reads) for _, response in exchanges) == count

    with_store(scenario)
