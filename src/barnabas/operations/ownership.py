"""Says whose a topic, config or ACL is, so that pruning takes nothing away from a service.

The answer comes from what the services have recorded in the cluster, so it holds for any topic name
and while they are stopped:

| service      | record                                                                     |
|--------------|----------------------------------------------------------------------------|
| Streams      | the manifest, which lists the application's internal topics                |
| Connect      | the records of its three topics, which also name each connector's topics   |
| MirrorMaker  | its offsets, which name the copies that it has written                     |
| a queue      | the config that lets a topic take dead letters                             |
| the registry | the records of its topic                                                   |
| a restore    | a pause in the lineage topic, which keeps retention and tiering turned off |

Where a record is missing or can't be read, a guess may keep something. No guess deletes anything.
"""

import re
from collections import Counter
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, TypeAlias

import msgspec

from barnabas.backup.manifest import NO_RETENTION, SCHEMAS
from barnabas.backup.pauses import TIERED, TIERING, Pause, read_pauses
from barnabas.backup.topic_service import LINEAGE_ACL, binding_of
from barnabas.client.admin.acls import AclBinding
from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import ConfigEntry, ConfigResource, ResourceType
from barnabas.client.admin.data_loss import partial_results
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.offsets import OffsetSpec
from barnabas.client.cluster import Cluster
from barnabas.client.consumer.config import ConsumerConfig
from barnabas.client.errors import ClientError, is_denial
from barnabas.records.errors import CorruptRecord
from barnabas.records.record import Record
from barnabas.wire.errors import KafkaError
from barnabas.wire.lineage import LINEAGE_TOPIC, OWNERS_TOPIC, SCHEMA_IDS_TOPIC
from barnabas.wire.secret_topics import WEBHOOKS, is_webhooks
from barnabas.wire.share_tags import RETRY_PREFIX

Configs: TypeAlias = Mapping[ConfigResource, Mapping[str, ConfigEntry]]
"""The configs that are set on each resource itself."""
_Records: TypeAlias = list[tuple[bytes, bytes]]

MANIFEST: Final = "-streams-manifest"
ALL_BROKERS: Final = ConfigResource(ResourceType.BROKER, "")
_OF_BROKERS: Final = (
    *("__consumer_offsets", "__transaction_state", "__share_group_state"),
    *("__remote_log_metadata", LINEAGE_TOPIC, SCHEMA_IDS_TOPIC, OWNERS_TOPIC),
)
INTERNAL_TOPIC: Final = re.compile("|".join((*_OF_BROKERS, "__barnabas_.*")))
INTERNAL_NAMES: Final = (
    *(*_OF_BROKERS, WEBHOOKS, SCHEMAS),
    *("connect-configs", "connect-offsets", "connect-status"),
)
"""The usual names of internal topics, which may not exist yet. `internal_topics` finds the others."""
_OF_MIRRORS: Final = re.compile(r"mm2-.*\.internal|.*\.checkpoints\.internal")
_CONNECT_NAME: Final = re.compile(r".*connect.*[-_.](configs?|offsets?|status(es)?)")
_OTHER_NAME: Final = re.compile(rf"_.*|.*\.internal|heartbeats|{re.escape(RETRY_PREFIX)}.*")
_MIRRORED: Final = re.compile(r'\["__barnabas\.written\.(.*?)",.*"topic":"(.*?)"')
_CONFIGS: Final = "it has Connect's configs"
_STATUSES: Final = "it has Connect's statuses"
_OFFSETS: Final = "it has Connect's offsets"
_FORMS: Final = {
    _CONFIGS: re.compile(rb'session-key\0|(connector|task)-[^\0]*\0\{[^\0]*"properties"'),
    _STATUSES: re.compile(rb"status-(connector|task|topic)-"),
    _OFFSETS: re.compile(rb'(\{"schema":null,"payload":)?\["[^\0]*",(\{|null)'),
    "it has the registry's schemas": re.compile(rb'\{[^\0]*"keytype"'),
}
"""Each pattern matches a record's key, a zero byte and its value. Java's services write the same."""
_SAMPLE: Final = 1000
_TOPIC_SETTING: Final = re.compile(
    r".*\.(storage\.topic|kafka\.topic|deadletterqueue\.topic\.name)"
)
_UNREADABLE: Final = (AdminError, KafkaError, ClientError, CorruptRecord)


