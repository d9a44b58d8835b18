"""Says why a group is behind, from the samples that `operations/lag_watch.py` takes. No I/O.

A reason is given only for what was observed. A guess, or what cannot be known, is a note. Three
things make a healthy group look as if it were behind:

- Offsets without a record: markers, aborted transactions and compacted records. So a partition
  *waits* only from its first real record on, which a `Probe` finds.
- Commits in intervals, between which the lag rises. So lags are compared just after commits, and an
  offset must stand still for longer than the usual intervals.
- Old timestamps. So a record's wait is counted from when the samples saw it arrive, where possible.

Progress is judged by member. A consumer works through one partition's fetch at a time, so its other
partitions can stand still for minutes. While it commits old records it is *busy*: "too slow" or
"catching up". A partition is "stuck" only if its member is not busy.
"""

from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from barnabas.wire.activity import ClientConnection, Rebalance
from barnabas.wire.partitions import TopicPartition

#: Long enough to see two commits at the consumers' default interval of 5 s.
WATCH_MS: Final = 12_000
#: Longer than the default commit intervals of Kafka Streams (30 s) and Connect (60 s).
_HUNG_MS: Final = 75_000
#: A commit that covers all records older than this shows a consumer that keeps up.
_PROMPT_MS: Final = 1_500
#: Records that a commit leaves unread for longer than this are a backlog.
_BACKLOG_MS: Final = 5_000
_REBALANCES_MS: Final = 1_800_000
_REPEATED: Final = 3
_SHOWN: Final = 5


class Position(NamedTuple):
    """A group's place in a partition. `end` is the last stable offset."""

    offset: int
    end: int
    member: str | None
    commit_ms: int | None = None
    """The time of the last commit, which Apache Kafka does not report."""
    is_deleted: bool = False
    """Whether the log's start has passed the committed offset. `offset` is then that start."""


class Probe(NamedTuple):
    """There is no record from `start` up to `offset`. If one is at `offset`, it has `timestamp`."""

    start: int
    offset: int
    timestamp: int | None = None


class Sample(NamedTuple):
    """A group's positions at a monotonic time."""

    at_ms: int
    positions: Mapping[TopicPartition, Position]


class Context(NamedTuple):
    """What else is known at the last sample. `connections` have the members' hosts and client ids."""

    now_ms: int
    state: str = "Stable"
    probes: Mapping[TopicPartition, Probe] = {}
    rebalances: Sequence[Rebalance] = ()
    connections: Sequence[ClientConnection] = ()
    backdated: frozenset[TopicPartition] = frozenset()
    """The partitions whose timestamps may be much older than the records."""
    notes: Sequence[str] = ()
    is_complete: bool = True
    """Whether the samples cover all of the group's partitions and records."""


class Diagnosis(NamedTuple):
    """How far a group is behind, and why. None means unknown."""

    lag: int | None = None
    bound: str | None = None
    """`lag` is the group's total, and `bound` is set if that is not exact. `diagnose` leaves both
    unset, and its caller fills them in.
    """
    lag_seconds: int | None = None
    """How long the oldest unread record has waited."""
    measured_by: str | None = None
    """The source of `lag_seconds`: "arrival", "timestamp" or "write rate"."""
    trend: str | None = None
    """One of "keeping up", "growing", "shrinking", "steady" and "partly unknown"."""
    growth: float | None = None
    """The change of the lag, in records per second."""
    reasons: Mapping[str, str] = {}
    """Texts by kind: "stuck", "too slow", "catching up", "unassigned", "quota" or "rebalances"."""
    notes: Sequence[str] = ()


