"""Finds out which internal topics belong to an application.

The application's *manifest*, its record of what is deployed (`manifest.py`), lists them. Without a
manifest only the topics' names can tell, and names are ambiguous: `shop-eu-n-changelog` could be
the store `eu-n` of `shop`, or the store `n` of `shop-eu`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from barnabas.client.errors import ClientError, is_denial
from barnabas.streams.deployment.manifest import Manifest
from barnabas.streams.deployment.manifest_topic import ManifestTopic
from barnabas.streams.topics import MetadataAccess
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.plan import MANIFEST_SUFFIX
from barnabas.wire.errors import KafkaError

_INTERNAL: Final = re.compile(
    r"(.+?)-(changelog|repartition|subscription-(registration|response)-topic)"
    r"|(KTABLE-FK-JOIN)-SUBSCRIPTION-(REGISTRATION|RESPONSE)-[0-9]+-topic"
)
_UNAMBIGUOUS: Final = re.compile(r"[^-]+|(COGROUPKSTREAM|KSTREAM|KTABLE)-.*")
"""Matches the store and step names that cannot contain part of a longer application id."""


class Ownership(NamedTuple):
    """The internal topics that an application certainly owns, and those that it may own.

    Topics that are known to belong to another application are in neither list.
    """

    own: list[str]
    doubtful: list[str]


async def readable_manifest(access: MetadataAccess, application_id: str) -> Manifest | None:
    """Return an application's manifest, or None if it is missing, invalid or not permitted."""
    try:
        return await ManifestTopic(access, application_id).manifest()
    except (TopologyError, ClientError, KafkaError) as error:
        if isinstance(error, TopologyError) or is_denial(error):
            return None
        raise


async def ownership(
    access: MetadataAccess,
    manifest: Manifest | None,
    existing: Iterable[str],
    read: Collection[str],
) -> Ownership:
    """Decide which of the `existing` topics are internal topics of this application.

    The argument `read` has the topics in which the application's group has committed offsets.
    """
    application, topics = access.settings.streams.application_id, sorted(existing)
    # The manifest has a *part* for each store and repartition topic, with its storage format in
    # `shape`. An empty `shape` marks a topic that the topology did not use when the first manifest
    # was written, and that was listed only because its name fitted. Such a topic may belong to
    # another application.
    listed = {part.topic: bool(part.shape) for part in manifest.parts} if manifest else None
    found = Ownership([topic for topic in topics if listed and listed.get(topic)], [])
    names = {
        topic: match[1] or match[4]
        for topic in topics
        if topic.startswith(f"{application}-") and (listed is None or listed.get(topic) is False)
        if (match := _INTERNAL.fullmatch(topic, len(application) + 1))
    }
    if not names:
        return found
    others = {t.removesuffix(MANIFEST_SUFFIX) for t in topics if t.endswith(MANIFEST_SUFFIX)}
    others |= set(await access.admin.list_groups())
    claims: dict[str, bool] = {}
    for other in sorted(others - {application}):
        if shared := [topic for topic in names if topic.startswith(f"{other}-")]:
            for topic, certain in (await _claims(access, other, shared)).items():
                claims[topic] = certain or claims.get(topic, False)
    for topic, name in names.items():
        if not claims.get(topic):
            certain = topic not in claims and bool(_UNAMBIGUOUS.fullmatch(name))
            (found.own if certain or topic in read else found.doubtful).append(topic)
    return found


async def _claims(access: MetadataAccess, other: str, topics: list[str]) -> dict[str, bool]:
    """Return those of `topics` that the application `other` may own.

    Each topic maps to True if it counts as belonging to `other`, and to False if that is uncertain.
    """
    if len(other) > len(access.settings.streams.application_id):
        return dict.fromkeys(topics, True)
    if manifest := await readable_manifest(access, other):
        return {part.topic: True for part in manifest.parts if part.shape and part.topic in topics}
    return dict.fromkeys(topics, False)
