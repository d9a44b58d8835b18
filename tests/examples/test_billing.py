"""The example project under examples/billing: CI runs a share of its thousand tests."""

import os
import subprocess
import sys
import time
from resource import RUSAGE_CHILDREN, getrusage

import pytest

from tests.support.paths import REPOSITORY

pytestmark = [pytest.mark.processes, pytest.mark.slow]

BILLING = REPOSITORY / "examples" / "billing"


def cpu_seconds() -> float:
    """What the processes that this one has started and seen end took."""
    used = getrusage(RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


@pytest.mark.parametrize("share", [20, pytest.param(1000, marks=pytest.mark.release)])
def test_the_example_project_passes_its_tests(
    share: int, capsys: pytest.CaptureFixture[str]
) -> None:
    began, used = time.perf_counter(), cpu_seconds()
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q"],
        cwd=BILLING,
        env={**os.environ, "BILLING_TESTS": str(share)},
        capture_output=True,
        text=True,
        check=False,
        timeout=1800,
    )
    took, used = time.perf_counter() - began, cpu_seconds() - used
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"{share} passed" in done.stdout
    with capsys.disabled():
        print(
            f"\nexamples/billing: {share} tests with sessions of ten minutes, {share // 5} of them "
            f"with a member that dies, in {took:.1f} s ({used:.1f} s of CPU)"
        )
