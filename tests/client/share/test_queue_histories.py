"""Generated histories of a queue: real workers and three real nodes, in the simulator.

The oracle is each job's script. It says what every call of the handler does, so it also says whether
the job must end done or as a dead letter, whatever happens to workers and nodes.
"""

import asyncio
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from itertools import count, cycle, pairwise
from random import Random
from types import SimpleNamespace

import pytest

from barnabas import Reject, RetryAfter, due
from barnabas.admin import AlterOp, ConfigChange, ConfigResource, NewTopic, ResourceType
from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.client.config import ProducerConfig
from barnabas.client.processing.dead_letter_topic import DeadLetterTopic
from barnabas.client.producer.sender import Sender
from barnabas.client.share import processor
from barnabas.client.share.settings import share_settings
from barnabas.testing.sim import SimWorld
from barnabas.testing.sim.loop import SimLoop
from tests.server.share.member import SMALL
from tests.sim.cluster_hosts import BOTH, SimCluster
from tests.sim.node_host import PORT
from tests.sim.queue_runtime import SameLoop

pytestmark = pytest.mark.simulated

ATTEMPTS = 3
BACKOFF_S = (2, 6)
TIMEOUT_S = 25
IDLE_S = 1.5
GROUP = {
    "share.auto.offset.reset": "earliest",
    "share.delivery.count.limit": str(ATTEMPTS),
    "share.partition.max.record.locks": "100",
    "share.record.lock.duration.ms": "15000",
    "errors.deadletterqueue.topic.name": "dlq.jobs",
    "barnabas.share.dead.letter.whole.record": "true",
}
LETTERS = {"fail": "LookupError", "reject": "Reject", "crash": "WorkerLost"}


@dataclass
class Call:
    worker: Worker
    began: float
    ended: float | None = None
    outcome: str = "cut"
    wait_s: float = 0
    """How long the job must then wait."""
    is_last: bool = False


@dataclass
class Job:
    """`script` has the outcomes of its calls; the last one repeats."""

    script: list[str]
    seconds: float
    sent: float | None = None
    position: tuple[int, int] | None = None
    failures: int = 0
    delay_s: int = 0
    due: float = 0
    calls: list[Call] = field(default_factory=list)


class Worker:
    def __init__(self, history):
        self.history, self.places = history, next(history.sizes)
        self.host = history.world.host(f"worker-{next(history.numbers)}")
        self.processor, self.running, self.stopping = None, {}, False
        self.rate, self.starts = history.random.choice((None, None, 2, 30)), []
        self.task = self.host.spawn(self.run())

    async def run(self):
        runtime = SameLoop(self.host.ports, self.history.setup)
        await runtime.engine.open()
        self.history.ports = SimpleNamespace(clock=self.host.ports.clock, close=lambda: None)
        plan = processor.SharePlan(
            self.handle, self.places, 0, lambda *_: None, TIMEOUT_S * 1000, max_per_second=self.rate
        )
        self.processor = processor.ShareProcessor(runtime, plan)
        await self.processor.run()
        await runtime.engine.close()

    async def handle(self, event):
        history, number = self.history, int(event.value)
        job, call = history.jobs[number], Call(self, history.now(), is_last=event.is_last_attempt)
        self.starts = [at for at in self.starts if at > call.began - 0.998] + [call.began]
        if self.rate and len(self.starts) > self.rate:
            history.violations.append(f"above {self.rate} a second: {self.starts}")
        if call.began < job.due - 0.01:
            history.violations.append(f"job {number} ran before it was due")
        if number in self.running:
            history.violations.append(f"job {number} ran twice at once")
        job.calls.append(call)
        self.running[number] = call
        outcome = job.script[0]
        try:
            await asyncio.sleep(3600 if outcome == "hang" else job.seconds)
            if outcome == "crash":
                history.fired.add("poison")
                self.kill()
                await asyncio.sleep(3600)
        except asyncio.CancelledError:
            if not self.host.is_alive or history.now() - call.began < TIMEOUT_S - 0.01:
                raise
        finally:
            self.running.pop(number, None)
            call.ended = call.ended or history.now()
        if job.script == ["done"] and history.is_outage(job):
            outcome = "fail"
        call.outcome, job.script = outcome, job.script[1:] or job.script
        if outcome in ("fail", "hang"):
            call.wait_s = BACKOFF_S[min(job.failures, 1)]
            job.failures += 1
            raise LookupError(f"job {number}")
        if outcome == "postpone":
            call.wait_s = history.random.choice((0, 0.5, 4))
            retry = RetryAfter(call.wait_s * 1000)
            raise ExceptionGroup("subtasks", [RetryAfter(0), retry]) if number % 2 else retry
        if outcome == "reject":
            raise Reject(f"job {number}")

    def kill(self):
        self.history.kills.append((self, self.history.now()))
        for call in self.running.values():
            call.ended = self.history.now()
        self.host.kill()


