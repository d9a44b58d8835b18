"""Whole clusters on the model of ZooKeeper: nothing acknowledged is lost and every invariant holds,
whatever happens to brokers, sessions and the ensemble."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from barnabas.server.metadata_store.zookeeper.log import LogWriter
from tests.sim import many_seeds
from tests.sim.zookeeper_run import ZooKeeperSeed

pytestmark = [pytest.mark.simulated, pytest.mark.slow]

SOAK_SEEDS = 500


def check_seed(number: int, *, twice: bool) -> None:
    """Fail with the one command that repeats the run."""
    again = f"repeat with: python -m tests.sim.zookeeper_run {number}"
    seed = ZooKeeperSeed(number)
    try:
        violations = seed.execute()
    except BaseException as error:
        error.add_note(again)
        raise
    if violations:
        text = "\n".join(f"{each.rule}: {each.text}" for each in violations[:10])
        pytest.fail(f"{len(violations)} violations\n{text}\n{again}", pytrace=False)
    if twice:
        second = ZooKeeperSeed(number)
        second.execute()
        assert second.world.trace_hash() == seed.world.trace_hash(), f"two runs differ; {again}"


@pytest.mark.parametrize("number", [*range(6), 2090, 2160])
def test_fixed_seeds(number: int) -> None:
    """In the last two, controllers change while a broker waits for its former session to end."""
    check_seed(number, twice=number == 0)


@pytest.mark.release
def test_many_seeds(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    count = min(SOAK_SEEDS, many_seeds.COUNT)
    monkeypatch.setattr(many_seeds, "COUNT", count)
    many_seeds.check_many(check_seed, seed)


def test_the_runs_notice_a_controller_that_is_not_fenced() -> None:
    made = LogWriter.__init__

    def unfenced(writer, *arguments):
        made(writer, *arguments)
        writer.fence = writer.fence._replace(version=-1)

    with patch.object(LogWriter, "__init__", unfenced):
        assert any(ZooKeeperSeed(number).execute() for number in range(0, 300, 3))
