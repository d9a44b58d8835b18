"""A program that processes records and is killed again and again: what both of our targets must hold."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from barnabas.sync import Producer
from barnabas.testing.checkers import check_transformed
from tests.support.waiting import attempts

PROGRAM = Path(__file__).with_name("processing_handlers.py")
KILLS = 3


class Line(NamedTuple):
    """What a handler notes: it has begun (B) or ended (E)."""

    kind: str
    offset: int
    key: str
    process: int


def lines(log: Path) -> list[Line]:
    """All notes, in their order."""
    rows = map(str.split, log.read_text().split("\n")[:-1])  # the last may be incomplete
    return [Line(kind, int(offset), key, int(pid)) for kind, offset, key, pid in rows]


def offsets(log: Path, kind: str) -> list[int]:
    return [line.offset for line in lines(log) if line.kind == kind]


def fill(address: str, topic: str, log: Path, records: int, keys: int, seed: int) -> list[str]:
    """Records of one partition; returns their keys."""
    log.touch()
    names = [str((number * 7919 + seed) % keys) for number in range(records)]
    with Producer(bootstrap_servers=address) as producer:
        values = [str(log).encode()] * records
        producer.send_many(
            topic, values, keys=[name.encode() for name in names], partition=0
        ).result()
    return names


def wait_until_done(log: Path, records: int, child: subprocess.Popen[bytes]) -> None:
    """Until so many different records are done."""
    for _ in attempts(f"{records} records", pause=0.01):
        if len(set(offsets(log, "E"))) >= records:
            return
        assert child.poll() is None, "it ended by itself"


def start(address: str, topic: str, concurrency: int, processes: int) -> subprocess.Popen[bytes]:
    """The program, which goes on until it is killed."""
    numbers = map(str, (concurrency, processes))
    return subprocess.Popen([sys.executable, str(PROGRAM), address, topic, *numbers])


@contextmanager
def killed(child: subprocess.Popen[bytes]) -> Iterator[None]:
    """Kill it in the end."""
    try:
        yield
    finally:
        os.kill(child.pid, signal.SIGKILL)
        child.wait()


def check_kills(
    address: str, topic: str, log: Path, seed: int, *, concurrency: int, processes: int = 0
) -> None:
    """Kill it again and again: nothing is lost, the order of keys is kept, and no kill repeats more
    records than were in flight."""
    records, keys = 1_500, 2 * concurrency
    names = fill(address, topic, log, records, keys, seed)
    before: list[int] = []
    for kill in range(KILLS + 1):
        child = start(address, topic, concurrency, processes)
        with killed(child):
            wait_until_done(log, records * (kill + 1) // (KILLS + 1), child)
        begun = offsets(log, "B")
        again = set(begun[len(before) :]) & set(before)
        assert len(again) <= concurrency, f"{sorted(again)} were begun again"
        before = begun
    check_order(log, names)


def check_order(log: Path, names: list[str]) -> None:
    """Every record is done; those of a key for the first time in their order."""
    first = {line.offset: line for line in reversed(lines(log)) if line.kind == "E"}
    done = [f"{line.key} {offset}" for offset, line in reversed(first.items())]
    sent = [f"{name} {offset}" for offset, name in enumerate(names)]
    assert check_transformed([sent], [done], str, lambda value: value.split()[0]) == []
