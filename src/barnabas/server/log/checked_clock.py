"""`CheckedClock`: a clock for deleting data, which one wrong wall clock cannot move ahead.

A wall clock that is wrongly set to the future would make retention delete records that have not
expired. Three rules guard against a wrong clock:

- A node detects a jump of its wall clock by comparing it with the monotonic clock. After a jump
  ahead, the node's *steady* time keeps running as if the jump had not happened, until the new time
  has lasted for `hold_ms`. Then the jump is accepted.
- Nodes exchange their times. A node deletes by the earlier of its wall clock and the median of all
  steady times.
- A node whose wall clock disagrees with the majority stamps records with the majority's time.

Waking from sleep looks like a jump ahead too, and such a machine must keep working. Three more
rules allow for that:

- After a jump ahead, the other nodes' wall clocks must be read again before they can outvote the
  new time.
- Time spent asleep counts towards the `hold_ms` of an earlier jump.
- The time since the node's start or the last jump always counts towards retention
  (`seen_since_ms`).

The other nodes' times are stored as offsets from this node's monotonic clock, so they stay valid
when the wall clock jumps or those nodes become unreachable.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from barnabas.ports import Clock
from barnabas.telemetry import get_logger
from barnabas.wording import duration

log = get_logger("barnabas.server")

#: A smaller step of the wall clock is not a jump, and two clocks that differ by less agree.
TOLERANCE_MS: Final = 30_000
#: If a node starts this long after it last used its disk, its clock may be wrong. A single node
#: cannot check that.
LONG_GAP_MS: Final = 86_400_000
#: The longest time for which such a late start delays deletion. A clock that is wrong at boot is
#: usually corrected soon.
START_HOLD_MS: Final = 3_600_000


class ClockReading(NamedTuple):
    """One node's wall time and steady time, read together."""

    wall_ms: int
    steady_ms: int


class _Former(NamedTuple):
    """A jump ahead that is not accepted yet.

    `offset_ms` is the wall clock minus the monotonic clock before the jump. Steady time uses that
    offset until the monotonic time `until_ms`.
    """

    offset_ms: int
    until_ms: int
    jumped_to_ms: int


