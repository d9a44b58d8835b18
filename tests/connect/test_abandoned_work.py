"""Pauses, restarts and rebalances at any point leave the outcome of an undisturbed run."""

import random
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from barnabas.client.processing.dead_letters import read_reason
from barnabas.connect import Batch, Record, Sink, Source
from barnabas.connect.connector import BulkSink
from barnabas.connect.errors import RetriableError, Unavailable
from barnabas.connect.runtime.config_store import Work
from barnabas.connect.runtime.operations import Operations
from barnabas.sync import Consumer
from barnabas.testing import Broker
from tests.connect.workers import LocalWorker, distributed, produce, unique
from tests.support.waiting import eventually

COMMON = {
    "value.converter": "JsonConverter",
    "value.converter.schemas.enable": "false",
    "errors.restart.backoff.ms": 1,
    "errors.restart.backoff.max.ms": 1,
    "errors.retry.delay.max.ms": 1,
}
QUICK_MEMBER = {"consumer.override.heartbeat.interval.ms": 50}
REQUESTS = {
    "pause": ("PUT", "pause"),
    "stop": ("PUT", "stop"),
    "restart": ("POST", "restart?includeTasks=true"),
}
RUNS = {}


@pytest.fixture(scope="module")
def broker():
    with Broker({"auto.create.topics.enable": False, "offsets.topic.num.partitions": 1}) as broker:
        yield broker


class Run:
    """One connector. Its plugin calls `step` wherever it may be disturbed."""

    def __init__(self, broker, worker, script):
        self.broker, self.worker, self.script = broker, worker, dict(script)
        self.name, self.steps, self.rows = unique("run"), 0, defaultdict(list)
        self.operator, self.jobs = ThreadPoolExecutor(1), []
        RUNS[self.name] = self
        broker.create_topic(f"{self.name}.dead", 1)

    def start(self, config):
        letters = {"errors.deadletterqueue.topic.name": f"{self.name}.dead"}
        self.worker.create(self.name, COMMON | letters | config)

    @property
    def runner(self):
        running = self.worker.worker.supervisor.running.get(Work(self.name, 0))
        return running and running.runner

    def step(self):
        """Start the disturbance that is due, and return once it has reached the task."""
        runner = self.runner
        if runner.stopping.is_set() or not all(job.done() for job in self.jobs):
            return
        self.steps += 1
        match what := self.script.pop(self.steps, None):
            case "error":
                raise Unavailable("the other system is down")
            case "retry":
                raise RetriableError("the other system is busy")
            case "rebalance":
                self.jobs.append(self.operator.submit(self._join_and_leave))
                eventually(lambda: not runner._task._member.is_settled())
            case str():
                self.jobs.append(self.operator.submit(self._request, what))
                eventually(lambda: runner.paused or runner.stopping.is_set())

    def _request(self, what):
        method, path = REQUESTS[what]
        runner = self.runner
        self.worker.ask(method, f"/connectors/{self.name}/{path}")
        if what == "pause":
            eventually(lambda: runner._state[0] in ("PAUSED", "FAILED"))
        else:
            eventually(runner.stopping.is_set)
        self.worker.ask("PUT", f"/connectors/{self.name}/resume")

    def _join_and_leave(self):
        group = {"group.id": f"connect-{self.name}", "enable.auto.commit": False}
        with Consumer(self.name, group, bootstrap_servers=self.broker.bootstrap_servers) as other:
            eventually(lambda: other.get_many(1, timeout_ms=50) or other.assignment())

    def finish(self, is_done):
        """The message of the task's failure, if any."""

        def failures():
            tasks = self.worker.tasks(self.name)
            return [each["trace"] for each in tasks if each["state"] == "FAILED"]

        eventually(lambda: (is_done() or failures()) and all(job.done() for job in self.jobs))
        for job in self.jobs:
            job.result()
        self.operator.shutdown()
        found = [each.replace(self.name, "NAME") for each in failures()]
        self.worker.ask("DELETE", f"/connectors/{self.name}")
        return found

    def records(self, topic):
        with Consumer(
            bootstrap_servers=self.broker.bootstrap_servers, isolation_level="read_committed"
        ) as consumer:
            consumer.assign({(f"{self.name}.{topic}", 0): 0})
            return list(consumer.events(until_end=True))