class _Partition:
    """What the samples show of one partition."""

    def __init__(self, name: TopicPartition, samples: Sequence[Sample], context: Context) -> None:
        self.name = name
        self._seen = seen = [(s.at_ms, s.positions[name]) for s in samples if name in s.positions]
        self._at_ms, last = seen[-1]
        self.member, self.offset = last.member, last.offset
        probe = context.probes.get(name, Probe(-1, -1))
        is_probed = probe.start <= last.offset <= probe.offset
        self._next = probe.offset if is_probed else last.offset
        self.has_record = is_probed and probe.timestamp is not None
        self.lag = last.end - last.offset if self._next < last.end else 0
        self._moves = [now for before, now in pairwise(seen) if now[1].offset != before[1].offset]
        self.has_moved = bool(self._moves)
        self.commits = {
            at
            for (_, old), (at, new) in pairwise(seen)
            if (old.offset, old.commit_ms) != (new.offset, new.commit_ms)
        }
        self._arrived_ms = next((at for at, p in seen if p.end > self._next), self._at_ms)
        self.since_ms = max([self._arrived_ms, *(at for at, _ in self._moves)])
        self.still_ms = self._at_ms - self.since_ms
        self._age_ms = None
        if (probe.timestamp or 0) > 0 and name not in context.backdated:
            self._age_ms = max(0, context.now_ms - (probe.timestamp or 0))
        self.reads = {at: p.offset for at, p in self._moves if not p.is_deleted}
        """The offsets that the member has moved to, by time."""
        owned = (b - a for (a, old), (b, _) in pairwise(seen) if old.member and a >= self.since_ms)
        self.owned_ms = self.hung_ms = sum(owned)
        if last.commit_ms is not None and self._arrived_ms == seen[0][0]:
            joined = (each.ago_ms for each in context.rebalances)
            before_ms = min(context.now_ms - last.commit_ms, self._age_ms or 0, *joined)
            self.hung_ms = max(self.owned_ms, before_ms)

    def at(self, ms: int) -> Position:
        """The position at a time, or the first one if the time is before all samples."""
        return self._seen[max(0, bisect_right(self._seen, ms, key=lambda each: each[0]) - 1)][1]

    def has_backlog(self, ms: int) -> bool:
        """Whether records that were not new were unread at that time."""
        # One offset may be the marker of the last transaction that was read.
        return self.at(ms).offset + 1 < self.at(ms - _BACKLOG_MS).end

    @property
    def is_still(self) -> bool:
        """Whether a record has waited through `WATCH_MS`, and through two of the commit intervals."""
        return self.still_ms >= _patience_ms([at for at, _ in self._moves])

    @property
    def keeps_up(self) -> bool:
        if not self.lag or self.is_still:
            return not self.lag
        due_ms = self._moves[-1][0] - _PROMPT_MS if self._moves else 0
        return self._arrived_ms > max(due_ms, self._seen[0][0])

    def waited(self) -> tuple[float, str] | None:
        """The wait of the oldest unread record in ms, and how it was measured."""
        first_ms, first = self._seen[0]
        watched_ms = self._at_ms - self._arrived_ms
        if not self.lag or self._arrived_ms > first_ms:
            return watched_ms, "arrival"
        if self._age_ms is not None:
            return max(self._age_ms, watched_ms), "timestamp"
        written = self._seen[-1][1].end - first.end
        return (self.lag * watched_ms / written, "write rate") if written > 0 else None

    def growth(self) -> tuple[float, float] | None:
        """The change of the lag per second, and the error that the gaps between samples can cause."""
        if self.keeps_up:
            return 0, 0
        watched_ms = self._at_ms - self._seen[0][0]
        gap_ms = watched_ms / max(1, len(self._seen) - 1)
        if self.is_still or (self.member is None and self.still_ms >= WATCH_MS / 2):
            span, gap_ms = [each for each in self._seen if each[0] >= self.since_ms], 0
        elif watched_ms >= WATCH_MS:
            span = self._moves
            if len(span) < 2 or span[-1][0] - span[0][0] < watched_ms / 4:
                span = self._seen
        else:
            return None
        (from_ms, old), (to_ms, new) = span[0], span[-1]
        ms = max(1, to_ms - from_ms)
        written, read = 1000 * (new.end - old.end) / ms, 1000 * (new.offset - old.offset) / ms
        return written - read, written * gap_ms / ms


def _patience_ms(moves: Sequence[int]) -> int:
    """How long offsets that have moved at these times may stand still."""
    return max(WATCH_MS, min(_HUNG_MS, 2 * max((b - a for a, b in pairwise(moves)), default=0)))


class _Pace(NamedTuple):
    """Records per second, and the error that the gaps between samples can cause."""

    written: float
    read: float
    error: float


