"""Takes one cluster through the run, and records what happens. `figures.py` evaluates the record.

A slow node is a result, not an error: the run waits for it, and so can take longer than its plan.
"""

import contextlib
import os
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple, TypeVar

from barnabas.admin import AdminError, ElectionType, OffsetSpec
from barnabas.sync import Admin
from benchmarks.frames import Topic
from benchmarks.harness import processes
from benchmarks.harness.rounds import Side
from benchmarks.harness.timeline import IsrChange, Outage
from benchmarks.parts.failover import quorum_leader
from benchmarks.sustained import isr
from benchmarks.sustained.clients import FLAT_OUT, PAUSE, Clients, Tick, Totals, clients
from benchmarks.targets import WAIT_SECONDS, Target, make_cluster
from tests.interop.replication.processes import ClusterNode, ProcessCluster

T = TypeVar("T")

RECORD_BYTES = 1000
RETAINED_PARTITIONS, COMPACTED_PARTITIONS = 6, 3
UPKEEP = {
    "log.retention.check.interval.ms": "5000",
    "log.initial.task.delay.ms": "5000",
    "log.cleaner.backoff.ms": "5000",
}
"""By default, retention would run once in five minutes, and the disk would fill up."""
PRODUCERS = {
    "producers": 4,
    "acks": "all",
    "linger.ms": 10,
    "batch.size": 1_000_000,
    "max.request.size": 4 << 20,
    "buffer.memory": 64 << 20,
}
"""Batches are as large as librdkafka's, and a request can carry one for each of a node's partitions.

Flat out, far more than one fetch of a follower is then in flight. With Java's defaults the
producers would hold themselves back, and the nodes' flow control would not be tried.
"""
POLL_SECONDS = 0.5
SHORTEST_CATCH_UP = 1.0
"""Acknowledgements come in bursts, so a rate over fewer seconds would be chance."""


class Plan(NamedTuple):
    """The lengths, in seconds, and the sizes of a run."""

    lead_in: float = 10
    slot: float = 50
    """From one outage to the next, if the ISRs are full by then."""
    down: float = 10
    catch_up: float = 60
    """A node that needs longer gets a pause of the load, so that the run can go on."""
    flat_out: float = 90
    retention_bytes: int = 320 << 20
    """Of a partition. Its segments have a fifth of this, and compacted ones a twentieth."""
    keys: int = 10_000


SHORT = Plan(lead_in=2, slot=0, down=2, flat_out=8, retention_bytes=20 << 20, keys=600)


class Sample(NamedTuple):
    """The nodes at one moment."""

    memory_mb: list[int]
    disk_mb: float


class Logs(NamedTuple):
    """The state of both topics while no write is under way."""

    starts: list[int]
    ends: list[int]
    """For each partition, in the order of `Totals.acked`."""
    compacted_bytes: int
    """On the node that has most."""


class Recording(NamedTuple):
    """One side's run. Ticks count from the epoch, and all other times from `origin`."""

    origin: float
    flat_out: float
    ended: float
    ticks: list[Tick]
    samples: list[Sample]
    """One for each second."""
    outages: list[Outage]
    isr_changes: list[IsrChange]
    before: Logs
    after: Logs
    totals: Totals


def _bytes_of(paths: Iterator[Path]) -> int:
    total = 0
    for path in paths:
        with contextlib.suppress(FileNotFoundError):  # the node deletes segments meanwhile
            total += path.stat().st_blocks * 512
    return total


def _until(
    cluster: ProcessCluster, what: str, look: Callable[[Admin], T], seconds: float = WAIT_SECONDS
) -> T:
    """As `cluster.until`, but it also tries again if a broker's metadata is behind."""

    def attempt(admin: Admin) -> T | None:
        with contextlib.suppress(AdminError):
            return look(admin)
        return None

    return cluster.until(what, attempt, seconds)


