"""Samples one group for `client/admin/lag_diagnosis.py`, for `groups describe` and the console.

It requests only what the user is allowed, since brokers log each denial, and notes what is missing.
"""

from collections import deque
from collections.abc import Callable, Mapping
from typing import Final

from barnabas.client.admin.activity import group_activity, list_connections
from barnabas.client.admin.api import Admin
from barnabas.client.admin.data_loss import partial_results
from barnabas.client.admin.groups import CONSUMER, SHARE, STREAMS, GroupDescription
from barnabas.client.admin.lag import Lag, PartitionLag, group_lag
from barnabas.client.admin.lag_diagnosis import (
    WATCH_MS,
    Context,
    Diagnosis,
    Position,
    Sample,
    diagnose,
    listed,
)
from barnabas.client.admin.offsets import OffsetSpec
from barnabas.client.admin.positions import available_offsets
from barnabas.client.admin.probes import (
    Probes,
)
from barnabas.client.admin.queue_jobs import QueueJobs, queue_jobs
from barnabas.client.cluster import Cluster
from barnabas.security.operations import Operation
from barnabas.wire.activity import ClientConnection, GroupActivity, Rebalance
from barnabas.wire.partitions import TopicPartition
from barnabas.wording import counted

WATCH_S: Final = WATCH_MS // 1000 + 3
_TIMEOUT_MS: Final = 4_000
_MAX_SAMPLES: Final = 180
_MAX_POSITIONS: Final = 100_000
_BACKDATED_MS: Final = 60_000


