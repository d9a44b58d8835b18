"""An index of a client history: each record's sender and offset, and each transaction's outcome."""

from collections.abc import Iterable
from enum import Enum
from typing import NamedTuple

from barnabas.testing.checkers.events import (
    Acked,
    Consumed,
    Ended,
    Ending,
    Event,
    Failed,
    NamedPartition,
    Produced,
)


class Item(NamedTuple):
    """Identifies a record by its topic and its value, which is unique in that topic."""

    topic: str
    value: str


class RecordLocation(NamedTuple):
    """The partition and offset of a record."""

    place: NamedPartition
    offset: int


class Fate(Enum):
    """The outcome of a transaction. UNKNOWN means that a commit was requested and not confirmed."""

    OPEN = 0
    """No commit was requested, so no `read_committed` consumer may see any of its records."""
    UNKNOWN = 1
    COMMITTED = 2
    ABORTED = 3


class Facts:
    """An index over a history, built in one pass. The attribute `events` is sorted by time."""

    def __init__(self, events: Iterable[Event]) -> None:
        self.events = sorted(events, key=lambda event: event.at)
        self.sent: dict[Item, Produced] = {}
        self.acked: dict[Item, Acked] = {}
        self.failed: set[Item] = set()
        self.reads: list[Consumed] = []
        self.spots: dict[Item, set[RecordLocation]] = {}
        """Every partition and offset at which each record was acknowledged or read."""
        self.members: dict[str, list[Item]] = {}
        """The records that each transaction sent."""
        self.fates: dict[str, Fate] = {}
        self.asked: dict[str, int] = {}
        """The time at which each transaction's commit was first requested."""
        for event in self.events:
            self._take(event)

    def _take(self, event: Event) -> None:
        match event:
            case Produced():
                item = Item(event.topic, event.value)
                self.sent[item] = event
                if event.transaction is not None:
                    self.members.setdefault(event.transaction, []).append(item)
            case Acked():
                item = Item(event.topic, event.value)
                self.acked[item] = event
                spot = RecordLocation(NamedPartition(event.topic, event.partition), event.offset)
                self.spots.setdefault(item, set()).add(spot)
            case Failed():
                self.failed.add(Item(event.topic, event.value))
            case Ending():
                if event.commit:
                    self.asked.setdefault(event.transaction, event.at)
                    self.fates.setdefault(event.transaction, Fate.UNKNOWN)
            case Ended():
                self.fates[event.transaction] = Fate.COMMITTED if event.commit else Fate.ABORTED
            case Consumed():
                self.reads.append(event)
                place = NamedPartition(event.topic, event.partition)
                for offset, value in event.records:
                    item = Item(event.topic, value)
                    self.spots.setdefault(item, set()).add(RecordLocation(place, offset))

    def fate(self, transaction: str) -> Fate:
        """How a transaction ended, as far as its client knows."""
        return self.fates.get(transaction, Fate.OPEN)

    def due(self) -> set[Item]:
        """Return the records that every reader must receive.

        These are the acknowledged records outside transactions, and the records of committed
        transactions that were not refused.
        """
        due = {item for item in self.acked if item in self.sent}
        due = {item for item in due if self.sent[item].transaction is None}
        for transaction, items in self.members.items():
            if self.fate(transaction) is Fate.COMMITTED:
                due.update(item for item in items if item not in self.failed)
        return due
