"""The records that a share consumer holds, from their acquisition to their verdict.

Records that were acquired together share one `Lease`, so a record costs little more than its event.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from itertools import repeat, starmap
from operator import is_, itemgetter
from typing import Any, Final, TypeVar

from barnabas.client.share.records import ShareEvent
from barnabas.client.share.session import Outgoing, Session
from barnabas.client.share.verdicts import UNSEEN, Verdict
from barnabas.wire.partitions import TopicIdPartition, TopicPartition

T = TypeVar("T")
_OFFSET: Final = itemgetter(2)


def pop_many(items: deque[T], limit: int) -> list[T]:
    """Up to `limit` items from the left of a deque that other threads may pop too."""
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
        """Those without a verdict, by offset."""
        self.kept: set[int] = set()
        """The offsets whose locks are renewed until they have a verdict."""
        self.reruns: dict[int, int] = {}
        """By offset: how often a record has run again without a new delivery."""

    def is_lost(self, now_ms: int) -> bool:
        """Whether its locks are gone."""
        return self.expires_ms <= now_ms or self.session.ended


class Holdings:
    """Invariant: each held record is in one lease, and no lease is empty.

    Other threads use only `ready` and `offered`.
    """

    def __init__(self) -> None:
        self.leases: dict[Lease, None] = {}
        self._index: dict[TopicPartition, dict[int, Lease]] = {}
        self.ready: deque[ShareEvent] = deque()
        """The records that the application may take next."""
        self.offered: tuple[Lease, ...] = ()
        """The leases of `ready`, and perhaps some earlier ones."""

    def __len__(self) -> int:
        return sum(map(len, self._index.values()))

    def add(self, lease: Lease) -> None:
        """Hold the records of a lease. Earlier deliveries of them are over."""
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
        """The lease of this very delivery. A topic that was created again has other timestamps."""
        lease = self._index.get(event[:2], {}).get(event.offset)
        if lease is None:
            return None
        held = lease.events[event.offset]
        same = held.delivery_count == event.delivery_count and held.timestamp == event.timestamp
        return lease if same else None

    def holds(self, event: ShareEvent) -> Lease | None:
        """The lease of this event object."""
        lease = self.lease_of(event)
        return lease if lease is not None and lease.events[event.offset] is event else None

    def remove(self, event: ShareEvent) -> None:
        """Stop holding a record that is held."""
        lease = self._index[event[:2]].pop(event.offset)
        del lease.events[event.offset]
        lease.session.held -= 1
        if not lease.events:
            del self.leases[lease]

    def settle(
        self, events: Iterable[ShareEvent[Any, Any]], verdict: Verdict, now_ms: int
    ) -> list[ShareEvent[Any, Any]]:
        """Queue a verdict in the sessions. Returns the events that are not held.

        One expired offset would make the broker refuse all acknowledgements of its partition.
        """
        events = list(events)
        lease = self.lease_of(events[0]) if events else None
        if (
            lease is not None
            and len(events) == len(lease.events) == len(self._index[events[0][:2]])
            and all(map(is_, events, lease.events.values()))
            and not lease.is_lost(now_ms)
        ):  # the usual case: all that is held of a partition, in order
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
        """Release records for which the application awaits no confirmation."""
        for event in events:
            if lease := self.holds(event):
                self.remove(event)
                if not lease.is_lost(now_ms):
                    ranges = lease.session.unused.setdefault((lease.partition, verdict), [])
                    ranges.append((event.offset, event.offset))

    def drop(self, is_lost: Callable[[Lease], bool]) -> list[ShareEvent]:
        """Forget leases, and return their records."""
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
        """Whether a lease has kept or ready records. If so, its others move to a lease that expires."""
        untaken = set(map(id, tuple(self.ready)))
        others = [
            e for at, e in lease.events.items() if at not in lease.kept and id(e) not in untaken
        ]
        if len(others) == len(lease.events):
            return False
        if others:
            self.add(Lease(lease.session, lease.partition, lease.expires_ms, others))
        return True
