"""Checkers that find violated invariants in a history recorded by clients.

They are independent of the server, so a history may come from the simulator, real processes or
Apache Kafka. There are two kinds of history:

- A `History` (`history.py`) holds produce and fetch requests, and the final logs. `check` applies
  the rules in `reads.py` and `contents.py` to it.
- A list of events (`events.py`) holds the records, transactions and group assignments that any
  client can observe. `check_events` indexes it (`facts.py`), and applies the rules in
  `deliveries.py`, `ownership.py`, `commits.py` and `flow.py`.

`Register` checks a single value, such as a config, against the changes that were made to it.
"""

from collections.abc import Iterable

from barnabas.testing.checkers.commits import check_commits
from barnabas.testing.checkers.contents import check_contents
from barnabas.testing.checkers.deliveries import check_deliveries
from barnabas.testing.checkers.events import Event, from_json, read_events, to_json
from barnabas.testing.checkers.facts import Facts
from barnabas.testing.checkers.flow import check_flow, check_transformed
from barnabas.testing.checkers.history import (
    BatchSpan,
    Contents,
    Guarantee,
    History,
    Outcome,
    Partition,
    Read,
    Send,
    Violation,
)
from barnabas.testing.checkers.ownership import check_ownership
from barnabas.testing.checkers.reads import check_reads
from barnabas.testing.checkers.registers import Register

__all__ = [
    "BatchSpan",
    "Contents",
    "Event",
    "Guarantee",
    "History",
    "Outcome",
    "Partition",
    "Read",
    "Register",
    "Send",
    "Violation",
    "check",
    "check_contents",
    "check_events",
    "check_reads",
    "check_transformed",
    "from_json",
    "read_events",
    "to_json",
]


def check(history: History) -> list[Violation]:
    """Return all violations in `history`. Fill in `history.contents` first.

    `check_reads` and `check_contents` list the rules.

    Example:
        assert check(history) == []
    """
    found = check_reads(history)
    for partition, contents in history.contents.items():
        found += check_contents(history, partition, contents)
    return found


def check_events(events: Iterable[Event], *, complete: bool = True) -> list[Violation]:
    """Return all violations in the events that clients recorded.

    Args:
        events: Events of `checkers.events`, in any order.
        complete: Every group and standalone reader has read its topics to the end. If false, a
            record counts as lost only if a later one was read.

    Example:
        assert check_events(read_events(lines), complete=False) == []
    """
    facts = Facts(events)
    return [
        *check_deliveries(facts, complete=complete),
        *check_ownership(facts.events),
        *check_commits(facts),
        *check_flow(facts),
    ]
