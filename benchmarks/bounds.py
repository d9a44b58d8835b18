"""What a node bears: how its cost grows, and what attacks cost others. `make bench` runs it last.

`python -m benchmarks.bounds` gives each row a fresh node of ours (with `--kafka` a real Kafka, too) and
writes benchmarks/BOUNDS.md. Ten minutes: rows that have not begun
by `--minutes` are left out, and count as missed.
"""

from __future__ import annotations

import argparse
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from benchmarks import loaders
from benchmarks.growth import growth_rows
from benchmarks.hostile import hostile_rows
from benchmarks.report import Bound, write_bounds
from benchmarks.rows import Row
from benchmarks.targets import open_node
from tests.interop.kafka import ToolError, answers

OURS, THEIRS = "barnabas", "kafka"
FAILURES = (ToolError, OSError, AssertionError, subprocess.SubprocessError)


def arguments() -> argparse.Namespace:
    """What the command line asks for."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.bounds", description=__doc__)
    parser.add_argument("--scale", type=float, default=1.0, help="stretch what grows")
    parser.add_argument("--minutes", type=float, default=20, help="begin no row after (default 20)")
    parser.add_argument("--only", default="", help="only rows whose name has this text; no report")
    parser.add_argument("--kafka", action="store_true", help="a real Kafka, too")
    return parser.parse_args()


def measure(row: Row, kind: str) -> tuple[tuple[float | None, ...], str]:
    """The figures of a row on a fresh node, or why there are none."""
    with tempfile.TemporaryDirectory(prefix="barnabas-bounds-") as folder:
        target = open_node(kind, Path(folder))
        try:
            return row.measure(target), ""
        except FAILURES as failure:
            gone = "" if answers(target.node.port) else "it answers nobody any more: "
            return (None,) * len(row.figures), gone + " ".join(f"{failure}".split())[:200]
        finally:
            target.node.kill()


def bounds_of(row: Row, kinds: list[str], *, late: bool) -> Iterator[Bound]:
    """Its lines of the table."""
    found = {}
    why = "out of time" if late else ""
    for kind in [] if late else kinds:
        found[kind], failure = measure(row, kind)
        why = why or (failure and f"{kind}: {failure}")
    nothing = (None,) * len(row.figures)
    for at, figure in enumerate(row.figures):
        yield Bound(figure, found.get(OURS, nothing)[at], found.get(THEIRS, nothing)[at], why)


def main() -> None:
    """Measure, print, and write the report unless only a part was asked for."""
    options = arguments()
    loaders.build()
    end = time.monotonic() + options.minutes * 60
    kinds = [OURS, *([THEIRS] if options.kafka else [])]
    sections: dict[str, list[Bound]] = {}
    for title, rows in {
        "As a node grows": growth_rows(options.scale),
        "Under attack": hostile_rows(),
    }.items():
        found = sections[title] = []
        for row in rows:
            if options.only in row.name:
                for bound in bounds_of(row, kinds, late=time.monotonic() > end):
                    print(bound.summary(), flush=True)
                    found.append(bound)
    if not options.only:
        write_bounds(sections)
    missed = [bound for found in sections.values() for bound in found if bound.reached is False]
    print(f"{len(missed)} goals are missed" if missed else "all goals are reached")


if __name__ == "__main__":
    main()