class _Connector(msgspec.Struct):
    properties: dict[str, str | None]


class _SessionKey(msgspec.Struct):
    topics: list[str] = msgspec.field(name="barnabas.topics")


@dataclass
class Owners:
    """What the services own. Each reason completes the sentence "It is kept, because ..."."""

    state_topics: dict[str, str] = field(default_factory=dict)
    """The topics in which a service keeps its state. Their configs are the service's too."""
    used_topics: dict[str, str] = field(default_factory=dict)
    """The topics that a service needs, but whose configs are the operator's."""
    internal: set[str] = field(default_factory=set)
    """The topics of Connect and the registry. Unlike `state_topics`, it has no mere guesses."""
    pauses: dict[str, Pause | None] = field(default_factory=dict)
    """The restored topics that wait for `backup finish`. None if the record can't be read."""

    def of_topic(self, name: str) -> str | None:
        """Return why the topic must be kept, or None if it is the operator's."""
        paused = "its restore may not be finished" if name in self.pauses else None
        return self.state_topics.get(name) or self.used_topics.get(name) or paused

    def has_config(self, resource: ConfigResource, name: str) -> bool:
        """Whether a service or the controller may have set this config, and depends on it."""
        owned = resource.name in self.state_topics or resource.name in self.pauses
        if resource.kind is ResourceType.TOPIC and owned:
            return True
        return is_throttle(name) or (resource, name) == (ALL_BROKERS, "min.insync.replicas")

    def is_paused(self, resource: ConfigResource, name: str, configs: Configs) -> bool:
        """Whether a restore keeps this config turned off, and the operator has not set it since."""
        if resource.kind is not ResourceType.TOPIC or resource.name not in self.pauses:
            return False
        values = {key: entry.value for key, entry in configs[resource].items()}
        if name in NO_RETENTION:
            return values.get(name) == "-1"
        return name.startswith(TIERING) and values.get(TIERED) != "true"


def kept_acl(acl: AclBinding, service_users: Collection[str]) -> str | None:
    """Return a note that says why the ACL is kept, or None if it is the operator's."""
    if acl == binding_of(LINEAGE_ACL):
        return f"This ACL is kept, because sinks and registries need it after a restore: {acl}."
    return next((service_note(u) for u in service_users if acl.principal == f"User:{u}"), None)


def service_note(name: str) -> str:
    """Say why a service's user is kept."""
    return (
        f"The user {name} and its ACLs are kept, because barnabas.service.users names it. "
        "`barnabas acls remove` removes an ACL."
    )


def is_throttle(name: str) -> bool:
    """Whether this is a config that a reassignment sets for its duration."""
    return ".replication.throttled." in name


async def read_owners(cluster: Cluster, configs: Configs, *, services: bool) -> Owners:
    """Read who owns the topics in `configs`. Raises the client's errors.

    Without `services`, only the records of restores are read. With it, `configs` must have all
    topics, and the first records of each compacted one are read.
    """
    owners = Owners()
    topics = {r.name: has for r, has in configs.items() if r.kind is ResourceType.TOPIC}
    off = {
        name: [key in has and has[key].value == "-1" for key in NO_RETENTION]
        for name, has in topics.items()
    }
    try:
        if any(map(any, off.values())):
            owners.pauses.update(await read_pauses(Admin.over(cluster)))
    except KafkaError as error:
        if not is_denial(error):
            raise
        # A restore sets these three configs on each topic.
        owners.pauses = {n: None for n in topics if all(off[n]) and "cleanup.policy" in topics[n]}
    if services and topics:
        await _add_streams(owners, cluster, topics)
        await _add_connect_and_registry(owners, cluster, topics)
        for name, has in topics.items():
            if (entry := has.get("errors.deadletterqueue.group.enable")) and entry.value == "true":
                owners.state_topics[name] = "it takes a queue's dead letters"
    return owners


