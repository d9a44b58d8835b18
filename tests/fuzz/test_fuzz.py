"""The targets under atheris, each in a process of its own.

Each gets up to a few thousand mutations of its seeds. In `make release-test` coverage decides what is tried
next, and they get more than a million inputs together.
An input that fails is kept in build/fuzz, and `python -m tests.fuzz TARGET FILE` repeats it.
"""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.fuzz.names import MODULES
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


LONG_SECONDS = 60
LONG_SUM = 1_000_000
DONE = re.compile(r"^Done (\d+) runs in", re.MULTILINE)


def fuzz(name: str, directory: Path, *options: str) -> int:
    """Run a target; how many inputs it was given."""
    corpus = directory / "corpus"
    corpus.mkdir()
    found_in = REPOSITORY / "build" / "fuzz"
    found_in.mkdir(parents=True, exist_ok=True)
    done = subprocess.run(
        [
            *(sys.executable, "-m", "tests.fuzz", name, str(corpus), *options),
            # (What is counted as resident begins with the most that the parent has ever had.)
            *(f"-artifact_prefix={found_in}/", "-rss_limit_mb=8192", "-malloc_limit_mb=1024"),
        ],
        cwd=REPOSITORY,
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
    )
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr[-5000:]}"
    found = DONE.search(done.stderr)
    assert found is not None, done.stderr[-2000:]
    return int(found.group(1))


@pytest.mark.parametrize("name", MODULES)
def test_each_target_survives_a_few_thousand_inputs(name: str, seed: int, tmp_path: Path) -> None:
    runs = SHORT[name]
    every = str(SEEDS_APART[name])
    assert (
        fuzz(name, tmp_path, every, "-keep_seed=1", f"-runs={runs}", f"-seed={1 + seed % 2**31}")
        >= runs
    )


@pytest.mark.release
def test_each_target_survives_a_million_inputs(seed: int, tmp_path: Path) -> None:
    total = 0
    for name in MODULES:
        directory = tmp_path / name
        directory.mkdir()
        options = (f"-max_total_time={LONG_SECONDS}", f"-seed={1 + seed % 2**31}")
        done = fuzz(name, directory, *options)
        print(f"{name}: {done:,} inputs")
        total += done
    assert total >= LONG_SUM
