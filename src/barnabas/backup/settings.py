"""Reads what a backup holds apart from records: configs, groups' progress, ACLs and quotas."""

import math
import sys
from collections.abc import Awaitable, Collection, Iterable, Mapping
from contextlib import suppress
from typing import Final, NamedTuple, TypeVar

from barnabas.admin import AdminError, ConfigEntry, ConfigResource, ConfigSource, ResourceType
from barnabas.backup.cut import OffsetKey, Position
from barnabas.backup.manifest import NO_RETENTION, Acl, Configs, Quota, Security, ShareProgress
from barnabas.backup.pauses import Pause, read_pauses
from barnabas.backup.share_progress import with_ranges
from barnabas.backup.source import ClusterChanged, PartitionReader, Unreadable
from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError, is_denial
from barnabas.client.lineage import read_lineage
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.lineage import LINEAGE_TOPIC, Lineage

T = TypeVar("T")

_INHERITED: Final = frozenset(
    {
        "cleanup.policy",
        "delete.retention.ms",
        "max.message.bytes",
        "message.timestamp.type",
        "min.compaction.lag.ms",
        *NO_RETENTION,
    }
)
"""The configs that a backup records even when the topic inherits them from the brokers.

With another cluster's defaults for them, a restored topic could lose records.
"""
HIDDEN: Final = "This user's rights are limited. Topics and groups that it may not Describe are not in the backup."
_NEVER_TAKEN: Final = "The nodes' server.properties, feature levels, transactional ids and delegation tokens are never backed up."
_OWN_SOURCES: Final = {
    ResourceType.BROKER: ConfigSource.DYNAMIC_BROKER_CONFIG,
    ResourceType.GROUP: ConfigSource.DYNAMIC_GROUP_CONFIG,
    ResourceType.CLIENT_METRICS: ConfigSource.DYNAMIC_CLIENT_METRICS_CONFIG,
}


class TopicSettings(NamedTuple):
    """A topic's configs, for the `manifest.TopicBackup` fields of the same names.

    `delete_retention_ms` is the topic's `delete.retention.ms`, which only the run itself needs.
    """

    configs: dict[str, str]
    retention: dict[str, str]
    delete_retention_ms: int
    inherited: tuple[str, ...]


async def topic_settings(
    admin: Admin, topics: Iterable[str], pauses: Mapping[str, Pause]
) -> dict[str, TopicSettings]:
    """Read the configs of each topic. Raises `Unreadable` and `ClusterChanged`.

    A restored topic may still have its retention paused (see `pauses.py`). Its configs are then
    returned as they will be after the pause.
    """
    try:
        described = await admin.describe_configs(
            [ConfigResource(ResourceType.TOPIC, name) for name in topics]
        )
    except AdminError as error:
        codes = {getattr(each, "code", None) for each in error.failures.values()}
        if codes == {ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}:
            raise ClusterChanged("a topic was deleted") from None
        if None in codes:  # a broker did not respond
            raise
        raise Unreadable({r.name: f"its configs: {e}" for r, e in error.failures.items()}) from None
    found = {}
    for resource, entries in described.items():
        values = {name: entry.value for name, entry in entries.items() if entry.value is not None}
        configs = {
            name: value
            for name, value in values.items()
            if entries[name].source is ConfigSource.DYNAMIC_TOPIC_CONFIG
            or (name in _INHERITED and entries[name].source is not ConfigSource.DEFAULT_CONFIG)
        }
        pause = pauses.get(resource.name, Pause("", {}))
        held = pause.held(entries)
        values, configs = values | held, configs | held
        own = {n for n, e in entries.items() if e.source is ConfigSource.DYNAMIC_TOPIC_CONFIG}
        own -= {name for name in pause.inherited if entries[name].value == "-1"}
        retention = {name: values.get(name, "-1") for name in NO_RETENTION}
        deletes = "delete" in values.get("cleanup.policy", "delete") and retention != NO_RETENTION
        found[resource.name] = TopicSettings(
            configs,
            retention if deletes else {},
            int(values.get("delete.retention.ms", 0)),
            tuple(name for name in NO_RETENTION if name not in own),
        )
    return found


async def restores(admin: Admin) -> tuple[Lineage, dict[str, Pause]]:
    """Read what earlier restores have recorded. Raises `Unreadable`.

    The lineage says where each restored topic diverges from its original. The pauses hold the
    retention configs that are not yet applied to restored topics. See `pauses.py`.
    """
    try:
        return await read_lineage(admin), await read_pauses(admin)
    except (AdminError, KafkaError) as error:
        if is_denial(error):
            return Lineage(), {}
        raise Unreadable({LINEAGE_TOPIC: error}) from None


async def _partly(call: Awaitable[dict[str, T]], problems: list[str]) -> dict[str, T]:
    """Return a call's successful results, and add its failures to `problems`."""
    try:
        return await call
    except (AdminError, KafkaError) as error:
        problems.append(str(error))
        return error.results if isinstance(error, AdminError) else {}


async def _groups(admin: Admin, problems: list[str], *, share: bool) -> list[str]:
    try:
        listed = await admin.list_groups()
    except AdminError as error:
        problems.append(f"the groups of broker {error}")
        return []
    return [name for name, group in listed.items() if (group.kind.lower() == "share") == share]


