"""The actions `--reset-offsets` and `--delete-offsets` of `kafka-consumer-groups`."""

import csv
import io
from datetime import UTC, datetime
from typing import Final

from barnabas.cli.admin.resets import parse_scope
from barnabas.cli.scripts.flags import Flags
from barnabas.cli.scripts.output import java_error, say, table, warn
from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.positions import Anchor, Start
from barnabas.host.clock import wall_ms
from barnabas.operations.exits import Failure
from barnabas.operations.properties_file import read_text
from barnabas.operations.resets import Reset, ResetPlan, Scope, partitions_of, plan_reset, run_reset
from barnabas.properties import reset_duration_ms
from barnabas.wire.errors import ErrorCode
from barnabas.wire.partitions import TopicPartition

SCENARIOS: Final = (
    "to-earliest to-latest to-current to-offset shift-by to-datetime by-duration from-file"
)


def _scopes(flags: Flags) -> list[Scope]:
    """Parse the --topic flags, each `NAME` or `NAME:0,1`."""
    found = []
    for text in flags.all("topic"):
        try:
            found.append(parse_scope(text))
        except Failure:
            flags.refuse(f"Invalid topic arg '{text}', expected topic name and partitions")
    return found


async def reset(admin: Admin, flags: Flags, groups: list[str]) -> None:
    """Print the new offsets of the groups, and commit them with --execute."""
    rows: list[tuple[str, str, int, int]] = []
    for group in groups:
        state = await _state(admin, group)
        if state not in ("Empty", "Dead"):
            say(
                f"\nError: Assignments can only be reset if the group '{group}' is inactive, "
                f"but the current state is {state}."
            )
            continue
        plan = await _planned(admin, flags, group)
        if "execute" in flags:
            await run_reset(admin, plan)
        rows += [(group, *partition, offset) for partition, offset in sorted(plan.offsets.items())]
    if "export" in flags:
        text = io.StringIO()
        alone = len(flags.all("group")) == 1
        csv.writer(text, lineterminator="\n").writerows(row[1:] if alone else row for row in rows)
        say(text.getvalue())
    else:
        say()
        if groups:
            table(("GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"), rows, (-15, -15, 10, 0))


async def _state(admin: Admin, group: str) -> str:
    try:
        return (await admin.describe_consumer_groups([group]))[group].state
    except AdminError as error:
        if getattr(error.failures[group], "code", None) is ErrorCode.GROUP_ID_NOT_FOUND:
            return "Dead"
        raise


def _scenario(flags: Flags, group: str) -> Reset:
    if "from-file" in flags:
        return Reset(offsets=_from_file(flags, group))
    if flags.among("to-earliest to-latest"):
        return Reset(Start(Anchor.BEGINNING if "to-earliest" in flags else Anchor.END))
    if flags.among("to-datetime by-duration"):
        return Reset(Start(Anchor.TIME, _time_ms(flags)))
    if "to-offset" in flags:
        return Reset(Start(Anchor.OFFSET, flags.number("to-offset") or 0))
    return Reset(shift=flags.number("shift-by"))


async def _planned(admin: Admin, flags: Flags, group: str) -> ResetPlan:
    """Plan the reset on the command line, and print Java's warnings about it."""
    where = _scenario(flags, group)
    scopes = None if flags.among("from-file all-topics") else _scopes(flags)
    plan = await plan_reset(
        admin, group, where, scopes, share=False, skip_offline=True, as_java=True
    )
    if plan.offline:
        names = ",".join(f"{topic}-{number}" for topic, number in plan.offline)
        raise Failure(f'The partitions "{names}" do not exist or have no leader')
    for topic, number, committed, offset in plan.changes:
        wanted = plan.wanted[topic, number]
        if where.shift is not None and committed is None:
            flags.refuse(
                f"Cannot shift offset for partition {topic}-{number} "
                "since there is no current committed offset"
            )
        if wanted != offset and flags.among("to-datetime by-duration"):
            say(
                f"\nWarn: Partition {number} from topic {topic} is empty. "
                "Falling back to latest known offset."
            )
        elif wanted != offset:
            beyond = "higher than latest" if wanted > offset else "lower than earliest"
            warn(
                f"WARN New offset ({wanted}) is {beyond} offset for topic partition "
                f"{topic}-{number}. Value will be set to {offset}."
            )
    return plan


def _time_ms(flags: Flags) -> int:
    if (duration := flags.get("by-duration")) is not None:
        back_ms = reset_duration_ms(f"by_duration:{duration}")
        if back_ms is None:
            raise Failure(f"--by-duration has the form PnDTnHnMnS, not {duration}")
        return max(wall_ms() - back_ms, 0)
    text = flags.get("to-datetime") or ""
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise Failure(f"--to-datetime has the form YYYY-MM-DDTHH:mm:ss.sss, not {text}") from None
    return max(round(moment.replace(tzinfo=moment.tzinfo or UTC).timestamp() * 1000), 0)


def _from_file(flags: Flags, group: str) -> dict[TopicPartition, int]:
    """Read a group's offsets from a file that --export wrote.

    If --group is given exactly once, the rows may omit the group, as --export then does.
    """
    path, alone = flags.get("from-file") or "", len(flags.all("group")) == 1
    found = {}
    try:
        for row in filter(None, csv.reader(read_text(path).splitlines())):
            name, topic, number, offset = [group, *row] if alone and len(row) == 3 else row
            if name == group:
                found[topic, int(number)] = int(offset)
    except ValueError, csv.Error:
        raise Failure(f"{path} needs lines of the form GROUP,TOPIC,PARTITION,OFFSET") from None
    if not found:
        say(f"\nError: No reset plan for group {group} found")
    return found


async def delete(admin: Admin, flags: Flags) -> None:
    """Delete the group's offsets of --topic, and print the result for each partition."""
    group, partitions = flags.get("group") or "", await partitions_of(admin, _scopes(flags))
    failures = {}
    try:
        await admin.delete_consumer_group_offsets(group, partitions)
        say(f"Request succeeded for deleting offsets from group {group}.")
    except AdminError as error:
        failures = {each: java_error(cause) for each, cause in error.failures.items()}
        say(f"\nError: {java_error(error).message}")
    rows = [
        (*each, f"Error: {failures[each]}" if each in failures else "Successful")
        for each in partitions
    ]
    say()
    table(("TOPIC", "PARTITION", "STATUS"), rows, (-15, 10, 15))
