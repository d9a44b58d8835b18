"""Finds the operations that a login may not use, so that the pages do not offer them.

This only hides buttons and links. Each operation is checked again when it runs. Rights come from the
brokers' authorized operations, and a page asks once when it opens, because brokers log each denial.
"""

from collections.abc import Awaitable, Iterable, Mapping, Set
from typing import Final

from msgspec import Struct

from barnabas.admin import AdminError, NewTopic, TopicDescription
from barnabas.client.admin.acls import AclBindingFilter
from barnabas.client.admin.api import Admin
from barnabas.client.admin.data_loss import partial_results
from barnabas.client.admin.groups import CONSUMER, SHARE, STREAMS, GroupDescription
from barnabas.client.admin.positions import committed_offsets
from barnabas.client.errors import is_denial
from barnabas.security.acls import Permission
from barnabas.security.operations import Operation as Right
from barnabas.security.operations import ResourceType

ALL: Final = frozenset(Right)
_ON_CLUSTER: Final = {
    Right.DESCRIBE: "acls users",
    Right.DESCRIBE_CONFIGS: "broker_configs findings quotas",
    Right.ALTER: "create_acls delete_acl set_user delete_user",
    Right.ALTER_CONFIGS: "configure_broker",
}
_ON_TOPIC: Final = {
    Right.READ: "records",
    Right.WRITE: "produce",
    Right.ALTER: "add_partitions",
    Right.DELETE: "delete_topic purge_topic",
    Right.DESCRIBE_CONFIGS: "topic_configs purge_topic",
    Right.ALTER_CONFIGS: "configure_topic",
}
_ON_GROUP: Final = {Right.READ: "reset_offsets", Right.DELETE: "delete_group delete_offsets"}


class Page(Struct):
    """A page, by the parts of its address `#/SECTION/NAME`."""

    section: str = ""
    name: str = ""


async def refused_by_brokers(
    admin: Admin, page: Page, user: str | None, held: Set[Right]
) -> set[str]:
    """Return the page's operations that the brokers would deny. `held` are the cluster's rights."""
    refused, name = _lacking(_ON_CLUSTER, held), page.name
    if page.section == "topics" and name:
        refused |= _lacking(_ON_TOPIC, (await topic_rights(admin, [name]))[name])
    elif page.section == "topics" and not await _may_create(admin, user, held):
        refused.add("create_topic")
    elif page.section == "groups" and name:
        own = await group_rights(admin, name)
        refused |= _lacking(_ON_GROUP, own)
        offsets = await committed_offsets(admin, name) if own else {}
        topics = await topic_rights(admin, {topic for topic, _ in offsets})
        if topics and not any(Right.READ in each for each in topics.values()):
            refused |= {"reset_offsets", "delete_offsets"}
    return refused


def _lacking(needs: Mapping[Right, str], held: Set[Right]) -> set[str]:
    return {name for right, names in needs.items() if right not in held for name in names.split()}


async def _rights(
    call: Awaitable[Mapping[str, TopicDescription | GroupDescription]],
) -> dict[str, frozenset[Right]]:
    """Return the rights on each item. Rights that the broker does not report count as held."""
    try:
        found, failures = await call, {}
    except AdminError as error:
        found, failures = error.results, error.failures
    held = {n: ALL if each.operations is None else each.operations for n, each in found.items()}
    return held | {n: frozenset() if is_denial(cause) else ALL for n, cause in failures.items()}


async def topic_rights(admin: Admin, names: Iterable[str]) -> dict[str, frozenset[Right]]:
    """Return the login's rights on each topic."""
    return await _rights(admin.describe_topics(names, include_authorized_operations=True))


async def group_rights(admin: Admin, name: str) -> frozenset[Right]:
    """Return the login's rights on a group of any type."""
    found = await partial_results(admin.describe_groups([name]))
    describe = {
        CONSUMER: admin.describe_consumer_groups,
        SHARE: admin.describe_share_groups,
        STREAMS: admin.describe_streams_groups,
    }.get(found[name].kind if found else "", admin.describe_classic_groups)
    return (await _rights(describe([name], include_authorized_operations=True)))[name]


async def _may_create(admin: Admin, user: str | None, held: Set[Right]) -> bool:
    """Whether the login may create at least one topic.

    ACLs grant that by topic name, so no single request can tell. This tries several in turn.
    """
    if Right.CREATE in held:
        return True
    visible = await topic_rights(admin, await admin.list_topics())
    if any(Right.CREATE in each for each in visible.values()):
        return True
    if Right.DESCRIBE in held:
        return any(
            acl.permission is Permission.ALLOW
            and acl.operation in (Right.CREATE, Right.ALL)
            and (user is None or acl.principal in (f"User:{user}", "User:*"))
            for acl in await admin.describe_acls(AclBindingFilter(ResourceType.TOPIC))
        )
    try:
        await admin.create_topics([NewTopic("barnabas-console-check", 1, 1)], validate_only=True)
    except AdminError as error:
        return not any(map(is_denial, error.failures.values()))
    return True
