"""Runs of the tests: what they consist of, when they end, and what they leave behind."""

import os
import subprocess
import sys

import pytest

from tests.support.paths import REPOSITORY
from tests.support.waiting import eventually

pytestmark = [pytest.mark.processes, pytest.mark.slow]


def run_pytest(*arguments, **variables):
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *map(str, arguments)]
    options = {"cwd": REPOSITORY, "env": os.environ | variables, "text": True}
    return subprocess.run(command, capture_output=True, check=False, **options)


@pytest.mark.release
def test_the_seed_does_not_change_which_tests_are_collected():
    def listed(seed):
        done = run_pytest("--collect-only", "-m", "not release", BARNABAS_SEED=seed)
        assert done.returncode == 0, done.stdout[-2000:]
        return {line for line in done.stdout.splitlines() if "::" in line}

    assert listed("1") ^ listed("2") == set()


LEAKS = """
import os, pathlib, subprocess, tempfile

def test_leaks(tmp_path):
    daemon = subprocess.check_output("setsid sleep 600 >/dev/null 2>&1 & echo $!", shell=True)
    left = [f"/proc/{int(daemon)}/cwd", str(tmp_path), tempfile.mkdtemp()]
    assert all(map(os.path.exists, left))
    pathlib.Path(__file__).with_name("left").write_text("\\n".join(left))
    END
"""


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
@pytest.mark.parametrize(("end", "code"), [("assert False", 1), ("os.kill(os.getpid(), 9)", -9)])
def test_a_run_leaves_nothing_behind(end, code, tmp_path):
    (tmp_path / "test_leaks.py").write_text(LEAKS.replace("END", end))
    assert run_pytest("-p", "tests.conftest", tmp_path).returncode == code
    left = (tmp_path / "left").read_text().splitlines()
    eventually(lambda: not any(map(os.path.exists, left)))
