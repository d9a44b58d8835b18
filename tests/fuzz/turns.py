"""Give fresh seeds to the simulators and fuzzers in turn, until the time is up (`make fuzz`).

A target is a case of a test with the marker `seeds` (see tests/support/sets.py). In each round,
every target gets one turn on one core. The order is random, so that short runs differ. A target
that fails gets no more turns. The exit code is 1 if a seed failed.
"""

import argparse
import io
import os
import shlex
import subprocess
import sys
import tempfile
import time
from collections import deque
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from contextlib import redirect_stdout
from dataclasses import dataclass, field
from pathlib import Path
from random import SystemRandom

import pytest

from tests.support import ledger

TURN_S = 5
"""For how long a turn begins new seeds, unless the marker says otherwise."""
SEEDS_PER_TURN = 500
"""At most. Each turn is a new process, since the allocator keeps some 10 MB of each world."""
PLACEHOLDER = "918273645"
"""The seed with which targets are collected. It shows where a test's id has its seed."""
LOGS = Path("build/fuzz")
PYTEST = (os.path.relpath(sys.executable), "-m", "pytest")


@dataclass
class Target:
    """A test's id with `PLACEHOLDER` as its seed, and the totals of its turns so far."""

    test: str
    turn_s: float
    turns: int = 0
    passed: int = 0
    seconds: float = 0
    failures: list[str] = field(default_factory=list)
    """The commands that repeat them."""

    def case(self, seed: int | str = "*") -> str:
        return self.test.replace(PLACEHOLDER, str(seed))


@dataclass
class Turn:
    target: Target
    first_seed: int
    passed: int
    seconds: float
    failure: str | None


def find_targets(folder: Path, options: list[str]) -> list[Target]:
    """Only files that name the marker are collected, because all of them would take half a minute."""
    files = [folder] if folder.is_file() else sorted(folder.rglob("test_*.py"))
    marked = [str(each) for each in files if "mark.seeds" in each.read_text("utf-8")]
    targets = []

    class Collector:
        def pytest_collection_finish(self, session):
            for item in session.items:
                turn_s = item.get_closest_marker("seeds").kwargs.get("turn_s", TURN_S)
                targets.append(Target(item.nodeid, turn_s))

    if marked:
        selection = ["-m", "seeds and not (release or interop)", f"--seeds={PLACEHOLDER}"]
        with redirect_stdout(io.StringIO()) as output:
            code = pytest.main(
                ["--collect-only", "-qq", *selection, *options, *marked], [Collector()]
            )
        if code not in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
            sys.exit(output.getvalue())
    return targets


def take_turn(target: Target, seconds: float, options: list[str]) -> Turn:
    """Run consecutive seeds from a random one on, until one fails or `seconds` have passed."""
    began, first = time.monotonic(), SystemRandom().randrange(10**9, 10**12)
    seeds = {target.case(seed): seed for seed in range(first, first + SEEDS_PER_TURN)}
    with tempfile.TemporaryDirectory() as folder:
        cases, outcomes = Path(folder, "cases"), Path(folder, "ledger")
        cases.write_text("\n".join(seeds))
        command = [*PYTEST, "-xq", "--randomly-dont-reorganize", "--hypothesis-profile=unshrunk"]
        command += [f"--seeds={first}-{max(seeds.values())}", f"--minutes={seconds / 60}"]
        command += ["-p", "no:cacheprovider", f"--ledger={outcomes}", *options, f"@{cases}"]
        done = subprocess.run(command, capture_output=True, check=False)
        entries = list(ledger.read(outcomes).values())
    # A test that is still left has taken its process down. No entry means that pytest did not start.
    last = entries[-1] if entries else ledger.Entry(target.case(first))
    failure = None
    if last.outcome in (ledger.FAILED, ledger.LEFT):
        seed = seeds[last.test]
        LOGS.mkdir(parents=True, exist_ok=True)
        (log := LOGS / f"{seed}.log").write_bytes(done.stdout + done.stderr)
        again = last.repeat or shlex.join([*PYTEST, last.test, f"--seeds={seed}", *options])
        failure = f"{again}  # its output is in {log}"
    passed = sum(each.outcome == ledger.PASSED for each in entries)
    return Turn(target, first, passed, time.monotonic() - began, failure)


def take_turns(targets: list[Target], seconds: float, jobs: int, options: list[str]) -> None:
    """Seeds that have begun when the time is up run to their end, so that a hang is reported."""
    began, running = time.monotonic(), set()
    queue = deque(SystemRandom().sample(targets, len(targets)))
    with ThreadPoolExecutor(jobs) as pool:
        while True:
            left = seconds - (time.monotonic() - began)
            while left > 0 and queue and len(running) < jobs:
                running.add(pool.submit(take_turn, queue[0], min(queue[0].turn_s, left), options))
                queue.rotate(-1)
            if not running:
                return
            ended, running = wait(running, return_when=FIRST_COMPLETED)
            for turn in (each.result() for each in ended):
                note(turn, min(1, (time.monotonic() - began) / seconds))
            queue = deque(each for each in queue if not each.failures)


def note(turn: Turn, progress: float) -> None:
    target = turn.target
    target.turns += 1
    target.passed += turn.passed
    target.seconds += turn.seconds
    print(f"[{progress:4.0%}] {turn.passed:3} seeds from {turn.first_seed:<12} {target.case()}")
    if turn.failure:
        target.failures.append(turn.failure)
        print(f"       FAILED: {turn.failure}")


def report(targets: list[Target]) -> None:
    print(f"\n{'turns':>6}{'passed':>8}{'failed':>8}{'time':>8}")
    for each in sorted(targets, key=Target.case):
        counts = f"{each.turns:6}{each.passed:8}{len(each.failures) or '':>8}"
        print(f"{counts}{each.seconds:6.0f} s  {each.case()}")
    failures = [failure for each in targets for failure in each.failures]
    print(
        f"{sum(each.passed for each in targets)} seeds passed and {len(failures)} failed.",
        f"{sum(each.turns > 0 for each in targets)} of {len(targets)} targets had a turn.",
    )
    if failures:
        print("Repeat the failures with:", *failures, sep="\n")


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, epilog="Other options, such as -k, go to pytest.", allow_abbrev=False
    )
    parser.add_argument("folder", type=Path, help="where the tests are, such as tests/server")
    parser.add_argument("--minutes", type=float, required=True, help="for how long to begin seeds")
    parser.add_argument(
        "--jobs", type=int, default=os.cpu_count(), help="default: one for each core"
    )
    given, options = parser.parse_known_args()
    if not given.folder.exists():
        parser.error(f"{given.folder} does not exist. PART names a folder of tests/.")
    if not (given.minutes > 0 and given.jobs > 0):
        parser.error("the minutes and the jobs must be more than 0")
    sys.stdout.reconfigure(line_buffering=True)
    targets = find_targets(given.folder, options)
    print(f"{len(targets)} targets take turns on {given.jobs} cores for {given.minutes:g} minutes.")
    try:
        take_turns(targets, given.minutes * 60, given.jobs, options)
    except KeyboardInterrupt:
        return 130
    finally:
        report(targets)
    return int(any(each.failures for each in targets))


if __name__ == "__main__":
    sys.exit(main())