class _Member:
    """What the samples show of one member, over all of its partitions."""

    def __init__(self, own: Sequence[_Partition], samples: Sequence[Sample], now_ms: int) -> None:
        self.name, self.partitions = own[0].member, own
        first_ms, last_ms = samples[0].at_ms, samples[-1].at_ms
        self._commits = {at for each in own for at in each.commits}
        moves = sorted({at for each in own for at in each.reads})
        # A busy commit leaves a backlog in a partition that it moves, or covers only old records.
        busy = [
            at
            for before, at in pairwise([first_ms, *moves])
            if any(
                each.has_backlog(at) or each.reads[at] <= each.at(before - _BACKLOG_MS).end
                for each in own
                if at in each.reads
            )
        ]
        # The last commit before the samples may have been a busy one too.
        earlier = [last_ms - (now_ms - ms) for e in own if (ms := e.at(first_ms).commit_ms)]
        self._busy_ms = max(busy or earlier, default=last_ms - _HUNG_MS)
        self._calm_ms = last_ms - self._busy_ms
        needed_ms = _patience_ms(moves) if busy[-1:] == moves[-1:] else WATCH_MS / 2
        self.is_busy = bool(busy) and self._calm_ms < needed_ms
        self.pace: _Pace | None = None
        """Set if the member works through a backlog, and has committed often enough to measure."""
        if not self.is_busy or last_ms - first_ms < WATCH_MS:
            return
        ms = moves[-1] - moves[0]
        if ms >= WATCH_MS / 4 and any(e.lag and e.has_backlog(moves[-1]) for e in own):
            spans = [(each.at(moves[0]), each.at(moves[-1])) for each in own]
            written = 1000 * sum(new.end - old.end for old, new in spans) / ms
            read = 1000 * sum(new.offset - old.offset for old, new in spans) / ms
            gap_ms = (last_ms - first_ms) / (len(samples) - 1)
            self.pace = _Pace(written, read, written * gap_ms / ms) if read > 0 else None

    def neglects(self, waiting: _Partition) -> bool:
        """Whether the member has had time for a waiting record since it was last busy."""
        passed_over = sum(at > max(waiting.since_ms, self._busy_ms) for at in self._commits) >= 2
        return passed_over or min(waiting.hung_ms, self._calm_ms) >= _HUNG_MS


def diagnose(samples: Sequence[Sample], context: Context) -> Diagnosis:
    """Judge a group at the last of its `samples`, which are about a second apart."""
    partitions = [_Partition(name, samples, context) for name in sorted(samples[-1].positions)]
    behind = [each for each in partitions if not each.keeps_up]
    owned: dict[str | None, list[_Partition]] = {}
    for each in partitions:
        owned.setdefault(each.member, []).append(each)
    members = [_Member(own, samples, context.now_ms) for name, own in owned.items() if name]
    found = [*_quotas(context.connections if behind or not partitions else ())]
    if not any(kind for kind, _ in found):  # a throttled consumer stands still between its fetches
        found += [*_stuck(members), *_backlogs(members)]
    found += [*_unassigned(behind, context.state), *_rebalances(context.rebalances)]
    reasons = {kind: text for kind, text in found if kind}
    notes = [*(text for kind, text in found if not kind), *context.notes]
    if not partitions:
        return Diagnosis(reasons=reasons, notes=notes)
    waits = [each.waited() for each in behind or partitions]
    waited_ms, measured_by = max(filter(None, waits), default=(None, None))
    seconds = None if waited_ms is None else round(waited_ms / 1000)
    trend, growth = _trend(behind, members, context)
    return Diagnosis(None, None, seconds, measured_by, trend, growth, reasons, notes)


def _trend(
    behind: Sequence[_Partition], members: Sequence[_Member], context: Context
) -> tuple[str | None, float | None]:
    if not behind:
        return ("keeping up", 0) if context.is_complete else ("partly unknown", None)
    paces = {each.name: each.pace for each in members if each.pace}
    others = [each.growth() for each in behind if each.member not in paces]
    if None in others:
        return None, None
    known = [*filter(None, others), *((p.written - p.read, p.error) for p in paces.values())]
    growth, error = map(sum, zip(*known, strict=True))
    if abs(growth) <= error:
        return "steady", 0
    return "growing" if growth > 0 else "shrinking", round(growth, 2)


def listed(names: Sequence[TopicPartition]) -> str:
    """Name the first few partitions, for a sentence."""
    more = f" and {len(names) - _SHOWN} more" if len(names) > _SHOWN else ""
    return ", ".join(f"{topic}-{number}" for topic, number in names[:_SHOWN]) + more


#: Each is the kind of a reason and its text. A note has an empty kind.
_Findings = Iterator[tuple[str, str]]


