"""Merges a task's inputs in order of time, by choosing the queue whose records run next.

A queue may run only as far as no earlier record can arrive on the inputs that it waits for
(`Timing.waits`). Times here are the rows' sort times (see `inputs.py`). Each of those other inputs
limits the queue as follows:

  The other input                              The queue may run
  -------------------------------------------  ---------------------------------------------------
  has rows ready                               up to the time of that input's next row
  is a sorted repartition topic with no rows   up to that input's `bound`, or its `free` offset
  has no rows, but records yet to be fetched   not at all
  has nothing to fetch                         without limit

The other input's `bound` and `free` come from the commits of the tasks that write it. Records up to
the time `bound`, or before the offset `free`, need not wait for that input.

At equal times a table's records go first, so that a stream's record finds the row with its own
timestamp. Other ties are broken by topic name.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from barnabas.streams.topology.engine.inputs import InputQueue
from barnabas.streams.topology.engine.sorter import Sorter
from barnabas.streams.topology.graph import SourceNode
from barnabas.streams.topology.timing import Timing
from barnabas.streams.topology.windows import FOREVER


@dataclass(frozen=True, slots=True)
class Ordering:
    """Describes how a task reads its repartition topics."""

    timing: Timing
    in_order: frozenset[SourceNode] = frozenset()
    """The sources of repartition topics that are written in order of time.

    In such a topic no earlier record can follow, so each record advances the watermark.
    """
    sorters: Mapping[str, Sorter] = field(default_factory=dict)
    """The sorter of each repartition topic whose records the task sorts by time."""
    absent: Collection[str] = ()
    """The topics that have no partition with this task's number."""


class Turn(NamedTuple):
    """Permission for a queue to run its rows before index `stop`, up to the sort time `limit`."""

    queue: InputQueue
    limit: int
    stop: int


class Merge:
    """Holds the input queues of a task, and chooses between them."""

    def __init__(self, timing: Timing, new_queue: Callable[[str], InputQueue]) -> None:
        self._timing = timing
        self._new_queue = new_queue
        self.queues: dict[str, InputQueue] = {}
        self._awaited: dict[InputQueue, list[tuple[InputQueue, bool]]] = {}
        """For each queue, the queues that it waits for, and whether each of those wins a tie."""

    def queue(self, topic: str) -> InputQueue:
        """Return the queue of a topic, creating it on first use."""
        if topic not in self.queues:
            self.queues[topic] = self._new_queue(topic)
            self._awaited.clear()
        return self.queues[topic]

    def _rank(self, queue: InputQueue) -> tuple[bool, str]:
        return queue.node not in self._timing.tables, queue.topic

    def _others(self, queue: InputQueue) -> list[tuple[InputQueue, bool]]:
        if queue not in self._awaited:
            nodes = {queue.node, *self._timing.waits[queue.node]}
            self._awaited[queue] = [
                (other, self._rank(other) < self._rank(queue))
                for other in self.queues.values()
                if other is not queue and other.node in nodes
            ]
        return self._awaited[queue]

    def _fill(self, wait_for: Collection[str]) -> list[InputQueue]:
        """Fill all queues, and return those that have rows ready.

        Some input topics are *overtaken*: another input of the task does not wait for them
        (`Timing.overtaken`). The watermarks downstream of such a topic are capped here at the time
        of its next row, so that the row does not become late.
        """
        ready = [queue for queue in self.queues.values() if queue.fill()]
        for node in self._timing.overtaken:
            if own := [queue for queue in self.queues.values() if queue.node is node]:
                heads = (
                    -1 if q.topic in wait_for and q.needs_input() else q.next_time() for q in own
                )
                own[0].source.cap = max(own[0].source.time, min(heads))
        return ready

    def next_turn(self, wait_for: Collection[str]) -> Turn | None:
        """Choose the queue to run next, or return None if no queue can run.

        `wait_for` names the topics that have records yet to be fetched.
        """
        ready = self._fill(wait_for)
        if len(ready) > 1:
            ready.sort(key=InputQueue.next_time)
        for queue in ready:
            limit, stop = FOREVER, len(queue.rows)
            for other, goes_first in self._others(queue):
                if other.index < len(other.rows):
                    limit = min(limit, other.next_time() - goes_first)
                elif other.sorts:
                    bound = other.bound - goes_first
                    free = other.free.get(queue.topic, 0)
                    if (first_unfree := queue.index_of_offset(free)) > queue.index:
                        stop = min(stop, first_unfree)
                    else:
                        limit = min(limit, bound)
                elif other.topic in wait_for:
                    stop = 0
            if queue.index < stop and queue.next_time() <= limit:
                return Turn(queue, limit, stop)
        return None

    def lift(self, wait_for: Collection[str]) -> None:
        """Advance each source's time towards the watermark that other tasks' commits have given it.

        The time stops at the next unprocessed record of the source's queue, or of any input that
        the queue waits for. Going further would make that record late.
        """
        self._fill(wait_for)
        for queue in self.queues.values():
            if (time := min(queue.watermark, queue.next_time())) <= queue.source.time:
                continue
            for other, _ in self._others(queue):
                if other.index < len(other.rows):
                    time = min(time, other.next_time())
                elif other.sorts and not other.idle:
                    time = min(time, other.bound)
                elif not other.sorts and other.topic in wait_for:
                    time = -1
            queue.source.time = max(queue.source.time, time)