class Scenario:
    """A running cluster, its two topics and its clients."""

    def __init__(
        self, cluster: ProcessCluster, topics: list[Topic], load: Clients, plan: Plan
    ) -> None:
        self._cluster, self._topics, self._load, self._plan = cluster, topics, load, plan
        self._names = [topic.name for topic in topics]
        self._origin = 0.0

    def flat_out(self) -> Side:
        """Start the full load. A round is a number of milliseconds of it."""
        self._load.set_rate(FLAT_OUT)
        pids = [self._load.pid, *(node.pid for node in self._cluster.nodes)]
        return Side(self._load.round, lambda: sum(map(processes.compiler_seconds, pids)))

    def record(self, rate: int) -> Recording:
        """Restart each node and kill one at `rate` records per second, then go flat out."""
        plan, outages = self._plan, []
        self._settle()
        before = self._logs()
        os.sync()  # else the run would pay for the pages of the warm-up
        self._origin = self._load.set_rate(rate)
        with self._sampling() as samples:
            for index, node in enumerate([*self._cluster.nodes, None]):
                self._sleep_until(plan.lead_in + index * plan.slot)
                outages.append(self._outage(node or self._victim(), rate, kill=node is None))
            self._sleep_until(plan.lead_in + len(outages) * plan.slot)
            flat_out = self._load.set_rate(FLAT_OUT) - self._origin
            self._sleep_until(flat_out + plan.flat_out)
            ended = self._now()
        totals = self._load.finish()
        after, history = self._logs(), self._isr_history()
        for outage in outages:
            # The poll only saw the full ISRs some time later.
            outage.in_sync = isr.full_at(history, outage.returned) or outage.in_sync
        ticks = [tick for tick in self._load.ticks if tick.began >= self._origin]
        changes = [each for each in history if each.at >= 0]
        return Recording(
            self._origin, flat_out, ended, ticks, samples, outages, changes, before, after, totals
        )

    def _outage(self, node: ClusterNode, rate: int, *, kill: bool) -> Outage:
        began, paused = self._now(), None
        if kill:
            node.kill()
        else:
            node.stop()
        time.sleep(self._plan.down)
        node.start()
        returned = self._now()
        try:
            self._wait_for_full_isrs(self._plan.catch_up)
        except AssertionError:
            paused = self._now()
            self._settle()
            self._load.set_rate(rate)
        outage = Outage(node.id, kill, began, returned, self._now(), paused)
        how = "killed" if kill else "stopped"
        times = (
            f"{how} at {began:.0f} s, back at {returned:.0f} s, in sync at {outage.in_sync:.0f} s"
        )
        print(f"    node {node.id}: {times}", flush=True)
        self._sleep_until(returned + SHORTEST_CATCH_UP)  # the election is not part of the catch-up
        self._restore_leaders()
        return outage

    def _victim(self) -> ClusterNode:
        """The active controller, which is the worst case, unless it leads no partition."""

        def choose(admin: Admin) -> int:
            leaders = {each.leader for each in self._cluster.partitions(admin, self._names)} - {-1}
            controller = quorum_leader(admin)
            return controller if controller in leaders else min(leaders, default=0)

        return self._cluster.node(_until(self._cluster, "a node that leads", choose))

    def _settle(self) -> None:
        self._load.set_rate(PAUSE)
        self._wait_for_full_isrs(WAIT_SECONDS)

    def _wait_for_full_isrs(self, seconds: float) -> None:
        def full(admin: Admin) -> bool:
            time.sleep(POLL_SECONDS)  # the polls share the cores with the nodes
            partitions = self._cluster.partitions(admin, self._names)
            return all(len(each.isr) == len(each.replicas) for each in partitions)

        _until(self._cluster, "all replicas to be in sync", full, seconds)

    def _restore_leaders(self) -> None:
        """Controllers do this only every five minutes, so the next node might lead nothing."""

        def elect(admin: Admin) -> bool:
            # A preferred leader that has left its ISR again cannot be elected.
            with contextlib.suppress(AdminError):
                admin.elect_leaders(ElectionType.PREFERRED)
            return True

        _until(self._cluster, "the preferred leaders", elect)

    def _logs(self) -> Logs:
        partitions = [(it.name, index) for it in self._topics for index in range(it.partitions)]

        def offsets(spec: OffsetSpec) -> list[int]:
            wanted = dict.fromkeys(partitions, spec)
            found = _until(self._cluster, "offsets", lambda admin: admin.list_offsets(wanted))
            return [found[each].offset for each in partitions]

        segments = f"{self._names[1]}-*/*.log"
        size = max(_bytes_of(node.data.glob(segments)) for node in self._cluster.nodes)
        return Logs(offsets(OffsetSpec.EARLIEST), offsets(OffsetSpec.LATEST), size)

    def _isr_history(self) -> list[IsrChange]:
        controller = self._cluster.node(_until(self._cluster, "a controller", quorum_leader))
        return isr.changes(controller.stored("__cluster_metadata", 0), self._origin)

    @contextlib.contextmanager
    def _sampling(self) -> Iterator[list[Sample]]:
        samples: list[Sample] = []
        over, nodes = threading.Event(), self._cluster.nodes

        def sample() -> None:
            while not over.wait(len(samples) - self._now()):
                running = [node.process for node in nodes]
                memory = [round(processes.resident_mb(it.pid)) if it else 0 for it in running]
                disk = sum(_bytes_of(node.data.glob("*/*")) for node in nodes)
                samples.append(Sample(memory, disk / 1e6))

        thread = threading.Thread(target=sample)
        thread.start()
        try:
            yield samples
        finally:
            over.set()
            thread.join()

    def _now(self) -> float:
        """By the wall clock, because the metadata log has no other."""
        return round(time.time() - self._origin, 3)

    def _sleep_until(self, at: float) -> None:
        time.sleep(max(0, at - self._now()))


@contextlib.contextmanager
def scenario(kind: str, folder: Path, plan: Plan) -> Iterator[Scenario]:
    """Start a cluster of "barnabas" or "kafka" with its clients. Its data is deleted at the end."""
    retained = {"retention.bytes": plan.retention_bytes, "segment.bytes": plan.retention_bytes // 5}
    compacted = {"cleanup.policy": "compact", "segment.bytes": plan.retention_bytes // 20}
    cluster = make_cluster(kind, folder, UPKEEP)
    with contextlib.ExitStack() as stack:
        stack.callback(shutil.rmtree, cluster.directory, ignore_errors=True)
        target = Target(*stack.enter_context(cluster).nodes)
        topics = [
            target.topic(n, configs={k: str(v) for k, v in it.items()}, spread=True, empty=True)
            for n, it in ((RETAINED_PARTITIONS, retained), (COMPACTED_PARTITIONS, compacted))
        ]
        _until(
            cluster, "the topics", lambda admin: admin.describe_topics([it.name for it in topics])
        )
        job = {
            "bootstrap.servers": target.address,
            "retained": topics[0].name,
            "retained_partitions": RETAINED_PARTITIONS,
            "compacted": topics[1].name,
            "compacted_partitions": COMPACTED_PARTITIONS,
            "compacted_one_in": 10,
            "keys": plan.keys,
            "size": RECORD_BYTES,
            **PRODUCERS,
        }
        yield Scenario(cluster, topics, stack.enter_context(clients(job)), plan)
