"""A plugin that prints the slowest test files at the end of a run.

Workers share the cores, so a file's wall time includes waiting for the others. What lengthens a run
is mostly processor time. That is measured too, with all the processes that a worker has started,
and the files are sorted by it. It needs Linux's /proc, and is 0 elsewhere.
"""

import os
import sys
from collections import Counter
from collections.abc import Generator
from contextlib import suppress
from pathlib import Path

import pytest

SHOWN = 25
CPU = "processor seconds"
_USED = pytest.StashKey[float]()


def processor_seconds(pid: int) -> float:
    """The time of a process, of its descendants, and of those that have ended and were waited for."""
    total = 0.0
    if sys.platform != "linux":
        return total
    with suppress(OSError):
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        total += sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")
        for children in Path(f"/proc/{pid}/task").glob("*/children"):
            with suppress(OSError):
                total += sum(processor_seconds(int(each)) for each in children.read_text().split())
    return total


def pytest_collection_finish(session: pytest.Session) -> None:
    session.config.stash[_USED] = processor_seconds(os.getpid())


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_teardown(
    item: pytest.Item, nextitem: pytest.Item | None
) -> Generator[None, object, object]:
    """When a worker leaves a file, its last test reports the processor time of them all."""
    try:
        return (yield)
    finally:
        if nextitem is None or nextitem.path != item.path:
            before, now = item.config.stash[_USED], processor_seconds(os.getpid())
            item.config.stash[_USED] = now
            item.user_properties.append((CPU, max(now - before, 0.0)))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    wall: Counter[str] = Counter()
    processor: Counter[str] = Counter()
    tests: Counter[str] = Counter()
    for reports in terminalreporter.stats.values():
        for report in reports:
            if isinstance(report, pytest.TestReport):
                file = report.nodeid.partition("::")[0]
                wall[file] += report.duration
                processor[file] += dict(report.user_properties).get(CPU, 0.0)
                tests[file] += report.when == "setup"
    if len(wall) < 2:
        return
    terminalreporter.section("slowest files")
    write = terminalreporter.write_line
    write(f"{'processor':>9} {'wall':>8} {'tests':>6}")
    for file in sorted(wall, key=lambda each: (-processor[each], -wall[each]))[:SHOWN]:
        write(f"{processor[file]:7.0f} s {wall[file]:6.0f} s {tests[file]:6} {file}")
    write(
        f"{processor.total():7.0f} s {wall.total():6.0f} s {tests.total():6} all {len(wall)} files"
    )
