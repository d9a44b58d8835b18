"""`barnabas groups`: inspect and delete groups, and export or reset their offsets."""

import sys
from collections.abc import Iterable, Iterator

import click

from barnabas.cli.admin.confirmations import confirm_group_deletion, yes_option
from barnabas.cli.admin.resets import counting_settings, parse_reset, parse_scope, read_file
from barnabas.cli.common.options import bootstrap_option, examples, non_empty, output_option
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.common.session import with_admin, with_cluster
from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.groups import SHARE, STREAMS, GroupDescription, GroupMember
from barnabas.client.admin.lag import Lag, PartitionLag, group_lag
from barnabas.client.admin.lag_diagnosis import Diagnosis
from barnabas.client.admin.positions import committed_offsets
from barnabas.client.admin.probes import Probes
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError
from barnabas.operations.escaping import printable
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.explain import has_error_code
from barnabas.operations.lag_watch import WATCH_S, watch_group
from barnabas.operations.resets import Change, plan_reset, run_reset
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition
from barnabas.wording import counted

_COMMIT_OFFSETS = ("consumer", STREAMS, SHARE, "")
"""The protocol types of groups that have offsets. A group that never had a member has the type "".
"""


@click.group("groups")
def command() -> None:
    """Manage consumer, share and streams groups: their members, offsets and lag."""


@command.command("list", epilog=examples("barnabas groups list", "barnabas groups list -o json"))
@bootstrap_option
@output_option
def list_(bootstrap: str, output: str) -> None:
    """List groups."""
    found = list(with_admin(bootstrap, Admin.list_groups).values())
    if output != "table":
        emit(
            [
                {"group": g.group_id, "state": g.state, "type": g.kind, "protocol": g.protocol_type}
                for g in found
            ],
            output,
        )
        return
    rows = [(g.group_id, g.state, g.kind, g.protocol_type) for g in found]
    table(["GROUP", "STATE", "TYPE", "PROTOCOL"], rows)


@command.command(
    "describe",
    epilog=examples("barnabas groups describe billing", "barnabas groups describe g --watch 90"),
)
@click.argument("group", type=non_empty)
@click.option(
    "--watch",
    type=click.IntRange(0, 180),
    metavar="SECONDS",
    help=f"Watch the group for this long. Default: up to {WATCH_S} if it is behind, and 0 "
    "for JSON, YAML or output that is not to a terminal.",
)
@bootstrap_option
@output_option
def describe(group: str, watch: int | None, bootstrap: str, output: str) -> None:
    """Show a group's type, state and number of members, how far it is behind, and why.

    A member may be too slow, catching up, or stuck on a record. That and the lag's trend show only
    while the group is watched. If the consumers commit less often than every 5 s, watch for more than
    two of their intervals. Other reasons are partitions without a member, a quota, and repeated
    rebalances. A share group's jobs wait for a worker or for a delay.

    Every type of group except classic also has two epochs. "epoch" is the group epoch, and
    "assigned" is the group epoch for which the partitions were last assigned.
    """
    found = with_admin(bootstrap, lambda admin: _describe(admin, group))
    facts: dict[str, object] = {
        "group": found.group_id,
        "state": found.state,
        "type": found.kind,
        "protocol": found.protocol_type,
        "assignor": found.protocol,
        "coordinator": found.coordinator,
        "members": len(found.members),
    }
    if found.epoch is not None:
        facts |= {"epoch": found.epoch, "assigned": found.assignment_epoch}
    if output != "table":
        emit(facts | _diagnose(bootstrap, group, watch or 0)._asdict(), output)
        return
    if found.kind == SHARE:
        del facts["assigned"]  # it only repeats the epoch, and would pass for a number of jobs
    for name, value in facts.items():
        click.echo(f"{name:<12} {printable(value)}")
    if watch is None and not sys.stdout.isatty():
        watch = 0  # a script that polls a group's state must not wait
    for name, value in _diagnosis_rows(_diagnose(bootstrap, group, watch)):
        click.echo(f"{name:<12} {printable(value)}")