async def internal_topics(cluster: Cluster, prefixes: tuple[str, ...]) -> dict[str, bool]:
    """Return each topic of the cluster, and whether it is internal. Raises the client's errors.

    A name like those of Streams counts only under the id of a manifest or a group. The result is
    exact only for the topics under `prefixes`, because reading all others would take long.
    """
    admin, owners = Admin.over(cluster), Owners()
    topics = await admin.list_topics(list_internal=True)
    ids = {each.removesuffix(MANIFEST) for each in topics if each.endswith(MANIFEST)}
    found = {each + MANIFEST for each in ids}
    ids.update(await admin.list_groups())
    for name in filter(is_of_streams, topics):
        cuts = [at for at, letter in enumerate(name) if letter == "-" and name[:at] in ids]
        if any(is_of_streams(name[at + 1 :]) for at in cuts):
            found.add(name)
    reached = {name for name in topics if name.startswith(prefixes)}
    for names in (reached, topics.keys() - reached):
        others = [ConfigResource(ResourceType.TOPIC, name) for name in names - found]
        allowed = await partial_results(admin.describe_configs(others, ["cleanup.policy"]))
        if not await _add_connect_and_registry(owners, cluster, [each.name for each in allowed]):
            break
    found |= {t for t in topics if is_webhooks(t) or t.startswith(RETRY_PREFIX)}
    found |= {t for t in topics if INTERNAL_TOPIC.fullmatch(t) or _OF_MIRRORS.fullmatch(t)}
    return dict.fromkeys(topics, False) | dict.fromkeys(found | owners.internal, True)


def is_of_streams(topic: str) -> bool:
    """Whether a topic is named like one that Streams creates for itself."""
    kinds = "changelog|repartition|subscription-(registration|response)(-[0-9]+)?-topic"
    return topic.endswith(MANIFEST) or bool(re.search(f"(?i)-({kinds})$", topic))


async def _add_streams(owners: Owners, cluster: Cluster, topics: Collection[str]) -> None:
    # Streams is imported late, because a node that applies a file at its start does not need it.
    from barnabas.streams.deployment.ownership import INTERNAL_NAME, application_topics

    for name in topics:
        if re.fullmatch(f".*(?:{INTERNAL_NAME.pattern}|{MANIFEST})", name):
            owners.state_topics.setdefault(name, "it is named like a topic of Streams")
        if (application := name.removesuffix(MANIFEST)) != name:
            with suppress(ValueError, *_UNREADABLE):
                _, found = await application_topics(cluster, application, topics)
                reason = f"the Streams application {application} owns it"
                owners.state_topics |= dict.fromkeys([name, *found.own], reason)


