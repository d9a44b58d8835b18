"""Retention keeps records that arrived late, and a queue's unfinished jobs, and nothing else."""

import asyncio
from random import Random

import pytest

from barnabas.records.builder import build_batch
from barnabas.server.log.late_records import RUNS_PER_PERIOD, LateRecords
from barnabas.server.monitoring.metrics.coordinators import queues
from barnabas.server.monitoring.metrics.storage import logs
from barnabas.server.share.state_client import StateClient
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.delete_groups_request import DeleteGroupsRequest
from barnabas.wire.messages.delete_groups_response import DeleteGroupsResponse
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from tests.server.calm import Session, calm
from tests.server.config.group_requests import configure
from tests.server.other_broker import TOPIC
from tests.server.other_broker import configure as alter
from tests.server.share.member import DEAD_LETTERS, SMALL, group, queue, reset
from tests.server.storage.replicated import EAGER, create_replicated, in_cluster, log_of
from tests.sim.replica_faults import SEGMENT_BYTES
from tests.sim.tier_cluster import tiered

pytestmark = pytest.mark.simulated

PERIOD = 20_000
DAY = 86_400_000
ACCEPT = 1
ONE_NODE = EAGER | SMALL


def start(s, topic="t", index=0):
    return s.hosted(topic, index).log.earliest_offset