def _stuck(members: Sequence[_Member]) -> _Findings:
    stuck, unsure, queued = list[_Partition](), list[_Partition](), list[_Partition]()
    for member in members:
        for each in member.partitions:
            if each.is_still and each.owned_ms >= WATCH_MS:
                is_sure = each.has_record and member.neglects(each)
                (queued if member.is_busy else stuck if is_sure else unsure).append(each)
    if stuck:
        first, *others = sorted(stuck, key=lambda each: -each.hung_ms)
        text = (
            f"{listed([first.name])} has been stuck at offset {first.offset} for at least "
            f"{first.hung_ms // 1000} s. Its member {first.member} fails on that record, hangs, or "
            "has paused the partition."
        )
        yield "stuck", text + bool(others) * f" Also stuck: {listed([e.name for e in others])}."
    if unsure:
        names, seconds = listed([e.name for e in unsure]), min(e.still_ms for e in unsure) // 1000
        yield "", f"No progress in {names} for {seconds} s: stuck, or commits are further apart."
    if queued:
        names, seconds = listed([e.name for e in queued]), min(e.still_ms for e in queued) // 1000
        yield "", f"No progress in {names} for {seconds} s, while the member reads other backlogs."


def _backlogs(members: Sequence[_Member]) -> _Findings:
    """Name the slowest member that is too slow, and the slowest that is catching up."""
    texts: dict[str, list[str]] = {}
    paces = [(each, each.pace) for each in members if each.pace]
    for member, pace in sorted(paces, key=lambda each: each[1].read - each[1].written):
        waiting, gain = (
            [each.lag for each in member.partitions if each.lag],
            pace.read - pace.written,
        )
        text = f"Member {member.name} reads {pace.read:,.1f} records/s while {pace.written:,.1f} arrive."
        if gain > pace.error:
            kind, advice = "catching up", f"It needs about {sum(waiting) / gain:,.0f} s more."
        elif len(waiting) > 1:
            kind = "too slow"
            advice = f"Add members: up to {len(waiting) - 1} more can share its partitions."
        else:
            kind, advice = "too slow", "Make it faster, or spread the records over more partitions."
        texts.setdefault(kind, []).append(f"{text} {advice}")
    for kind, (first, *others) in texts.items():
        yield kind, first + bool(others) * f" {len(others) + 1} members are {kind}."


def _unassigned(behind: Sequence[_Partition], state: str) -> _Findings:
    # A consumer that assigns its own partitions is no member, but its offsets move.
    names = [e.name for e in behind if e.member is None and (e.is_still or not e.has_moved)]
    if names and state == "Empty":
        yield "unassigned", "The group has no members."
    elif names and state == "Stable":
        yield "unassigned", f"No member reads {listed(names)}."
    elif names:
        yield "", f"No member reads {listed(names)} until the current rebalance ends."


def _quotas(connections: Sequence[ClientConnection]) -> _Findings:
    slowed = [c for c in connections if c.quota in ("consumer_byte_rate", "request_percentage")]
    for each in slowed[:1]:
        text = (
            f"The quota {each.quota} slows client {each.client} of user {each.user} on broker "
            f"{each.broker}. See `barnabas quotas list`."
        )
        users = {c.user for c in connections if (c.host, c.client) == (each.host, each.client)}
        if users <= {c.user for c in slowed}:
            yield "quota", text
        else:
            yield "", f"{text} Other users on its host have that client id, so it may be no member."


def _rebalances(rebalances: Sequence[Rebalance]) -> _Findings:
    """Count the rebalances in which members come back. Scaling up or down is no fault."""
    sizes, repeats = [0, 0], []
    for ago_ms, size in rebalances:
        # A cooperative assignor needs a second rebalance after each change of the members.
        is_second = size == sizes[-1] != sizes[-2]
        if size and sizes[-1] <= size <= max(sizes) and not is_second and ago_ms < _REBALANCES_MS:
            repeats.append(ago_ms)
        sizes.append(size)
    if len(repeats) < _REPEATED:
        return
    # The series has ended once the group has been calm for as long as the series took.
    if repeats[-1] <= max(_HUNG_MS, repeats[-_REPEATED] - repeats[-1]):
        count = sum(each.ago_ms <= repeats[0] for each in rebalances)
        text = (
            f"The group has rebalanced {count} times in {repeats[0] // 1000 + 1} s. Members restart, "
            "or exceed max.poll.interval.ms or session.timeout.ms; their logs say which."
        )
        yield "rebalances", text
