"""What is sent and read, and how it is measured. The standard library alone: every client's process
imports this."""

from __future__ import annotations

import asyncio
import json
import random
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from importlib.util import find_spec
from itertools import product, repeat
from pathlib import Path
from typing import Any, NamedTuple

LINGER_MS = 5
BATCH_BYTES = 1 << 19
KEY_BYTES = 16
WITH_HEADERS = 10
"""One of so many events has a header."""
HEADER = ("source", b"web")
_MEGABYTE = 1e6


class Scene(NamedTuple):
    """Acknowledgement is always that of acks=all, by an idempotent producer."""

    large: bool
    """Values of 1 KB instead of 50 to 150 B."""
    keyed: bool
    partitions: int
    codec: str

    @property
    def title(self) -> str:
        """For people."""
        size = "1 KB" if self.large else "50–150 B"
        keys = "random keys" if self.keyed else "no keys"
        return f"{size}, {keys}, {self.partitions} part., {self.codec}"

    def events(self, count: int) -> int:
        """As many take about as long as `count` small ones."""
        return max(count // 4 if self.large else count, 100)


SCENES = tuple(
    Scene(*each) for each in product((False, True), (False, True), (1, 12), ("none", "lz4"))
)


Headers = tuple[tuple[str, bytes | None], ...]


class Load(NamedTuple):
    """What a client has to do."""

    address: str
    topic: str
    scene: Scene
    values: list[bytes]
    keys: list[bytes] | None
    headers: list[Headers]

    def events(self) -> Iterator[tuple[bytes, bytes | None, Headers]]:
        """Value, key and headers of each, at the least cost that Python has for that."""
        keys: Iterable[bytes | None] = repeat(None) if self.keys is None else self.keys
        return zip(self.values, keys, self.headers, strict=False)


def load(address: str, topic: str, scene: Scene, count: int) -> Load:
    """What a producer sends in a scene."""
    values, keys, headers = _columns(scene.large, scene.events(count))
    return Load(address, topic, scene, values, keys if scene.keyed else None, headers)


@cache
def _columns(large: bool, count: int) -> tuple[list[bytes], list[bytes], list[Headers]]:
    """Values that lz4 halves about, the same in each run."""
    chance = random.Random(7)
    words = [chance.randbytes(8) for _ in range(256)]
    pool = b"".join(chance.choices(words, k=1 << 14))
    sizes = chance.choices([1_000] if large else range(50, 151), k=count)
    places = chance.choices(range(len(pool) - 1_000), k=count)
    values = [pool[at : at + size] for at, size in zip(places, sizes, strict=True)]
    text = chance.randbytes(KEY_BYTES * count)
    keys = [text[at : at + KEY_BYTES] for at in range(0, len(text), KEY_BYTES)]
    return values, keys, [() if at % WITH_HEADERS else (HEADER,) for at in range(count)]


class Meter:
    """Time, processor time of all threads, and the growth of memory within a block."""

    def __init__(self, events: int) -> None:
        self.events = events
        self.figures: dict[str, float] = {}

    @contextmanager
    def running(self) -> Iterator[None]:
        """What counts."""
        _forget_peak()
        memory, cpu, began = _memory("VmRSS"), time.process_time(), time.perf_counter()
        yield
        took, cpu = time.perf_counter() - began, time.process_time() - cpu
        self.figures = {
            "rate": self.events / took,
            "cpu_ns": cpu / self.events * 1e9,
            "memory": max(_memory("VmHWM") - memory, 0),
        }


def _forget_peak() -> None:
    with suppress(OSError):  # not Linux: no figures of memory
        Path("/proc/self/clear_refs").write_text("5")


def _memory(name: str) -> float:
    """MB."""
    status = Path("/proc/self/status")
    lines = status.read_text().splitlines() if status.exists() else []
    found = next((line for line in lines if line.startswith(name)), "none 0 kB")
    return int(found.split()[1]) * 1024 / _MEGABYTE


def run(work: Any) -> Any:
    """A coroutine on uvloop, where it is installed."""
    factory: Callable[[], asyncio.AbstractEventLoop] = asyncio.new_event_loop
    if find_spec("uvloop") is not None:
        import uvloop

        factory = uvloop.new_event_loop
    with asyncio.Runner(loop_factory=factory) as runner:
        return runner.run(work)


def serve(measure: Callable[[str, Any], dict[str, float]]) -> None:
    """The process of a client: does each job that comes as a line of JSON, and answers with a line.

    Its argument is a folder with packages of others, behind those that are here.
    """
    sys.path.append(sys.argv[1])
    for line in sys.stdin:
        client, *job = json.loads(line)
        print(json.dumps(measure(client, job)), flush=True)
