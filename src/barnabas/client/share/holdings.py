"""Tracks the records that a share consumer has locked, until they are acknowledged.

Records that were acquired together share one `Lease`, which stores their session and the expiry of
their locks. A record therefore costs little more memory and time than its event. A verdict is the
acknowledgement chosen for a record (see `verdicts`).
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from itertools import repeat, starmap
from operator import is_, itemgetter
from typing import Any, Final, TypeVar

from barnabas.client.errors import ClientError
from barnabas.client.processing.reporting import log_given_up
from barnabas.client.share.records import ShareEvent
from barnabas.client.share.session import Outgoing, Session
from barnabas.client.share.verdicts import UNSEEN, Verdict
from barnabas.telemetry import get_logger
from barnabas.wire.partitions import TopicIdPartition, TopicPartition

T = TypeVar("T")
_OFFSET: Final = itemgetter(2)


def pop_many(items: deque[T], limit: int) -> list[T]:
    """Pop up to `limit` items from the left of a deque. Other threads may pop concurrently."""
    taken: list[T] = []
    with suppress(IndexError):
        taken.extend(starmap(items.popleft, repeat((), min(limit, len(items)))))
    return taken


class Lease:
    """Records of one partition whose locks expire together."""

    __slots__ = ("events", "expires_ms", "kept", "partition", "reruns", "session")

    def __init__(
        self,
        session: Session,
        partition: TopicIdPartition,
        expires_ms: int,
        events: Sequence[ShareEvent],
    ) -> None:
        self.session = session
        self.partition = partition
        self.expires_ms = expires_ms
        self.events: dict[int, ShareEvent] = dict(zip(map(_OFFSET, events), events, strict=True))
        """The records that have no verdict yet, by offset."""
        self.kept: set[int] = set()
        """The offsets whose locks are renewed until they have a verdict."""
        self.reruns: dict[int, int] = {}
        """By offset, how often this consumer has run a record again without a new delivery.

        That happens to a postponed record if the broker cannot delay it (see `plain_brokers.py`).
        """

    def is_lost(self, now_ms: int) -> bool:
        """Whether the locks have expired, or have ended with their session."""
        return self.expires_ms <= now_ms or self.session.ended


def report_unfinished(lease: Lease | None, event: ShareEvent) -> None:
    """Log an error if handing back a job that has not failed makes its broker give it up."""
    if event.is_last_attempt and lease is not None and not lease.session.extended:
        text = "the job has not failed, but this broker counts handing it back as its last attempt"
        log_given_up(get_logger("barnabas.client"), event, None, ClientError(text))


class Holdings:
    """All locked records that have no verdict yet.

    Invariant: each held record is in exactly one lease, and no lease is empty. Other threads use
    only `ready` and `offered`.
    """

    def __init__(self) -> None:
        self.leases: dict[Lease, None] = {}
        self._index: dict[TopicPartition, dict[int, Lease]] = {}
        self.ready: deque[ShareEvent] = deque()
        """The records that the application may take next."""
        self.offered: tuple[Lease, ...] = ()
        """The leases of the records in `ready`, and possibly of records that were taken from it."""

    def __len__(self) -> int:
        return sum(map(len, self._index.values()))

    def add(self, lease: Lease) -> None:
        """Hold the records of a lease. They replace any earlier deliveries of the same offsets."""
        index = self._index.setdefault(next(iter(lease.events.values()))[:2], {})
        repeated = [index[offset].events[offset] for offset in index.keys() & lease.events.keys()]
        for event in repeated:
            self.remove(event)
        index.update(dict.fromkeys(lease.events, lease))
        self.leases[lease] = None
        lease.session.held += len(lease.events)
        if repeated:
            self._prune_ready()

    def offer(self, lease: Lease, events: Iterable[ShareEvent]) -> None:
        """Let the application take records of a lease."""
        self.offered = (*self.offered, lease) if self.ready else (lease,)
        self.ready.extend(events)

    def lease_of(self, event: ShareEvent[Any, Any]) -> Lease | None:
        """Return the lease that holds this delivery of the record, or None.

        The delivery count must match. So must the timestamp, because a recreated topic may have a
        different record at the same offset.
        """
        lease = self._index.get(event[:2], {}).get(event.offset)
        if lease is None:
            return None
        held = lease.events[event.offset]
        same = held.delivery_count == event.delivery_count and held.timestamp == event.timestamp
        return lease if same else None

    def holds(self, event: ShareEvent) -> Lease | None:
        """Return the lease that holds this exact event object, or None."""
        lease = self.lease_of(event)
        return lease if lease is not None and lease.events[event.offset] is event else None

    def remove(self, event: ShareEvent) -> None:
        """Stop holding a record. It must be held."""
        lease = self._index[event[:2]].pop(event.offset)
        del lease.events[event.offset]
        lease.session.held -= 1
        if not lease.events:
            del self.leases[lease]

    def settle(
        self, events: Iterable[ShareEvent[Any, Any]], verdict: Verdict, now_ms: int
    ) -> list[ShareEvent[Any, Any]]:
        """Queue a verdict for these events in their sessions, and return those that are not held.

        Nothing is sent for an event whose lock is lost. One expired offset would make the broker
        refuse all acknowledgements of its partition.
        """
        events = list(events)
        lease = self.lease_of(events[0]) if events else None
        if (
            lease is not None
            and len(events) == len(lease.events) == len(self._index[events[0][:2]])
            and all(map(is_, events, lease.events.values()))
            and not lease.is_lost(now_ms)
        ):
            # Fast path: the events are all the held records of one partition, in order.
            self._index[events[0][:2]], lease.events = {}, {}
            self._queue(lease, verdict, events)
            return []
        refused = []
        found: dict[Lease, list[ShareEvent]] = {}
        held: dict[int, ShareEvent] = {}
        index: dict[int, Lease] = {}
        settled: list[ShareEvent] = []
        untaken = set(map(id, tuple(self.ready)))
        for event in events:
            offset = event[2]
            if held.get(offset) is not event:
                lease = self.lease_of(event)
                if lease is None or lease.is_lost(now_ms) or id(lease.events[offset]) in untaken:
                    refused.append(event)
                    continue
                held, index = lease.events, self._index[event[:2]]
                settled = found.setdefault(lease, [])
            del index[offset]
            settled.append(held.pop(offset))
        for lease, settled in found.items():
            self._queue(lease, verdict, settled)
        return refused

    def _queue(self, lease: Lease, verdict: Verdict, events: list[ShareEvent]) -> None:
        lease.session.outbox.append(Outgoing(lease.partition, verdict, events))
        lease.session.held -= len(events)
        if not lease.events:
            del self.leases[lease]

    def hand_back(
        self, events: Iterable[ShareEvent], now_ms: int, verdict: Verdict = UNSEEN
    ) -> None:
        """Release records without reporting the outcome to the application."""
        for event in events:
            if lease := self.holds(event):
                self.remove(event)
                if not verdict.is_failure:
                    report_unfinished(lease, event)
                if not lease.is_lost(now_ms):
                    ranges = lease.session.unused.setdefault((lease.partition, verdict), [])
                    ranges.append((event.offset, event.offset))

    def drop(self, is_lost: Callable[[Lease], bool]) -> list[ShareEvent]:
        """Drop the leases for which `is_lost` is true, and return their records."""
        lost = [event for lease in filter(is_lost, self.leases) for event in lease.events.values()]
        for event in lost:
            self.remove(event)
        if lost:
            self._prune_ready()
        self.offered = tuple(lease for lease in self.offered if lease.events)
        return lost

    def _prune_ready(self) -> None:
        self.ready.extend(list(filter(self.holds, pop_many(self.ready, len(self.ready)))))

    def to_renew(self, lease: Lease) -> bool:
        """Whether a lease should be renewed, because it has records in `ready` or in `lease.kept`.

        If so, its other records are moved to a new lease, which is left to expire.
        """
        untaken = set(map(id, tuple(self.ready)))
        others = [
            e for at, e in lease.events.items() if at not in lease.kept and id(e) not in untaken
        ]
        if len(others) == len(lease.events):
            return False
        if others:
            self.add(Lease(lease.session, lease.partition, lease.expires_ms, others))
        return True
