"""The real process, killed by strace at the N-th write, sync or rename: nothing acknowledged is lost."""

from pathlib import Path
from random import Random

import pytest

from tests.interop.kafka import ToolError
from tests.server.crashes.script import SETTINGS
from tests.server.crashes.traced import KINDS, MODES, TracedNode, crash


@pytest.mark.release
@pytest.mark.interop  # needs strace
@pytest.mark.parametrize("points", [6, pytest.param(24, marks=pytest.mark.release)])
def test_killed_at_a_sample_of_the_calls(tmp_path: Path, seed: int, points: int) -> None:
    random = Random(f"strace {seed}")
    died = 0
    for number in range(points):
        kind = random.choice(list(KINDS))
        call = random.randint(1, 1 << random.randint(1, 6))
        mode = random.choice(MODES)
        try:
            settings = {**SETTINGS, "barnabas.ack.mode": mode}
            killing = f"signal=KILL:when={call}"
            died += crash(TracedNode(tmp_path / str(number), kind, killing, settings))
        except (AssertionError, ToolError) as error:
            raise AssertionError(f"killed at {kind} call {call}, {mode}") from error
    assert died >= points // 2
