"""The script `kafka-consumer-groups`.

As in Java, the exit code is 0 even if the operation fails. Only an invalid command line gives
another code.
"""

from typing import Final

from barnabas.cli.scripts import group_offsets
from barnabas.cli.scripts.connecting import target, with_admin
from barnabas.cli.scripts.flags import CONNECTION, Finished, Flags
from barnabas.cli.scripts.group_offsets import SCENARIOS
from barnabas.cli.scripts.output import error_text, java_error, say, table, warn
from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.groups import GroupDescription, GroupListing
from barnabas.client.admin.lag import group_lag
from barnabas.client.admin.routes import by_topic
from barnabas.wire.partitions import TopicPartition

_ACTIONS: Final = "list describe delete reset-offsets delete-offsets"
_FLAGS: Final = f"""{CONNECTION} {_ACTIONS} group=ID all-groups topic=NAME[:N,N] all-topics
    state=[STATES] type=[TYPES] members offsets verbose timeout=MS dry-run execute export
    to-earliest to-latest to-current to-offset=N shift-by=N to-datetime=YYYY-MM-DDTHH:mm:ss.sss
    by-duration=PnDTnHnMnS from-file=CSV new-consumer"""
_REBALANCING: Final = ("PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling")
_FILTERS: Final = {
    "state": ("Stable", "Empty", "Dead", *_REBALANCING),
    "type": ("Classic", "Consumer"),
}


def main(arguments: list[str]) -> int:
    """Run the script."""
    flags = Flags("List, describe and delete groups, and change their offsets.", _FLAGS, arguments)
    action = flags.action(_ACTIONS, ", ".join(f"--{name}" for name in _ACTIONS.split()))
    where = target(flags)
    _check(flags, action)
    timeout_ms = flags.number("timeout") or 30_000
    try:
        with_admin(where, lambda admin: _run(admin, flags, action), timeout_ms)
    except Finished:
        raise
    except Exception as error:
        say(f"\nError: Executing consumer group command failed due to {error_text(error)}")
        warn(error_text(error))
    return 0


def _check(flags: Flags, action: str) -> None:
    if action != "list" and not flags.among("group all-groups"):
        flags.refuse(f"Option [{action}] takes one of these options: [all-groups], [group]")
    flags.exclude("group", "list all-groups")
    flags.exclude("topic", "list describe delete")
    if action == "describe":
        for name in ("members", "offsets"):
            flags.exclude(name, "members offsets state")
    if action == "delete-offsets":
        flags.require("group")
        flags.require("topic")
    if action == "reset-offsets":
        flags.exclude("execute", "dry-run")
        if len(flags.among(SCENARIOS)) != 1:
            listed = ", ".join(f"--{name}" for name in SCENARIOS.split())
            flags.refuse(f"--reset-offsets needs exactly one of {listed}")
        if not flags.among("topic all-topics from-file"):
            flags.refuse("One of the reset scopes should be defined: --all-topics, --topic.")
        if not flags.among("execute dry-run"):
            warn("WARN: No action will be performed as the --execute option is missing.")


async def _run(admin: Admin, flags: Flags, action: str) -> None:
    if action == "list":
        return await _list(admin, flags)
    names = sorted(set(flags.all("group"))) or [g.group_id for g in await _listings(admin)]
    if action == "delete":
        await _delete(admin, names)
    elif action == "reset-offsets":
        await group_offsets.reset(admin, flags, names)
    elif action == "delete-offsets":
        await group_offsets.delete(admin, flags)
    else:
        groups = await admin.describe_consumer_groups(names)
        show = _state if "state" in flags else _members if "members" in flags else _offsets
        for group in map(groups.__getitem__, names):
            if group.state == "Empty":
                warn(f"\nConsumer group '{group.group_id}' has no active members.")
            elif group.state in _REBALANCING:
                warn(f"\nWarning: Consumer group '{group.group_id}' is rebalancing.")
            await show(admin, group, "verbose" in flags)
    return None


async def _listings(admin: Admin) -> list[GroupListing]:
    return list((await admin.list_groups(protocol_types=["consumer", ""])).values())


def _wanted(flags: Flags, name: str) -> set[str]:
    valid, text = {each.lower() for each in _FILTERS[name]}, flags.get(name)
    wanted = {each.strip().lower() for each in text.split(",")} if text else set()
    if not wanted <= valid:
        flags.refuse(
            f"Invalid {name} list '{text}'. Valid {name}s are: {', '.join(_FILTERS[name])}"
        )
    return wanted