class History:
    """Writes one record to each segment, and knows until when each must be kept."""

    def __init__(self, t, chance):
        self.t, self.chance = t, chance
        self.kept_until = []
        self.finished = None

    async def write(self):
        session = self.t.leader
        age = self.chance.choice([0, PERIOD // 2, 2 * PERIOD, 30 * DAY])
        stamp = session.now - age
        self.kept_until.append((session.now if age > PERIOD else stamp) + PERIOD)
        batch = session.batch(bytes(SEGMENT_BYTES * 2 // 3), timestamp=stamp)
        assert (await session.produce("t", batch)).base_offset == len(self.kept_until) - 1

    async def finish(self, offset=None):
        if offset is None and self.finished is not None:
            offset = self.chance.randint(self.finished, len(self.kept_until))
        while offset is not None:
            request = FindCoordinatorRequest(key_type=0, coordinator_keys=["g"])
            (found,) = (await self.t.leader.ask(request, FindCoordinatorResponse)).coordinators
            if not (found.error_code or await reset(self.t.sessions[found.node_id], offset)):
                self.finished, offset = offset, None
            await asyncio.sleep(2.5)

    async def wait(self):
        await asyncio.sleep(self.chance.randint(1, 9))

    async def cut_all_power(self):
        await self._restart(self.t.cluster.brokers)

    async def replace_leaders_disk(self):
        await self._restart([self.t.cluster[self.t.state.leader]], erase=True)

    async def _restart(self, machines, *, erase=False):
        for machine in machines:
            machine.power_loss()
        await asyncio.sleep(2)
        for machine in machines:
            if erase:
                machine.erase()
                machine.format()
            machine.start()
            self.t.sessions[machine.id].hang_up()
        await asyncio.sleep(2)
        await self.t.cluster.healthy()
        # After a crash, a replica knows only that its last records arrived before the start.
        self.crashed = self.t.leader.now if not erase else self.crashed

    crashed = 0

    def needed_from(self, now):
        later = (n for n, until in enumerate(self.kept_until) if until >= now)
        first = next(later, len(self.kept_until))
        return first if self.finished is None else min(first, self.finished)

    def check(self):
        now, slack = self.t.leader.now, PERIOD // RUNS_PER_PERIOD + 4_000
        for node in self.t.state.replicas:
            first = self.t.log(node).earliest_offset
            assert first <= self.needed_from(now), f"broker {node} has deleted too much"
            if now - slack > self.crashed + PERIOD:
                assert first >= self.needed_from(now - slack), f"broker {node} keeps too much"


@pytest.mark.seeds([1], release=4)
@pytest.mark.parametrize("is_queue", [False, True], ids=["topic", "queue"])
@pytest.mark.parametrize("tiers", ["false", "true"], ids=["local", "tiered"])
@pytest.mark.slow
def test_histories(seed, is_queue, tiers):
    async def scenario(t):
        local = "1" if tiers == "true" else "-2"
        await t.create(
            retention_ms=str(PERIOD), remote_storage_enable=tiers, local_retention_bytes=local
        )
        history = History(t, Random(seed))
        if is_queue:
            assert not await configure(t.leader, "barnabas.share.dead.letter.whole.record", "true")
            await history.finish(0)
        steps = [history.write] * 12 + [history.wait] * 6 + [history.finish] * 3
        steps += [history.replace_leaders_disk] * 2 + [history.cut_all_power]
        history.chance.shuffle(steps)
        for step in (*steps, *[history.wait] * 6):
            await step()
            history.check()
        if is_queue:
            await history.finish(len(history.kept_until))
        await asyncio.sleep(6 if t.leader.now > history.crashed + PERIOD else PERIOD / 1000)
        history.check()

    factors = ("offsets.topic", "share.coordinator.state.topic")
    settings = {f"{each}.replication.factor": "2" for each in factors}
    settings["share.coordinator.state.topic.min.isr"] = "1"
    settings["replica.high.watermark.checkpoint.interval.ms"] = "500"
    tiered(scenario, ONE_NODE | settings, brokers=2, seed=seed)


@pytest.mark.parametrize("restart", [None, "stop", "kill", "power loss"])
def test_a_late_record_lasts_one_period_beside_one_that_expires_sooner(restart):
    async def scenario(s):
        await s.create("t", retention_ms=str(PERIOD))
        stamps = (s.now - DAY, s.now - PERIOD + 2_000)
        await s.produce("t", bytes(build_batch([(None, b"x", at, ()) for at in stamps])))
        if restart:
            await s.restart(restart)
        await s.sleep(PERIOD - 4_000)
        assert await s.values("t") == [b"x", b"x"]
        await s.sleep(7_000)
        assert start(s) == 2

    calm(scenario, EAGER)


def test_records_that_were_written_without_retention_expire_by_their_timestamps():
    """A restore of a topic writes them so, and `backup finish` switches retention on."""

    async def scenario(s):
        await s.create("t", retention_ms="-1")
        await s.produce("t", s.batch(b"restored", timestamp=s.now - DAY))
        await alter(s, TOPIC, "t", {"retention.ms": PERIOD})
        await s.sleep(3_000)
        assert start(s) == 1

    calm(scenario, EAGER)


def test_a_trickle_of_records_with_one_old_timestamp_expires_in_few_segments():
    async def scenario(s):
        await s.create("t", retention_ms=str(PERIOD))
        stamp = s.now - DAY
        for count in range(1, 41):  # ten records a period
            await s.produce("t", s.batch(b"x", timestamp=stamp))
            await s.sleep(PERIOD // 10)
            assert min(count, 9) <= count - start(s) <= 24
            assert len(s.hosted("t", 0).log.segments) <= 3

    calm(scenario, EAGER)


def test_late_records_that_keep_coming_leave_few_runs():
    late = LateRecords()
    for n in range(5_000):
        late.note(n, n + 1, 100 * n, PERIOD)
    assert len(late.text.split()) <= RUNS_PER_PERIOD + 1
    assert late.keeps(range(4_800, 4_801), 500_000, 500_000, PERIOD)
    assert not late.keeps(range(4_780), 500_000, 500_000, PERIOD)
    assert not late.keeps(range(5_000), 0, 0, PERIOD), "a clock that was ahead stops retention"


@pytest.mark.effect_of("topic:barnabas.strict.retention")
@pytest.mark.parametrize("strict", [False, True])
def test_strict_retention_deletes_a_late_job(strict):
    async def scenario(s):
        await s.create("t", retention_ms=str(PERIOD), barnabas_strict_retention=str(strict))
        await group(s, **DEAD_LETTERS)
        assert not await reset(s, 0)
        await s.produce("t", s.batch(b"job", timestamp=s.now - DAY))
        await s.sleep(3_000)
        assert start(s) == int(strict)

    calm(scenario, ONE_NODE)


def test_a_waiting_job_holds_retention_and_shows_in_the_metrics_until_it_is_finished():
    async def scenario(s):
        def metrics():
            manager = s.broker._replica_manager.logs
            return "".join([*logs(manager), *queues(s.broker.coordinators, s.broker.image)])

        worker = await queue(s, **DEAD_LETTERS)
        await alter(s, TOPIC, "t", {"retention.ms": 1_000})
        await s.create("other", retention_ms="1000")
        await s.produce("other", s.batch(b"no job"))
        await s.sleep(4_000)
        assert await worker.fetch() == [(0, 2, 1)]
        assert not await worker.ack(1, 2, ACCEPT)
        await s.sleep(3_000)
        assert (start(s), start(s, "other")) == (0, 1)
        assert 'barnabas_queue_held_bytes{topic="t",partition="0"}' in metrics()
        assert 'barnabas_queue_finished_offsets{group="g",topic="t",partition="0"} 2\n' in metrics()
        assert not await worker.ack(0, 0, ACCEPT)
        await s.sleep(3_000)
        assert start(s) == 3
        assert "barnabas_queue_held_bytes{" not in metrics()

    calm(scenario, ONE_NODE)


@pytest.mark.parametrize("end", ["no queue", "group deleted", "retention.bytes"])
def test_what_lets_unfinished_jobs_go(end):
    async def scenario(s):
        await s.create("t", retention_ms="1000")
        named = DEAD_LETTERS | {"barnabas_share_dead_letter_topics": "t:dlq.t"}
        await group(s, **{} if end == "no queue" else named)
        assert not await reset(s, 0)
        await s.produce("t", s.batch(b"job"))
        await s.sleep(4_000)
        assert start(s) == int(end == "no queue")
        if end == "group deleted":
            response = await s.ask(DeleteGroupsRequest(["g"]), DeleteGroupsResponse)
            assert response.results[0].error_code == ErrorCode.NONE
        elif end == "retention.bytes":
            await alter(s, TOPIC, "t", {"retention.bytes": 0})
        await s.sleep(3_000)
        assert start(s) == 1

    calm(scenario, ONE_NODE)


@pytest.mark.parametrize("known_by", ["its first partition", "the configs"])
def test_a_partition_without_state_is_kept_if_its_topic_is_a_queues(known_by):
    async def scenario(s):
        await s.create("t", 2, retention_ms="1000")
        await group(s, **DEAD_LETTERS)
        if known_by == "the configs":
            assert not await configure(s, "barnabas.share.dead.letter.topics", "t:dlq.t")
            await s.create("first")
            await s.broker.shares.offsets.reset("g", {(s.ids["first"], 0): 0})
        else:
            assert not await reset(s, 0)
        await s.produce("t", s.batch(b"job"), index=1)
        await s.sleep(4_000)
        assert (start(s, index=1), s.hosted("t", 1).log.end_offset) == (0, 1)

    calm(scenario, ONE_NODE)


@pytest.mark.parametrize("coordinator", ["today's", "0.7's"])
def test_a_replica_asks_only_the_queues_of_its_topic(monkeypatch, coordinator):
    asked, call = set(), StateClient.call

    def noted(self, api, key, part):
        asked.add(key.topic_id)
        return call(self, api, key, part)

    monkeypatch.setattr(StateClient, "call", noted)
    if coordinator == "0.7's":
        monkeypatch.setattr("barnabas.server.handlers.describe_share_group_offsets.TOPIC_IDS", -1)

    async def scenario(cluster, s):
        def starts(topic):
            return [log_of(each, topic).earliest_offset for each in cluster.machines]

        await s.ask(FindCoordinatorRequest(coordinator_keys=["g"]), FindCoordinatorResponse)
        for topic in ("t", "other"):
            await create_replicated(cluster, s, topic, retention_ms="1000")
        leader = s.broker.image.topics.by_name["__consumer_offsets"].partitions[0].leader
        at_group = Session(s.world, cluster[leader])
        # As after `create_queue`, no config names the topic.
        assert not await configure(s, "barnabas.share.dead.letter.whole.record", "true")
        assert not await reset(at_group, 0)
        for topic in ("t", "other"):
            await s.produce(topic, s.batch(b"job"))
        await s.sleep(4_000)
        assert (starts("t"), starts("other")) == ([0] * 3, [1] * 3)
        assert (s.ids["other"] in asked) == (coordinator == "0.7's")
        assert not await reset(at_group, 1)
        await s.sleep(3_000)
        assert starts("t") == [1] * 3
        at_group.hang_up()

    in_cluster(scenario, ONE_NODE)
