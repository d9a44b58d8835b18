"""The writing side of a repartition topic, where the watermark leaves a task.

The *watermark* is the event time up to which the input counts as complete. Time reaches the reading
tasks in two ways:

- Each record has a *sort time* (`place` in the code), by which the reader orders it. Where that
  differs from the record's timestamp, it is sent in a header. `sorter.py` has the rules.
- Each commit includes the sink's watermark (`SinkTimes`). From those of all writers,
  `barnabas.streams.watermarks` derives the watermark of the topic.
"""

from barnabas.streams.topology.engine.metadata import SinkTimes
from barnabas.streams.topology.engine.sorter import SORT_TIME_HEADER
from barnabas.streams.topology.engine.task import Task
from barnabas.streams.topology.graph import Node, ProcessorNode, SinkNode, Step, ancestors
from barnabas.streams.topology.serdes import INT64
from barnabas.streams.topology.timing import processors, sources_of


def _emits_once(node: Node) -> bool:
    return isinstance(node, ProcessorNode) and node.emits_final_results


class Outlet:
    """Tracks the times of the records that one task sends to one repartition topic."""

    def __init__(self, task: Task, node: SinkNode) -> None:
        self._task = task
        self._node = node
        self.topic = task.timing.topic(node)
        saved = task.saved.sink(self.topic)
        self._mark = task.watermarks.at([node], saved.watermark)
        self._sent = saved.sent
        self._bound = saved.bound
        self._sources = [task.watermarks.sources[source] for source in sources_of(node)]
        self._input_time = -1
        self._written = False

    def placing(self, write: Step) -> Step:
        """Wrap a sink's step, to add the sort-time header to the records that need one."""
        task, mark, timing = self._task, self._mark, self._task.timing
        sorts = any(each.writer is self._node and timing.sorts(each) for each in timing.sources)
        headers = task.output(self.topic).headers
        before = ancestors([self._node], lambda n: isinstance(n, SinkNode) or _emits_once(n))
        # The updates of a table must keep their order, whatever their timestamps are.
        keeps_order = any(node.fills_table for node in processors(before))

        def step(key: object, value: object, time: int) -> None:
            count = len(headers)
            write(key, value, time)
            if len(headers) == count:
                return
            place = time if time <= mark.reached else min(time, task.reached(mark))
            if sorts and place < time and mark.holders:
                # The record is ahead, and was delayed. The task may since have read later records.
                place = self._sent
            if sorts and place < mark.time:
                place = mark.time
            if place > self._sent:
                self._sent = place
            elif sorts and keeps_order:
                place = self._sent
            self._written = True
            if place != time:
                headers[-1] = (*headers[-1], (SORT_TIME_HEADER, INT64.pack(place)))

        return step

    def times(self, *, unfinished: bool) -> SinkTimes:
        """Return the sink's times for a commit. Call it once per commit, after the flush."""
        mark, input_time = self._mark, max(source.time for source in self._sources)
        if unfinished:  # A paused job has results still to send, so keep the last input time.
            input_time = self._input_time
        if self._written:
            self._bound = -1
        elif input_time > self._input_time:
            # The bound is the time before which this task promises to send nothing. The input has
            # advanced but nothing was sent, so let the bound follow the input. Otherwise a
            # processor that sets timestamps and forwards nothing would block the reading tasks.
            self._bound = mark.ceiling(input_time)
        self._input_time, self._written = input_time, False
        sent, bound = max(self._sent, mark.time), max(self._bound, mark.time)
        return SinkTimes(mark.time, bound, sent, mark.earliest_held())
