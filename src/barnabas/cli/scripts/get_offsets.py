"""The script `kafka-get-offsets`."""

import re
from collections.abc import Container
from typing import Final, NamedTuple

from barnabas.cli.scripts.connecting import target, with_admin
from barnabas.cli.scripts.flags import CONNECTION, Flags
from barnabas.cli.scripts.output import error_text, say, warn
from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError, item_text
from barnabas.client.admin.offsets import OffsetSpec
from barnabas.operations.exits import Failure

_FLAGS: Final = f"""{CONNECTION} broker-list=HOST:PORT topic=REGEX partitions=N,N offsets=N
    topic-partitions=REGEX:N-M,... time=MS|latest|earliest|max-timestamp exclude-internal-topics"""
_END: Final = 2**31


class _Rule(NamedTuple):
    topics: re.Pattern[str]
    partitions: Container[int]


def main(arguments: list[str]) -> int:
    """Run the script."""
    flags = Flags("Print the offsets of partitions.", _FLAGS, arguments)
    flags.exclude("topic-partitions", "topic partitions")
    if flags.number("offsets") not in (None, 1):  # old tutorials give --offsets 1
        flags.refuse("A partition has one offset for a time, so --offsets must be 1.")
    name = (flags.get("time") or "latest").upper().replace("-", "_")
    time = OffsetSpec.__members__.get(name) or flags.number("time") or 0
    if time < min(OffsetSpec):
        flags.refuse(f"Malformed time argument {time}.")
    try:
        rules = _rules(flags)
    except (re.error, ValueError) as error:
        raise Failure(f"Error occurred: Invalid rule specification: {error}") from None
    internal = "exclude-internal-topics" not in flags
    with_admin(target(flags), lambda admin: _print(admin, rules, time, internal))
    return 0


def _rules(flags: Flags) -> list[_Rule]:
    if (text := flags.get("topic-partitions")) is None:
        topics = re.compile((flags.get("topic") or ".*").replace(",", "|").replace(" ", ""))
        listed = flags.get("partitions")
        return [_Rule(topics, {*map(int, listed.split(","))} if listed else range(_END))]
    rules = []
    for rule in text.rstrip(",").split(","):
        topic, _, span = rule.strip().partition(":")
        first, dash, last = span.partition("-")
        end = int(first) + 1 if first and not dash else int(last or _END)
        rules.append(_Rule(re.compile(topic or ".*"), range(int(first or 0), end)))
    return rules


async def _print(admin: Admin, rules: list[_Rule], time: int, internal: bool) -> None:
    listed = await admin.list_topics(list_internal=internal)
    matching = {name: [r for r in rules if r.topics.fullmatch(name)] for name in listed}
    leaders = {
        (name, each.partition): each.leader
        for name, topic in (await admin.describe_topics(filter(matching.get, listed))).items()
        for each in topic.partitions
        if any(each.partition in rule.partitions for rule in matching[name])
    }
    if not leaders:
        raise Failure(
            "Error occurred: Could not match any topic-partitions with the specified filters"
        )
    skipped = {name: "it has no leader" for name, leader in leaders.items() if leader < 0}
    try:
        found = await admin.list_offsets(dict.fromkeys(leaders.keys() - skipped, time))
    except AdminError as error:
        found = error.results
        skipped |= {name: error_text(cause) for name, cause in error.failures.items()}
    for key, reason in skipped.items():
        warn(f"Skip getting offsets for topic-partition {item_text(key)} due to error: {reason}")
    for key in sorted(found, key=item_text):
        if found[key].offset >= 0:
            say(f"{key[0]}:{key[1]}:{found[key].offset}")