async def _list(admin: Admin, flags: Flags) -> None:
    columns = flags.among("type state")
    wanted = {name: _wanted(flags, name) for name in columns}
    rows = []
    for group in await _listings(admin):
        cells = {"type": group.kind.capitalize() or "Unknown", "state": group.state}
        if all(not some or cells[name].lower() in some for name, some in wanted.items()):
            rows.append([group.group_id, *(cells[name] for name in columns)])
    if columns:
        width = max([15, *(len(row[0]) for row in rows)]) + 10
        table(["GROUP", *map(str.upper, columns)], rows, [width, *(20 for _ in columns)])
    else:
        for row in rows:
            say(row[0])


async def _delete(admin: Admin, names: list[str]) -> None:
    try:
        await admin.delete_consumer_groups(names)
    except AdminError as error:
        say("\nError: Deletion of some consumer groups failed:")
        for name, cause in error.failures.items():
            say(f"* Group '{name}' could not be deleted due to: {java_error(cause)}")
        if error.results:
            say(
                f"\nThese consumer groups were deleted successfully: {_quoted(list(error.results))}"
            )
    else:
        say(f"Deletion of requested consumer groups ({_quoted(names)}) was successful.")


def _quoted(names: list[str]) -> str:
    return ", ".join(f"'{name}'" for name in names)


async def _offsets(admin: Admin, group: GroupDescription, verbose: bool) -> None:
    lags = await group_lag(admin, group, None, as_java=True)
    members = sorted(group.members, key=lambda each: -len(each.partitions))
    rows = []
    for part in dict.fromkeys([*(part for each in members for part in each.partitions), *lags]):
        at, owner = lags[part], lags[part].member
        who = (owner.member_id, f"/{owner.host}", owner.client_id) if owner else (None,) * 3
        epoch = [at.leader_epoch] * verbose
        rows.append([group.group_id, *part, *epoch, at.offset, at.end, at.behind.lag, *who])
    if rows:
        numbers = [*["LEADER-EPOCH"] * verbose, "CURRENT-OFFSET", "LOG-END-OFFSET", "LAG"]
        header = ["GROUP", "TOPIC", "PARTITION", *numbers, "CONSUMER-ID", "HOST", "CLIENT-ID"]
        say()
        table(header, rows, [-15, -15, 10, *(15 for _ in numbers), -15, -15, 0])


async def _members(_admin: Admin, group: GroupDescription, verbose: bool) -> None:
    members = group.members
    columns: list[tuple[str, int, list[object]]] = [
        ("GROUP", -15, [group.group_id for _ in members]),
        ("CONSUMER-ID", -15, [each.member_id for each in members]),
        ("GROUP-INSTANCE-ID", -17, [each.instance_id or "" for each in members]),
        ("HOST", -15, [f"/{each.host}" for each in members]),
        ("CLIENT-ID", -15, [each.client_id for each in members]),
        ("#PARTITIONS", 15, [len(each.partitions) for each in members]),
    ]
    if not any(each.instance_id for each in members):
        del columns[2]
    if verbose:
        columns += [
            ("CURRENT-EPOCH", 15, [each.epoch for each in members]),
            ("CURRENT-ASSIGNMENT", -20, [_assignment(each.partitions) for each in members]),
            ("TARGET-EPOCH", 15, [group.assignment_epoch for _ in members]),
            ("TARGET-ASSIGNMENT", -20, [_assignment(each.target or ()) for each in members]),
        ]
    else:
        columns.append(("", 0, ["" for _ in members]))  # Java's lines end with a space
    header, widths, cells = zip(*columns, strict=True)
    say()
    table(header, list(zip(*cells, strict=True)), widths)


def _assignment(partitions: tuple[TopicPartition, ...]) -> str | None:
    topics = by_topic(partitions).items()
    return ";".join(f"{name}:{','.join(map(str, numbers))}" for name, numbers in topics) or None


async def _state(admin: Admin, group: GroupDescription, verbose: bool) -> None:
    brokers = {b.id: f"{b.host}:{b.port}" for b in (await admin.describe_cluster()).brokers}
    coordinator = f"{brokers.get(group.coordinator, '-')}  ({group.coordinator})"
    header = ["GROUP", "COORDINATOR (ID)", "ASSIGNMENT-STRATEGY", "STATE"]
    row: list[object] = [group.group_id, coordinator, group.protocol or None, group.state]
    widths = [-15, -25, 20, 20]
    if verbose:
        header += ["GROUP-EPOCH", "TARGET-ASSIGNMENT-EPOCH"]
        row += [group.epoch, group.assignment_epoch]
        widths += [15, 25]
    say()
    table([*header, "#MEMBERS"], [[*row, len(group.members)]], [*widths, 0])
