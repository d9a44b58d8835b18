"""The targets under atheris, each in a process of its own.

In CI, each gets up to a few thousand mutations of its seeds. In `make fuzz`, coverage decides what is
tried next, and each turn goes on from the inputs that earlier ones have kept in build/fuzz/corpus.
An input that fails is kept in build/fuzz, and `python -m tests.fuzz TARGET FILE` repeats it.
"""

import re
import shlex
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from tests.fuzz.names import MODULES
from tests.support.ledger import REPEAT
from tests.support.paths import REPOSITORY

pytestmark = [pytest.mark.processes, pytest.mark.slow]

pytest.importorskip("atheris", reason="atheris has no wheel for this platform")

SHORT = dict.fromkeys(MODULES, 4_000) | {
    "recovery": 300,
    "follower": 300,
    "kernels": 1_000,
    "quorum": 1_000,
    "framing": 1_000,
    "short ways": 40,
    "forms": 60,
    "between nodes": 20,
}
SEEDS_APART = dict.fromkeys(MODULES, 1) | {"request": 11}
"""Each seed of a decoder costs its compilation: a short run takes some of them."""
GUIDED_S = 10
KEPT = REPOSITORY / "build" / "fuzz"
DONE = re.compile(r"number_of_executed_units: (\d+)")


def run_libfuzzer(command: list[str], seconds: float | None) -> tuple[int, str]:
    """Return the exit code and the output. The `seconds` begin when the corpus is loaded.

    libFuzzer's own time limit includes the loading, which would leave slow targets no time to search.
    """
    pipe = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "errors": "replace"}
    with subprocess.Popen(command, cwd=REPOSITORY, **pipe) as process:
        stop, lines = threading.Timer(seconds, process.send_signal, [signal.SIGUSR1]), []
        try:
            for line in process.stdout:
                lines.append(line)
                if seconds and "\tINITED " in line:
                    stop.start()
            return process.wait(), "".join(lines)
        finally:
            stop.cancel()
            process.kill()


@pytest.fixture
def fuzz(seed: int, record_property):
    def run(name: str, corpus: Path, *options: str, seconds: float | None = None) -> int:
        """Run a target, and return how many inputs it was given."""
        for folder in (corpus, KEPT):
            folder.mkdir(parents=True, exist_ok=True)
        command = [sys.executable, "-m", "tests.fuzz", name]
        options += (f"-seed={1 + seed % 2**31}", "-timeout=120", "-print_final_stats=1")
        # (What is counted as resident begins with the most that the parent has ever had.)
        options += (f"-artifact_prefix={KEPT}/", "-rss_limit_mb=8192", "-malloc_limit_mb=1024")
        code, output = run_libfuzzer([*command, str(corpus), *options], seconds)
        if kept := re.findall(r"Test unit written to (.+)", output):
            record_property(REPEAT, shlex.join([*command, kept[-1]]))
        assert code == 0, output[-10_000:]
        found = DONE.search(output)
        assert found is not None, output[-2000:]
        return int(found.group(1))

    return run


@pytest.mark.seeds
@pytest.mark.parametrize("name", MODULES)
def test_each_target_survives(name: str, fuzz, tmp_path: Path, pytestconfig) -> None:
    if pytestconfig.getoption("seeds"):
        assert fuzz(name, KEPT / "corpus" / name, seconds=GUIDED_S)
    else:
        options = (str(SEEDS_APART[name]), "-keep_seed=1", f"-runs={SHORT[name]}")
        assert fuzz(name, tmp_path, *options) >= SHORT[name]


@pytest.mark.release
def test_a_guided_run_keeps_inputs_that_reach_new_code(fuzz, tmp_path: Path) -> None:
    fuzz("jaas", tmp_path, seconds=2)
    assert [each for each in tmp_path.iterdir() if not each.name.startswith("seed-")]
