"""The targets under atheris, each in a process of its own.

In CI, each gets up to a few thousand mutations of its seeds. In `make fuzz`, coverage decides what is
tried next, and each turn goes on from the inputs that earlier ones have kept in build/fuzz/corpus.
An input that fails is kept in build/fuzz, and `python -m tests.fuzz TARGET FILE` repeats it.
"""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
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
DONE = re.compile(r"^Done (\d+) runs in", re.MULTILINE)


@pytest.fixture
def fuzz(seed: int, record_property):
    def run(name: str, corpus: Path, *options: str) -> int:
        """Run a target, and return how many inputs it was given."""
        for folder in (corpus, KEPT):
            folder.mkdir(parents=True, exist_ok=True)
        command = [sys.executable, "-m", "tests.fuzz", name]
        done = subprocess.run(
            [
                *(*command, str(corpus), *options, f"-seed={1 + seed % 2**31}", "-timeout=120"),
                # (What is counted as resident begins with the most that the parent has ever had.)
                *(f"-artifact_prefix={KEPT}/", "-rss_limit_mb=8192", "-malloc_limit_mb=1024"),
            ],
            cwd=REPOSITORY,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
        )
        if kept := re.findall(r"Test unit written to (.+)", done.stderr):
            record_property(REPEAT, shlex.join([*command, kept[-1]]))
        assert done.returncode == 0, f"{done.stdout}\n{done.stderr[-5000:]}"
        found = DONE.search(done.stderr)
        assert found is not None, done.stderr[-2000:]
        return int(found.group(1))

    return run


@pytest.mark.seeds
@pytest.mark.parametrize("name", MODULES)
def test_each_target_survives(name: str, fuzz, tmp_path: Path, pytestconfig) -> None:
    if pytestconfig.getoption("seeds"):
        assert fuzz(name, KEPT / "corpus" / name, f"-max_total_time={GUIDED_S}")
    else:
        options = (str(SEEDS_APART[name]), "-keep_seed=1", f"-runs={SHORT[name]}")
        assert fuzz(name, tmp_path, *options) >= SHORT[name]


def test_a_guided_run_keeps_inputs_that_reach_new_code(fuzz, tmp_path: Path) -> None:
    fuzz("jaas", tmp_path, "-runs=2000")
    assert [each for each in tmp_path.iterdir() if not each.name.startswith("seed-")]
