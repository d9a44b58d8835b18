"""Three real nodes and three real workers, and SIGKILL for all of them in turn."""

import json
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from tests.interop.share import jobs
from tests.support.clusters import Member, partitions_of
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.timeout(1800)]

ROUND = 300
CONFIGS = jobs.WHOLE_RECORD | {"barnabas.share.redelivery.delay.ms": "100"}


class Workers:
    """The running workers, and what all workers so far have printed."""

    def __init__(self, folder: Path, address: str) -> None:
        self._folder, self._address = folder, address
        self.running: list[subprocess.Popen[bytes]] = []
        self._started = 0

    def start(self) -> None:
        self._started += 1
        command = [sys.executable, "-m", "tests.interop.share.worker", self._address]
        with (self._folder / f"worker-{self._started}").open("wb") as out:
            self.running.append(subprocess.Popen([*command, str(self._started)], stdout=out))

    def kill(self, count: int = 1) -> None:
        for process in self.running[:count]:
            process.kill()
            process.wait()
        del self.running[:count]

    def events(self, *kinds: str) -> list[dict[str, Any]]:
        found = [
            json.loads(line) | {"worker": path.name}
            for path in self._folder.glob("worker-*")
            for line in path.read_text().split("\n")[:-1]
        ]
        return sorted((each for each in found if each["event"] in kinds), key=lambda e: e["at"])

    def numbers(self, kind: str) -> set[int]:
        return {each["number"] for each in self.events(kind)}


def check_history(workers: Workers, outages: list[tuple[float, float]]) -> None:
    confirmed = {each["number"]: each["at"] for each in reversed(workers.events("confirmed"))}
    for each in workers.events("got"):
        assert each["asked"] < confirmed.get(each["number"], float("inf")), f"came back: {each}"
    history = defaultdict(list)
    for each in workers.events("got", "accepted", "failed"):
        history[each["number"]].append(each)
    for events in history.values():
        got = [each for each in events if each["event"] == "got"]
        for one, other in pairwise(got):
            own = (e["at"] for e in events if e["worker"] == one["worker"] and e["at"] > one["at"])
            overlaps = next(own, 0) > other["at"]  # a killed worker has no verdict
            asked = min(one["asked"], other["asked"])
            moved = any(asked < end and begin < other["at"] for begin, end in outages)
            assert not overlaps or moved, f"held twice without a failover: {one}, {other}"


@pytest.mark.release
def test_every_record_is_accepted_or_dead_lettered(tmp_path: Path) -> None:
    nodes = [Member(tmp_path, number) for number in (1, 2, 3)]
    voters = ",".join(f"{each.node_id}@{each.controller_address}" for each in nodes)
    address = ",".join(each.address for each in nodes)
    workers, outages = Workers(tmp_path, address), []

    def in_sync() -> bool:
        topics = ("jobs", "dlq.jobs", "__share_group_state", "__consumer_offsets")
        return all(len(isr) == 3 for name in topics for *_, isr in partitions_of(address, name))

    with ExitStack() as stack:
        stack.callback(workers.kill, 3)
        for node in nodes:
            node.configure({**jobs.SETTINGS, "controller.quorum.voters": voters})
            node.format()
            node.launch()
            stack.callback(node.kill)
        for node in nodes:
            node.wait_until_serving()
        jobs.create(address, "jobs", CONFIGS, partitions=3, replicas=3)
        for _ in range(3):
            workers.start()
        for number, node in enumerate(nodes):
            batch = range(number * ROUND, (number + 1) * ROUND)
            jobs.fill(address, "jobs", batch, partitions=3)
            eventually(lambda batch=batch: workers.numbers("confirmed").intersection(batch))
            began = time.monotonic()
            workers.kill()
            node.kill()
            workers.start()
            node.launch()
            node.wait_until_serving()
            eventually(in_sync)
            outages.append((began, time.monotonic()))
        dead: set[int] = set()

        def finished() -> bool:
            dead.update(int(each.value()) for each in jobs.letters(address, "jobs"))
            return workers.numbers("accepted") | dead == set(range(3 * ROUND))

        eventually(finished, "all records")
    assert dead
    check_history(workers, outages)
    assert not any("a bug of ours" in node.log_text() for node in nodes)
