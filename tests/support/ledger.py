"""A plugin that lets a long run stop and resume.

With `--ledger=FILE`, each test's outcome is appended to that file as soon as it is known, so that a
run which is killed loses only the tests that were running. A later run with the same file leaves
out the tests that passed. It repeats those that failed, were skipped, or did not finish.

A pass holds only for the code that was tested. `python -m tests.support.ledger` therefore prints a
file name that depends on the commit, on all changes since, and on the settings of the run.

The fuzzer imports this module before it starts pytest, which needs the mark PYTEST_DONT_REWRITE.
"""

import hashlib
import json
import os
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.paths import REPOSITORY

PASSED, FAILED, SKIPPED, LEFT = OUTCOMES = ("passed", "failed", "skipped", "left")
REPEAT = "repeat"
"""A test records this property if another command than its own repeats its failure."""
_BEGAN = pytest.StashKey[float]()


class Entry(NamedTuple):
    """One line of a ledger. A test is noted as `LEFT` when it begins, and again when it ends."""

    test: str
    outcome: str = LEFT
    seconds: float = 0.0
    repeat: str = ""


def read(path: Path) -> dict[str, Entry]:
    """The latest entry of each test."""
    entries = {}
    for line in path.read_bytes().splitlines() if path.exists() else ():
        with suppress(ValueError):  # A line that a crash has torn only makes its test run again.
            entry = Entry(*json.loads(line))
            entries[entry.test] = entry
    return entries


def name_for(checkout: Path) -> str:
    """The name of the ledger for what a run would test now."""

    def git(*words: str) -> bytes:
        return subprocess.check_output(["git", *words], cwd=checkout)

    ours = sorted(
        each for each in os.environ.items() if each[0].startswith(("BARNABAS_", "KAFKA_"))
    )
    digest = hashlib.sha256(repr((sys.version, ours)).encode() + git("diff", "--binary", "HEAD"))
    # Only these folders count, so that a run's output can go to a file in the checkout.
    untracked = git("ls-files", "-z", "--others", "--exclude-standard", "src", "tests")
    for name in filter(None, untracked.split(b"\0")):
        digest.update(name + (checkout / os.fsdecode(name)).read_bytes())
    return f"{git('rev-parse', 'HEAD').decode()[:8]}-{digest.hexdigest()[:8]}.jsonl"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--ledger", type=Path, help="note outcomes in this file, and leave out what passed before"
    )
    parser.addoption(
        "--minutes",
        type=float,
        default=float("inf"),
        help="begin no test so many minutes after the first one",
    )


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    item.config.stash.setdefault(_BEGAN, time.monotonic())


def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo) -> None:
    """A run that ends early counts as interrupted, because what did not run has not passed."""
    minutes, began = item.config.getoption("minutes"), item.config.stash.get(_BEGAN, None)
    if call.when == "call" and time.monotonic() - began >= minutes * 60:
        item.session.shouldstop = f"{minutes:g} minutes are up"


def pytest_configure(config: pytest.Config) -> None:
    if not (path := config.getoption("ledger")):
        return
    if hasattr(config, "workerinput"):
        passed = config.workerinput["passed"]
    else:
        passed = [test for test, entry in read(path).items() if entry.outcome == PASSED]
        config.pluginmanager.register(Ledger(path.absolute(), passed))
    config.pluginmanager.register(Selection(set(passed)))


def _selection_file() -> Path:
    """Only the workers collect tests. This file in the run's folder takes the list to the report."""
    return Path(tempfile.gettempdir(), "selected.json")


class Selection:
    """Leaves out the tests that have passed, after all other options have selected theirs."""

    def __init__(self, passed: set[str]) -> None:
        self._passed = passed

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]):
        yield
        own = _selection_file().with_suffix(f".{os.getpid()}")
        own.write_text(json.dumps([item.nodeid for item in items]))
        own.replace(_selection_file())
        items[:] = [item for item in items if item.nodeid not in self._passed]


class Ledger:
    """Writes the file and the closing report, in the process that gets all workers' reports."""

    def __init__(self, path: Path, passed: list[str]) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        self._path, self._passed = path, passed
        self._phases: dict[str, list[pytest.TestReport]] = {}

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node) -> None:
        """A worker that replaces a crashed one must collect the same tests as the first ones."""
        node.workerinput["passed"] = self._passed

    def _append(self, entry: Entry) -> None:
        with self._path.open("a") as file:
            file.write("\n" + json.dumps(entry))

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self._append(Entry(nodeid))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """A test has passed only when its teardown has, since fixtures check things too."""
        phases = self._phases.setdefault(report.nodeid, [])
        phases.append(report)
        if any(each.failed for each in phases):
            outcome = FAILED
        elif report.when != "teardown":
            return
        elif any(each.skipped and not hasattr(each, "wasxfail") for each in phases):
            outcome = SKIPPED
        elif any(each.when == "call" for each in phases):
            outcome = PASSED
        else:
            return  # With --setup-only, for example, the test itself has not run.
        seconds = round(sum(each.duration for each in phases), 2)
        repeat = dict(report.user_properties).get(REPEAT, "")
        self._append(Entry(report.nodeid, outcome, seconds, repeat))

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_sessionfinish(self, session: pytest.Session):
        """The report comes after all of pytest's own output."""
        yield
        if not _selection_file().exists():
            return
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK
        entries, selected = read(self._path), json.loads(_selection_file().read_text())
        terminal = session.config.get_terminal_writer()
        terminal.sep("=", f"all runs in {os.path.relpath(self._path)}")
        for line in _report([entries.get(test, Entry(test)) for test in sorted(selected)]):
            terminal.line(line)


def _report(entries: list[Entry]) -> list[str]:
    """Tests run side by side, so the parts' minutes add up to more than the run took."""
    minutes: Counter[str] = Counter()
    parts: dict[str, Counter[str]] = {}
    for test, outcome, seconds, _ in entries:
        folder = test.partition("::")[0].rpartition("/")[0].removeprefix("tests/")
        parts.setdefault(folder, Counter())[outcome] += 1
        minutes[folder] += seconds / 60
    lines = ["".join(f"{each:>8}" for each in OUTCOMES) + " minutes  PART"]
    for part, counts in sorted(parts.items()):
        cells = "".join(f"{counts[each] or '':>8}" for each in OUTCOMES)
        lines.append(f"{cells}{minutes[part]:8.1f}  {part}")
    for shown in (SKIPPED, FAILED):
        lines += [f"{shown}: {each.test}" for each in entries if each.outcome == shown]
    total = Counter(each.outcome for each in entries)
    lines.append(", ".join(f"{total[each]} {each}" for each in OUTCOMES) + ".")
    if total[FAILED] or total[LEFT]:
        lines.append("Run the same command again for the tests that have not passed.")
    return lines


if __name__ == "__main__":
    print(name_for(REPOSITORY))
