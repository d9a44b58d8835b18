"""Finds the topics that a login may not describe. Listings leave them out without a word."""

from collections.abc import Callable, Collection

from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import ResourceType
from barnabas.client.admin.errors import AdminError
from barnabas.client.cluster import Cluster
from barnabas.client.errors import is_denial
from barnabas.wire.errors import KafkaError


async def denied_topics(admin: Admin, names: Collection[str]) -> list[str]:
    """Those of `names` that this login may not describe, whether they exist or not."""
    try:
        await admin.describe_topics(names)
    except AdminError as error:
        return sorted(name for name, cause in error.failures.items() if is_denial(cause))
    return []


async def hidden_topics(
    cluster: Cluster, wanted: Callable[[str], bool] = lambda _: True
) -> list[str] | None:
    """The `wanted` topics that this login may not describe.

    Returns None if there may be such topics, but their names cannot be listed.
    """
    admin = Admin.over(cluster)
    try:
        names = {each.name for each in await admin.list_config_resources([ResourceType.TOPIC])}
    except KafkaError:  # before Kafka 4.1, or without DescribeConfigs on the cluster
        return None if await denied_topics(admin, ["any-topic-for-barnabas"]) else []
    listed = await admin.list_topics(list_internal=True)
    return await denied_topics(admin, sorted(filter(wanted, names.difference(listed))))
