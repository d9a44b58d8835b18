"""A broker's lease: the time for which no controller will fence it for silence.

Without a lease a leader may have been replaced, and its successor would cut off what only it holds. It
then acknowledges only committed records, which every possible successor has. A lease that ends early
costs some latency and no availability, so every doubt ends it. Failover never waits for a lease.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Final, NamedTuple

from barnabas.ports import Clock

_GRANT: Final = struct.Struct(">iq")
#: The share of a term that is used. The rest allows for clocks that run at different rates.
USED_SHARE: Final = 0.9


class Grant(NamedTuple):
    """The controller's promise for `term_ms` from a heartbeat on.

    It counts once the broker has applied the metadata up to `offset`, which may have other leaders.
    """

    term_ms: int
    offset: int

    def encode(self) -> bytes:
        """The payload of a heartbeat response's tag."""
        return _GRANT.pack(*self)

    @classmethod
    def decode(cls, payload: bytes | None) -> Grant | None:
        """None from a controller that grants no leases, such as Kafka's."""
        return cls(*_GRANT.unpack(payload)) if payload and len(payload) == _GRANT.size else None


class Instant(NamedTuple):
    """A time by both clocks. Only the wall clock runs while a machine is suspended."""

    monotonic_ms: int
    wall_ms: int


class _Offer(NamedTuple):
    grant: Grant
    sent: Instant
    probation_ms: int


class Lease:
    """Invariant: a term is counted from when its heartbeat was sent, never from the response.

    `on_renewed` is called when the lease is held again after a lapse.
    """

    def __init__(self, clock: Clock, on_renewed: Callable[[], None]) -> None:
        self._clock = clock
        self._on_renewed = on_renewed
        self._offer: _Offer | None = None
        self._end = Instant(0, 0)
        self._trusted_from_ms = 0
        self._trusted = False
        #: Whether the last grant came with the warning of `handover.py`.
        self.warned = False
        self._handing_over = False

    def now(self) -> Instant:
        """Read this before a heartbeat is sent."""
        return Instant(self._clock.monotonic_ms(), self._clock.wall_ms())

    def held(self) -> bool:
        """Whether the broker is sure that it has not been fenced."""
        clock, end = self._clock, self._end
        return (
            self._trusted
            and clock.monotonic_ms() < end.monotonic_ms
            and clock.wall_ms() < end.wall_ms
        )

    def keeps_lead(self) -> bool:
        """Whether the broker is sure that none of its partitions has another leader."""
        return not self._handing_over and self.held()

    def offer(self, grant: Grant, sent: Instant, probation_ms: int, *, warned: bool) -> None:
        """A heartbeat was answered. After a lapse, terms must overlap for `probation_ms` first."""
        self._offer = _Offer(grant, sent, probation_ms)
        self.warned = warned
        self._handing_over |= warned

    def applied(self, offset: int) -> None:
        """The replicas have their roles as of this offset of the metadata."""
        if self._offer is None or offset < self._offer.grant.offset:
            return
        (grant, sent, probation_ms), self._offer, held = self._offer, None, self.keeps_lead()
        self._handing_over = self.warned
        lapsed = any(time >= end for time, end in zip(self.now(), self._end, strict=True))
        if lapsed or not probation_ms:
            self._trusted_from_ms = sent.monotonic_ms + probation_ms
        self._trusted = sent.monotonic_ms >= self._trusted_from_ms
        self._end = Instant(*(time + int(grant.term_ms * USED_SHARE) for time in sent))
        if not held and self.keeps_lead():
            self._on_renewed()

    def end(self) -> None:
        """The broker is fenced, hands over its partitions, or cannot rely on the last grant."""
        self._offer, self._end, self.warned = None, Instant(0, 0), False
