"""The console's operations on groups: members, lag, offset resets and deletion."""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from heapq import nlargest

from barnabas.client.admin.groups import SHARE
from barnabas.client.admin.lag import Lag, group_lag
from barnabas.client.admin.lag_diagnosis import Diagnosis
from barnabas.client.admin.positions import committed_offsets, is_share_group
from barnabas.client.admin.queue_jobs import queue_jobs
from barnabas.client.positions import parse_start
from barnabas.console import overview
from barnabas.console.errors import ConsoleError
from barnabas.console.monitor import Monitor
from barnabas.console.requests import Index, Name, Named, Offset, Operation, Search
from barnabas.operations import resets
from barnabas.operations.lag_watch import LagWatch

#: The most entries in the list of records that a share group gave up on.
_MAX_GIVEN_UP_LISTED = 500
_MAX_WATCHED = 16
_OFFSETS_TIMEOUT_MS = 4_000
#: A group's samples are dropped after a longer gap, in which its offsets could have done anything.
_WATCH_GAP_S = 30


@dataclass
class _Watched:
    watch: LagWatch
    used: float
    found: Diagnosis | None = None
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class PreviewReset(Named):
    """A request to preview an offset reset.

    `to` is the new position, such as an offset or a time. `zone` is the time zone for a time that
    has none. Without `topic`, the reset covers every topic that the group has offsets for.
    """

    to: str
    topic: str = ""
    zone: str | None = None
    partition: Index | None = None


class Reset(Named):
    """A request to reset offsets. `offsets` has the (topic, partition, offset) rows of a preview."""

    offsets: list[tuple[str, Index, Offset]]


class DeleteOffsets(Named):
    """A request to delete a group's offsets in one topic."""

    topic: Name


class Groups:
    """Operations on groups."""

    def __init__(self, monitor: Monitor, consumer: Mapping[str, object]) -> None:
        self._monitor, self._consumer = monitor, consumer
        self._watched: dict[str, _Watched] = {}
        self.operations = [
            Operation(self.groups, Search),
            Operation(self.group, Named),
            Operation(self.diagnose_group, Named),
            Operation(self.preview_reset, PreviewReset),
            Operation(self.reset_offsets, Reset, writes=True),
            Operation(self.delete_offsets, DeleteOffsets, writes=True),
            Operation(self.delete_group, Named, writes=True),
        ]

    async def groups(self, _: Search) -> object:
        """List all groups, with their state and lag."""
        await self._monitor.sampled.wait()
        return overview.groups(self._monitor)

    async def group(self, request: Named) -> object:
        """Describe a group: its members, its lag history, and each partition's offset and lag."""
        monitor, name = self._monitor, request.name
        group = (await monitor.admin.describe_groups([name]))[name]
        monitor.denied_groups.discard(name)
        is_share = group.kind == SHARE
        shares = (await monitor.admin.list_share_group_offsets([name]))[name] if is_share else {}
        lags = await group_lag(
            monitor.admin, group, monitor.probes(name), timeout_ms=_OFFSETS_TIMEOUT_MS
        )
        jobs = await queue_jobs(monitor.client, name) if is_share else {}
        return {
            "type": group.kind,
            "jobs": [{"topic": topic, **each._asdict()} for topic, each in jobs.items()],
            "subtopologies": [asdict(each) for each in group.subtopologies],
            "state": group.state,
            "coordinator": group.coordinator,
            "members": [
                {
                    "id": m.member_id,
                    "client": m.client_id,
                    "host": m.host,
                    "partitions": m.partitions,
                    "tasks": m.tasks and asdict(m.tasks),
                }
                for m in group.members
            ],
            "offsets": [
                {"topic": n[0], "partition": n[1], "offset": at.offset, "end": at.end}
                | {"first": at.first, "client": at.member and at.member.client_id}
                | {"lost": at.has_lost, **at.behind._asdict()}
                for n, at in lags.items()
            ],
            "given_up": [
                {"topic": n[0], "partition": n[1], **each._asdict()}
                for each, n in nlargest(
                    _MAX_GIVEN_UP_LISTED, ((e, n) for n, at in shares.items() for e in at.given_up)
                )
            ],
            "total": Lag.total(each.behind for each in lags.values())._asdict(),
            "lag": overview.lag_history(monitor, name),
        }

    async def diagnose_group(self, request: Named) -> object:
        """Say why a group is behind. The page repeats this call, and so takes the samples."""
        now, name = time.monotonic(), request.name
        recent = [each for each in self._watched.items() if now - each[1].used < _WATCH_GAP_S]
        self._watched = dict(recent[-_MAX_WATCHED:])
        own = self._watched.setdefault(name, _Watched(LagWatch(self._monitor.client, name), now))
        async with own.lock:
            if own.found is None or now - own.used > 0.5:
                own.found, own.used = await own.watch.look(), time.monotonic()
        return own.found._asdict()

    async def preview_reset(self, request: PreviewReset) -> object:
        """Return the offsets that a reset would commit. `new` is None for an offline partition."""
        admin, name = self._monitor.admin, request.name
        reset = resets.Reset(parse_start(request.to, request.zone))
        topics = (
            {request.topic}
            if request.topic
            else {n[0] for n in await committed_offsets(admin, name)}
        )
        if not topics:
            raise ConsoleError("The group has no offsets; name a topic.")
        if request.partition is not None and len(topics) > 1:
            raise ConsoleError("The group reads several topics; name the partition's topic.")
        numbers = None if request.partition is None else (request.partition,)
        scopes = [resets.Scope(min(topics), numbers)] if request.topic or numbers else None
        plan = await resets.plan_reset(
            admin, name, reset, scopes, consumer=self._consumer, skip_offline=True
        )
        return [
            {"topic": n[0], "partition": n[1], "offset": plan.committed.get(n)}
            | {"new": plan.offsets.get(n), "end": plan.ends.get(n)}
            for n in sorted([*plan.offsets, *plan.offline])
        ]

    async def reset_offsets(self, request: Reset) -> None:
        """Commit the offsets that `preview_reset` returned. The group must have no members."""
        admin, name = self._monitor.admin, request.name
        reset = resets.Reset(offsets={(topic, number): at for topic, number, at in request.offsets})
        await resets.run_reset(admin, await resets.plan_reset(admin, name, reset))

    async def delete_offsets(self, request: DeleteOffsets) -> None:
        """Delete a group's offsets in one topic. No member may be subscribed to it."""
        admin, name = self._monitor.admin, request.name
        share = await is_share_group(admin, name)
        names = [
            n for n in await committed_offsets(admin, name, share=share) if n[0] == request.topic
        ]
        if not names:
            raise ConsoleError(f"The group has no offsets in {request.topic}.", 404)
        if share:
            await admin.delete_share_group_offsets(name, [request.topic])
        else:
            await admin.delete_consumer_group_offsets(name, names)

    async def delete_group(self, request: Named) -> None:
        """Delete a group and its offsets. The group must have no members."""
        await self._monitor.admin.delete_consumer_groups([request.name])
