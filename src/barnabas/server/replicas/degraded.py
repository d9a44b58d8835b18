"""`DegradedFollowers`: takes a follower out of the ISR if it alone holds producers back.

Producers wait for slow followers (`pacing.py`), so a slow follower meets all its goals and would stay
for ever. Under a flood some follower is always the slowest, and that is no fault. A follower is the
limit *alone* only if everything else that the partition waits for is `SLOWER` times as fast.

| state    | it begins when                         | producers | it ends early when           |
|----------|----------------------------------------|-----------|------------------------------|
| watched  | a request waits for the follower       | wait      | it is not the limit alone    |
| on trial | `TRIAL_AT` of the lag time has passed  | run ahead | the same                     |
| degraded | `replica.lag.time.max.ms` has passed   | run ahead | its broker is fenced         |

The trial shows the others under the full load. Rented links and disks allow bursts, so one that is
just below its limit seems many times faster than one that is just at it.

A degraded follower leaves each ISR that waits for it and can spare it. It could catch up in some of
those partitions, and would then hold them back again. So it joins none until it has been fast, or has
kept up in all of them, for a whole lag time. An ISR that needs it takes it back without that wait.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from barnabas.server.datapath.log.syncer import Syncer
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.datapath.state.replica import Follower
    from barnabas.server.replicas.isr import IsrManager

log = get_logger("barnabas.server")

SLOWER: Final = 3
TRIAL_AT: Final = 0.75
SMOOTHING: Final = 0.2
"""The weight of each tick in the running averages."""
BUSY: Final = 0.1
"""A disk is near its limit if writes have queued for it in this share of the time."""
BEHIND_MS: Final = 1_000
"""A follower is behind if it takes this long to reach its `goal`. Degraded followers are checked at
the same interval.
"""


@dataclass(slots=True)
class _Watch:
    #: The last partition in which a request has waited for the follower.
    hosted: HostedPartition
    since_ms: int
    #: Running averages of `_speed`, and of whether its queue was full.
    speed: float
    full: float = 1.0


class DegradedFollowers:
    """One leader's judgement of its followers, by their broker ids."""

    def __init__(
        self,
        partitions: Iterable[HostedPartition],
        syncer: Syncer,
        isr: IsrManager,
        max_lag_ms: int,
    ) -> None:
        self._partitions = partitions
        self._syncer = syncer
        self._isr = isr
        self._max_lag_ms = max_lag_ms
        self._watched: dict[int, _Watch] = {}
        self._scanned_ms = 0
        #: The degraded followers, each with the last time at which it was slow and behind.
        self.slow_ms: dict[int, int] = {}
        #: The followers that producers may run ahead of: those degraded or on trial.
        self.overtaken: set[int] = set()

    def waited(self, hosted: HostedPartition, follower: Follower, now_ms: int) -> None:
        """Note that a request for a partition waits for one of its followers."""
        if follower.id in self.slow_ms or not _can_spare(hosted):
            return
        if follower.id in self._watched:
            self._watched[follower.id].hosted = hosted
        else:
            self._watched[follower.id] = _Watch(
                hosted, now_ms, self._speed(hosted, follower, now_ms)
            )

    def keeps_out(self, hosted: HostedPartition, follower_id: int) -> bool:
        """Whether a follower may not join this partition's ISR yet."""
        return follower_id in self.slow_ms and len(hosted.replica.isr) >= _needed(hosted)

    def forget(self, follower_id: int) -> None:
        """Treat a follower as healthy."""
        self._watched.pop(follower_id, None)
        self.slow_ms.pop(follower_id, None)
        self.overtaken.discard(follower_id)

    def tick(self, now_ms: int) -> None:
        """Move the followers through their states. Call it a few times a second."""
        for follower_id, watch in list(self._watched.items()):
            self._judge(follower_id, watch, now_ms)
        if self.slow_ms and now_ms - self._scanned_ms >= BEHIND_MS:
            self._scanned_ms = now_ms
            for follower_id in list(self.slow_ms):
                self._scan(follower_id, now_ms)

    def _judge(self, follower_id: int, watch: _Watch, now_ms: int) -> None:
        follower = watch.hosted.replica.followers.get(follower_id)
        if follower is None or watch.hosted.gone:
            self.forget(follower_id)
            return
        speed = self._speed(watch.hosted, follower, now_ms)
        watch.speed += SMOOTHING * (speed - watch.speed)
        watch.full += SMOOTHING * (follower.pace.behind - watch.full)
        if watch.speed * SLOWER > 1 or watch.full < 1 / SLOWER:
            self.forget(follower_id)
            return
        follower.pace.widen()
        if speed * SLOWER > 1:
            # It is fast at the moment, and only its average is slow. Suspend its trial.
            self.overtaken.discard(follower_id)
        elif now_ms - watch.since_ms >= self._max_lag_ms and follower_id in self.overtaken:
            del self._watched[follower_id]
            self.slow_ms[follower_id] = now_ms
            log.warning(
                "broker %d alone has held producers back for replica.lag.time.max.ms: it copies %.1f "
                "MB/s, %.0f %% of what the other replicas can. It leaves the ISRs that can spare it "
                "until it keeps up. Look at its network link and its disk",
                follower_id,
                follower.pace.rate / 1e6,
                100 * watch.speed,
            )
        elif now_ms - watch.since_ms >= TRIAL_AT * self._max_lag_ms:
            self.overtaken.add(follower_id)

    def _scan(self, follower_id: int, now_ms: int) -> None:
        lacking: list[HostedPartition] = []
        for hosted in self._partitions:
            follower = hosted.replica.followers.get(follower_id)
            if follower is None or follower.end_offset >= hosted.log.written_offset:
                continue
            # The margin keeps a follower near the threshold from being judged both ways in turn.
            if self._speed(hosted, follower, now_ms) * (SLOWER - 1) < 1:
                lacking.append(hosted)
                if follower.end_offset < follower.goal and now_ms - follower.goal_ms >= BEHIND_MS:
                    self.slow_ms[follower_id] = now_ms
        if now_ms - self.slow_ms[follower_id] <= BEHIND_MS:
            for hosted in lacking:
                if _can_spare(hosted) and hosted.replica.remove([follower_id]):
                    self._isr.propose(hosted)
        elif now_ms - self.slow_ms[follower_id] >= self._max_lag_ms:
            log.info("broker %d no longer counts as a slow follower", follower_id)
            self.forget(follower_id)

    def _speed(self, hosted: HostedPartition, follower: Follower, now_ms: int) -> float:
        """The follower's speed relative to the slowest other copy. 1 if faster, or unknown."""
        rates = [
            0 if other.lacks and other.pace.overdue(now_ms) else other.pace.rate
            for other in hosted.replica.counted
            if other is not follower
        ]
        disk = self._syncer.disks[hosted.log.directory]
        if rates and disk.pace.rate and (disk.pace.awaited or disk.held.share(now_ms) > BUSY):
            # The disks are near their limit, and may also store the copies of other leaders. A follower
            # with a disk like ours can give us an equal share, or as much as our own disk gives us.
            share = disk.pace.rate // len(hosted.replica.replicas)
            rates.append(max(share, disk.pace.in_sync_rate))
        own, others = follower.pace.best_rate, min(rates, default=0)
        return own / others if 0 < own < others else 1.0


def _needed(hosted: HostedPartition) -> int:
    """The smallest ISR to shrink to. It is at least 2, so slowness never leaves a single copy."""
    return max(2, hosted.min_insync_replicas)


def _can_spare(hosted: HostedPartition) -> bool:
    return len(hosted.replica.isr) > _needed(hosted)
