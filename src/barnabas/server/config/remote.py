"""Validates the tiered storage configs of a node and of a topic."""

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final, cast

from barnabas.server.config import own
from barnabas.server.config.values import Value

if TYPE_CHECKING:
    from barnabas.server.config.broker import BrokerConfig

ENABLE: Final = "remote.log.storage.system.enable"
URL: Final = own.REMOTE_URL
PLUGIN: Final = "remote.log.storage.manager.class.name"
#: The value of a `local.retention.*` config that means "the same as the total retention".
SAME_AS_TOTAL: Final = -2


def options(config: BrokerConfig) -> dict[str, str]:
    """Parse `barnabas.remote.options` into a dict. An entry without `=` gets an empty value."""
    entries = str(config.value(own.REMOTE_OPTIONS) or "").split(",")
    pairs = (entry.partition("=") for entry in entries if entry.strip())
    return {name.strip(): value.strip() for name, _, value in pairs}


def node_problems(config: BrokerConfig) -> Iterator[str]:
    """Yield an error for each tiered storage config that prevents the node from starting."""
    url = config.get_str(URL)
    if not config.get_bool(ENABLE):
        if url:
            yield f"{URL} needs {ENABLE}=true."
        return
    if config.value(PLUGIN):
        yield f"{PLUGIN}: Java classes cannot be loaded here; remove it and set {URL}."
    if "broker" in config.process_roles and "://" not in url:
        yield f"{ENABLE}=true: tiered storage needs {URL}, such as s3://bucket/prefix or file:///path."
    if not all(options(config).values()):
        yield f"{own.REMOTE_OPTIONS} must be name=value pairs, separated by commas."


def topic_problems(config: BrokerConfig, value: Callable[[str], Value]) -> Iterator[str]:
    """Yield each reason why a topic cannot have `remote.storage.enable=true`.

    `value` returns the topic's effective value for a config name.
    """
    if not config.get_bool(ENABLE):
        yield f"remote.storage.enable=true: tiered storage is off. Set {ENABLE} and {URL} on all nodes."
    if "compact" in (each.lower() for each in cast("tuple[str, ...]", value("cleanup.policy"))):
        yield "remote.storage.enable=true: a compacted topic cannot be tiered."
    for name in ("retention.bytes", "retention.ms"):
        total, local = cast(int, value(name)), cast(int, value(f"local.{name}"))
        if local == SAME_AS_TOTAL:
            continue
        if total >= 0 and not 0 <= local <= total:
            yield f"local.{name}={local} must be at most {name}={total}, or -2."
        if value("remote.log.copy.disable") and local != total:
            yield f"With remote.log.copy.disable=true, local.{name} must be -2 or equal {name}."
