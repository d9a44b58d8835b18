"""Reads from a connector's settings which topics it uses. Where they don't tell, it asks."""

import re
from collections.abc import Mapping

from barnabas.connect import connectors, transforms
from barnabas.operations.apply.application import Needs
from barnabas.operations.exits import Exit, Failure


def has_own_login(config: Mapping[str, str]) -> bool:
    """Whether a connector says itself as whom, or on which cluster, its clients log in."""
    own = r"\w+\.override\.(sasl\.|security\.protocol|ssl\.key|bootstrap\.servers)"
    return any(re.match(own, key) for key in config)


def connector_needs(config: Mapping[str, str], given: Needs) -> Needs:
    """Add what the settings show to the topics that the file gives. Raises `Failure`."""
    kind = config["connector.class"].strip()
    plugin = next((each for each in connectors.BUILT_IN if kind in each.names), None)
    is_sink = plugin.kind == "sink" if plugin else "topics" in config or "topics.regex" in config
    if is_sink:
        topics = [each.strip() for each in config.get("topics", "").split(",") if each.strip()]
    else:
        topics = _written(config, plugin.attribute) if plugin and not _may_route(config) else []
    # A name may also come from a secret of the worker, as ${provider:key}.
    if not topics or "${" in "".join(topics):
        topics, key = [], "reads" if is_sink else "writes"
        if not getattr(given, key):
            hint = f'Add them to it, as in `{key}: [orders, "shop.*"]`. A final * is a prefix.'
            text = f"{given.place} {key} topics that its settings don't name."
            raise Failure(text, Exit.USAGE, hint)
    letters = config.get("errors.deadletterqueue.topic.name", "").split()
    if is_sink:
        group = config.get("consumer.override.group.id", f"connect-{config['name']}")
        needs = given._replace(reads=(*given.reads, *topics), groups=(group,), connector="sink")
        return needs._replace(writes=(*given.writes, *letters))
    offsets = config.get("offsets.storage.topic", "").split()
    writes = (*given.writes, *topics, *letters, *offsets)
    return given._replace(reads=(*given.reads, *offsets), writes=writes, connector="source")


def _may_route(config: Mapping[str, str]) -> bool:
    """Whether one of a source's transforms may send records to another topic."""
    keeping = {n for each in transforms.BUILT_IN if "Router" not in each.name for n in each.names}
    steps = re.findall(r"[^,\s]+", config.get("transforms", ""))
    return any(config.get(f"transforms.{each}.type", "").strip() not in keeping for each in steps)


def _written(config: Mapping[str, str], source: str) -> list[str]:
    """The topics and prefixes to which a built-in source writes, or none if they are unknown."""
    prefix = config.get("topic.prefix", "").strip()
    if source == "SqlSource":
        return [prefix if config.get("query") else f"{prefix}*"] if prefix else []
    if source in ("PostgresSource", "MySqlSource", "MariaDbSource"):
        dot = config.get("topic.delimiter", ".")
        topics = [f"{prefix}{dot}*"]
        if source != "PostgresSource" and config.get("include.schema.changes") != "false":
            topics.append(prefix)
        if config.get("heartbeat.interval.ms", "0") != "0":
            start = config.get("topic.heartbeat.prefix", config.get("heartbeat.topics.prefix"))
            beats = f"{start or '__debezium-heartbeat'}{dot}{prefix}"
            topics.append(config.get("topic.heartbeat.name") or beats)
        return topics if prefix else []
    topic = re.sub(r"\$\{(file|stream|namespace)\}.*", "*", config.get("topic", "").strip())
    return [topic] if topic not in ("", "*") else []
