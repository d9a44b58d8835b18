"""Runs every client in every scene, in alternating rounds, each in a process that lasts."""

from __future__ import annotations

import json
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from itertools import product
from pathlib import Path
from random import Random
from types import TracebackType
from typing import Any, TypeVar

from benchmarks.clients import consuming, latency, memory, producing
from benchmarks.clients.scenes import SCENES, Scene
from benchmarks.targets import PAGE_CACHE, Target
from tests.interop.kafka import REPOSITORY, ToolError

OTHERS = REPOSITORY / ".cache" / "python-clients"
"""Where tests/interop/setup.sh installs aiokafka and kafka-python."""
EVENTS = 500_000
"""A quarter of a second for the fastest: with less the first and last batches are what is measured."""
READ_EVENTS = 2 * EVENTS
"""More, because a client has read ahead when its first events arrive and the clock starts."""
LATENCY_EVENTS = 1_000
MEMORY_EVENTS = 160_000
DELETING_S = 0.1
"""The node frees the files of a deleted topic after its answer: not on the next client's time."""
SLOWER = {
    "barnabas send": 4,
    "barnabas async for": 2,
    "confluent-kafka consume": 4,
    "aiokafka send": 16,
    "aiokafka async for": 16,
    "kafka-python send": 100,
    "kafka-python for": 40,
}
"""How many times fewer events these get, so that a run takes as long as the others'."""

Place = TypeVar("Place", Scene, None)
Figures = Mapping[str, float]
Samples = dict[tuple[Scene | None, str], Figures]
"""Medians by scene and client; the latencies are in no scene."""


class Worker:
    """The process of one client."""

    def __init__(self, module: str, client: str) -> None:
        packages = next(iter(OTHERS.glob("lib/python*/site-packages")), OTHERS)
        self._client = client
        self._process = subprocess.Popen(
            [sys.executable, "-m", module, str(packages)],
            cwd=REPOSITORY,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def __enter__(self) -> Worker:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._process.kill()
        self._process.communicate()

    def work(self, *job: Any) -> dict[str, float]:
        """Figures of a job. Raises `ToolError` when the process ended."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(json.dumps([self._client, *job]) + "\n")
        self._process.stdin.flush()
        answer = self._process.stdout.readline()
        if not answer:
            raise ToolError(f"{self._client} ended in the middle of {job}")
        found: dict[str, float] = json.loads(answer)
        return found


def _share(client: str, count: int) -> int:
    return count // SLOWER.get(client, 1)


def _rounds(
    module: Any,
    rounds: int,
    scenes: Sequence[Place],
    job: Callable[[Worker, str, Place], Figures],
) -> Samples:
    """In each round one scene after the other, and in it all clients, so that what is compared meets
    the same mood of the machine. The order is drawn each time, so that none always follows the same one.
    One round before is to warm up."""
    chance = Random(1)
    seen: dict[tuple[Scene | None, str], list[Figures]] = defaultdict(list)
    with ExitStack() as stack:
        workers = {
            client: stack.enter_context(Worker(module.__name__, client))
            for client in module.CLIENTS
        }
        for number, scene in product(range(rounds + 1), scenes):
            for client in chance.sample(list(workers), len(workers)):
                figures = job(workers[client], client, scene)
                if number > 0:
                    seen[scene, client].append(figures)
    return {
        place: {name: statistics.median(one[name] for one in each) for name in each[0]}
        for place, each in seen.items()
    }


def producers(target: Target, events: int, rounds: int) -> Samples:
    """Everybody sends the same to new topics."""

    def job(worker: Worker, client: str, scene: Scene) -> Figures:
        topic = target.topic(scene.partitions, PAGE_CACHE)
        found = worker.work(target.node.address, topic.name, scene, _share(client, events))
        target.drop(topic)
        time.sleep(DELETING_S)
        return found

    return _rounds(producing, rounds, SCENES, job)


def consumers(target: Target, events: int, rounds: int) -> Samples:
    """Everybody reads the same topics, which librdkafka has written."""
    topics = {scene: target.topic(scene.partitions, PAGE_CACHE) for scene in SCENES}
    with Worker(producing.__name__, "confluent-kafka produce") as writer:
        for scene, topic in topics.items():
            writer.work(target.node.address, topic.name, scene, events)

    def job(worker: Worker, client: str, scene: Scene) -> Figures:
        count = scene.events(_share(client, events))
        return worker.work(target.node.address, topics[scene].name, scene.partitions, count)

    samples = _rounds(consuming, rounds, SCENES, job)
    for topic in topics.values():
        target.drop(topic)
    return samples


def latencies(target: Target, events: int, rounds: int) -> Samples:
    """Milliseconds from a producer to a consumer of the same client."""

    def job(worker: Worker, _client: str, _scene: None) -> Figures:
        found: dict[str, float] = {}
        for name, (every_s, at_once) in (("alone", latency.ALONE), ("many", latency.MANY)):
            topic, count = target.topic(1, PAGE_CACHE), events * at_once + 1
            seen = worker.work(target.node.address, topic.name, count, every_s, at_once)
            found |= {f"{name} {part}": took for part, took in seen.items()}
            target.drop(topic)
        return found

    return _rounds(latency, rounds, [None], job)


def memories(target: Target, events: int, _rounds: int) -> Samples:
    """MB by which producer and consumer grow."""
    topic = target.topic(1, PAGE_CACHE)
    found: Samples = {}
    for client in memory.CLIENTS:  # the consumer reads what the producer has sent
        with Worker(memory.__name__, client) as worker:
            found[None, client] = worker.work(target.node.address, topic.name, events)
    target.drop(topic)
    return found


def measure(target: Target, scale: float, rounds: int, say: Callable[[str], None]) -> Samples:
    """All of it; some minutes."""
    if not Path(OTHERS).exists():
        raise ToolError("no clients of others: run `make interop-setup`")
    found: Samples = {}
    for part, events in (
        (producers, EVENTS),
        (consumers, READ_EVENTS),
        (latencies, LATENCY_EVENTS),
        (memories, MEMORY_EVENTS),
    ):
        say(f"clients for Python: {part.__name__}")
        found |= part(target, max(int(events * scale), 200), rounds)
    return found
