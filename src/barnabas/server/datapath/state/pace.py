"""`Pace`: how fast a leader's records get copied, and how far producers may run ahead of that.

A leader takes records much faster than a link or a disk can copy them. Left alone, producers would
build a queue that takes longer than `replica.lag.time.max.ms` to copy, and healthy replicas would
leave the ISR. So the leader keeps the queue short: its `backlog` may be what was copied in the last
`QUEUE_MS` (for its own syncs, `SYNC_QUEUE_MS`), plus `LEAST_BYTES`. Further Produce requests wait
before they are appended (`server/replicas/pacing.py`).

There is one `Pace` for each connection on which a follower fetches, and one for the syncs of each
log directory. Both copy in *rounds*: a fetch response until the next fetch, or one sync. Only the time in
rounds is counted, so an idle link keeps its speed. The limit is based on what was really copied, so
it grows step by step, as in TCP's slow start, and a buffer that swallows one response can't inflate
it. It is higher for a while after producers have run ahead (`overtaken`).

The backlog is counted anew after every round, and only appends and admitted requests add to it in
between. So no deletion, truncation or change of leader has to correct it.
"""

from typing import Final, final

#: The backlog that is always allowed. A request is let in whole, so it can be larger than this.
LEAST_BYTES: Final = 512 * 1024
#: How long the backlog may take to copy. It is also how far back the speed is measured.
QUEUE_MS: Final = 500
#: The queue of a node's own syncs is shorter. The records that it copies as a follower wait behind
#: that queue in every round, and it would otherwise seem slow to its leaders.
SYNC_QUEUE_MS: Final = 125
#: A smaller round shows the latency of a link or a disk, and says nothing about its speed.
SAMPLE_BYTES: Final = 64 * 1024
#: The speed that is assumed until one is measured, in bytes per second.
ASSUMED_RATE: Final = 512 * 1024
#: A round of this length halves `Pace.best_rate`.
BEST_RATE_MS: Final = 2_000
#: A round is overdue when it has taken this much longer than twice its expected time.
OVERDUE_MS: Final = 500
#: For how long a follower must be outpaced before producers run ahead of it without a limit.
OUTPACED_MS: Final = 2_000


