"""Finds and creates the topics that the worker and its connectors need."""

from collections.abc import Iterable, Mapping, Sequence

from barnabas import Admin
from barnabas.client.admin.settings import connection_settings
from barnabas.client.compacted_topic import UnusableTopic, ensure_topic
from barnabas.connect.config import Config, suggestion
from barnabas.connect.errors import ConnectError
from barnabas.connect.patterns import compile_pattern
from barnabas.connect.runtime.calls import Caller


async def visible_topics(settings: Mapping[str, str]) -> list[str]:
    """Return the topics that a client with these `settings` is authorized to describe.

    The settings may be those of a producer, a consumer or an admin client.
    """
    async with Admin(connection_settings(settings)) as admin:
        return list(await admin.list_topics(list_internal=True))


def missing_text(missing: Iterable[str], existing: Sequence[str]) -> str:
    """Return a message that names the `missing` topics, and suggests similar existing ones."""
    return " ".join(
        f"The topic {name!r} does not exist.{suggestion(name, existing)}"
        for name in sorted(missing)
    )


def create_topic(
    settings: Mapping[str, str],
    name: str,
    partitions: int,
    factor: int | None,
    configs: Mapping[str, str],
) -> None:
    """Create a topic unless it exists. This is a blocking `ensure_topic`, for a task's thread."""

    async def work() -> None:
        async with Admin(settings) as admin:
            await ensure_topic(admin, name, partitions, factor, configs)

    try:
        with Caller() as call:
            call(work)
    except UnusableTopic as error:
        raise ConnectError(str(error)) from error.__cause__


def creation_rule(config: Config, topic: str) -> tuple[int, int, dict[str, str]] | None:
    """Return the partition count, replication factor and configs for creating `topic`.

    They are taken from the `topic.creation.*` settings. The result is None if no such setting
    applies.
    """
    rule = config.prefixed("topic.creation.default.")
    for group in config["topic.creation.groups"]:
        own = config.prefixed(f"topic.creation.{group}.")
        if _matches(own.get("include", ""), topic) and not _matches(own.get("exclude", ""), topic):
            rule = {k: rule[k] for k in ("partitions", "replication.factor") if k in rule} | own
            break
    if not rule:
        return None
    numbers = int(rule.pop("partitions", -1)), int(rule.pop("replication.factor", -1))
    return *numbers, {k: v for k, v in rule.items() if k not in ("include", "exclude")}


def _matches(patterns: str, topic: str) -> bool:
    return any(compile_pattern(each.strip()).fullmatch(topic) for each in patterns.split(","))
