"""Finds out which internal topics belong to an application.

The application's *manifest*, its record of what is deployed (`manifest.py`), lists them. Without a
manifest only the topics' names can tell, and names are ambiguous: `shop-eu-n-changelog` could be
the store `eu-n` of `shop`, or the store `n` of `shop-eu`. So a name alone never gets a topic
deleted.
"""

import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import Final, NamedTuple

from barnabas.admin import AdminError, ConfigResource, ConfigSource, ResourceType
from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError, is_denial
from barnabas.streams.config import streams_settings
from barnabas.streams.deployment.manifest import Manifest
from barnabas.streams.deployment.manifest_topic import ManifestTopic
from barnabas.streams.topics import MetadataAccess
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.plan import MANIFEST_SUFFIX
from barnabas.wire.errors import KafkaError

INTERNAL_NAME: Final = re.compile(
    r"(.+?)-(changelog|repartition|subscription-(registration|response)-topic)"
    r"|(KTABLE-FK-JOIN)-SUBSCRIPTION-(REGISTRATION|RESPONSE)-[0-9]+-topic"
)
_UNAMBIGUOUS: Final = re.compile(r"[^-]+|(COGROUPKSTREAM|KSTREAM|KTABLE)-.*")
"""Matches the store and step names that cannot contain part of a longer application id."""
_SET_BY_STREAMS: Final = ("cleanup.policy", "message.timestamp.type")
"""Streams, also Java's, sets these configs on every internal topic that it creates."""


class Ownership(NamedTuple):
    """The internal topics that an application certainly owns, and those that it may own.

    Topics that are known to belong to another application are in neither list.
    """

    own: list[str]
    doubtful: list[str]


async def application_topics(
    cluster: Cluster, application_id: str, existing: Collection[str], read: Collection[str] = ()
) -> tuple[Manifest, Ownership]:
    """Return an application's manifest, or an empty one, and its internal topics, for a tool.

    A topic is the application's own if the manifest records it, or if it has both a fitting name
    and the configs that Streams sets. `read` is as for `ownership`. Raises `ValueError` for an
    invalid id, and the client's errors, also if the login may not read the manifest.
    """
    admin, manifest = Admin.over(cluster), None
    settings = streams_settings({"application.id": application_id}, {})
    access = MetadataAccess(cluster, admin, settings)
    with suppress(TopologyError):
        manifest = await ManifestTopic(access).manifest()
    own, doubtful = await ownership(access, manifest, existing, read)
    manifest = manifest or Manifest()
    named = set(own) - {part.topic for part in manifest.parts if part.shape}
    resources = [ConfigResource(ResourceType.TOPIC, topic) for topic in sorted(named)]
    try:
        described = await admin.describe_configs(resources, _SET_BY_STREAMS)
    except AdminError as error:
        described = error.results
    for resource, entries in described.items():
        if {each.source for each in entries.values()} == {ConfigSource.DYNAMIC_TOPIC_CONFIG}:
            named.remove(resource.name)
    return manifest, Ownership([t for t in own if t not in named], sorted({*doubtful, *named}))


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
        if (match := INTERNAL_NAME.fullmatch(topic, len(application) + 1))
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
