"""A broker's lease: the time for which no controller will fence it for silence.

Without a lease a leader may have been replaced, and its successor would cut off what only it holds. It
then acknowledges only committed records, which every possible successor has. A lease that ends early
costs some latency and no availability, so every doubt ends it. Failover never waits for a lease.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple, final

#: The share of a term that is used. The rest allows for clocks that run at different rates.
USED_SHARE: Final = 0.9


class Instant(NamedTuple):
    """A time by both clocks. Only the wall clock runs while a machine is suspended."""

    monotonic_ms: int
    wall_ms: int


class _Offer(NamedTuple):
    term_ms: int
    offset: int
    sent: Instant
    probation_ms: int


@final
class Lease:
    """Invariant: a term is counted from when its heartbeat was sent, never from the response.

    `on_renewed` is called when the lease is held again after a lapse.
    """

    def __init__(
        self,
        monotonic_ns: Callable[[], int],
        wall_ns: Callable[[], int],
        on_renewed: Callable[[], None],
    ) -> None:
        self._monotonic_ns = monotonic_ns
        self._wall_ns = wall_ns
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
        return Instant(self._monotonic_ns() // 1_000_000, self._wall_ns() // 1_000_000)

    def held(self) -> bool:
        """Whether the broker is sure that it has not been fenced."""
        end = self._end
        return (
            self._trusted
            and self._monotonic_ns() // 1_000_000 < end.monotonic_ms
            and self._wall_ns() // 1_000_000 < end.wall_ms
        )

    def keeps_lead(self) -> bool:
        """Whether the broker is sure that none of its partitions has another leader."""
        return not self._handing_over and self.held()

    def offer(
        self, grant: tuple[int, int], sent: Instant, probation_ms: int, *, warned: bool
    ) -> None:
        """A heartbeat was answered with a `Grant`. After a lapse, terms must overlap for
        `probation_ms` first."""
        self._offer = _Offer(grant[0], grant[1], sent, probation_ms)
        self.warned = warned
        self._handing_over |= warned

    def applied(self, offset: int) -> None:
        """The replicas have their roles as of this offset of the metadata."""
        if self._offer is None or offset < self._offer.offset:
            return
        term_ms, _, sent, probation_ms = self._offer
        self._offer, held = None, self.keeps_lead()
        self._handing_over = self.warned
        lapsed = any(time >= end for time, end in zip(self.now(), self._end, strict=True))
        if lapsed or not probation_ms:
            self._trusted_from_ms = sent.monotonic_ms + probation_ms
        self._trusted = sent.monotonic_ms >= self._trusted_from_ms
        self._end = Instant(*(time + int(term_ms * USED_SHARE) for time in sent))
        if not held and self.keeps_lead():
            self._on_renewed()

    def end(self) -> None:
        """The broker is fenced, hands over its partitions, or cannot rely on the last grant."""
        self._offer, self._end, self.warned = None, Instant(0, 0), False