@final
class Pace:
    """The speed and the backlog of one follower's connection, or of this node's syncs."""

    __slots__ = (
        "_ahead_bytes",
        "_ahead_in_sync",
        "_ahead_ms",
        "_all_bytes",
        "_busy_ms",
        "_excess",
        "_heard_ms",
        "_in_sync_bytes",
        "_outpaced_ms",
        "_passed",
        "_queue_ms",
        "_recent_bytes",
        "_recent_ms",
        "_round_bytes",
        "_round_in_sync",
        "awaited",
        "backlog",
        "best_rate",
        "lent",
        "rate",
    )

    def __init__(self, now_ms: int, queue_ms: int = QUEUE_MS) -> None:
        self._queue_ms = queue_ms
        #: The bytes that the high watermarks wait to have copied here.
        self.backlog = 0
        #: Whether a request waits for this pace. Later requests must then queue behind it.
        self.awaited = False
        #: The bytes that light producers have added while it was full, and that are not repaid.
        self.lent = 0
        #: The measured speed in bytes per second, or 0 if there is none yet.
        self.rate = 0
        #: The highest `rate` of late. A few rounds that queued behind other work don't make a
        #: follower slow, so this fades slowly.
        self.best_rate = 0
        #: What was copied in the last `_busy_ms` of rounds: all of it, and the part that a high
        #: watermark waited for. The rest went to replicas that are catching up.
        self._all_bytes = self._in_sync_bytes = self._busy_ms = 0
        #: The same two counts for the round in progress.
        self._round_bytes = self._round_in_sync = 0
        #: The same for a response that the follower has received but not made safe, and the time that
        #: has gone into it and is not measured yet.
        self._ahead_bytes = self._ahead_in_sync = self._ahead_ms = 0
        #: When the round in progress began, or else when the last one ended.
        self._heard_ms = now_ms
        #: Backlog that built up while producers did not wait for this pace (`overtaken`).
        self._excess = 0
        #: The part of `_excess` that has built up in this round.
        self._passed = 0
        #: Since when it has been far slower than the others, if it is.
        self._outpaced_ms: int | None = None
        #: The bytes and the time of the last rounds, small ones too. They give a least speed.
        self._recent_bytes = self._recent_ms = 0

    @property
    def room(self) -> int:
        """How many more bytes may be appended before requests have to wait."""
        queue_bytes = self._in_sync_bytes * self._queue_ms // QUEUE_MS
        return LEAST_BYTES + queue_bytes + self._excess - self.backlog

    @property
    def full(self) -> bool:
        """Whether a new request has to wait."""
        return self.awaited or self.room <= 0

    @property
    def in_sync_rate(self) -> int:
        """The part of `rate` that a high watermark waited for.

        For a disk, that is the data of the partitions that this node leads.
        """
        return self._in_sync_bytes * 1000 // max(1, self._busy_ms)

    @property
    def behind(self) -> bool:
        """Whether the pace is full, or would be without the extra allowance in `_excess`."""
        return self.awaited or self.room <= self._excess

    def lends(self, nbytes: int) -> bool:
        """Whether a light producer may add `nbytes` although this pace is full.

        Light producers share a second queue, which a quarter of each round repays. A request gets at
        most a quarter of what is left of it, so there is always something left for a smaller one.
        """
        queue_bytes = self._in_sync_bytes * self._queue_ms // QUEUE_MS
        return 4 * nbytes <= LEAST_BYTES + queue_bytes // 2 - self.lent

    @property
    def catch_up_bytes(self) -> int:
        """The most bytes in one response for replicas outside the ISR: half of `QUEUE_MS` worth.

        Records of the follower's other partitions travel in the same responses. Without this limit
        their writes would wait for the backlog of replicas that are not in sync.
        """
        return LEAST_BYTES + self._all_bytes // 2

    def sent(self, nbytes: int, in_sync: bool, now_ms: int) -> None:
        """Add bytes to the round that begins now. `in_sync` says that they are part of the backlog."""
        self._round_bytes += nbytes
        if in_sync:
            self._round_in_sync += nbytes
        self._heard_ms = now_ms

    def copied(self, now_ms: int, ahead: bool = False) -> None:
        """End the round in progress, if there is one. The caller then adds the remaining backlog.

        A follower that reads `ahead` has only received this round's bytes, so they count in the next.
        Otherwise it would seem as fast as its link, and the other followers would seem slow.
        """
        round_ms = self._ahead_ms + now_ms - self._heard_ms
        if ahead:
            self._round_bytes, self._ahead_bytes = self._ahead_bytes, self._round_bytes
            self._round_in_sync, self._ahead_in_sync = self._ahead_in_sync, self._round_in_sync
            self._ahead_ms = 0 if self._round_bytes else round_ms
        else:
            self._round_bytes += self._ahead_bytes
            self._round_in_sync += self._ahead_in_sync
            self._ahead_bytes = self._ahead_in_sync = self._ahead_ms = 0
        if self._round_bytes >= SAMPLE_BYTES:
            self._measure(max(1, round_ms))
        if self._round_bytes:
            self._recent_bytes += self._round_bytes
            self._recent_ms += round_ms
            while self._recent_ms > 2 * QUEUE_MS:
                self._recent_bytes //= 2
                self._recent_ms //= 2
        self.lent = max(0, self.lent - self._round_in_sync // 4)
        if self._excess:
            self._excess = max(0, min(self._excess, self.backlog) - self._round_in_sync // 2)
        self._round_bytes = self._round_in_sync = self.backlog = self._passed = 0
        self._heard_ms = now_ms

    def _measure(self, round_ms: int) -> None:
        """Add the round to the counts, and scale older rounds down so that `QUEUE_MS` remain."""
        new_ms = min(round_ms, QUEUE_MS)
        old_ms = min(self._busy_ms, QUEUE_MS - new_ms)
        busy_ms = max(1, self._busy_ms)
        self._all_bytes = (
            self._all_bytes * old_ms // busy_ms + self._round_bytes * new_ms // round_ms
        )
        self._in_sync_bytes = (
            self._in_sync_bytes * old_ms // busy_ms + self._round_in_sync * new_ms // round_ms
        )
        self._busy_ms = old_ms + new_ms
        self.rate = self._all_bytes * 1000 // self._busy_ms
        faded = self.best_rate * BEST_RATE_MS // (BEST_RATE_MS + round_ms)
        self.best_rate = max(self.rate, faded)

    def overdue(self, now_ms: int) -> bool:
        """Whether the round in progress, or the next fetch, is so late that the copying is stuck."""
        return self._late_ms(now_ms) > 0

    def gives_way(self, now_ms: int) -> bool:
        """Whether a request that need not wait for a stuck copy may pass this full pace.

        While it is overdue, such requests go on at the speed that it had. So they don't stall, and a
        flood builds up no more backlog than the copying would have carried meanwhile.
        """
        if (late_ms := self._late_ms(now_ms)) <= 0:
            return False
        rate = max(ASSUMED_RATE, self._recent_bytes * 1000 // max(1, self._recent_ms))
        return self._passed - min(0, self.room) < LEAST_BYTES + rate * late_ms // 1000

    def stays_outpaced(self, outpaced: bool, now_ms: int) -> bool:
        """Note whether this pace is far slower than the others.

        Returns True once it has been so for `OUTPACED_MS` without a break.
        """
        if not outpaced:
            self._outpaced_ms = None
            return False
        if self._outpaced_ms is None:
            self._outpaced_ms = now_ms
        return now_ms - self._outpaced_ms >= OUTPACED_MS

    def _late_ms(self, now_ms: int) -> int:
        expected_ms = (self._round_bytes + self._ahead_bytes) * 1000 // (self.rate or ASSUMED_RATE)
        return now_ms - self._heard_ms - OVERDUE_MS - 2 * expected_ms

    def widen(self) -> None:
        """Allow `LEAST_BYTES` more backlog for a while, to measure the speed with larger rounds.

        If a follower's disk also serves other leaders, every round is slow, so small rounds measure
        a low speed. That would shrink the rounds, and lower the measured speed further.
        """
        self._excess = max(self._excess, LEAST_BYTES)

    def overtaken(self) -> None:
        """Note that a request did not wait for this pace, although it is full.

        If the copying recovers, producers then go on at half its speed until the excess is gone.
        They would otherwise stand still for as long as it had been stuck.
        """
        self._passed -= min(0, self.room)
        self._excess -= min(0, self.room)
