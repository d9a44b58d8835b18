"""Restores a topic's group offsets, ACLs and configs into a running cluster.

No existing ACL, config or quota is overwritten. A cluster keeps these settings when a topic is
deleted. So when a topic is restored into the cluster that it came from, a missing setting must have
been removed on purpose. By default it is then only listed for the operator, and not restored.
"""

from collections.abc import Awaitable, Mapping, Sequence
from typing import Final

from barnabas.admin import (
    AclBinding,
    AclBindingFilter,
    AclResourceType,
    AdminError,
    AlterOp,
    ConfigChange,
    ConfigResource,
    OffsetAndMetadata,
    Operation,
    PatternType,
    Permission,
    QuotaAlteration,
    ResourceType,
)
from barnabas.backup.manifest import Acl, Configs, Manifest, ShareProgress
from barnabas.backup.settings import broker_values, own_configs
from barnabas.backup.share_progress import write_ranges
from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError, is_denial
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.lineage import LINEAGE_TOPIC

LINEAGE_ACL: Final = Acl(
    AclResourceType.TOPIC,
    LINEAGE_TOPIC,
    PatternType.LITERAL,
    "User:*",
    "*",
    Operation.READ,
    Permission.ALLOW,
)
"""Lets every user read the lineage topic, which records where restored topics diverge.

Any application may need it to check a stored position. It has only ids and offsets, and no names.
"""
OPEN_WITHOUT_ACL: Final = "allow.everyone.if.no.acl.found"
#: The resources that a restore and `backup finish` need. An ACL on the cluster that locked everyone
#: out could not be removed again.
_NEEDED: Final = {AclResourceType.TOPIC: LINEAGE_TOPIC, AclResourceType.CLUSTER: "kafka-cluster"}


def may_be_open(configs: Mapping[str, str | None]) -> bool:
    """Whether a broker may allow everything on a resource that has no ACL.

    Apache Kafka hides that value, and {} means that the configs could not be read.
    """
    value = configs.get(OPEN_WITHOUT_ACL, "false") or ""
    return not configs or value.strip().lower() != "false"