async def group_offsets(
    admin: Admin, topics: Collection[str], problems: list[str]
) -> dict[OffsetKey, Position]:
    """The groups' committed offsets in `topics`. Groups that fail are added to `problems`."""
    groups = await _groups(admin, problems, share=False)
    found = await _partly(admin.list_consumer_group_offsets(groups), problems)
    return {
        (group, topic, partition): Position(-1, committed.offset, committed.metadata)
        for group, offsets in found.items()
        for (topic, partition), committed in offsets.items()
        if committed is not None and topic in topics
    }


async def share_progress(
    source: PartitionReader, problems: list[str], omissions: list[str]
) -> list[ShareProgress]:
    """Read the share groups' progress in the topics of `source`.

    Groups that fail are added to `problems`. If only their start offsets can be read, that is noted
    in `omissions`.
    """
    admin = Admin.over(source.cluster)
    groups = await _groups(admin, problems, share=True)
    starts = await _partly(admin.list_share_group_offsets(groups), problems)
    found = [
        ShareProgress(group, *name, -1 if at.start_offset is None else at.start_offset)
        for group, offsets in starts.items()
        for name, at in offsets.items()
        if name[0] in source.topic_ids
    ]
    try:
        for index, each in enumerate(found):
            if each.start >= 0:
                found[index] = await with_ranges(source.cluster, each, source.topic_ids[each.topic])
    except (KafkaError, ClientError) as error:
        omissions.append(f"Jobs that finished out of order will be delivered again: {error}")
    return found


def own_configs(resource: ConfigResource, entries: Mapping[str, ConfigEntry]) -> list[ConfigEntry]:
    """Return the entries that were set dynamically on `resource` itself, and not inherited."""
    source = (
        _OWN_SOURCES[resource.kind] if resource.name else ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG
    )
    return [each for each in entries.values() if each.source is source]


async def dynamic_configs(cluster: Cluster, omissions: list[str]) -> list[Configs]:
    """Read the configs that were set at run time, except those of topics."""
    admin = Admin.over(cluster)
    resources = [ConfigResource(ResourceType.BROKER, str(n)) for n in ("", *cluster.metadata.nodes)]
    try:
        resources += await admin.list_config_resources(
            [ResourceType.GROUP, ResourceType.CLIENT_METRICS]
        )
    except KafkaError as error:
        omissions.append(f"The configs of groups could not be listed: {error.code.name}.")
    try:
        described = await admin.describe_configs(resources)
    except AdminError as error:
        omissions.append(f"Some configs could not be read, which needs DescribeConfigs: {error}")
        described = error.results
    found = []
    for resource, entries in described.items():
        own = own_configs(resource, entries)
        if hidden := [each.name for each in own if each.value is None]:
            omissions.append(f"{resource} does not reveal the values of {', '.join(hidden)}.")
        if values := {each.name: each.value for each in own if each.value is not None}:
            found.append(Configs(resource.kind.value, resource.name, values))
    return found


async def broker_values(cluster: Cluster) -> dict[str, str]:
    """Read one broker's configs. The result is empty if this user may not see them."""
    resource = ConfigResource(ResourceType.BROKER, str(min(cluster.metadata.nodes)))
    with suppress(AdminError):
        entries = (await Admin.over(cluster).describe_configs([resource]))[resource]
        return {name: each.value or "" for name, each in entries.items()}
    return {}


async def security_of(cluster: Cluster) -> Security:
    """Work out how the cluster is secured (see `manifest.Security`).

    Without `--secure`, it counts as "custom" if this client or any listener for clients uses TLS or
    a login.
    """
    values = await broker_values(cluster)
    if values.get("barnabas.reserved.users") == "admin;node;CN=node":
        return "secure"
    pairs = (
        each.partition(":") for each in values.get("listener.security.protocol.map", "").split(",")
    )
    protocols = {name.strip(): protocol.strip() for name, _, protocol in pairs}
    names = {each.partition(":")[0].strip() for each in values.get("listeners", "").split(",")}
    names -= set(values.get("controller.listener.names", "").split(","))
    own = cluster.config.security
    protected = any(protocols.get(name, "PLAINTEXT") != "PLAINTEXT" for name in names - {""})
    return "custom" if own.tls or own.sasl or protected else "open"


def _finite(quota: float) -> float:
    """Replace infinity, which JSON lacks, by the largest finite number."""
    return quota if math.isfinite(quota) else sys.float_info.max


async def access_rules(admin: Admin, with_logins: bool) -> tuple[list[Acl], list[Quota], list[str]]:
    """Read the ACLs and the quotas. Also return messages about what the backup cannot include."""
    omissions: list[str] = []

    async def optional(what: str, call: Awaitable[T]) -> T | None:
        try:
            return await call
        except KafkaError as error:
            if error.code.retriable:
                raise
            if error.code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED and HIDDEN not in omissions:
                omissions.append(HIDDEN)
            if error.code != ErrorCode.SECURITY_DISABLED:
                omissions.append(f"The {what} could not be read: {error.code.name}.")
            return None

    acls = [
        Acl(a.resource_type, a.name, a.pattern_type, a.principal, a.host, a.operation, a.permission)
        for a in await optional("ACLs", admin.describe_acls()) or ()
    ]
    quotas = [
        Quota(dict(each.entity), {name: _finite(value) for name, value in each.values.items()})
        for each in await optional("quotas", admin.describe_client_quotas()) or ()
    ]
    users = await optional("user names", admin.describe_user_scram_credentials())
    if users and not with_logins:
        omissions.append(
            f"The cluster's logins are not in the backup; on Barnabas, --secrets-key-file takes them. "
            f"Its users: {', '.join(sorted(users))}."
        )
    return acls, quotas, [*omissions, _NEVER_TAKEN]