class LagWatch:
    """The recent samples of one group. Call `look` about once a second, one call at a time."""

    def __init__(self, cluster: Cluster, group: str) -> None:
        self._cluster, self._admin, self._group = cluster, Admin.over(cluster), group
        self._clock = cluster.ports.clock
        self._samples: deque[Sample] = deque(maxlen=_MAX_SAMPLES)
        self._probes = Probes(cluster)
        self._rights: frozenset[Operation] | None = None
        self._membership: object = None
        self._changes: deque[tuple[int, int]] = deque(maxlen=100)
        self._notes: list[str] = []
        self._is_complete = True
        self.uncommitted: dict[TopicPartition, int] = {}
        """The assigned partitions with records but no commit, each with the end that was seen first."""

    @property
    def watched_ms(self) -> int:
        """The time that the samples cover."""
        return self._samples[-1].at_ms - self._samples[0].at_ms if self._samples else 0

    def needs_samples(self, found: Diagnosis) -> bool:
        """Whether watching for longer would give the trend that `found` lacks."""
        return bool(self._samples and self._samples[-1].positions and found.lag and not found.trend)

    async def look(self) -> Diagnosis:
        """Take a sample, and judge the group. Raises `AdminError`, `KafkaError` or `ClientError`."""
        group = (await self._admin.describe_groups([self._group]))[self._group]
        if group.protocol_type not in (CONSUMER, STREAMS, SHARE, ""):
            return Diagnosis(notes=["Only the lag of consumer, share and streams groups is known."])
        activity = None if group.kind == SHARE else await group_activity(self._cluster, self._group)
        now_ms = activity.now_ms if activity else self._clock.wall_ms()
        lags = await group_lag(self._admin, group, self._probes, timeout_ms=_TIMEOUT_MS)
        total = Lag.total(each.behind for each in lags.values())
        if group.kind == SHARE:
            return _of_queue(total, await queue_jobs(self._cluster, self._group), group)
        self._notes = []
        await self._sample(lags, activity)
        context = Context(
            now_ms,
            group.state,
            self._probes.found,
            activity.rebalances if activity else self._seen_rebalances(group),
            await self._connections(group) if group.members else (),
            await self._backdated(now_ms),
            self._notes,
            self._is_complete,
        )
        return diagnose(self._samples, context)._replace(lag=total.lag, bound=total.bound)

    def _note(self, text: str, names: list[TopicPartition]) -> None:
        if names:
            self._notes.append(text.format(listed(sorted(names))))

    async def _sample(
        self, lags: Mapping[TopicPartition, PartitionLag], activity: GroupActivity | None
    ) -> None:
        admin, times = self._admin, activity.commits if activity else {}
        at_ms = self._clock.monotonic_ms()
        committed = {n: each.offset for n, each in lags.items() if each.offset is not None}
        owners = {n: each.member.member_id for n, each in lags.items() if each.member}
        highs = {n: each.end or 0 for n, each in lags.items() if each.behind.lag is not None}
        stable = await available_offsets(admin, highs, OffsetSpec.LATEST, _TIMEOUT_MS, stable=True)
        ends = {n: min(at, highs[n]) for n, at in stable.items()}
        firsts = {n: lags[n].first or 0 for n in ends}
        # A member without a commit may have begun at the end. It owes one once new records arrive.
        fresh = [n for n in firsts if n not in committed and firsts[n] < ends[n]]
        self.uncommitted = {n: self.uncommitted.get(n, ends[n]) for n in fresh}
        committed |= {n: firsts[n] for n in fresh if self.uncommitted[n] < ends[n]}
        positions = {
            n: Position(
                max(at, firsts[n]),
                ends[n],
                owners.get(n),
                times.get(n[0], {}).get(n[1]),
                at < firsts[n],
            )
            for n, at in committed.items()
            if n in firsts
        }
        self._samples.append(Sample(at_ms, positions))
        if len(self._samples) > max(20, _MAX_POSITIONS // max(1, len(positions))):
            self._samples.popleft()
        if not lags:
            self._notes.append("The group has no offsets in any topic that the user may describe.")
        missing = [n for n in lags if n not in firsts]
        self._note("Not counted: {} (offline, deleted, truncated, or not allowed).", missing)
        text = "Nothing is committed in {}: the member began at the end, or has finished no record."
        self._note(text, fresh)
        before = self._samples[max(0, len(self._samples) - 10)].positions
        held = [n for n in positions if n in before and before[n].end == ends[n] < highs[n]]
        self._note(
            "An open transaction holds back records of {} from read_committed consumers.", held
        )
        lost = [n for n in positions if lags[n].has_lost]
        self._note("Not counted: records of {} that were deleted before the group read them.", lost)
        self._is_complete = not (missing or fresh or held or lost)
        waiting = [n for n, each in positions.items() if each.offset < each.end]
        text = "Not allowed: finding the oldest unread record of {} needs Read on the topic."
        self._note(text, [n for n in waiting if n[0] in self._probes.denied])

    async def _backdated(self, now_ms: int) -> frozenset[TopicPartition]:
        first, last = self._samples[0].positions, self._samples[-1].positions
        probed = sorted(self._probes.found.keys() & last)
        written = [n for n in probed if n in first and first[n].end < last[n].end]
        if self.watched_ms < WATCH_MS / 2:
            # Until an active member's next commit, its unread records may all have just arrived.
            active = (n for n in probed if now_ms - (last[n].commit_ms or now_ms) < WATCH_MS)
            written += [n for n in active if last[n].member is not None]
        since_ms = now_ms - self.watched_ms - _BACKDATED_MS
        recent = await available_offsets(self._admin, written, since_ms, _TIMEOUT_MS)
        return frozenset(name for name, offset in recent.items() if offset < 0)

    def _seen_rebalances(self, group: GroupDescription) -> list[Rebalance]:
        self._notes.append("The broker does not report earlier rebalances or commits.")
        now_ms = self._clock.monotonic_ms()
        membership = group.epoch, {each.member_id for each in group.members}
        if membership != self._membership:
            self._membership = membership
            self._changes.append((now_ms, len(group.members)))
        return [Rebalance(now_ms - at_ms, size) for at_ms, size in self._changes]

    async def _connections(self, group: GroupDescription) -> list[ClientConnection]:
        if self._rights is None:
            described = await self._admin.describe_cluster(include_authorized_operations=True)
            self._rights = described.operations or frozenset()
        if Operation.DESCRIBE not in self._rights:
            self._notes.append("Not allowed: checking for quotas needs Describe on the cluster.")
            return []
        members = {(each.host, each.client_id) for each in group.members}
        call = list_connections(self._cluster, sorted({c for _, c in members}), _TIMEOUT_MS)
        found = (await partial_results(call)).values()
        if not found or None in found:
            self._notes.append(
                "The broker does not report whether a quota slows the group. See `barnabas quotas "
                "list`, and the consumers' metric fetch-throttle-time-avg."
            )
        return [c for each in found if each for c in each.listed if (c.host, c.client) in members]


def _of_queue(lag: Lag, topics: Mapping[str, QueueJobs], group: GroupDescription) -> Diagnosis:
    """Explain a share group's lag by the states of its jobs, which needs no watching."""
    every = topics.values()
    ready, running = sum(e.ready or 0 for e in every), sum(e.running or 0 for e in every)
    delayed = sum(each.delayed or 0 for each in every)
    waits = [e.oldest_seconds if e.ready is None else e.waiting_seconds for e in every]
    seconds = max((each for each in waits if each is not None), default=None)
    reasons = {}
    if not group.members and any(each.unfinished for each in every):
        reasons["no workers"] = "The group has no members. Start a worker."
    elif ready or running:
        reasons["busy"] = f"Workers hold {counted(running, 'job')}, with {ready:,} more ready."
    if delayed:
        reasons["delayed"] = f"A delay holds back {counted(delayed, 'job')}."
    notes = [text for each in every for text in each.notes]
    source = None if seconds is None else "timestamp"
    return Diagnosis(*lag, seconds, source, reasons=reasons, notes=notes)


async def watch_group(
    cluster: Cluster, group: str, seconds: int | None, progress: Callable[[str], None]
) -> Diagnosis:
    """Watch a group for `seconds`, or if that is None, until the trend of its lag is known."""
    clock, watched = cluster.ports.clock, LagWatch(cluster, group)
    found = await watched.look()
    limit_ms = 1000 * (WATCH_S if seconds is None else seconds)
    began_ms = looked_ms = clock.monotonic_ms()
    while looked_ms - began_ms < limit_ms:
        if seconds is None and not (watched.uncommitted or watched.needs_samples(found)):
            break
        if looked_ms == began_ms:
            progress(f"Watching the group for up to {limit_ms // 1000} s...")
        await clock.sleep(1000)
        looked_ms, found = clock.monotonic_ms(), await watched.look()
    if watched.needs_samples(found):
        hint = f"The trend and the members' progress need --watch {WATCH_S} or more."
        return found._replace(notes=[*found.notes, hint])
    return found