class Parts(BulkSink):
    """Writes row by row, as the SQL sink does in a table with triggers. It refuses negative rows."""

    def put_all(self, batches):
        run, self.written = RUNS[self.context.name], {}
        for record in (record for batch in batches for record in batch):
            with suppress(RetriableError):
                run.step()
            self.between_writes(True)
            if record.value < 0:
                self.context.report(record, ValueError("it is negative"))
            else:
                run.rows[record.partition].append(record.value)
            self.written[record.origin] = record.offset + 1

    def offsets_written(self):
        return self.written


class Whole(Sink):
    """Writes a batch or nothing."""

    def put(self, batch):
        run = RUNS[self.context.name]
        for record in batch:
            if record.value < 0:
                self.context.report(record, ValueError("it is negative"))
        run.step()
        run.rows[batch.partition] += [value for value in batch.values if value >= 0]


def sink_outcome(broker, worker, config, partitions, script):
    run = Run(broker, worker, script)
    broker.create_topic(run.name, len(partitions))
    for number, values in enumerate(partitions):
        produce(broker.bootstrap_servers, run.name, values, partition=number)
    run.start(config | QUICK_MEMBER | {"topics": run.name})
    total = sum(map(len, partitions))
    failure = run.finish(
        lambda: sum(each["offset"]["kafka_offset"] for each in worker.offsets(run.name)) == total
    )
    letters = sorted(
        (reason.partition, reason.offset, each.value)
        for each in run.records("dead")
        if (reason := read_reason(each.headers))
    )
    # How far the other partitions get before a failure is a matter of timing.
    rows = run.rows[0] if failure else dict(run.rows)
    return {"failure": failure, "letters": letters, "rows": rows}


@pytest.mark.slow
@pytest.mark.seeds([1, 2], release=7)
@pytest.mark.parametrize("tolerance", ["all", "none"])
@pytest.mark.parametrize("sink", ["Parts", "Whole"])
def test_a_sink_writes_the_same_rows_and_letters_and_fails_alike(broker, sink, tolerance, seed):
    chance = random.Random(f"{seed} {sink} {tolerance}")
    partitions = [[b"%d" % n for n in range(12)] for _ in range(2)]
    if tolerance == "all":
        for values in partitions:
            for at in chance.sample(range(12), chance.choice([3, 5, 12])):
                values[at] = chance.choice([b"oops", b"-1"])
    else:
        partitions[0][chance.randrange(4, 12)] = b"oops"
    config = {"connector.class": sink, "errors.tolerance": tolerance}
    config["consumer.override.max.poll.records"] = (
        100 if sink == "Parts" else chance.choice([4, 12])
    )
    kinds = [*REQUESTS, "rebalance", "error", "retry"]
    steps = chance.sample(range(1, 12 if sink == "Parts" else 6), 5)
    script = dict(zip(steps, chance.sample(kinds, 5), strict=True))
    with LocalWorker(broker.bootstrap_servers, distributed(unique("g")), [Parts, Whole]) as worker:
        right = sink_outcome(broker, worker, config, partitions, {})
        assert right["letters"]
        assert sink_outcome(broker, worker, config, partitions, script) == right, script


class Tables(Source):
    """Each poll has rows for some topics. It reports "odd", and no converter takes `Tables`."""

    exactly_once = True

    def start(self):
        self.run = RUNS[self.context.name]
        self.next = (self.context.offset({}) or {"next": 0})["next"]

    def poll(self):
        if self.next == len(self.run.polls):
            return None
        rows = [Record(f"{self.run.name}.{t}", value) for t, value in self.run.polls[self.next]]
        for row in rows:
            if row.value == "odd":
                self.context.report(row, ValueError("it is odd"))
        self.run.step()
        self.next += 1
        end = Batch("", [], source_partition={}, source_offset={"next": self.next})
        return [*(row for row in rows if row.value != "odd"), end]


