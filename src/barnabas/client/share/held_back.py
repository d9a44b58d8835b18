"""Logs why a share consumer gets no records although some are waiting to be processed.

Each reason is logged immediately, and then once a minute.
"""

from typing import Final

from barnabas.ports import Clock
from barnabas.telemetry import get_logger
from barnabas.wire.share_tags import HeldBack

_log = get_logger("barnabas.client")
REPEAT_MS: Final = 60_000
_REASONS: Final[dict[int, str]] = {
    HeldBack.DELAYS: "new jobs of %s wait, because the partition has reached its limit of about "
    "8,000 separate ranges of postponed or delayed jobs. They follow when earlier jobs finish. Put "
    "jobs with long delays into a topic of their own, or use more partitions",
    HeldBack.LOCKS: "new jobs of %s wait, because workers hold as many of its jobs as the group config "
    "share.partition.max.record.locks allows. Raise it, or use more partitions",
    HeldBack.DEAD_LETTERS: "new jobs of %s wait, because its dead letters cannot be written. The "
    "node's log says why",
    HeldBack.SUSPECTS: "jobs of %s have lost two workers in a row, so they start one at a time, and "
    "faster as they succeed. Other jobs are not held back",
    HeldBack.CROWDED: "new jobs of %s wait, because its node tracks too many unfinished jobs of all "
    "queues. Finish or delete some, or add nodes",
}
ALONE: Final = (
    "the job at %s may have killed its workers, so this worker runs it alone, and starts no other "
    "job until it ends"
)


class HeldBackLog:
    """Logs each reason at most once a minute, whichever partition it concerns."""

    def __init__(self, clock: Clock, group_id: str) -> None:
        self._clock = clock
        self._group_id = group_id
        self._quiet_until_ms: dict[str, int] = {}

    def by_broker(self, reason: int, partition: str) -> None:
        """Log the reason that a leader gave for withholding records.

        `reason` is a value of `HeldBack` (`wire/share_tags.py`). Brief conditions are not logged.
        """
        if text := _REASONS.get(reason):
            self.warn(text, partition)

    def warn(self, text: str, subject: str) -> None:
        """Log `text` with `subject` in it, unless that text was logged in the last minute."""
        now_ms = self._clock.monotonic_ms()
        if now_ms >= self._quiet_until_ms.get(text, now_ms):
            self._quiet_until_ms[text] = now_ms + REPEAT_MS
            _log.warning("share group %r: %s", self._group_id, text % subject)
