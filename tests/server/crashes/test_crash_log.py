"""Every disk that a power cut may leave of a log, per operation: opened, checked, opened again."""

import pytest

from tests.server.crashes.log_images import (
    OPERATIONS,
    QUICK,
    crash_everywhere,
    crash_recovery,
)
from tests.sim.checks import fire_every_kind
from tests.sim.crash_classes import CLASSES

pytestmark = pytest.mark.slow


@pytest.mark.in_ci("*-alone")
@pytest.mark.parametrize("second_log", [False, True], ids=["alone", "second_log another"])
@pytest.mark.parametrize("operation", OPERATIONS)
def test_recovery_from_a_sample_of_crash_images(
    operation: str, second_log: bool, seed: int
) -> None:
    share = 0.08 if operation == "compaction" else 0.25
    tally = crash_everywhere(operation, QUICK, seed, share, second_log=second_log)
    assert tally.images >= 15
    assert {"lost", "torn", "zero-filled"} & set(tally.by_class)


@pytest.mark.release
def test_a_sample_of_crashes_during_recovery(seed: int) -> None:
    assert crash_recovery(QUICK, seed, 0.015).images >= 10


def test_every_kind_of_fault_fires() -> None:
    def run(seed, _missing):
        return crash_everywhere("roll", QUICK, seed, 0.25).by_class.keys() - {"nothing pending"}

    fire_every_kind(CLASSES, run)