class TopicService:
    """Restores the group offsets and settings that belong to one topic.

    `manifest` must contain only that topic. With `all_settings`, unrelated settings are restored
    too. `notes` and `failures` collect messages for the operator.
    """

    def __init__(self, cluster: Cluster, manifest: Manifest, all_settings: bool) -> None:
        self._cluster, self._admin, self._manifest = cluster, Admin.over(cluster), manifest
        self._all = all_settings
        self._elsewhere = cluster.metadata.cluster_id != manifest.cluster_id
        self._groups = {o.group for o in manifest.offsets} | {s.group for s in manifest.shares}
        self._left: list[str] = []
        self.notes: list[str] = []
        self.failures: list[str] = []

    async def restore_progress(self, topic_id: bytes) -> None:
        """Set the offsets of consumer groups and the state of share groups."""
        for group in sorted(self._groups):
            offsets = {
                (each.topic, each.partition): OffsetAndMetadata(each.offset, each.metadata)
                for each in self._manifest.offsets
                if each.group == group
            }
            shares = [s for s in self._manifest.shares if s.group == group and s.start >= 0]
            places = {p: at.offset for (_, p), at in offsets.items()} | {
                s.partition: s.start for s in shares
            }
            what = f"the offsets of group {group}, by partition {places}"
            if offsets:
                await self._try(
                    what, self._admin.alter_consumer_group_offsets(group, offsets), self.failures
                )
            elif shares:
                await self._try(what, self._shares(group, shares, topic_id), self.failures)

    async def restore_settings(self, own_name: bool) -> None:
        """Add the missing ACLs and configs of the topic and its groups.

        `own_name` says whether the topic was restored under its original name. If not, they are
        skipped. With `all_settings`, all missing ACLs, configs and quotas are added in either case.
        """
        if not own_name and not self._all:
            return
        problems = self.failures if self._all else self.notes
        if self._manifest.acls:
            await self._try("the ACLs", self._acls(), problems)
        for each in self._manifest.configs:
            resource = ConfigResource(ResourceType(each.resource_type), each.name)
            await self._try(f"{resource}: {each.values}", self._configs(resource, each), problems)
        if self._manifest.quotas:
            await self._try("the quotas", self._quotas(), problems)
        if self._left:
            self.notes.append("The cluster lacks these settings, which --with-settings adds:")
            self.notes += (f"  {each}" for each in self._left)

    async def allow_reading_lineage(self) -> None:
        """Add `LINEAGE_ACL`, unless the topic may be open to all. Raises the admin client's errors."""
        advice = (
            f"Give the users of sinks and registries Read on {LINEAGE_TOPIC}, unless "
            f"{OPEN_WITHOUT_ACL} is true."
        )
        values = await broker_values(self._cluster)
        try:
            if not await self._would_close(AclResourceType.TOPIC, values):
                await self._admin.create_acls([binding_of(LINEAGE_ACL)])
            elif not values.get(OPEN_WITHOUT_ACL):
                self.notes.append(advice)
        except (AdminError, KafkaError) as error:
            (cause,) = error.failures.values() if isinstance(error, AdminError) else (error,)
            if getattr(cause, "code", None) != ErrorCode.SECURITY_DISABLED:
                self.notes.append(advice)

    async def _would_close(self, kind: AclResourceType, values: Mapping[str, str]) -> bool:
        """Whether a new ACL on the `_NEEDED` resource of this kind might lock other users out.

        A broker may allow everything on a resource that has no ACL, and the first ACL ends that.
        """
        wanted = AclBindingFilter(kind, _NEEDED[kind], pattern_type=PatternType.MATCH)
        return may_be_open(values) and not await self._admin.describe_acls(wanted)

    @staticmethod
    async def _try(what: str, call: Awaitable[object], problems: list[str]) -> None:
        try:
            await call
        except (AdminError, KafkaError, ClientError) as error:
            problems.append(f"Not restored: {what}. {error}")

    def _wanted(self, what: object, *, related: bool) -> bool:
        """Whether to restore a missing setting. If not, it is added to the list for the operator.

        `related` says that the setting belongs to the topic or one of its groups.
        """
        if not (wanted := self._all or (related and self._elsewhere)):
            self._left.append(str(what))
        return wanted

    async def _shares(self, group: str, shares: Sequence[ShareProgress], topic_id: bytes) -> None:
        await self._admin.alter_share_group_offsets(group, {s[1:3]: s.start for s in shares})
        try:
            for each in shares:
                if each.ranges:
                    await write_ranges(self._cluster, each, topic_id)
        except KafkaError as error:
            if not is_denial(error):
                raise
            self.notes.append(f"Jobs that finished out of order will be delivered again: {error}")

    async def _acls(self) -> None:
        """Add the missing ACLs.

        Only literal ACLs count as belonging to the topic or its groups, because a prefix or a
        wildcard covers other resources too.
        """
        own = {(AclResourceType.GROUP, group) for group in self._groups}
        own.add((AclResourceType.TOPIC, self._manifest.topics[0].name))
        present = set(await self._admin.describe_acls())
        missing = [acl for acl in map(binding_of, self._manifest.acls) if acl not in present]
        if any(
            a.permission == Permission.DENY and (a.resource_type, a.name) not in own
            for a in missing
        ):
            # The cluster also lacks a DENY on another resource, such as a prefix. Without that
            # DENY, the ACLs of the topic and its groups could allow more than they did. So restore
            # them only with `all_settings`.
            own.clear()
        values = await broker_values(self._cluster)
        for kind, name in _NEEDED.items() if self._all else ():
            first = [acl for acl in missing if acl.resource_type == kind and _covers(acl, name)]
            if first and await self._would_close(kind, values):
                missing = [acl for acl in missing if acl not in first]
                self.notes.append(
                    f"warning: With {OPEN_WITHOUT_ACL}, the first ACL on {name} can lock you out. "
                    "These are not restored; a super user can add them with `barnabas acls add`:"
                )
                self.notes += (f"  {acl}" for acl in first)
        await self._admin.create_acls(
            [
                acl
                for acl in missing
                if self._wanted(
                    acl,
                    related=acl.pattern_type == PatternType.LITERAL
                    and (acl.resource_type, acl.name) in own,
                )
            ]
        )

    async def _configs(self, resource: ConfigResource, configs: Configs) -> None:
        if resource.kind == ResourceType.BROKER and resource.name:
            if self._elsewhere:
                self.notes.append(f"Not restored, being one broker's: {resource}: {configs.values}")
            return
        entries = (await self._admin.describe_configs([resource]))[resource]
        present = {each.name for each in own_configs(resource, entries)}
        related = resource.kind == ResourceType.GROUP and resource.name in self._groups
        changes = [
            ConfigChange(name, AlterOp.SET, value)
            for name, value in configs.values.items()
            if name not in present and self._wanted(f"{resource}: {name}={value}", related=related)
        ]
        # Skip the brokers' defaults for retention and clean-up, which could delete the records of
        # other topics.
        if resource.kind == ResourceType.BROKER:
            for each in [
                c for c in changes if c.name.startswith(("log.retention.", "log.cleanup."))
            ]:
                changes.remove(each)
                self.notes.append(
                    f"Not restored, as it can delete records: {resource}: {each.name}={each.value}"
                )
        if changes:
            await self._admin.incremental_alter_configs({resource: changes})

    async def _quotas(self) -> None:
        present = [dict(each.entity) for each in await self._admin.describe_client_quotas()]
        await self._admin.alter_client_quotas(
            [
                QuotaAlteration(each.entity, each.values)
                for each in self._manifest.quotas
                if each.entity not in present
                and self._wanted(f"quota of {each.entity}: {each.values}", related=False)
            ]
        )


def _covers(acl: AclBinding, name: str) -> bool:
    if acl.pattern_type == PatternType.PREFIXED:
        return name.startswith(acl.name)
    return acl.name in (name, "*")


def binding_of(acl: Acl) -> AclBinding:
    """Convert a backup's ACL to the admin client's type."""
    return AclBinding(
        AclResourceType(acl.resource_type),
        acl.resource_name,
        acl.principal,
        Operation(acl.operation),
        Permission(acl.permission),
        PatternType(acl.pattern_type),
        acl.host,
    )
