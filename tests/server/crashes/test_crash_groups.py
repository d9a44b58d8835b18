"""Every disk that a power cut may leave while offsets and transactions are committed: a fresh node
has what was acknowledged, and of a transaction all or nothing (G3, T2, T5)."""

import pytest

from barnabas.testing.sim import CrashLimits
from tests.server.crashes.group_images import (
    OPERATIONS,
    crash_everywhere,
)

pytestmark = pytest.mark.simulated

QUICK = CrashLimits(images=8, contents=8, tears=1)


@pytest.mark.parametrize("operation", OPERATIONS)
def test_recovery_from_a_sample_of_crash_images(operation: str, seed: int) -> None:
    assert crash_everywhere(operation, QUICK, seed, 0.05).images >= 4
