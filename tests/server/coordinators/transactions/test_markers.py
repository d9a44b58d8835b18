"""Transactions in very many partitions end in many turns of the loop."""

import asyncio
from collections import Counter
from typing import Any

import pytest

from barnabas.server.coordinators import markers
from barnabas.server.replicas.append import Appended, append_own
from barnabas.wire.errors import ErrorCode
from tests.server.calm import Session, calm
from tests.server.transacting import PLAIN_END, Transactor

pytestmark = pytest.mark.simulated

NONE = ErrorCode.NONE
AT_MOST = markers.AT_ONCE
"""Markers in one turn of the loop, where the clock stands still."""


def test_ending_a_transaction_in_many_partitions_takes_many_loop_iterations(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    turn = 0
    written: Counter[int] = Counter()

    def counted(*arguments: Any, **options: Any) -> Appended:
        written[turn] += 1
        return append_own(*arguments, **options)

    async def scenario(s: Session) -> None:
        async def count() -> None:
            nonlocal turn
            while True:
                await s.sleep(0)
                turn += 1

        await s.create("t", 2 * AT_MOST)
        x = Transactor(s)
        await x.init()
        for index in range(2 * AT_MOST):
            assert await x.add("t", index) is NONE
        monkeypatch.setattr("barnabas.server.scheduling.scheduler.MAX_CHECKS", 1)
        counting = asyncio.ensure_future(count())
        monkeypatch.setattr(markers, "append_own", counted)
        assert await x.end(version=PLAIN_END) is NONE
        assert await x.settled() == "CompleteCommit"
        counting.cancel()
        assert written.total() == 2 * AT_MOST
        assert max(written.values()) <= AT_MOST

    calm(scenario)
