"""`make bench`: run comparisons, store their results, and write the pages from what is stored.

Each part runs in a process group of its own, under a time limit, so one that fails or hangs does
not stop the others.
"""

import argparse
import contextlib
import os
import pkgutil
import signal
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from barnabas.records.kernels import COMPILED
from benchmarks import loaders
from benchmarks.harness import pages, plot, results
from benchmarks.harness.rounds import ROUNDS, Run
from benchmarks.parts import HEADLINES, PARTS, SUMMARY
from tests.support.paths import REPOSITORY

BY_NAME = {part.name: part for part in PARTS}


def arguments() -> argparse.Namespace:
    """Parse and check the command line."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=__doc__)
    add = parser.add_argument
    add("parts", nargs="*", metavar="PART", help=f"default: all of {', '.join(BY_NAME)}")
    add("--rounds", type=int, default=ROUNDS, help=f"counted rounds, at least {ROUNDS}")
    add("--patience", type=float, default=1.0, help="a factor on the longest warm-ups")
    add("--minutes", type=float, default=float("inf"), help="a time limit for the whole run")
    add("--smoke", action="store_true", help="two tiny rounds of each row; nothing is stored")
    add("--pages", action="store_true", help="only write the pages from the stored results")
    add("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if unknown := [name for name in options.parts if name not in BY_NAME]:
        parser.error(f"no part is called {unknown[0]}; choose from {', '.join(BY_NAME)}")
    if options.rounds < ROUNDS or options.patience <= 0:
        parser.error(f"--rounds must be at least {ROUNDS}, and --patience above 0")
    return options


def measure(options: argparse.Namespace) -> bool:
    """Run one part in this process, with `options.inside` as its scratch folder."""
    part = BY_NAME[options.parts[0]]
    stored = options.inside / "results" if options.smoke else results.STORED
    save = partial(results.save, stored, part.name)
    if not options.smoke:
        os.sync()  # The part before this one may have left gigabytes for the kernel to write.
    result = results.Result(results.conditions())
    run = Run(options.inside, result, save, options.rounds, options.patience, options.smoke)
    pkgutil.resolve_name(f"benchmarks.parts.{part.function}")(run)
    result.finished = True
    if result.rows:
        save(result)
    if options.smoke:
        print(pages.results_page([part], results.load(stored)).rpartition("\n### ")[2])
    return not result.failed


def supervise(name: str, options: argparse.Namespace, seconds: float) -> str:
    """Run one part in a child, leave none of its processes behind, and say how it ended."""
    flags = [f"--rounds={options.rounds}", f"--patience={options.patience}"]
    flags += ["--smoke"] * options.smoke
    with tempfile.TemporaryDirectory(prefix="barnabas-", ignore_cleanup_errors=True) as folder:
        command = [sys.executable, "-m", "benchmarks", name, *flags, f"--inside={folder}"]
        child = subprocess.Popen(command, cwd=REPOSITORY, start_new_session=True)
        try:
            return "failed" if child.wait(seconds) else "done"
        except subprocess.TimeoutExpired:
            return "stopped at its time limit"
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)
            child.wait()


def write_pages() -> None:
    """Write RESULTS.md with its plot, and the README's table."""
    stored, readme = results.load(results.STORED), REPOSITORY / "README.md"
    page = pages.results_page(PARTS, stored, SUMMARY)
    (REPOSITORY / "benchmarks" / "RESULTS.md").write_text(page, "utf-8")
    if "keyed" in stored:
        drawn = plot.latency_plot(stored["keyed"].rows)
        (REPOSITORY / "benchmarks" / "latency.svg").write_text(drawn, "utf-8")
    table = pages.headline_table(HEADLINES, PARTS, stored)
    readme.write_text(pages.with_table(readme.read_text("utf-8"), table), "utf-8")


def main() -> bool:
    """Whether every part ran to its end."""
    options = arguments()
    if options.inside:
        return measure(options)
    if options.pages:
        write_pages()
        return True
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if not COMPILED:
        print("The data path is not compiled, unlike a default install's: run `make kernels`.")
    loaders.build()
    deadline, outcomes = time.monotonic() + 60 * options.minutes, []
    for name in options.parts or BY_NAME:
        began = time.monotonic()
        limit = (
            60 * BY_NAME[name].limit_minutes * max(1, options.patience) * options.rounds / ROUNDS
        )
        seconds = min(limit, deadline - began)
        print(name, flush=True)
        try:
            outcomes.append(supervise(name, options, seconds) if seconds > 0 else "no time left")
        finally:
            if not options.smoke:
                write_pages()
        print(f"{name}: {outcomes[-1]}, {time.monotonic() - began:.0f} s", flush=True)
    return set(outcomes) == {"done"}


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
