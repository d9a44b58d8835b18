"""No single clock deletes data, and compaction waits for replicas that are away."""

import asyncio
from random import Random

import pytest

from barnabas.records.builder import build_batch
from barnabas.server.log.checked_clock import TOLERANCE_MS, CheckedClock, ClockReading
from barnabas.wire.errors import ErrorCode
from tests.server.calm import calm, records
from tests.server.config.group_requests import commit, committed, find
from tests.server.storage.replicated import EAGER, create_replicated, in_cluster, log_of

pytestmark = pytest.mark.simulated

HOUR = 3_600_000
DAY = 24 * HOUR


@pytest.mark.effect_of("barnabas.clock.jump.hold.ms")
def test_a_jump_ahead_deletes_nothing_until_it_has_lasted(caplog):
    async def scenario(s):
        await s.create("t")
        await s.produce("t", s.batch(b"today"))
        await find(s)
        await commit(s, 1)
        s.node.host.ports.clock.skew_ms = 30 * DAY
        await s.sleep(50_000)
        assert await s.values("t") == [b"today"]
        assert await committed(s) == 1
        assert "the clock jumped 30 days ahead" in caplog.text
        await s.sleep(15_000)
        assert (await s.fetch("t")).error_code == ErrorCode.OFFSET_OUT_OF_RANGE
        assert await committed(s) == -1

    week = {"offsets.retention.minutes": "10080"}
    calm(scenario, EAGER | week | {"barnabas.clock.jump.hold.ms": "60000"})


def test_a_start_with_a_clock_far_ahead_deletes_nothing(caplog):
    async def scenario(s):
        await s.create("t")
        await s.produce("t", s.batch(b"today"))
        s.node.host.ports.clock.skew_ms = 30 * DAY
        for _ in range(2):
            await s.restart()
            assert s.node.host.ports.clock.skew_ms == 30 * DAY
            await s.sleep(20_000)
            assert await s.values("t") == [b"today"]
        assert "last marked as in use 30 days ago" in caplog.text

    calm(scenario, EAGER)


@pytest.mark.parametrize("wrong", [1, 2])
@pytest.mark.slow
def test_one_clock_that_stays_ahead_is_outvoted(wrong, caplog):
    async def scenario(cluster, s):
        await create_replicated(cluster, s, "t")
        await create_replicated(cluster, s, "brief", retention_ms="20000")
        for topic in ("t", "brief"):
            await s.produce(topic, s.batch(b"today"))
        await asyncio.sleep(11)
        cluster[wrong].host.ports.clock.skew_ms = 30 * DAY
        await asyncio.sleep(15)
        assert [log_of(m, "t").log_start_offset for m in cluster.machines] == [0, 0, 0]
        assert [log_of(m, "brief").log_start_offset for m in cluster.machines] == [1, 1, 1]
        assert "clock is 30 days ahead of the other nodes'" in caplog.text

    in_cluster(scenario, EAGER | {"barnabas.clock.jump.hold.ms": "0"})


@pytest.mark.slow
def test_a_leader_whose_clock_is_behind_stamps_with_the_others_time():
    async def scenario(cluster, s):
        await create_replicated(cluster, s, "t", message_timestamp_type="LogAppendTime")
        await asyncio.sleep(11)
        cluster[1].host.ports.clock.skew_ms = -30 * DAY
        await asyncio.sleep(2)
        answer = await s.produce("t", s.batch(b"today"))
        assert abs(answer.log_append_time_ms - s.now) < 1000

    in_cluster(scenario)


def test_a_cluster_that_slept_accepts_and_stamps_the_new_time():
    async def scenario(cluster, s):
        await create_replicated(cluster, s, "t")
        await create_replicated(cluster, s, "stamped", message_timestamp_type="LogAppendTime")
        await asyncio.sleep(11)
        for machine in cluster.machines:
            machine.host.ports.clock.skew_ms = 8 * HOUR
        for _ in range(12):
            now = s.now + 8 * HOUR
            batch = bytes(build_batch([(None, b"awake", now, ())]))
            assert (await s.produce("t", batch)).error_code == ErrorCode.NONE
            assert abs((await s.produce("stamped", batch)).log_append_time_ms - now) < 1000
            await asyncio.sleep(0.3)

    in_cluster(scenario)


