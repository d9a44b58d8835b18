"""Every disk that a power cut may leave of a whole node, per operation: a fresh node starts on it
and serves what was promised."""

import pytest

from tests.server.crashes.node_images import (
    OPERATIONS,
    QUICK,
    crash_everywhere,
    crash_recovery,
)

pytestmark = [pytest.mark.simulated, pytest.mark.slow]


@pytest.mark.in_ci("produce", "metadata commit", "topic deletion", "clean stop")
@pytest.mark.parametrize("operation", OPERATIONS)
def test_recovery_from_a_sample_of_crash_images(operation: str, seed: int) -> None:
    share = 0.03 if operation == "compaction" else 0.1
    tally = crash_everywhere(operation, QUICK, seed, share)
    assert tally.images >= 8
    assert set(tally.by_class) & {"lost", "torn", "zero-filled", "name lost"}


@pytest.mark.release
def test_a_sample_of_crashes_during_recovery(seed: int) -> None:
    assert crash_recovery(QUICK, seed, 0.02, 0.2).images >= 4
