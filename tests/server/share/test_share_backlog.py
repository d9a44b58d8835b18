"""A partition's leader counts a queue's jobs as a simple model does."""

from dataclasses import dataclass
from random import Random

import pytest

from barnabas.records.builder import build_batch
from barnabas.server.monitoring.metrics.share import jobs, queue_ids
from barnabas.server.share import backlog
from barnabas.wire.messages import describe_share_group_offsets_request as describe
from barnabas.wire.messages.describe_share_group_offsets_response import (
    DescribeShareGroupOffsetsResponse,
)
from barnabas.wire.private_tags import encode_tag, find_tag
from barnabas.wire.share_tags import JOB_COUNTS, JOBS, JobCounts
from tests.server.calm import calm
from tests.server.share.member import DEAD_LETTERS, SMALL, Member, group, queue, reset
from tests.server.transacting import Transactor

pytestmark = pytest.mark.simulated

ACCEPT, RELEASE, REJECT = 1, 2, 3
DELAY_MS, LOCK_MS, SLACK_MS = 7_000, 30_000, 500


async def counts(s):
    topics = [describe.DescribeShareGroupOffsetsRequestTopic("t", [0])]
    wanted = describe.DescribeShareGroupOffsetsRequestGroup("g", topics)
    wanted.unknown_tags = encode_tag(JOBS)
    request = describe.DescribeShareGroupOffsetsRequest([wanted])
    response = await s.ask(request, DescribeShareGroupOffsetsResponse)
    tags = response.groups[0].topics[0].partitions[0].unknown_tags
    return JobCounts(*JOB_COUNTS.unpack(find_tag(tags, JOBS)))


@dataclass
class Job:
    timestamp: int
    header_ms: int = 0
    due_ms: int = 0
    lock_ms: int = 0


class History:
    """Takes random steps, and keeps the unfinished jobs by offset."""

    def __init__(self, s, chance):
        self.s, self.chance, self.jobs = s, chance, {}
        self.producer, self.member = Transactor(s), None

    async def send(self):
        s, pick = self.s, self.chance
        new = [
            Job(s.now - pick.randrange(100_000), pick.choice([0, 0, s.now + DELAY_MS]))
            for _ in range(pick.randint(1, 5))
        ]
        headers = [(("barnabas.due", b"%d" % j.header_ms),) * bool(j.header_ms) for j in new]
        records = [(None, b"job", j.timestamp, own) for j, own in zip(new, headers, strict=True)]
        stored = await s.produce("t", bytes(build_batch(records, codec=pick.choice([0, 1]))))
        self.jobs.update(enumerate(new, stored.base_offset))

    async def transact(self):
        await self.producer.init()
        job, commit = self.s.now, self.chance.random() < 0.5
        assert not await self.producer.send("t", b"a", b"b")
        first = self.s.hosted("t").log.end_offset - 2
        assert (await self.check()).is_held
        assert not await self.producer.end(commit=commit)
        await self.producer.settled()
        if commit:
            self.jobs |= {first: Job(job), first + 1: Job(job)}

    async def fetch(self):
        self.member = self.member or await Member(self.s).join()
        wanted = self.chance.randint(1, 4)
        for first, last, _ in await self.member.fetch(50, max_records=wanted, share_acquire_mode=1):
            for offset in range(first, last + 1):
                self.jobs[offset].lock_ms = self.s.now + LOCK_MS

    async def acknowledge(self):
        for offset, job in list(self.jobs.items()):
            if job.lock_ms and self.chance.random() < 0.6:
                verdict = self.chance.choice([ACCEPT, RELEASE, REJECT])
                assert not await self.member.ack(offset, offset, verdict)
                job.lock_ms, job.due_ms = 0, self.s.now + DELAY_MS
                if verdict != RELEASE:
                    del self.jobs[offset]

    async def lose_worker(self):
        if self.member is not None:
            self.member.session.hang_up()
            await self.s.sleep(50)
        self.member = None
        for job in self.jobs.values():
            if job.lock_ms:
                job.lock_ms, job.due_ms = 0, self.s.now + DELAY_MS

    async def crash(self):
        await self.s.restart("kill")
        for job in self.jobs.values():
            job.lock_ms = 0
        await self.lose_worker()

    async def wait(self):
        await self.s.sleep(5_000)

    async def check(self):
        s, every = self.s, self.jobs.values()
        times = [at for j in every for at in (j.header_ms, j.due_ms, j.lock_ms)]
        times += [j.lock_ms + DELAY_MS for j in every]
        while any(abs(at - s.now) < SLACK_MS for at in times):
            await s.sleep(SLACK_MS)
        for job in every:
            if 0 < job.lock_ms < s.now:
                job.lock_ms, job.due_ms = 0, job.lock_ms + DELAY_MS
        waiting = [max(j.header_ms, j.due_ms, j.timestamp) for j in every if not j.lock_ms]
        ready = [at for at in waiting if at <= s.now]
        found = await counts(s)
        assert found[:3] == (len(ready), len(every) - len(waiting), len(waiting) - len(ready))
        assert found.is_exact
        oldest = s.now - self.jobs[min(self.jobs)].timestamp if self.jobs else -1
        assert found.oldest_ms == pytest.approx(oldest, abs=SLACK_MS)
        assert found.waiting_ms == pytest.approx(s.now - min(ready, default=s.now), abs=SLACK_MS)
        return found


@pytest.mark.seeds([0, 1], release=4)
def test_the_counts_follow_a_generated_history(seed):
    async def scenario(s):
        await s.create("t")
        await group(
            s,
            share_isolation_level="read_committed",
            share_delivery_count_limit="10",
            barnabas_share_redelivery_delay_ms=str(DELAY_MS),
            barnabas_share_redelivery_delay_multiplier="1",
        )
        assert not await reset(s, 0)
        history = History(s, chance := Random(seed))
        steps = {
            history.send: 3,
            history.transact: 2,
            history.fetch: 5,
            history.acknowledge: 4,
            history.wait: 2,
            history.lose_worker: 1,
            history.crash: 1,
        }
        for step in chance.choices(list(steps), list(steps.values()), k=40):
            await step()
            await history.check()
        await history.lose_worker()

    calm(scenario, SMALL)


def test_beyond_the_budget_the_ready_jobs_are_an_upper_bound(monkeypatch):
    async def scenario(s):
        await queue(s, 1)
        for _ in range(3):
            later = None, bytes(10_000), s.now, (("barnabas.due", b"+3600000"),)
            await s.produce("t", bytes(build_batch([later])))
        assert (await counts(s))[:3] == (1, 0, 3)
        monkeypatch.setattr(backlog, "BUDGET_BYTES", 20_000)
        found = await counts(s)
        assert (found.ready, found.delayed, found.is_exact) == (2, 2, False)

    calm(scenario, SMALL)


def test_the_metrics_count_a_queues_jobs():
    async def scenario(s):
        await s.create("t", 2)
        await group(s, **DEAD_LETTERS)
        assert not await reset(s, 0)
        await s.produce("t", s.batch(b"a", b"b", timestamp=s.now - 60_000), index=1)
        image = s.broker.image
        page = "".join(jobs(await s.broker.shares.backlog.of_queues(queue_ids(image)), image))
        assert 'barnabas_queue_jobs{group="g",topic="t",partition="1",state="ready"} 2\n' in page
        assert 'oldest_job_seconds{group="g",topic="t",partition="1"} 60.' in page
        assert 'oldest_job_seconds{group="g",topic="t",partition="0"} 0.0\n' in page

    calm(scenario, SMALL)