async def _add_connect_and_registry(
    owners: Owners, cluster: Cluster, topics: Collection[str]
) -> bool:
    """Return whether a topic is empty or unreadable, so that only another can say whose it is."""
    admin, state = Admin.over(cluster), owners.state_topics
    others = (t for t in topics if not (t in state or INTERNAL_TOPIC.fullmatch(t)))
    resources = [ConfigResource(ResourceType.TOPIC, name) for name in others]
    policies = await admin.describe_configs(resources, ["cleanup.policy"])
    # Connect and the registry refuse a topic that is not compacted.
    compacted = [r.name for r, e in policies.items() if "compact" in str(e["cleanup.policy"].value)]
    sizes = {n: len(t.partitions) for n, t in (await admin.describe_topics(compacted)).items()}
    connect: _Records = []
    empty, unread = [], {}
    for name, size in sorted(sizes.items()):
        try:
            sample = await read_records(cluster, name, size, _SAMPLE)
            texts = [key + b"\0" + value for key, value in sample]
            if kinds := [why for why, form in _FORMS.items() if any(map(form.match, texts))]:
                state[name] = kinds[0]
                owners.internal.add(name)
            if state.get(name) in (_CONFIGS, _STATUSES) or (sample and "mm2-offsets." in name):
                connect += dict(await read_records(cluster, name, size)).items()
            elif not sample:
                empty.append(name)
        except _UNREADABLE as error:
            why = "you lack Read on it" if is_denial(error) else str(error).rstrip(".")
            state[name] = unread[name] = f"{name} may have a service's records, and {why}"
    owners.internal.update(filter(_CONNECT_NAME.fullmatch, (*empty, *unread)))
    for value in (value for key, value in connect if key == b"session-key"):
        with suppress(msgspec.DecodeError):
            owners.internal.update(msgspec.json.decode(value, type=_SessionKey).topics)
    used = owners.used_topics = _connectors_topics(connect)
    # A worker's status and offsets topics can't be recognised while they are empty. So if fewer
    # than two are found for each config topic, any empty compacted topic may be one of them.
    counts = Counter(why for name, why in state.items() if name not in used)
    found = counts[_STATUSES] + counts[_OFFSETS] + len([*filter(_CONNECT_NAME.fullmatch, empty)])
    for name in empty:
        if name in used or found < 2 * counts[_CONFIGS]:
            state[name] = used.get(name, "it is empty and compacted, and may be Connect's")
    # An unreadable topic may be Connect's config topic (which has one partition) or its status
    # topic. Those can name any other topic, so all topics then count as used.
    if blind := [why for name, why in unread.items() if connect or sizes[name] == 1]:
        owners.used_topics = dict.fromkeys(topics, blind[0]) | used
    for name in topics:
        if _CONNECT_NAME.fullmatch(name) or _OTHER_NAME.fullmatch(name):
            state.setdefault(name, "it is named like a service's topic")
    return bool(empty or unread)


def _connectors_topics(records: _Records) -> dict[str, str]:
    """Return the topics that sources have written, and those for connectors' own state."""
    used: dict[str, str] = {}
    sources = set()
    decoded = [(key.decode(errors="replace"), value) for key, value in records if value]
    for key, value in decoded:
        if (name := key.removeprefix("connector-")) != key:
            config: dict[str, str | None] = {}
            with suppress(msgspec.DecodeError, ValueError):
                config = msgspec.json.decode(value, type=_Connector).properties
            used |= {
                v.strip(): name for k, v in config.items() if v and _TOPIC_SETTING.fullmatch(k)
            }
            # Without `topics` it can't be a sink. Some sources have that setting too, so also go by
            # the class name.
            is_source = re.search("Source|Mirror", config.get("connector.class") or "")
            if is_source or not (config.get("topics") or config.get("topics.regex")):
                sources.add(name)
        elif match := _MIRRORED.match(key):
            used[match[2]] = match[1]
    for key, _ in decoded:
        if (match := re.match("status-topic-(.*?):connector-(.*)", key)) and match[2] in sources:
            used[match[1]] = match[2]
    return {topic: f"the connector {name} uses it" for topic, name in used.items()}


async def read_records(cluster: Cluster, topic: str, size: int, limit: int = 0) -> _Records:
    """Read committed keys and values, in order. With a `limit`, stop after about that many."""
    from barnabas.streams.scan import scan

    admin, names = Admin.over(cluster), [(topic, number) for number in range(size)]
    starts, ends = [
        await admin.list_offsets(dict.fromkeys(names, spec), read_committed=True)
        for spec in (OffsetSpec.EARLIEST, OffsetSpec.LATEST)
    ]
    values: _Records = []

    def take(_name: object, records: list[Record]) -> bool:
        values.extend((each.key or b"", each.value or b"") for each in records)
        return 0 < limit <= len(values)

    config = ConsumerConfig(max_poll_interval_ms=cluster.config.api_timeout_ms)
    await scan(cluster, config, {n: range(starts[n].offset, ends[n].offset) for n in names}, take)
    return values
