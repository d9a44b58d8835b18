"""Results as data: one JSON file for each part, with every round and the conditions of the run."""

import datetime
import os
import platform
import re
import time
from pathlib import Path

import msgspec

from barnabas import __version__
from barnabas.records.kernels import COMPILED
from benchmarks.harness.timeline import Timeline
from tests.interop.kafka import run
from tests.support.paths import REPOSITORY

STORED = REPOSITORY / "benchmarks" / "results"
FORMAT = 1


class Figure(msgspec.Struct, frozen=True, omit_defaults=True):
    """What one row of a table shows."""

    title: str
    unit: str
    key: str = "rate"
    """Which value of a round it is."""
    lower_is_better: bool = False
    has_ratio: bool = True
    """False for a figure that only explains another, and in which no side is better."""


class Column(msgspec.Struct):
    """One side's values for a figure."""

    name: str
    rounds: list[float]
    warm_up: list[float]
    steady: bool


class Row(msgspec.Struct):
    """A measured figure. With several columns, the last one is the peer."""

    figure: Figure
    columns: list[Column]


class Conditions(msgspec.Struct):
    """Where, when and on what a part was measured."""

    date: str
    machine: str
    busy_percent: int
    """Of all cores, just before the part started."""
    load_average: float
    version: str
    kernels: str
    peer: str = ""


class Result(msgspec.Struct):
    """One run of one part."""

    conditions: Conditions
    rows: list[Row] = []
    notes: list[str] = []
    failed: list[str] = []
    """The titles of rows that could not be measured."""
    finished: bool = False
    format: int = FORMAT
    timelines: list[Timeline] = []
    """Only a part that makes one long run of each side has them."""


def conditions() -> Conditions:
    """Look at this machine and this checkout. Takes half a second."""
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    commit = run(["git", "rev-parse", "--short=10", "HEAD"], directory=REPOSITORY, check=False)
    edits = run(["git", "status", "--porcelain", "src"], directory=REPOSITORY, check=False)
    return Conditions(
        date=datetime.datetime.now(datetime.UTC).date().isoformat(),
        machine=f"{os.cpu_count()} cores ({model[1] if model else platform.machine()}), "
        f"{memory:.0f} GiB, Linux {platform.release().partition('-')[0]}, "
        f"Python {platform.python_version()}",
        busy_percent=_busy_percent(),
        load_average=round(os.getloadavg()[0], 1),
        version=f"{__version__} ({commit.stdout.strip()}{', edited' if edits.stdout else ''})",
        kernels="compiled" if COMPILED else "plain",
    )


def _busy_percent() -> int:
    def ticks() -> list[int]:
        return [int(each) for each in Path("/proc/stat").read_text().split()[1:9]]

    before = ticks()
    time.sleep(0.5)
    spent = [new - old for old, new in zip(before, ticks(), strict=True)]
    idle, waiting_for_disk = spent[3:5]
    return round(100 * (1 - (idle + waiting_for_disk) / max(sum(spent), 1)))


def save(folder: Path, part: str, result: Result) -> None:
    """Replace a part's file in one step, because the process may be killed at its time limit."""
    folder.mkdir(parents=True, exist_ok=True)
    draft = folder / f"{part}.tmp"
    draft.write_bytes(msgspec.json.format(msgspec.json.encode(result), indent=1) + b"\n")
    draft.replace(folder / f"{part}.json")


def load(folder: Path) -> dict[str, Result]:
    """The stored results by the name of their part."""
    paths = sorted(folder.glob("*.json"))
    return {path.stem: msgspec.json.decode(path.read_bytes(), type=Result) for path in paths}
