"""A broker's lease: the time during which no controller will fence it for missed heartbeats.

Without a lease, a leader may have been replaced without knowing it, and its successor would
truncate the records that only the old leader has. Such a leader therefore acknowledges only
committed records, even with acks=1, because a cleanly elected successor has those. After an unclean
election even committed records can be lost. So if the topic allows one and a replica is outside the
ISR, a leader without a lease refuses produced batches (`datapath/replicas/appending.py`). An only
replica has no successor, and needs no lease.

Each heartbeat response carries a *grant*: a duration (the *term*) and a metadata offset. The lease
is in one of these states:

| state        | fields                              | `held` | `keeps_lead` |
|--------------|-------------------------------------|--------|--------------|
| lapsed       | either clock is outside the term    | no     | no           |
| on probation | `_trusted` is false                 | no     | no           |
| held         | `_trusted`, and within the term     | yes    | yes          |
| handing over | held, and `_handing_over` is set    | yes    | no           |

* `offer` receives a grant. It takes effect in `applied`, once the broker has applied the metadata
  up to the grant's offset, because that metadata may name other leaders.
* The caller requests probation if it has doubts about the grant. After a lapse, the lease then
  counts only when grants have followed each other without a gap for `probation_ms`.
* A lease rules out only fencing for missed heartbeats. Before the controller moves a leader by
  choice, it sends a warning with the grant (`server/controller/handover.py`). The warning applies
  immediately, and lasts until a grant without it has been applied.
* `end` gives the lease up.

Invariant: a term is counted from when the heartbeat was sent, never from when its response arrived.
So the lease ends before the controller's session for this broker does. Kafka's controller sends no
grants. The broker then takes its own session timeout as the term, so the controller's must not be
shorter.

A lease that ends too early usually costs only latency, so any doubt ends it. It fails writes in two
cases: the refusal above, and acks=1 while the high watermark cannot move. Failover never waits for
a lease.

In particular, the controller fences a broker whose port refuses connections without regard to a
running lease (`server/controller/fast_fencing.py`). That is safe because a refusal, at an address
that has accepted connections before, shows that the process is gone. A dead process acknowledges
nothing, and its lease ends with it.

The refusal can mislead, as when a firewall begins to reject connections to a live broker. Until
that broker learns that it is fenced, or its lease lapses, it may acknowledge acks=1 writes that are
then lost. Writes with acks=all wait for the whole ISR, so only an unclean election can lose them.
Such a fencing defers its unclean elections for a session timeout, which outlasts the lease. One by
an operator, or by a newly active controller, is not deferred.
"""

from collections.abc import Callable
from typing import Final, NamedTuple, final

#: The fraction of a term that is used. The rest allows for clocks that run at different rates.
USED_SHARE: Final = 0.9


class Instant(NamedTuple):
    """A time on the monotonic clock and on the wall clock.

    Both are needed, because only the wall clock runs while the machine is suspended.
    """

    monotonic_ms: int
    wall_ms: int


class _Offer(NamedTuple):
    term_ms: int
    offset: int
    sent: Instant
    probation_ms: int


@final
class Lease:
    """The lease of this broker. The module's docstring describes its states.

    `on_renewed` is called when `keeps_lead` becomes true again.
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
        self._start_wall_ms = 0
        self._end = Instant(0, 0)
        self._trusted_from_ms = 0
        self._trusted = False
        #: Whether the last grant warned that the controller is about to move leaders off this
        #: broker.
        self.warned = False
        self._handing_over = False

    def now(self) -> Instant:
        """The current time. Read it before a heartbeat is sent, and pass it to `offer` as `sent`."""
        return Instant(self._monotonic_ns() // 1_000_000, self._wall_ns() // 1_000_000)

    def held(self) -> bool:
        """Whether the broker is sure that it has not been fenced for missed heartbeats."""
        return self._trusted and self._within_term()

    def _within_term(self) -> bool:
        # A wall clock that was set back can no longer show that the machine has slept.
        end = self._end
        return (
            self._monotonic_ns() // 1_000_000 < end.monotonic_ms
            and self._start_wall_ms <= self._wall_ns() // 1_000_000 < end.wall_ms
        )

    def keeps_lead(self) -> bool:
        """Whether the lease is held, and the controller has not warned of a leader change."""
        return not self._handing_over and self.held()

    def offer(
        self, grant: tuple[int, int], sent: Instant, probation_ms: int, *, warned: bool
    ) -> None:
        """Receive the `Grant` (term in ms, metadata offset) from a heartbeat response.

        The grant takes effect in `applied`. After a lapse, consecutive terms must first overlap for
        `probation_ms`.
        """
        self._offer = _Offer(grant[0], grant[1], sent, probation_ms)
        self.warned = warned
        self._handing_over |= warned

    def applied(self, offset: int) -> None:
        """Activate the offered grant, if the replicas have applied the metadata up to its offset."""
        if self._offer is None or offset < self._offer.offset:
            return
        term_ms, _, sent, probation_ms = self._offer
        self._offer, held = None, self.keeps_lead()
        self._handing_over = self.warned
        if not self._within_term() or not probation_ms:
            self._trusted_from_ms = sent.monotonic_ms + probation_ms
        self._trusted = sent.monotonic_ms >= self._trusted_from_ms
        self._start_wall_ms = sent.wall_ms
        self._end = Instant(*(time + int(term_ms * USED_SHARE) for time in sent))
        if not held and self.keeps_lead():
            self._on_renewed()

    def end(self) -> None:
        """Give up the lease, because the broker is fenced, is stopping, or doubts the last grant."""
        self._offer, self._end, self.warned = None, Instant(0, 0), False
