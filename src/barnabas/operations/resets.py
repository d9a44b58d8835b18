"""Where would this reset go? `plan_reset` says, and `run_reset` commits the plan.

A position before the start of a log becomes its start. An offset beyond the end, or a time in the
future, is refused: it is usually a typing mistake, and would skip every record.
"""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.offsets import OffsetSpec
from barnabas.client.admin.positions import Offsets, committed_offsets, have_leaders, is_share_group
from barnabas.client.consumer.last_records import last_records
from barnabas.client.consumer.ranges import reader_settings
from barnabas.client.positions import Anchor, Start, clamp
from barnabas.host.clock import wall_ms
from barnabas.operations.exits import Exit, Failure
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition

_HAS_MEMBERS: Final = (ErrorCode.NON_EMPTY_GROUP, ErrorCode.UNKNOWN_MEMBER_ID)


class Change(NamedTuple):
    """One partition's committed offset (None if it has none) and its new one."""

    topic: str
    partition: int
    offset: int | None
    new_offset: int


class Scope(NamedTuple):
    """A topic and the partitions to reset. None means all partitions."""

    topic: str
    partitions: tuple[int, ...] | None = None


class Reset(NamedTuple):
    """How to choose the new offsets. At most one field is set.

    With none, committed offsets stay as they are, and other partitions go to their end.
    """

    start: Start | None = None
    shift: int | None = None
    offsets: dict[TopicPartition, int] | None = None


TO_BEGINNING: Final = Reset(Start(Anchor.BEGINNING))


class ResetPlan(NamedTuple):
    """The offsets that a reset will commit, and what they were computed from."""

    group: str
    share: bool
    committed: Offsets
    firsts: Offsets
    ends: Offsets
    wanted: Offsets
    """The requested offsets, before they are clamped to the log. For a time, -1 means that no
    record is at or after it.
    """
    offsets: Offsets
    offline: list[TopicPartition]
    """The partitions that were skipped, and keep their offsets."""

    @property
    def changes(self) -> list[Change]:
        """A row for each partition that is reset."""
        return [Change(*n, self.committed.get(n), at) for n, at in sorted(self.offsets.items())]


async def plan_reset(
    admin: Admin,
    group: str,
    reset: Reset,
    scopes: Sequence[Scope] | None = None,
    *,
    consumer: Mapping[str, object] | None = None,
    share: bool | None = None,
    skip_offline: bool = False,
    as_java: bool = False,
) -> ResetPlan:
    """Compute a group's new offsets, and change nothing. Raises `Failure` or `AdminError`.

    Args:
        scopes: The partitions to reset. None means all in `reset.offsets`, or else all committed.
        consumer: The settings of the consumer that finds the last N records.
        share: Whether it is a share group. None looks that up.
        skip_offline: Leave out partitions without a leader, instead of waiting for one.
        as_java: Go to the end instead of refusing a position beyond it, as Kafka's tool does.
    """
    share = await is_share_group(admin, group) if share is None else share
    committed = await committed_offsets(admin, group, share=share)
    if reset.offsets is not None:
        names = within(reset.offsets, scopes or ())
    else:
        names = sorted(committed) if scopes is None else await partitions_of(admin, scopes)
    led = await have_leaders(admin, (topic for topic, _ in names)) if skip_offline else {}
    # Kafka's tool reports a partition that does not exist like one that is offline.
    offline = [name for name in names if skip_offline and not led.get(name, not as_java)]
    names = sorted(set(names).difference(offline))

    async def offsets_at(spec: int) -> Offsets:
        found = await admin.list_offsets(dict.fromkeys(names, spec))
        return {name: found[name].offset for name in names}

    firsts, ends = await offsets_at(OffsetSpec.EARLIEST), await offsets_at(OffsetSpec.LATEST)
    start, now_ms = reset.start, wall_ms()
    if reset == Reset() or not names:
        wanted = new = {name: committed.get(name, ends[name]) for name in names}
    elif start and (time_ms := start.time_ms(now_ms)) is not None:
        wanted = await offsets_at(time_ms)
        if time_ms > now_ms and max(wanted.values()) < 0 and not as_java:
            raise in_the_future()
        new = {name: ends[name] if at < 0 else at for name, at in wanted.items()}
    elif start and start.anchor is Anchor.LAST:
        settings = reader_settings(consumer or {})
        wanted = new = await asyncio.to_thread(last_records, settings, names, start.number)
    else:
        wanted = {n: _offset(reset, n, committed.get(n), firsts[n], ends[n]) for n in names}
        for name, at in wanted.items():
            if at > ends[name] and not as_java:
                raise beyond_the_end(name, at, ends[name])
        new = {name: clamp(at, firsts[name], ends[name]) for name, at in wanted.items()}
    return ResetPlan(group, share, committed, firsts, ends, wanted, new, offline)