def _diagnose(bootstrap: str, group: str, seconds: int | None) -> Diagnosis:
    try:
        return with_cluster(bootstrap, lambda cluster: watch_group(cluster, group, seconds, note))
    except (AdminError, ClientError, KafkaError) as error:
        return Diagnosis(notes=[f"The lag is unknown: {error}"])


def _diagnosis_rows(found: Diagnosis) -> Iterator[tuple[str, str]]:
    if found.lag is not None:
        yield "lag", _records(found.lag, found.bound)
    if found.lag and found.lag_seconds is not None:
        yield "behind", f"{found.lag_seconds:,} s, by {found.measured_by}"
    if found.trend:
        rate = f" by {abs(found.growth):,} records/s" if found.growth else ""
        yield "trend", found.trend + rate
    yield from found.reasons.items()
    yield from (("note", text) for text in found.notes)


async def _describe(admin: Admin, group: str) -> GroupDescription:
    """Describe a group of any protocol type. Raises `AdminError`."""
    return (await admin.describe_groups([group]))[group]


def _records(count: int, bound: str | None) -> str:
    return f"{bound or ''} {counted(count, 'record')}".lstrip()


@command.command("members", epilog=examples("barnabas groups members billing"))
@click.argument("group", type=non_empty)
@bootstrap_option
@output_option
def members(group: str, bootstrap: str, output: str) -> None:
    """Show the members of a group and the partitions that each one reads.

    With the consumer protocol, each member also has an epoch and a target, which is the assignment
    that it will have when the rebalance ends. In a streams group, each member has tasks, written as
    SUBTOPOLOGY_PARTITION.
    """
    found = with_admin(bootstrap, lambda admin: _describe(admin, group))
    if output != "table":
        emit(
            [
                {
                    "member": m.member_id,
                    "instance": m.instance_id,
                    "client": m.client_id,
                    "host": m.host,
                    "partitions": [f"{topic}-{number}" for topic, number in m.partitions],
                    **_progress(m),
                }
                for m in found.members
            ],
            output,
        )
        return
    if found.kind == STREAMS:
        tasks = [(m, _tasks(m)) for m in found.members]
        table(
            ["MEMBER", "CLIENT", "HOST", "EPOCH", "ACTIVE", "STANDBY", "WARMUP"],
            [
                (m.member_id, m.client_id, m.host, m.epoch, *map(",".join, own.values()))
                for m, own in tasks
            ],
        )
        return
    if found.epoch is not None and found.kind != SHARE:
        table(
            ["MEMBER", "INSTANCE", "CLIENT", "HOST", "PROTOCOL", "EPOCH", "PARTITIONS", "TARGET"],
            [
                (
                    *(m.member_id, m.instance_id, m.client_id, m.host, m.protocol, m.epoch),
                    _spans(m.partitions),
                    _spans(m.target or ()),
                )
                for m in found.members
            ],
        )
        return
    rows = [
        (m.member_id, m.instance_id, m.client_id, m.host, _spans(m.partitions))
        for m in found.members
    ]
    table(["MEMBER", "INSTANCE", "CLIENT", "HOST", "PARTITIONS"], rows)


def _progress(member: GroupMember) -> dict[str, object]:
    """Return the output fields that only members of consumer and streams groups have."""
    if member.target is None:
        return {}
    target = [f"{topic}-{number}" for topic, number in member.target]
    return {"protocol": member.protocol, "epoch": member.epoch, "target": target, **_tasks(member)}


def _tasks(member: GroupMember) -> dict[str, list[str]]:
    if (own := member.tasks) is None:
        return {}
    roles = {"active": own.active, "standby": own.standby, "warmup": own.warmup}
    return {role: [f"{sub}_{index}" for sub, index in ids] for role, ids in roles.items()}


