"""Finds and creates the topics that the worker and its connectors need."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.settings import connection_settings
from barnabas.client.admin.topics import NewTopic
from barnabas.client.errors import is_denial
from barnabas.connect.config import Config, suggestion
from barnabas.connect.errors import ConnectError
from barnabas.connect.patterns import compile_pattern
from barnabas.connect.runtime.calls import Caller
from barnabas.wire.errors import ErrorCode, KafkaError


async def visible_topics(settings: Mapping[str, str]) -> list[str]:
    """The topics that a client with these settings, of any role, may describe."""
    async with Admin(connection_settings(settings)) as admin:
        return list(await admin.list_topics(list_internal=True))


def missing_text(missing: Iterable[str], existing: Sequence[str]) -> str:
    """Says that these topics do not exist, with the nearest names."""
    return " ".join(
        f"The topic {name!r} does not exist.{suggestion(name, existing)}"
        for name in sorted(missing)
    )


async def ensure_topic(
    admin: Admin, name: str, partitions: int, factor: int | None, configs: Mapping[str, str]
) -> bool:
    """Create a topic unless it exists, and say whether it is new. Raises `ConnectError`.

    Without a `factor` it has as many replicas as there are brokers, up to three.
    """
    if factor is None:
        factor = min(3, len((await admin.describe_cluster()).brokers))
    try:
        await admin.create_topics([NewTopic(name, partitions, factor, configs)])
    except AdminError as error:
        cause = error.failures[name]
        if isinstance(cause, KafkaError) and cause.code == ErrorCode.TOPIC_ALREADY_EXISTS:
            return False
        if is_denial(cause):
            if not await _is_missing(admin, name):
                return False
            text = f"the topic {name} does not exist, and the user needs Create on it"
            raise ConnectError(text) from cause
        if name in await admin.list_topics():  # some brokers check the factor first
            return False
        raise ConnectError(f"the topic {name} can't be created: {cause}") from cause
    return True


async def _is_missing(admin: Admin, name: str) -> bool:
    """False if the admin may not know: the client that uses the topic may be another user."""
    try:
        await admin.describe_topics([name])
    except AdminError as error:
        return getattr(error.failures[name], "code", None) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    return False


def create_topic(
    settings: Mapping[str, str],
    name: str,
    partitions: int,
    factor: int | None,
    configs: Mapping[str, str],
) -> None:
    """`ensure_topic` for a task's thread."""

    async def work() -> None:
        async with Admin(settings) as admin:
            await ensure_topic(admin, name, partitions, factor, configs)

    with Caller() as call:
        call(work)


def creation_rule(config: Config, topic: str) -> tuple[int, int, dict[str, str]] | None:
    """Partitions, replication factor and configs by `topic.creation.*`; None without any."""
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