def _offset(reset: Reset, name: TopicPartition, committed: int | None, first: int, end: int) -> int:
    if reset.offsets is not None:
        return reset.offsets[name]
    if reset.start is None:
        return (first if committed is None else committed) + (reset.shift or 0)
    return {Anchor.BEGINNING: first, Anchor.END: end}.get(reset.start.anchor, reset.start.number)


async def run_reset(admin: Admin, plan: ResetPlan) -> None:
    """Commit a plan's offsets. Raises `Failure` if the group has members, or else `AdminError`."""
    alter = admin.alter_share_group_offsets if plan.share else admin.alter_consumer_group_offsets
    try:
        await alter(plan.group, plan.offsets)
    except AdminError as error:
        causes = error.failures.values()
        if not any(isinstance(each, KafkaError) and each.code in _HAS_MEMBERS for each in causes):
            raise
        raise Failure(
            f"The group {plan.group!r} has members: stop them first.",
            hint=f"See who they are with: barnabas groups members {plan.group}",
        ) from None


async def partitions_of(admin: Admin, scopes: Sequence[Scope]) -> list[TopicPartition]:
    """Return the partitions that `scopes` name. Raises `AdminError` for an unknown topic."""
    whole = await admin.describe_topics(sorted({t for t, numbers in scopes if numbers is None}))
    names = {(t.name, each.partition) for t in whole.values() for each in t.partitions}
    return sorted(names | {(topic, each) for topic, numbers in scopes for each in numbers or ()})


def within(offsets: Mapping[TopicPartition, int], scopes: Sequence[Scope]) -> list[TopicPartition]:
    """Return the partitions of `offsets` that `scopes` select, or all of them if there is no scope.

    Raises `Failure` if a scope names a topic or partition that is not in `offsets`.
    """
    chosen: set[TopicPartition] = set()
    for topic, numbers in scopes:
        if numbers is None:
            named = {name for name in offsets if name[0] == topic}
        else:
            named = {(topic, number) for number in numbers}
        if not named or not named <= offsets.keys():
            raise Failure(f"--topic {topic} names partitions that are not in the file.", Exit.USAGE)
        chosen |= named
    return sorted(chosen if scopes else offsets)


def beyond_the_end(name: tuple[str, int], wanted: int, end: int) -> Failure:
    """The error for a command that would delete or skip records beyond the end of the log."""
    return Failure(
        f"{name[0]}-{name[1]} ends at offset {end}, so {wanted} is beyond its end. "
        "Nothing was changed.",
        Exit.USAGE,
        "A plain number is an offset. Write a date as 2026-01-31, milliseconds as @1769860800000, "
        "and the end as `end`.",
    )


def in_the_future() -> Failure:
    """The error for a command that would delete or skip records up to a time in the future."""
    return Failure(
        "That time is in the future, beyond the last record. Nothing was changed.",
        Exit.USAGE,
        "If you mean all records, write `end`.",
    )