def test_records_written_after_a_sleep_expire_on_time():
    async def scenario(s):
        await s.create("t", retention_ms="20000")
        clock = s.node.host.ports.clock
        clock.skew_ms = 8 * HOUR
        await s.produce("t", bytes(build_batch([(None, b"awake", clock.wall_ms(), ())])))
        await s.sleep(15_000)
        assert await s.values("t") == [b"awake"]
        await s.sleep(15_000)
        assert (await s.fetch("t")).error_code == ErrorCode.OFFSET_OUT_OF_RANGE

    calm(scenario, EAGER)


@pytest.mark.parametrize("restarts", [True, False])
def test_a_node_that_runs_for_seconds_a_week_applies_retention(restarts):
    async def scenario(s):
        await s.create("t")
        await s.produce("t", s.batch(b"today"))
        for days, code in ((8, ErrorCode.NONE), (16, ErrorCode.OFFSET_OUT_OF_RANGE)):
            s.node.host.ports.clock.skew_ms = days * DAY
            if restarts:
                await s.restart()
            await s.sleep(10_000)
            assert (await s.fetch("t")).error_code == code

    calm(scenario, EAGER)


@pytest.mark.slow
def test_a_tombstone_stays_until_every_replica_has_it():
    async def scenario(cluster, s):
        async def write(key, value):
            batch = bytes(build_batch([(key, value, s.now, ())]))
            assert (await s.produce("t", batch)).error_code == ErrorCode.NONE

        async def keys_after_compaction():
            for _ in range(8):
                await write(b"pad", b"x")
                await asyncio.sleep(1)
            found, offset = {}, 0
            while some := records((await s.fetch("t", offset)).records):
                found |= {each.key: each.value for each in some}
                offset = some[-1].offset + 1
            return found

        configs = {"delete_retention_ms": "500", "segment_ms": "500"}
        configs |= {"cleanup_policy": "compact", "min_cleanable_dirty_ratio": "0.001"}
        await create_replicated(cluster, s, "t", **configs)
        await write(b"gone", b"personal")
        await cluster[3].stop()
        await write(b"gone", None)
        assert await keys_after_compaction() == {b"gone": None, b"pad": b"x"}
        cluster[3].start()
        await cluster.healthy()
        assert await keys_after_compaction() == {b"pad": b"x"}

    in_cluster(scenario)


class SetClock:
    def __init__(self):
        self.now, self.skew = 0, 0

    def monotonic_ms(self):
        return self.now

    def wall_ms(self):
        return 10**12 + self.now + self.skew


def test_deletion_is_never_ahead_of_the_true_time_while_one_clock_is_wrong(seed):
    random = Random(seed)
    for _ in range(200):
        clocks = [SetClock() for _ in range(random.choice((2, 3, 5)))]
        wrong = random.choice(clocks)
        wrong.skew = random.choice((0, DAY, -DAY))
        nodes = [CheckedClock(clock, random.choice((0, HOUR))) for clock in clocks]
        for step in range(20):
            elapsed = random.choice((1, 10_000, 2 * HOUR))
            for clock in clocks:
                clock.now += elapsed
            if jumps := random.random() < 0.3:
                wrong.skew = random.randint(-400 * DAY, 400 * DAY)
            for node in nodes:
                if (
                    step == 0
                    or (jumps and node is nodes[clocks.index(wrong)])
                    or random.random() < 0.5
                ):
                    others = [at for at, other in enumerate(nodes) if other is not node]
                    for at in others:
                        node.peer_read(at, ClockReading(*nodes[at].read()))
                    node.peers_read(others)
                true_ms = 10**12 + clocks[0].now
                assert node.deletion_ms() <= true_ms + TOLERANCE_MS
                if len(nodes) > 2:
                    assert abs(node.wall_ms() - true_ms) <= TOLERANCE_MS
