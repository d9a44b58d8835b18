"""Decides which timestamps of an input partition may advance its watermark.

The *watermark* is the event time up to which the input counts as complete. Without this check, one
record from a clock that runs ahead would close the windows of all keys.

The check gives each record a *sort time*, called `place` in the code. The task merges its inputs
and advances the watermark by sort times. Normally a record's sort time is its timestamp. A record
that is judged to be *ahead* keeps its timestamp, but its sort time is the partition's time so far.
It is therefore processed in offset order like any other, and does not move the watermark.

"Far" below means by more than `timestamp.skew.max.ms`. The first row that applies decides:

  The timestamp is                                        Verdict
  ------------------------------------------------------  ---------------------------
  far ahead of the wall clock                             ahead
  not far ahead of the partition's time so far            accepted
  far ahead of most of the records that follow it         ahead
  followed by fewer than `FOLLOWERS`, with more to fetch  undecided: wait for them
  anything else                                           accepted: time has jumped

The third rule is for backlogs. By the time a backlog is read, the wall clock may have caught up
with the wrong timestamp, so only the following records can expose it.

If a partition gets only records that are ahead of the wall clock, its windows would never close. So
once that has lasted for `timestamp.skew.max.ms`, the partition's time follows the wall clock, at
that same distance.
"""

from collections.abc import Sequence
from typing import Final

from barnabas.streams.topology.engine.task import Task
from barnabas.streams.topology.engine.watermark import SourceTime

FOLLOWERS: Final = 100
"""How many of the following records are examined to judge a jump in time."""
_MIN_VOTES: Final = 5
"""How many following records must be far behind a jump in time before the jump is rejected.

If there are fewer, it is more likely that those records are late.
"""


class ClockCheck:
    """Assigns sort times to the records of one partition. It must see them in offset order."""

    def __init__(self, task: Task, topic: str, source: SourceTime, latest: int) -> None:
        self._task, self._topic, self._source = task, topic, source
        self._skew = task.config.timestamp_skew_max_ms
        self._time = -1
        """The partition's time, which is the largest sort time so far."""
        self._ahead_since: int | None = None
        """Since when all records have been ahead of the wall clock, or None."""
        self._latest = latest
        self._reported = True

    def latest(self) -> int:
        """Return the current time of the partition's producers, for a commit.

        This is the largest accepted timestamp since the previous call, or -1 if all those records
        were ahead. If there were no records, the previous result is repeated.
        """
        self._reported = True
        return self._latest

    def places(self, times: Sequence[int], *, more: bool) -> Sequence[int]:
        """Return the sort time of each of the next records, given their timestamps.

        `more` says that further records will follow. The result may then stop early, at a jump in
        time among the last `FOLLOWERS` records. The caller must pass the remaining timestamps
        again.
        """
        before = self._latest
        if self._reported:
            self._latest, self._reported = -1, False
        self._time = max(self._time, self._source.time)
        if (most := max(times)) <= min(self._time, self._task.now_ms) + self._skew:
            self._believe(most)
            return times
        places = []
        for index, time in enumerate(times, 1):
            if time > self._task.now_ms + self._skew:
                self._follow_wall_clock()
                self._task.ahead(self._topic, time, "this machine's clock")
            elif time <= self._time + self._skew:
                self._believe(time)
            elif self._is_outvoted(time, times[index : index + FOLLOWERS]):
                self._task.ahead(self._topic, time, "the records that follow it")
            elif more and index + FOLLOWERS > len(times):
                break
            else:
                self._believe(time)
            places.append(min(time, self._time))
        if not places:
            self._latest = before
        return places

    def _believe(self, time: int) -> None:
        if time > self._latest:
            self._latest, self._time = time, max(self._time, time)
        if time >= 0:
            self._ahead_since = None

    def _follow_wall_clock(self) -> None:
        """Advance the partition's time by the wall clock, if all records have long been ahead."""
        now = self._task.now_ms
        if self._ahead_since is None:
            self._ahead_since = now
        elif now - self._ahead_since >= self._skew:
            self._time = max(self._time, now - self._skew)

    def _is_outvoted(self, time: int, followers: Sequence[int]) -> bool:
        """Whether the following records show that a jump to `time` comes from a wrong clock.

        They vote in order, and a record that is far behind `time` votes against it. The jump is
        rejected as soon as a majority, and at least `_MIN_VOTES`, are against. Records that were
        far behind even before the jump do not vote.
        """
        first, far = max(self._time - self._skew, 0), time - self._skew
        if min(followers, default=time) >= far:
            return False
        votes = against = 0
        for each in followers:
            if each >= first:
                votes, against = votes + 1, against + (each < far)
                if against >= _MIN_VOTES and 2 * against > votes:
                    return True
        return False
