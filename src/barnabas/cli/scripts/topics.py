"""The script `kafka-topics`, which creates, lists, describes, alters and deletes topics."""

import re
from collections.abc import Mapping
from typing import Final

from barnabas.cli.scripts.connecting import target, with_admin
from barnabas.cli.scripts.flags import CONNECTION, Finished, Flags
from barnabas.cli.scripts.output import hash_order, java_error, say, warn
from barnabas.client.admin.api import Admin
from barnabas.client.admin.assignments import Assignments, read_assignments
from barnabas.client.admin.configs import (
    AlterOp,
    ConfigChange,
    ConfigEntry,
    ConfigResource,
    ResourceType,
)
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.replicas import PartitionReassignment
from barnabas.client.admin.topic_pages import PartitionDescription, TopicDescription
from barnabas.client.admin.topics import NewPartitions, NewTopic
from barnabas.operations.exits import Failure
from barnabas.placement.replicas import replication_factor
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode

_ACTIONS: Final = "list describe create alter delete"
_FILTERS: Final = (
    "under-replicated-partitions unavailable-partitions under-min-isr-partitions "
    "at-min-isr-partitions"
)
_FLAGS: Final = f"""{CONNECTION} {_ACTIONS} {_FILTERS} topic=NAME topic-id=ID partitions=N
    replication-factor=N replica-assignment=ID:ID,ID:ID config=NAME=VALUE if-exists if-not-exists
    exclude-internal topics-with-overrides"""
_ONLY_WITH: Final = {
    "config": "create alter",
    "partitions": "create alter",
    "replication-factor": "create",
    "replica-assignment": "create alter",
    "if-exists": "alter delete describe",
    "if-not-exists": "create",
    "exclude-internal": "list describe",
    "topic-id": "describe",
    **dict.fromkeys([*_FILTERS.split(), "topics-with-overrides"], "describe"),
}
"""The actions with which each flag may be used."""
_COLLISION: Final = (
    "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') "
    "could collide. To avoid issues it is best to use either, but not both."
)


def main(arguments: list[str]) -> int:
    """Run the script."""
    flags = Flags("Create, list, describe, change or delete topics.", _FLAGS, arguments)
    action = flags.action(_ACTIONS, "--list, --describe, --create, --alter or --delete")
    where = target(flags)
    _check(flags, action)
    work = {
        "list": _list,
        "describe": _describe,
        "create": _create,
        "alter": _alter,
        "delete": _delete,
    }[action]
    try:
        with_admin(where, lambda admin: work(admin, flags))
    except Finished:
        raise
    except Exception as error:
        found = java_error(error)
        say(f"Error while executing topic command : {found.message}")
        warn(f"ERROR {found}")
        return 1
    return 0


def _check(flags: Flags, action: str) -> None:
    if action not in ("list", "describe"):
        flags.require("topic")
    # Before Kafka 3.0 this script could alter configs, but only with --zookeeper, so that
    # combination is still accepted.
    if action == "alter" and "config" in flags and "zookeeper" not in flags:
        flags.refuse("--alter can't change configs. Use kafka-configs --alter --add-config.")
    if action == "alter" and "config" not in flags:
        flags.require("partitions")
    for name, actions in _ONLY_WITH.items():
        if action not in actions.split():
            flags.exclude(name, action)
    if action == "create":
        flags.exclude("replica-assignment", "partitions replication-factor")
    flags.exclude("topics-with-overrides", _FILTERS)


async def _matching(admin: Admin, flags: Flags, *, needed: bool = True) -> list[str]:
    """Return the topics that --topic matches, as a regular expression in which a comma means "or".

    If `needed` is set and nothing matches, this raises `Failure` unless --if-exists was given.
    """
    names = list(await admin.list_topics(list_internal="exclude-internal" not in flags))
    text = flags.get("topic")
    if text is None:
        return names
    try:
        pattern = re.compile(text.replace(",", "|").replace(" ", "").strip("\"'"))
    except re.error:
        raise Failure(f"{text} is an invalid regex.") from None
    names = [name for name in names if pattern.fullmatch(name)]
    if needed and not names and "if-exists" not in flags:
        raise Failure(f"Topic '{text}' does not exist as expected")
    return names


async def _list(admin: Admin, flags: Flags) -> None:
    say("\n".join(await _matching(admin, flags, needed=False)))


async def _delete(admin: Admin, flags: Flags) -> None:
    await admin.delete_topics(await _matching(admin, flags))


