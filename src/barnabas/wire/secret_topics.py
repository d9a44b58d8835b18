"""Recognises the topics in which services keep passwords and signing secrets.

These are the gateway's webhooks, and Connect's configs. The latter topic may have any name, so it
is known by being compacted, with one partition, and by its records. Java's worker writes the same.
"""

import re
from typing import Final

WEBHOOKS: Final = "_webhooks"
_OTHER_KEYS: Final = (
    *(b"target-state-", b"commit-", b"tasks-fencing-"),
    *(b"restart-connector-", b"logger-cluster-"),
)
_CONFIG_KEYS: Final = (b"connector-", b"task-")
_CONFIG: Final = re.compile(rb'\{\s*"properties".*"(?:connector|task)\.class"', re.DOTALL)


def is_webhooks(topic: str) -> bool:
    """Whether a topic has the webhooks of this cluster, or is a mirror's copy of another's."""
    return topic.rpartition(".")[2] == WEBHOOKS


def is_connect_secret(key: bytes | None, value: bytes | None) -> bool:
    """Whether a record has a connector's or a task's config, or the workers' signing key."""
    if key is None or value is None:
        return False
    if key == b"session-key":
        return b'"creation-timestamp"' in value
    return key.startswith(_CONFIG_KEYS) and _CONFIG.match(value) is not None


def may_precede_secret(key: bytes | None, value: bytes | None) -> bool:
    """Whether a record that is no secret could be from Connect's config topic."""
    keys = _CONFIG_KEYS + _OTHER_KEYS if value is None else _OTHER_KEYS
    return key is not None and key.startswith(keys)
