"""How far behind is this group? Every front end takes the number from `partition_lag`.

The lag counts the offsets between the group's position and the high watermark that are still in
the log. It is zero if none of them holds a record (`probes.py`). An unknown lag is never shown as
zero. `operations/lag_watch.py` finds the reasons for a lag.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Literal, NamedTuple

from barnabas.client.admin.basic import BasicAdmin
from barnabas.client.admin.groups import SHARE, GroupDescription, GroupMember
from barnabas.client.admin.lag_diagnosis import Probe
from barnabas.client.admin.offsets import OffsetSpec
from barnabas.client.admin.positions import available_offsets, have_leaders
from barnabas.client.admin.probes import Probes
from barnabas.wire.partitions import TopicPartition


class Lag(NamedTuple):
    """The number of records that a group has yet to consume, or None if that is unknown.

    `bound` is set if the number is not exact.
    """

    lag: int | None
    bound: Literal["at most", "at least", "about"] | None = None

    @staticmethod
    def total(parts: Iterable[Lag]) -> Lag:
        """Sum the lags of partitions. The sum is marked inexact if a part is inexact or unknown."""
        every = list(parts)
        known = [each.lag for each in every if each.lag is not None]
        if not known:
            return Lag(None)
        is_high = any(each.bound == "at most" for each in every)
        if len(known) < len(every):
            return Lag(sum(known), "about" if is_high else "at least")
        return Lag(sum(known), "at most" if is_high else None)


class PartitionLag(NamedTuple):
    """A group's place in one partition. `first` and `end` are None if the log cannot be read."""

    offset: int | None
    leader_epoch: int | None
    first: int | None
    end: int | None
    member: GroupMember | None
    behind: Lag

    @property
    def has_lost(self) -> bool:
        """Whether records were deleted before the group read them."""
        # A gap of one offset is usually the marker of the last transaction that was read.
        return self.offset is not None and self.offset + 1 < (self.first or 0)


@dataclass(frozen=True, slots=True)
class GroupLag:
    """How many records a group has yet to consume, in all and in each partition.

    `total` is None if no partition's lag is known, as for a group that has read nothing yet.
    `bound` is set if `total` is not exact.
    """

    total: int | None
    bound: Literal["at most", "at least", "about"] | None
    partitions: Mapping[TopicPartition, int | None]


class Lags(BasicAdmin):
    """The call that says how far behind a group is."""

    async def group_lag(self, group_id: str, *, timeout_ms: int | None = None) -> GroupLag:
        """Return the lag that `barnabas groups lag` shows, for a group of any type.

        It covers the partitions that the group has an offset for or is assigned. Deleted records
        don't count, and neither do transaction markers after the last record.

        Args:
            group_id: A consumer group, a queue's share group, or a Streams application's id.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: The group does not exist (GROUP_ID_NOT_FOUND), or may not be described.

        Example:
            assert (await admin.group_lag("billing")).total == 0
        """
        async with self._calls().limited(group_id, timeout_ms):
            group = (await self.describe_groups([group_id]))[group_id]
            found = await group_lag(self, group, Probes(self._calls().cluster))
        total, bound = Lag.total(each.behind for each in found.values())
        return GroupLag(total, bound, {name: each.behind.lag for name, each in found.items()})


def unread(committed: int | None, first: int | None, end: int | None) -> range:
    """The offsets in the log from a group's commit on, or all of them before its first commit."""
    return range(max(committed or 0, first or 0), end or 0)


def partition_lag(
    committed: int | None,
    first: int | None,
    end: int | None,
    probe: Probe | None = None,
    *,
    as_java: bool = False,
) -> Lag:
    """Return a group's lag in one partition, from its committed offset and the log's two ends.

    Before the first commit a member may be at any offset, so the lag is "at most" the whole
    partition. Records that were deleted unread do not count as lag. A committed offset beyond the
    end comes from a log that was truncated or recreated, so the lag is then unknown.

    `as_java` gives the plain difference that Kafka's tool prints, which can be negative.
    """
    if as_java:
        return Lag(None if committed is None or end is None else end - committed)
    if end is None or (first is None if committed is None else committed > end):
        return Lag(None)
    offsets = unread(committed, first, end)
    if not offsets or (probe and probe.start <= offsets.start and end <= probe.offset):
        return Lag(0)
    return Lag(len(offsets), "at most" if committed is None else None)


async def group_lag(
    admin: BasicAdmin,
    group: GroupDescription,
    probes: Probes | None,
    *,
    timeout_ms: int | None = None,
    as_java: bool = False,
) -> dict[TopicPartition, PartitionLag]:
    """Return a group's lag in each partition that it has an offset for or is assigned.

    A partition that is offline, or does not respond within `timeout_ms`, has an unknown lag. Raises
    `AdminError` if the group's offsets cannot be read.
    """
    name, is_share = group.group_id, group.kind == SHARE
    shares = (await admin.list_share_group_offsets([name]))[name] if is_share else {}
    commits = {} if is_share else (await admin.list_consumer_group_offsets([name]))[name]
    offsets = {n: at.start_offset for n, at in shares.items()}
    offsets |= {n: at.offset for n, at in commits.items() if at is not None}
    epochs = {n: at.leader_epoch for n, at in commits.items() if at and at.leader_epoch >= 0}
    owners = {each: member for member in group.members for each in member.partitions}
    names = sorted({*offsets, *owners})
    topics = {topic for topic, _ in names}
    if topics != {topic for topic, _ in offsets}:
        # An assignment can name topics that the user may not describe, and brokers log each denial.
        topics &= set(await admin.list_topics(list_internal=True))
    led = filter((await have_leaders(admin, topics)).get, names)
    firsts = await available_offsets(admin, led, OffsetSpec.EARLIEST, timeout_ms)
    ends = await available_offsets(admin, firsts, OffsetSpec.LATEST, timeout_ms)
    if probes is not None and not is_share:
        await probes.update(admin, {n: unread(offsets.get(n), firsts[n], ends[n]) for n in ends})
    found, probed = {}, probes.found if probes else {}
    for n in names:
        offset, first, end = offsets.get(n), firsts.get(n), ends.get(n)
        if is_share:  # Members share its partitions, and only the broker knows what is finished.
            member, behind = None, Lag(shares[n].lag if n in shares else None)
        else:
            member, behind = (
                owners.get(n),
                partition_lag(offset, first, end, probed.get(n), as_java=as_java),
            )
        found[n] = PartitionLag(offset, epochs.get(n), first, end, member, behind)
    return found