def source_outcome(broker, worker, config, polls, script):
    run = Run(broker, worker, script)
    run.polls = polls
    for topic in ["a", "b"] + ["late"] * (not script):
        broker.create_topic(f"{run.name}.{topic}", 1)
    run.start(config | {"connector.class": "Tables"})
    if script:
        failed = set()

        def has_failed_twice():
            runner = run.runner
            if runner and runner._state and "create the topic" in (runner._state[1] or ""):
                failed.add(runner._state[1])
            return len(failed) > 1

        eventually(has_failed_twice, pause=0.002)
        broker.create_topic(f"{run.name}.late", 1)
    end = [{"next": len(polls)}]
    assert not run.finish(lambda: [each["offset"] for each in worker.offsets(run.name)] == end)
    return {t: [each.value for each in run.records(t)] for t in ("a", "b", "late", "dead")}


@pytest.mark.slow
@pytest.mark.seeds([1], release=7)
@pytest.mark.parametrize("exactly_once", ["disabled", "enabled"])
@pytest.mark.parametrize("tolerance", ["all", "none"])
def test_a_source_sends_the_same_records_and_letters(broker, tolerance, exactly_once, seed):
    chance, bad = random.Random(seed), ["odd", Tables] * (tolerance == "all")
    polls = [
        [(chance.choice("ab"), chance.choice([n, n, *bad])) for n in range(chance.choice([3, 30]))]
        for _ in range(8)
    ]
    polls[0] = [("a", 0)]
    polls[chance.randrange(1, 6)] += [("late", 0), *(("a", each) for each in bad)]
    steps = chance.sample(range(2, 9), 4)
    script = dict(zip(steps, chance.sample([*REQUESTS, "error"], 4), strict=True))
    config = {"errors.tolerance": tolerance, "errors.restart.backoff.max.ms": 50}
    config["errors.restart.backoff.ms"] = 50
    settings = distributed(unique("g"), exactly_once_source_support=exactly_once)
    settings["producer.max.block.ms"] = 200
    with LocalWorker(broker.bootstrap_servers, settings, [Tables]) as worker:
        right = source_outcome(broker, worker, config, polls, {})
        assert source_outcome(broker, worker, config, polls, script) == right, script


def test_a_bad_record_is_not_named_while_earlier_ones_are_unwritten(address, standalone):
    stored, failures = [], [Unavailable("down")]

    class Buffered(Sink):
        def start(self):
            self.values = []

        def put(self, batch):
            self.values += batch.values

        def flush(self):
            if failures:
                raise failures.pop()
            stored.extend(self.values)

    produce(address, name := unique("buffered"), [b"0", b"1", b"oops"])
    with standalone(plugins=[Buffered]) as worker:
        worker.create(name, COMMON | {"connector.class": "Buffered", "topics": name})
        assert "at offset 2" in worker.wait_for(name, "FAILED")[0]["trace"]
    assert stored == [0, 1]


@pytest.mark.parametrize("sink", ["Skips", "Seeks"])
def test_a_sink_that_stores_offsets_in_a_put_that_fails_loses_no_letter(broker, sink):
    class Skips(Sink):
        def put(self, batch):
            if batch.origin not in stored:
                self.context.report(batch.record(0), ValueError("it is negative"))
                if sink == "Skips":
                    self.context.flush_reports()
                else:
                    eventually(lambda: run.records("dead"))
                stored[batch.origin] = batch.offsets[-1] + 1
                raise Unavailable("the response to the commit was lost")

    class Seeks(Skips):
        def open(self, _partitions):
            return dict(stored)

    with LocalWorker(broker.bootstrap_servers, distributed(unique("g")), [Skips, Seeks]) as worker:
        stored, run = {}, Run(broker, worker, {})
        broker.create_topic(run.name, 1)
        produce(broker.bootstrap_servers, run.name, [b"-1", b"1"])
        run.start({"connector.class": sink, "topics": run.name, "errors.tolerance": "all"})
        run.finish(lambda: worker.offsets(run.name))
        assert [each.value for each in run.records("dead")] == [b"-1"]


def test_a_stop_and_a_resume_that_are_applied_together_keep_the_tasks(standalone):
    async def stop_and_resume():
        for target in ("STOPPED", "STARTED"):
            await Operations(worker.worker).set_target(name, target)

    with standalone() as worker:
        worker.create(name := unique("c"), {"connector.class": "Counter", "topic": name})
        worker.wait_for(name, "RUNNING")
        worker._thread.call(stop_and_resume())
        eventually(lambda: worker.ask("GET", f"/connectors/{name}/tasks")[1])
        worker.wait_for(name, "RUNNING")
