"""A process that is killed again and again: nothing is lost, and no more repeated than was in flight."""

from pathlib import Path

import pytest

from barnabas.testing import Broker
from tests.client.processing.processing_killed import check_kills

pytestmark = [pytest.mark.processes, pytest.mark.slow]


@pytest.mark.release
@pytest.mark.parametrize("processes", [0, 2])
def test_a_kill_repeats_no_more_than_was_in_flight(
    tmp_path: Path, seed: int, processes: int
) -> None:
    with Broker() as broker:
        broker.create_topic("t", 1)
        check_kills(
            broker.bootstrap_servers,
            "t",
            tmp_path / "log",
            seed,
            concurrency=25,
            processes=processes,
        )