class CheckedClock:
    """Provides `wall_ms()` for stamping records, and `deletion_ms()` for deleting them.

    With a `hold_ms` of 0, jumps are accepted immediately, but the other nodes' clocks still count.
    """

    def __init__(self, clock: Clock, hold_ms: int = 0) -> None:
        self._clock = clock
        self._hold_ms = hold_ms
        self._offset_ms = clock.wall_ms() - clock.monotonic_ms()
        self._former: list[_Former] = []
        self._peers: dict[int, int] = {}
        self._votes: dict[int, int] = {}
        """The offsets of the other nodes' wall clocks, by node id. Cleared by a jump ahead."""
        self._agreed_offset_ms = 0
        self._unbroken_ms = clock.wall_ms()
        self.on_jump: Callable[[], None] = lambda: None
        self.wall_ms: Callable[[], int] = clock.wall_ms
        self.compared = True
        """False from `await_peers` until `peers_read`. Nothing is deleted by time meanwhile."""
        self.skew_ms = 0
        """How far this wall clock is ahead of the other nodes' median. 0 if a majority agrees."""

    def last_used(self, used_ms: int, doubted_ms: int | None = None) -> None:
        """Report, at startup, the `deletion_ms` and `doubted_ms` that the previous run recorded.

        A gap of more than `LONG_GAP_MS` since that run is treated like a jump ahead.
        """
        now_ms = self._clock.monotonic_ms()
        wall_ms = since_ms = now_ms + self._offset_ms
        hold_ms = min(self._hold_ms, START_HOLD_MS)
        if doubted_ms is not None and wall_ms - doubted_ms >= hold_ms:
            used_ms = max(used_ms, doubted_ms)
        elif doubted_ms is not None:
            since_ms = min(wall_ms, doubted_ms)
            hold_ms -= wall_ms - since_ms
        gap_ms = wall_ms - used_ms
        if hold_ms and gap_ms > LONG_GAP_MS:
            self._former.append(_Former(used_ms - now_ms, now_ms + hold_ms, since_ms))
            log.warning(
                "the data directory was last marked as in use %s ago. In case the clock is wrong, "
                "nothing that expired since is deleted for %s, unless other nodes confirm the time",
                duration(gap_ms),
                duration(hold_ms),
            )

    def read(self) -> ClockReading:
        """Read this node's clocks, and detect a jump."""
        wall_ms, now_ms = self._clock.wall_ms(), self._clock.monotonic_ms()
        before_ms, self._offset_ms = self._offset_ms, wall_ms - now_ms
        step_ms = self._offset_ms - before_ms
        if abs(step_ms) > TOLERANCE_MS:
            self._jumped(before_ms, step_ms, now_ms)
        if self._former:
            self._former = [each for each in self._former if each.until_ms > now_ms]
        earliest_ms = min((each.offset_ms for each in self._former), default=self._offset_ms)
        return ClockReading(wall_ms, now_ms + min(earliest_ms, self._offset_ms))

    def deletion_ms(self) -> int:
        """The time to delete by: data that expires at or before it may be deleted."""
        own = self.read()
        if not self.compared:
            return 0
        now_ms = own.wall_ms - self._offset_ms
        steady = [own.steady_ms, *(now_ms + peer for peer in self._peers.values())]
        return min(own.wall_ms, _median(steady))

    def held_back_ms(self) -> int:
        """How far `deletion_ms` is behind `wall_ms`; 0 if the clocks agree."""
        behind_ms = self.wall_ms() - self.deletion_ms()
        return behind_ms if behind_ms > TOLERANCE_MS else 0

    def seen_since_ms(self, modified_ms: int) -> int:
        """The time that has certainly passed since a file was modified, whichever clock is right."""
        return self.read().wall_ms - max(modified_ms, self._unbroken_ms)

    def doubted_ms(self) -> int | None:
        """The wall time of the earliest unaccepted jump, or None if deletion is not held back."""
        held = self._former if self.held_back_ms() else ()
        return min((each.jumped_to_ms for each in held), default=None)

    def await_peers(self) -> None:
        """Record that other nodes exist whose clocks have not been read yet."""
        self.compared = False

    def peer_read(self, node_id: int, reading: ClockReading) -> None:
        """Record a reading that was just received from another node."""
        now_ms = self.read().wall_ms - self._offset_ms
        self._peers[node_id] = reading.steady_ms - now_ms
        self._votes[node_id] = reading.wall_ms - now_ms

    def peers_read(self, node_ids: list[int]) -> None:
        """Compare the clocks, after the other nodes were polled. Forgets nodes not in `node_ids`."""
        self._peers = {key: peer for key, peer in self._peers.items() if key in node_ids}
        self._votes = {key: vote for key, vote in self._votes.items() if key in node_ids}
        self.compared = True
        self.read()
        self._compare()

    def _jumped(self, before_ms: int, step_ms: int, now_ms: int) -> None:
        wall_ms = self._unbroken_ms = now_ms + self._offset_ms
        if step_ms > 0:
            self._votes.clear()
        if self._hold_ms and step_ms > 0:
            self._former = [f for f in self._former if wall_ms - f.jumped_to_ms < self._hold_ms]
            self._former.append(_Former(before_ms, now_ms + self._hold_ms, wall_ms))
            log.warning(
                "the clock jumped %s ahead, or the machine slept. For %s, deletion by time goes on "
                "as if it had not, unless other nodes confirm the new time",
                duration(step_ms),
                duration(self._hold_ms),
            )
        elif self._hold_ms:
            log.warning("the clock jumped %s back", duration(-step_ms))
        self._compare()
        self.on_jump()

    def _compare(self) -> None:
        offsets = [self._offset_ms, *self._votes.values()]

        def has_majority(offset_ms: int) -> bool:
            return 2 * sum(abs(each - offset_ms) <= TOLERANCE_MS for each in offsets) > len(offsets)

        before_ms, self.skew_ms = self.skew_ms, 0
        self.wall_ms = self._clock.wall_ms
        if not has_majority(self._offset_ms):
            self._agreed_offset_ms = _median(offsets[1:])
            self.skew_ms = self._offset_ms - self._agreed_offset_ms
            if has_majority(self._agreed_offset_ms):
                self.wall_ms = self._agreed_ms
        if self.skew_ms and not before_ms:
            log.warning(
                "this node's clock is %s %s the other nodes'. Deletion by time follows the earlier "
                "time. Check NTP on all nodes",
                duration(abs(self.skew_ms)),
                "ahead of" if self.skew_ms > 0 else "behind",
            )
        elif before_ms and not self.skew_ms:
            log.info("this node's clock agrees with the other nodes' again")

    def _agreed_ms(self) -> int:
        return self._clock.monotonic_ms() + self._agreed_offset_ms


def _median(values: list[int]) -> int:
    """The median. For an even number of values, the lower of the two in the middle."""
    return sorted(values)[(len(values) - 1) // 2]