class History:
    def __init__(self, seed, faults):
        self.random, self.faults = Random(seed), faults
        self.world, self.fired = SimWorld(seed), set()
        self.now = self.world.loop.time
        self.nodes = SimCluster(self.world, [BOTH] * 3, SMALL)
        servers = ",".join(f"{each.host.address}:{PORT}" for each in self.nodes.machines)
        options = {"bootstrap_servers": servers, "group_id": "g", "revoke_timeout_ms": 3_000}
        self.setup = share_settings(["jobs"], options)
        self.numbers, self.workers, self.kills, self.violations = count(), [], [], []
        self.node_faults, self.sizes = [], cycle((5, 1, 2))
        self.outage = self.random.uniform(5, 20)
        self.jobs = [self.job() for _ in range(160)]
        self.jobs[0] = Job(["done"], 20)  # outlasts its lock and a window of 100 offsets
        self.jobs[self.random.randrange(1, 20)] = Job(["hang", "done"], 0)
        if "poison" in faults:
            for number in self.random.sample(range(20, 160), 2):
                self.jobs[number] = Job(["crash"], self.random.choice((0, 1)))

    def job(self):
        random = self.random
        script = ["fail"] * random.choice((0, 0, 0, 0, 1, ATTEMPTS - 1))
        script += ["postpone"] * random.choice((*[0] * 10, 1, ATTEMPTS + 1))
        random.shuffle(script)
        end = random.choice((*["done"] * 20, "fail", "reject"))
        seconds = random.choice((*[0, 0.01, 0.2] * 6, 1, 4))
        return Job([*script, end], seconds, delay_s=random.choice((*[0] * 20, 1, 7, 30)))

    def is_outage(self, job):
        """The database is away for less time than a job's attempts span."""
        began = self.outage
        is_fresh = all(call.ended > began for call in job.calls if call.outcome != "cut")
        return is_fresh and job.failures < 2 and began < self.now() < began + 5

    async def send(self, sender, number, partition):
        job = self.jobs[number]
        job.due = self.now() + job.delay_s
        headers = tuple(due(timedelta(seconds=job.delay_s)).items()) if job.delay_s else ()
        return await sender.send("jobs", b"%d" % number, partition=partition, headers=headers)

    async def produce(self, cluster, partitions):
        async with Sender(cluster, ProducerConfig()) as sender:
            for first in range(0, len(self.jobs), 40):
                partition = self.random.choice((0, 0, self.random.randrange(partitions)))
                numbers = range(first, first + 40)
                sends = [await self.send(sender, n, partition) for n in numbers]
                for number, send in zip(numbers, sends, strict=True):
                    job = self.jobs[number]
                    job.position, job.sent = (partition, (await send).offset), self.now()
                await asyncio.sleep(self.random.uniform(0, 4))

    async def disturb(self):
        """Four kills at most: a fifth one could hit a job that runs alone, and would count."""
        kinds = [each for each in self.faults if each != "poison"] * 2 + ["deploy"] * 3
        self.random.shuffle(kinds)
        for kind in kinds:
            await asyncio.sleep(self.random.uniform(0.5, 5))
            worker = self.random.choice(self.workers)
            if kind == "deploy" and not worker.processor:
                continue
            self.fired.add(kind)
            if kind == "deploy":
                worker.stopping = True
                worker.processor.stop()
            elif kind == "kill":
                worker.kill()
            elif kind == "fleet":  # all at once, and again when their jobs have begun anew
                for worker in self.workers:
                    worker.kill()
                await asyncio.sleep(0.2)
            elif kind == "node":
                node, began = self.random.choice(self.nodes.machines), self.now()
                node.kill() if self.random.random() < 0.5 else await node.stop()
                node.start()
                await self.nodes.healthy(60)
                self.node_faults.append((began, self.now()))

    async def supervise(self):
        """Replace workers that end, and watch for one that idles beside a backlog."""
        idle = Counter()
        while True:
            await asyncio.sleep(0.1)
            self.workers = [
                w if w.host.is_alive and not w.stopping else Worker(self) for w in self.workers
            ]
            due = (n for n, job in enumerate(self.jobs) if self.is_due(job))
            # A job that has never begun may have been on its way to a worker that was killed.
            waiting = [
                n
                for n in due
                if sum(self.jobs[n].sent < at for at in self.blows()) < 2 or self.is_untouched(n)
            ]
            free = [w for w in self.workers if w.processor and len(w.running) < w.places]
            idle = Counter({w: idle[w] + 0.1 for w in free if waiting})
            for worker, seconds in idle.items():
                began = (c.began for job in self.jobs for c in job.calls if c.worker is worker)
                if (
                    seconds > IDLE_S
                    and self.is_calm()
                    and max(began, default=0) < self.now() - IDLE_S
                ):
                    self.violations.append(f"{worker.host.name} idles at {self.now()}: {waiting}")

    def is_calm(self):
        """No node is recovering, and no job can have lost enough workers to run alone."""
        recovering = self.nodes.unhealthy() or any(
            self.now() < end + 5 for _, end in self.node_faults
        )
        return not recovering and len(self.blows()) < 4

    def blows(self):
        """The times at which workers were killed."""
        return {at for _, at in self.kills}

    def is_untouched(self, number):
        """Whether a job lies so far behind all that have begun in its partition that no worker had it."""
        partition, offset = self.jobs[number].position
        lost = [
            job.position[1]
            for job in self.jobs
            if job.position
            and job.position[0] == partition
            and job.calls
            and job.calls[0].began <= max(self.blows())
        ]
        return offset > max(lost, default=0) + 20

    def is_due(self, job):
        if not job.calls:
            return job.sent is not None and self.now() > job.due
        last = max(job.calls, key=lambda call: call.ended or 0)  # they overlap after a failover
        is_open = last.outcome not in ("done", "reject") and job.failures < ATTEMPTS
        is_over = all(call.ended for call in job.calls) and "done" not in [
            c.outcome for c in job.calls
        ]
        return is_open and is_over and self.now() > last.ended + 1.25 * last.wait_s

    async def run(self):
        self.nodes.format()
        for node in self.nodes.machines:
            node.start()
        await self.nodes.healthy()
        ports, partitions = self.world.host("client").ports, self.random.choice((1, 3, 4))
        async with Cluster(ports, self.setup.addresses, self.setup.client) as cluster:
            admin, takes = Admin.over(cluster), {"errors.deadletterqueue.group.enable": "true"}
            await admin.create_topics(
                [NewTopic("jobs", partitions, 3), NewTopic("dlq.jobs", 1, 3, takes)]
            )
            changes = [ConfigChange(name, AlterOp.SET, value) for name, value in GROUP.items()]
            await admin.incremental_alter_configs(
                {ConfigResource(ResourceType.GROUP, "g"): changes}
            )
            self.workers = [Worker(self) for _ in range(3)]
            supervisor = asyncio.create_task(self.supervise())
            await asyncio.sleep(3)
            await asyncio.gather(self.produce(cluster, partitions), self.disturb())
            while True:
                offsets = (await admin.list_share_group_offsets(["g"]))["g"]
                if all(each.lag == 0 for each in offsets.values()):
                    break
                assert self.now() < 600, f"the queue is stuck: {offsets}"
                await asyncio.sleep(2)
            supervisor.cancel()
            with suppress(asyncio.CancelledError):
                await supervisor
            dlq = await DeadLetterTopic(cluster, "dlq.jobs").open()
            letters = {int(e.record.value): e.reason async for e in dlq.letters((), with_sent=True)}
            dlq.close()
        for each in (*self.workers, *self.nodes.machines):
            each.kill()
        return letters, offsets

    def may_be_lost(self, call):
        """Whether a fault may have kept the call's verdict from being stored."""
        killed = any(worker is call.worker and at < call.ended + 0.5 for worker, at in self.kills)
        return killed or any(
            call.began < b + 1 and a < call.ended + 0.5 for a, b in self.node_faults
        )

    def check(self, letters, offsets, errors):
        assert self.violations[:3] + self.nodes.violations == []
        given_up = {
            (partition, offset)
            for (_, partition), at in offsets.items()
            for each in at.given_up
            for offset in range(each.first_offset, each.last_offset + 1)
        }
        assert given_up == {self.jobs[number].position for number in letters}
        for number, job in enumerate(self.jobs):
            end, outcomes = job.script[-1], [call.outcome for call in job.calls]
            if end == "done":
                assert "done" in outcomes, f"job {number} was not done: {job}"
                assert number not in letters
            else:
                assert letters[number].exception.endswith(LETTERS[end]), job
                assert end == "crash" or letters[number].message == f"job {number}"
                assert end != "fail" or job.failures >= ATTEMPTS, f"given up early: {job}"
            if not any(map(self.may_be_lost, job.calls)):
                assert job.failures <= ATTEMPTS
                failed = [call.is_last for call in job.calls if call.outcome in ("fail", "hang")]
                assert failed == [n == ATTEMPTS - 1 for n in range(job.failures)], job
                logged = [e.exc_info[0].__name__ for e in errors if e.args[1:] == job.position]
                assert logged == ([LETTERS[end]] if end in ("fail", "reject") else []), job
                for one, other in pairwise(job.calls):
                    assert one.outcome not in ("done", "reject"), f"repeated: {job}"
                    assert other.began > one.ended + one.wait_s - 0.01, f"too early: {job}"


def check_history(monkeypatch, caplog, seed, faults):
    history = History(seed, faults.split())
    monkeypatch.setattr(SimLoop, "call_soon_threadsafe", SimLoop.call_soon)
    monkeypatch.setattr(processor, "open_ports", lambda _: history.ports)
    letters, offsets = history.world.run(history.run())
    errors = [e for e in caplog.records if (e.name, e.levelname) == ("barnabas.client", "ERROR")]
    history.check(letters, offsets, errors)
    return history.fired


@pytest.mark.in_ci("deploy")
@pytest.mark.parametrize("faults", ["deploy", "kill node", "poison", "fleet"])
@pytest.mark.slow
def test_every_job_ends_as_its_script_says(monkeypatch, caplog, seed, faults):
    fired = check_history(monkeypatch, caplog, seed, faults)
    assert fired >= set(faults.split()), "a kind of fault never fired"


@pytest.mark.slow
@pytest.mark.seeds([3], release=4, turn_s=30)
def test_seeds(monkeypatch, caplog, seed):
    mixes = ("deploy", "node", "kill node", "poison node", "fleet kill")
    check_history(monkeypatch, caplog, seed, mixes[seed % len(mixes)])
