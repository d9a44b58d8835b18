"""The histories of `stream_histories.py`, with tiny slices, and commits and rollbacks between them.

Repeat seeds with: python -m tests.sim.stream_slices FIRST [LAST]
"""

import asyncio
from itertools import count
from random import Random
from unittest.mock import patch

from barnabas.streams.errors import RollbackNeeded
from barnabas.streams.task import Task
from barnabas.streams.topology.engine.metadata import UNFINISHED, TaskTimes
from barnabas.streams.topology.engine.slices import Slicer
from tests.sim.stream_histories import History, main
from tests.sim.stream_orders import OrderHistory

CRASH = "crash between slices"


def execute_in_slices(history):
    random, process, begin = Random(history.number), Task.process, Slicer.begin

    def begin_short(slicer, clock, duration_ms):
        begin(slicer, clock, duration_ms)
        results, most = count(1), random.choice((1, 1, 2))
        slicer.is_full = lambda: next(results) >= most

    async def process_slowly(task):
        await process(task)
        if task.executor.has_jobs:
            task.executor._task.commit_requested = True
            await asyncio.sleep(random.choice((0, 0, 0.05, 0.3)))
        committed = TaskTimes.latest(at.metadata for at in task.committed.values())
        may_crash = history.exactly_once and history.events.count(CRASH) < 6
        if may_crash and committed.get(UNFINISHED) > 0 and random.random() < 0.2:
            history.events.append(CRASH)
            raise RollbackNeeded(CRASH)

    with patch.object(Slicer, "begin", begin_short), patch.object(Task, "process", process_slowly):
        History.execute(history)


class SlicedHistory(History):
    execute = execute_in_slices


class SlicedOrderHistory(OrderHistory):
    execute = execute_in_slices


if __name__ == "__main__":
    main(SlicedHistory)
