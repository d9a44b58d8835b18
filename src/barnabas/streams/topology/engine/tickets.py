"""Numbers the records that a task spreads over other tasks, so that their order can be restored.

`drop_duplicates(by)` sends each record to the task of its id. The record carries a `Ticket` in its
last header until `operators/resequence.py` has put it back in its place.
"""

from struct import Struct
from typing import Final, NamedTuple

from barnabas.records.record import Headers
from barnabas.streams.topology.batches import OutputBatch
from barnabas.streams.topology.engine.metadata import EXACT
from barnabas.streams.topology.engine.sorter import without_sort_time
from barnabas.streams.topology.engine.task import Task
from barnabas.streams.topology.graph import Step

_HEADER: Final = "__barnabas.ticket"
_FORMAT: Final = Struct(">iqqq?")


class Ticket(NamedTuple):
    """A record's position among those that one task has sent."""

    partition: int
    series: int
    """The timestamp of record 0. It tells the numberings apart if a task has lost its counter."""
    number: int
    run: int
    """When the task was opened. After a crash, a number may go to a different record."""
    is_void: bool
    """Whether the record was dropped, and only its ticket travels on."""


def ticket_of(headers: Headers) -> Ticket | None:
    """Return a record's ticket. The records that release 0.3.0 wrote have none."""
    if headers and headers[-1][0] == _HEADER:
        return Ticket._make(_FORMAT.unpack(headers[-1][1] or b""))
    return None


def voided(ticket: Ticket) -> Headers:
    """Return the headers of the empty record that stands in for a dropped one."""
    return ((_HEADER, _FORMAT.pack(*ticket[:-1], True)),)


def numbering(write: Step, task: Task, topic: str) -> Step:
    """Wrap a sink's step, to add a ticket to each record. The counter is part of each commit."""
    headers, run, name = task.output(topic).headers, task.now_ms, f"{EXACT}{topic}:"
    series, number = task.saved.get(f"{name}series"), task.saved.get(f"{name}number", 0)
    task.counters |= {f"{name}series": lambda: series, f"{name}number": lambda: number}

    def step(key: object, value: object, time: int) -> None:
        nonlocal series, number
        count = len(headers)
        write(key, value, time)
        if len(headers) > count:
            series = series if number else time
            ticket = _FORMAT.pack(task.partition, series, number, run, False)
            headers[-1] = (*headers[-1], (_HEADER, ticket))
            number += 1

    return step


def void_refused(output: OutputBatch, timestamp: int, headers: Headers) -> None:
    """Send a void ticket in place of a record that its topic refused, so that none waits for it."""
    own = without_sort_time(headers)
    if (ticket := ticket_of(own)) is not None and not ticket.is_void:
        output.routes[len(output)] = ticket.partition.__mod__
        output.append(None, None, timestamp, voided(ticket) + headers[len(own) :])