def _spans(partitions: Iterable[TopicPartition]) -> str:
    """Format partitions grouped by topic, such as `orders 0,1,2; users 4`."""
    topics: dict[str, list[str]] = {}
    for topic, number in partitions:
        topics.setdefault(topic, []).append(str(number))
    return "; ".join(f"{topic} {','.join(numbers)}" for topic, numbers in topics.items())


@command.command(
    "lag",
    epilog=examples(
        "barnabas groups lag", "barnabas groups lag billing", "barnabas groups lag g -o json"
    ),
)
@click.argument("groups", nargs=-1, type=non_empty, metavar="[GROUP]...")
@click.option(
    "--all", "--all-groups", "everything", is_flag=True, help="Show all groups, as is the default."
)
@bootstrap_option
@output_option
def lag(groups: tuple[str, ...], everything: bool, bootstrap: str, output: str) -> None:
    """Show the offset and lag of groups in each partition. Without GROUP, all groups are shown.

    Deleted records do not count. `barnabas groups describe` shows the lag in seconds, and its reasons.

    A share group's offset is that of its first unfinished record. Later records that are already
    finished do not count towards its lag.
    """
    if groups and everything:
        raise Failure("Give groups or --all, not both.", Exit.USAGE)

    async def look(cluster: Cluster) -> list[tuple[str, TopicPartition, PartitionLag]]:
        admin, names = Admin.over(cluster), list(dict.fromkeys(groups))
        if not groups:
            listed = (await admin.list_groups()).values()
            names = sorted(g.group_id for g in listed if g.protocol_type in _COMMIT_OFFSETS)
        rows = []
        for group in names:
            try:
                lags = await group_lag(admin, await _describe(admin, group), Probes(cluster))
                rows += [(group, name, each) for name, each in lags.items()]
            except AdminError as error:
                # When all groups are shown, skip a group that was deleted after it was listed.
                if groups or not has_error_code(error, ErrorCode.GROUP_ID_NOT_FOUND):
                    raise
        return rows

    found = with_cluster(bootstrap, look)
    skipped = 1 if len(groups) == 1 else 0  # a single group needs no GROUP column
    keys = ["group", "topic", "partition", "offset", "end", "lag", "member"][skipped:]
    rows = []
    for group, name, each in found:
        exact = None if each.behind.bound else each.behind.lag
        member = each.member and each.member.member_id
        rows.append((group, *name, each.offset, each.end, exact, member)[skipped:])
    if output != "table":
        emit([dict(zip(keys, row, strict=True)) for row in rows], output)
        return
    table([key.upper() for key in keys], rows, right=["PARTITION", "OFFSET", "END", "LAG"])
    note(_behind([each for _, _, each in found]) if found or groups else "No group has offsets.")


@command.command(
    "export-offsets",
    epilog=examples(
        "barnabas groups export-offsets billing > offsets.csv",
        "barnabas groups reset-offsets billing --file offsets.csv --execute",
    ),
)
@click.argument("group", type=non_empty)
@bootstrap_option
def export_offsets(group: str, bootstrap: str) -> None:
    """Print a group's offsets as lines of topic,partition,offset, for reset-offsets --file."""
    committed = with_admin(bootstrap, lambda admin: committed_offsets(admin, group))
    if not committed:
        raise Failure(f"The group {group!r} has committed nothing.", Exit.NOT_FOUND)
    _export(committed)


def _export(offsets: dict[TopicPartition, int]) -> None:
    for (topic, partition), offset in offsets.items():
        click.echo(f"{printable(topic)},{partition},{offset}")


def _behind(lags: list[PartitionLag]) -> str:
    """Summarise the lags in a sentence."""
    total = Lag.total(each.behind for each in lags)
    if not total.lag and all(each.offset is None for each in lags):
        return "The group has committed nothing yet."
    exceptions = {
        "nothing is committed in {}": sum(each.offset is None for each in lags),
        "unread records were deleted in {}": sum(each.has_lost for each in lags),
        "the lag of {} is unknown (offline, or the offset is beyond the end)": sum(
            each.offset is not None and each.behind.lag is None for each in lags
        ),
    }
    parts = [] if total.lag is None else [f"{_records(total.lag, total.bound)} behind"]
    parts += [text.format(counted(n, "partition")) for text, n in exceptions.items() if n]
    return "; ".join(parts)


