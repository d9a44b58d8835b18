"""`make demo` works: flights go through three nodes whose leader is killed half-way."""

import sys

import pytest

from tests.interop.kafka import run
from tests.support.paths import REPOSITORY
from tests.support.sets import in_release

pytestmark = pytest.mark.interop

DEMO_SECONDS = 1_500


@pytest.mark.release
@pytest.mark.usefixtures("java")
@pytest.mark.timeout(DEMO_SECONDS + 60)
@pytest.mark.parametrize(
    "options", [["--limit", "20000"], *in_release([])], ids=["some flights", "all flights"]
)
def test_the_demo_runs_to_completion(options: list[str]) -> None:
    command = [sys.executable, "-m", "examples.flights", *options]
    told = run(command, timeout=DEMO_SECONDS, directory=REPOSITORY)
    assert "The demo is complete" in told.stdout