async def _create(admin: Admin, flags: Flags) -> None:
    name = flags.get("topic") or ""
    partitions, factor = flags.number("partitions"), flags.number("replication-factor")
    assignments = dict(enumerate(_assignments(flags)))
    topic = NewTopic(name, partitions or -1, factor or -1, _configs(flags), assignments)
    if "." in name or "_" in name:
        say(_COLLISION)
    if factor is not None and not 0 < factor < 1 << 15:
        raise Failure("The replication factor must be between 1 and 32767 inclusive")
    if partitions is not None and partitions < 1:
        raise Failure("The partitions must be greater than 0")
    try:
        await admin.create_topics([topic])
    except AdminError as error:
        code = getattr(error.failures[name], "code", None)
        if code is not ErrorCode.TOPIC_ALREADY_EXISTS or "if-not-exists" not in flags:
            raise
    else:
        say(f"Created topic {name}.")


def _configs(flags: Flags) -> dict[str, str]:
    pairs = [text.partition("=") for text in flags.all("config")]
    if not all(equals for _, equals, _ in pairs):
        raise Failure(
            "requirement failed: Invalid topic config: "
            'all configs to be added must be in the format "key=val".'
        )
    return {name.strip(): value.strip() for name, _, value in pairs}


def _assignments(flags: Flags) -> list[list[int]]:
    text = flags.get("replica-assignment")
    try:
        return [[int(n) for n in part.split(":")] for part in text.split(",")] if text else []
    except ValueError:
        raise Failure(f"--replica-assignment has the form 1:2,2:3, not {text}") from None


async def _alter(admin: Admin, flags: Flags) -> None:
    total, assignments = flags.number("partitions"), _assignments(flags)
    changes = [ConfigChange(name, AlterOp.SET, value) for name, value in _configs(flags).items()]
    for name, topic in (await admin.describe_topics(await _matching(admin, flags))).items():
        if changes:
            await admin.incremental_alter_configs({_resource(name): changes})
            say(f"Updated config for topic {name}.")
        if total is not None:
            added = assignments[len(topic.partitions) :] if assignments else None
            await admin.create_partitions({name: NewPartitions(total, added)})


def _resource(topic: str) -> ConfigResource:
    return ConfigResource(ResourceType.TOPIC, topic)


async def _by_id(admin: Admin, flags: Flags, text: str) -> list[str]:
    listed = await admin.list_topics(list_internal="exclude-internal" not in flags)
    names = [name for name, topic in listed.items() if uuids.to_text(topic.id) == text]
    if not names and "if-exists" not in flags:
        raise Failure(f"TopicId '{text}' does not exist as expected")
    return names


async def _describe(admin: Admin, flags: Flags) -> None:
    topic_id = flags.get("topic-id")
    names = await (_by_id(admin, flags, topic_id) if topic_id else _matching(admin, flags))
    found = await read_assignments(admin, (await admin.describe_topics(names)).values())
    configs = await admin.describe_configs(map(_resource, names))
    for name in hash_order(names):
        _print_topic(flags, found.topics[name], configs[_resource(name)], found)


def _print_topic(
    flags: Flags, topic: TopicDescription, configs: Mapping[str, ConfigEntry], found: Assignments
) -> None:
    filters = flags.among(_FILTERS)
    changed = [f"{n}={configs[n].value}" for n in hash_order(configs) if not configs[n].is_default]
    if not filters and (changed or "topics-with-overrides" not in flags):
        first = topic.partitions[0]
        factor = replication_factor(found.replicas(topic.name, first), before_move=True)
        say(
            f"Topic: {topic.name}\tTopicId: {uuids.to_text(topic.id)}"
            f"\tPartitionCount: {len(topic.partitions)}\tReplicationFactor: {factor}"
            f"\tConfigs: {','.join(changed)}"
        )
    if "topics-with-overrides" in flags:
        return
    min_isr = int(configs["min.insync.replicas"].value or 1)
    for part in topic.partitions:
        move = found.moves.get((topic.name, part.partition))
        holds = {
            "under-replicated-partitions": found.is_under_replicated(topic.name, part),
            "unavailable-partitions": part.leader < 0,
            "under-min-isr-partitions": part.leader < 0 or len(part.isr) < min_isr,
            "at-min-isr-partitions": len(part.isr) == min_isr,
        }
        if not filters or any(holds[name] for name in filters):
            say(_partition_line(topic.name, part, move))


def _partition_line(
    topic: str, part: PartitionDescription, move: PartitionReassignment | None
) -> str:
    lists: dict[str, tuple[int, ...] | None] = {"Replicas": part.replicas, "Isr": part.isr}
    if move is not None:
        lists["Adding Replicas"] = move.adding_replicas
        lists["Removing Replicas"] = move.removing_replicas
    lists |= {"Elr": part.elr, "LastKnownElr": part.last_known_elr}
    leader = "none" if part.leader < 0 else part.leader
    return f"\tTopic: {topic}\tPartition: {part.partition}\tLeader: {leader}" + "".join(
        f"\t{title}: {'N/A' if ids is None else ','.join(map(str, ids))}"
        for title, ids in lists.items()
    )