@command.command(
    "reset-offsets",
    epilog=examples(
        "barnabas groups reset-offsets billing --to beginning",
        "barnabas groups reset-offsets billing --to -1h --topic orders --execute",
        "barnabas groups reset-offsets billing --to 2026-01-31T12:00:00Z",
        "barnabas groups reset-offsets billing --shift -100 --topic orders:0,1",
        "barnabas groups reset-offsets billing --file offsets.csv --execute",
    ),
)
@click.argument("group")
@click.option(
    "--to",
    metavar="PLACE",
    help="The new position, as for consume --from: beginning, end, 42, -10, -1h or a time.",
)
@click.option(
    "--shift", type=int, metavar="N", help="Move forward by N records, or back if N is negative."
)
@click.option(
    "--file",
    type=click.Path(exists=True, dir_okay=False),
    help="Read the new offsets from lines of topic,partition,offset.",
)
@click.option(
    "--topic",
    "topics",
    multiple=True,
    metavar="TOPIC[:0,1,...]",
    help="Reset only these partitions. Default: all that the group has committed, or all in "
    "--file. Repeatable.",
)
@click.option("--share", is_flag=True, help="If GROUP does not exist yet, create a share group.")
@click.option("--execute", is_flag=True, help="Apply the changes. Otherwise they are only shown.")
@click.option("--export", is_flag=True, help="Print the new offsets as CSV for --file.")
@bootstrap_option
@output_option
def reset_offsets(
    group: str,
    to: str | None,
    shift: int | None,
    file: str | None,
    topics: tuple[str, ...],
    share: bool,
    execute: bool,
    export: bool,
    bootstrap: str,
    output: str,
) -> None:
    """Set the offsets at which a group resumes. Stop the group's members first.

    Without --execute, the command only prints what would change. An offset beyond the end of a
    partition is refused. A share group delivers every record from the new offset onwards again.
    """
    reset = parse_reset(to, shift, None if file is None else read_file(file))
    scopes = [parse_scope(text) for text in topics] or None
    consumer = counting_settings(bootstrap, reset)

    async def work(admin: Admin) -> list[Change]:
        plan = await plan_reset(admin, group, reset, scopes, consumer=consumer, share=share or None)
        if not plan.offsets:
            text = f"The group {group!r} has committed nothing."
            raise Failure(text, Exit.NOT_FOUND, "Name topics with --topic.")
        if execute:
            await run_reset(admin, plan)
        return plan.changes

    changes = with_admin(bootstrap, work)
    if export:
        _export({(change.topic, change.partition): change.new_offset for change in changes})
    elif output != "table":
        emit([change._asdict() for change in changes], output)
    else:
        columns = ["TOPIC", "PARTITION", "OFFSET", "NEW OFFSET"]
        rows = [(c.topic, c.partition, c.offset, c.new_offset) for c in changes]
        table(columns, rows, right=columns[1:])
    if not execute:
        note("Nothing is changed yet. Add --execute to do it.")


@command.command("delete", epilog=examples("barnabas groups delete billing"))
@click.argument("groups", nargs=-1, required=True, metavar="GROUP...")
@yes_option
@bootstrap_option
def delete(groups: tuple[str, ...], yes: bool, bootstrap: str) -> None:
    """Delete groups and their committed offsets. The groups must have no members."""
    if not yes:
        confirm_group_deletion(bootstrap, groups)
    try:
        with_admin(bootstrap, lambda admin: admin.delete_consumer_groups(groups))
    except AdminError as error:
        for group in error.results:
            note(f"Deleted {group}.")
        raise
    for group in groups:
        note(f"Deleted {group}.")
