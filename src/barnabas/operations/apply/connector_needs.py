"""Combines the topics that a connector's plugins name with those that the file gives for it."""

import re
from collections.abc import Mapping

from barnabas.connect.runtime.used_topics import used_topics
from barnabas.operations.apply.application import Needs
from barnabas.operations.exits import Exit, Failure


def has_own_login(config: Mapping[str, str]) -> bool:
    """Whether a connector says itself as whom, or on which cluster, its clients log in."""
    own = r"\w+\.override\.(sasl\.|security\.protocol|ssl\.key|bootstrap\.servers)"
    return any(re.match(own, key) for key in config)


def connector_needs(config: Mapping[str, str], given: Needs) -> Needs:
    """Return all that a connector uses. Raises `Failure` if neither of the two tells."""
    kind, reads, writes = used_topics(config)
    for key, topics, listed in (("writes", writes, given.writes), ("reads", reads, given.reads)):
        if "*" in topics and not listed:
            hint = f'Add them to it, as in `{key}: [orders, "shop.*"]`. A final * is a prefix.'
            text = f"{given.place} {key} topics that its settings don't name."
            raise Failure(text, Exit.USAGE, hint)
    group = config.get("consumer.override.group.id", f"connect-{config['name']}")
    return given._replace(
        reads=(*given.reads, *(each for each in reads if each != "*")),
        writes=(*given.writes, *(each for each in writes if each != "*")),
        groups=(group,) if kind == "sink" else (),
        connector=kind,
    )
