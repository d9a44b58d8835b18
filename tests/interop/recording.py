"""Answers of pinned Java programs to fixed questions, which are asked once and then replayed.

A test file has one `Recording`, which is a file in `recordings/`. It holds the versions of the
program, and each answer under the hash of its question. An answer is replayed only if both are
unchanged. Any other question goes to the real program, so a stale recording costs time but never
gives a wrong result. The run then says so, and `make record` writes the recordings again.

`make release-test` runs the same tests without the recordings.
"""

import hashlib
import lzma
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

import msgspec
import pytest

from tests.interop.outside import KAFKA_HOME

T = TypeVar("T")
HERE = Path(__file__).parent
JAVA = HERE / "java"
RECORDINGS = HERE / "recordings"
STALE = "stale recording"
"""The name of the user property by which a test reports that it had to ask the real program."""


def _digest(value: object) -> str:
    return hashlib.sha256(msgspec.msgpack.encode(value)).hexdigest()[:24]


def versions(files: tuple[Path, ...]) -> list[str]:
    """What the answers depend on: Kafka's release, the artifacts of poms, and other files' hashes."""
    found = [KAFKA_HOME.name]
    for path in files:
        text = path.read_text(encoding="utf-8")
        if path.name == "pom.xml":
            pinned = re.findall(r"<artifactId>(.*?)</artifactId>\s*<version>(.*?)</version>", text)
            found += [f"{artifact} {version}" for artifact, version in pinned]
        found.append(f"{path.name} {hashlib.sha256(text.encode()).hexdigest()[:16]}")
    return found


class Recording:
    """The answers that one test file needs. `files` pin or define the program that gives them.

    Example:
        RECORDING = Recording("records", JAVA / "RecordsTruth.java")
        live = RECORDING.fixture()
        answer = RECORDING.answer(question, lambda: run_java(question))
    """

    def __init__(self, name: str, *files: Path, folder: Path = RECORDINGS) -> None:
        self.path = folder / f"{name}.msgpack.xz"
        self._files = (HERE / "pom.xml", *files)
        self._answers: dict[str, msgspec.Raw] = {}
        self.asked = 0
        """How many questions have gone to the real program."""

    def load(self) -> None:
        """Replay the stored answers from now on, if they are of today's program."""
        self._answers = {}
        if self.path.exists():
            stored = tuple[list[str], dict[str, msgspec.Raw]]
            pins, answers = msgspec.msgpack.decode(
                lzma.decompress(self.path.read_bytes()), type=stored
            )
            if pins == versions(self._files):
                self._answers = answers

    def save(self) -> None:
        """Store the answers that were given so far."""
        content = (versions(self._files), dict(sorted(self._answers.items())))
        self.path.write_bytes(lzma.compress(msgspec.msgpack.encode(content)))

    def answer(self, question: object, ask: Callable[[], object]) -> Any:
        """The result of `ask`, which must depend on nothing but `question` and the program.

        Both consist of what MessagePack holds. Tuples come back as lists, also from a live run.
        """
        key = _digest(question)
        if key not in self._answers:
            self.asked += 1
            self._answers[key] = msgspec.Raw(msgspec.msgpack.encode(ask()))
        return msgspec.msgpack.decode(self._answers[key])

    def compared(self, question: object, ask: Callable[[], T], expected: T) -> T:
        """As `answer`, for a large answer that the test only compares with `expected`.

        Only its hash is stored. If that differs, the program is asked, so the test can show how.
        """
        if self.answer(question, lambda: _digest(ask())) == _digest(expected):
            return expected
        return ask()

    def fixture(self) -> Any:
        """An autouse fixture. With it, a file's tests run on the recording, and live for a release.

        Its value is whether this is the live run, which may ask more.
        """
        modes = [
            pytest.param("recorded", marks=pytest.mark.recorded),
            pytest.param("live", marks=pytest.mark.release),
        ]

        @pytest.fixture(scope="module", autouse=True, params=modes)
        def live(request: pytest.FixtureRequest) -> Iterator[bool]:
            recording = request.config.getoption("record")
            replays = request.param == "recorded" and not recording
            self._answers, self.asked = {}, 0
            if replays:
                self.load()
            yield request.param == "live"
            if recording and not request.session.testsfailed:
                self.save()
            elif replays and self.asked:
                request.config.stash.setdefault(_STALE, []).append(self.path.name)

        return live


_STALE = pytest.StashKey[list[str]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record", action="store_true", help="write recordings again (make record)")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Cases that CI leaves out have no recording, so they run only once, live."""
    both = {"recorded", "release"}
    items[:] = [item for item in items if not both <= {m.name for m in item.iter_markers()}]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> None:
    """A report is how a worker of xdist reaches the process that prints."""
    while item.config.stash.get(_STALE, None):
        item.user_properties.append((STALE, item.config.stash[_STALE].pop()))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reports = (report for reports in terminalreporter.stats.values() for report in reports)
    properties = (each for report in reports for each in getattr(report, "user_properties", ()))
    if stale := sorted({value for name, value in properties if name == STALE}):
        terminalreporter.write_line(
            f"Java was asked, because answers are missing in {', '.join(stale)}. "
            "Run `make record` to make these tests quick again."
        )
