"""A follower fetches while its disk works, and never acknowledges what that has not synced."""

import asyncio

import pytest

from barnabas.server.datapath.state.pace import Pace
from barnabas.server.handlers import api_versions
from barnabas.server.replicas.read_ahead import LARGE_BYTES
from barnabas.testing.sim import DiskFault
from tests.sim.replica_faults import in_trio

pytestmark = pytest.mark.simulated
RECORDS = 12


@pytest.mark.parametrize("known", [True, False])
def test_a_follower_reads_ahead_only_from_a_leader_that_knows_the_tag(known, monkeypatch):
    if not known:
        monkeypatch.setattr(api_versions, "SAFE_OFFSET", 1)

    async def write(trio):
        session = trio.sessions[1]
        for _ in range(RECORDS):
            assert not (
                await session.produce("t", session.batch(bytes(LARGE_BYTES)), acks=1)
            ).error_code

    async def scenario(trio):
        await trio.create((1, 2), internal_segment_bytes=str(1 << 30))
        trio.disk(2).faults.stall_us = 30_000
        trio.world.network.limit(trio.cluster[1].name, trio.cluster[2].name, 20_000_000)
        leader, own = trio.broker(1).partitions.opened("t", 0).replica, trio.log(2)
        writing, unsynced = asyncio.ensure_future(write(trio)), set()
        for _ in range(2_000):
            await asyncio.sleep(0.001)
            assert leader.followers[2].end_offset <= own.durable_offset
            unsynced.add(own.end_offset - own.durable_offset)
            if own.durable_offset == RECORDS:
                break
        await writing
        assert max(unsynced) == (2 if known else 1)
        await asyncio.sleep(0.05)
        assert leader.high_watermark == RECORDS, "the last acknowledgement waited behind a Fetch"

    # Each response then has one record.
    in_trio(scenario, {"replica.fetch.max.bytes": "1000", "barnabas.disk.route": "auto"})


def test_ordinary_rounds_do_not_wake_the_fetchers_task():
    async def scenario(trio):
        await trio.create()
        fetcher, runs = trio.broker(2).replication.fetchers[1], []
        fetcher._raise_log_starts = runs.append
        await trio.write(5, 100)
        assert (trio.log(2).durable_offset, runs) == (5, [])

    in_trio(scenario, {"barnabas.disk.route": "auto"})


@pytest.mark.parametrize("route", ["journal", "segments"])
def test_a_follower_acknowledges_nothing_that_its_disk_has_failed_to_sync(route):
    async def scenario(trio):
        await trio.create()
        await trio.write(1, 100)
        follower = trio.broker(1).partitions.opened("t", 0).replica.followers[2]
        trio.disk(2).faults.rules.append(DiskFault("sync", times=-1))
        await trio.sessions[1].produce("t", trio.sessions[1].batch(b"unsynced"), acks=1)
        await asyncio.sleep(1)
        assert follower.end_offset <= 1
        trio.cluster.violations.clear()  # The follower's node has stopped.

    in_trio(scenario, {"barnabas.disk.route": route})


def test_a_follower_that_reads_ahead_is_measured_by_its_disk_and_not_by_its_link():
    """The link takes 1 ms for a response, and the disk 1 ms for each 1,000 bytes."""
    pace, now_ms = Pace(0), 0
    for nbytes, round_ms, ahead in [(100_000, 1, True), (900_000, 100, True), (0, 900, False)]:
        pace.sent(nbytes, True, now_ms)
        now_ms += round_ms
        pace.copied(now_ms, ahead)
        assert pace.best_rate <= 1_000_000
    assert pace.rate > 990_000
