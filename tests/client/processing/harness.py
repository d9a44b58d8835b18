"""Lanes with records that are easy to name."""

from barnabas.client.consumer.records import Event
from barnabas.client.processing.completed_ranges import NOTHING, CompletedRanges
from barnabas.client.processing.key_scheduler import (
    KeyScheduler,
    Limits,
    Order,
    PartitionProgress,
    WorkItem,
)

NAME = ("t", 0)


def event(offset: int, key: str | None, partition: int = 0, size: int = 1) -> Event:
    coded = None if key is None else key.encode()
    return Event("t", partition, offset, 0, coded, b"v" * size, ())


class Harness:
    """Lanes, and handles on what was begun."""

    def __init__(
        self,
        order: Order = "key",
        *,
        concurrency: int = 100,
        in_flight: int = 100,
        held: int = 1_000,
        held_bytes: int = 1 << 20,
    ) -> None:
        self.lanes = KeyScheduler(order, Limits(concurrency, in_flight, held, held_bytes))
        self.at_work: dict[int, WorkItem] = {}

    def begin(
        self, keys: str, *, start: int = 0, partition: int = 0, known: CompletedRanges = NOTHING
    ) -> PartitionProgress:
        """A partition of ours, with a record for each letter; a dot is one without a key."""
        part = self.lanes.begin(("t", partition), start, known)
        self.receive(part, keys)
        return part

    def receive(self, part: PartitionProgress, keys: str) -> None:
        """More records of it."""
        start = part.reached
        events = [
            event(start + at, None if key == "." else key, part.name[1])
            for at, key in enumerate(keys)
        ]
        self.lanes.received(part, events, start + len(keys))

    def start(self, now: int = 0) -> list[int]:
        """The offsets of what begins."""
        begun = self.lanes.start(now)
        self.at_work.update({work.event.offset: work for work in begun})
        return [work.event.offset for work in begun]

    def finish(self, *offsets: int) -> None:
        """These are done."""
        for offset in offsets:
            self.lanes.finish(self.at_work.pop(offset))

    def again(self, offset: int, due: int) -> None:
        """This one failed."""
        self.lanes.again(self.at_work.pop(offset), due)
