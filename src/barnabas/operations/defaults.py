"""Reads what the rule of `placement/defaults.py` needs, from any Kafka cluster."""

from collections.abc import Callable, Iterable
from typing import Final

from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import ConfigResource, ConfigSource, ResourceType
from barnabas.client.admin.errors import AdminError
from barnabas.placement.defaults import Configs, Defaults
from barnabas.placement.nodes import serves_stores
from barnabas.wire.partitions import TopicPartition

TIMEOUT_MS: Final = 15_000
_IF_UNKNOWN: Final = {
    ResourceType.BROKER: "A move to a broker with a shorter retention would delete records.",
    ResourceType.TOPIC: "Such topics count as using the brokers' defaults.",
}


async def read_defaults(
    admin: Admin, partitions: Iterable[TopicPartition], warn: Callable[[str], None]
) -> Defaults:
    """Describe the running brokers and, if they differ, the topics of these partitions.

    `warn` is called if some cannot be described, as for a login without the DescribeConfigs right.
    """

    async def describe(
        kind: ResourceType, names: Iterable[str], *, quiet: bool = False
    ) -> dict[str, Configs]:
        resources = [ConfigResource(kind, name) for name in names]
        try:
            found = await admin.describe_configs(resources, timeout_ms=TIMEOUT_MS)
        except AdminError as error:
            found = error.results
            # Brokers answer in any order, and callers recognise a repeated warning by its text.
            error.failures = dict(sorted(error.failures.items(), key=str))
            if not quiet:
                warn(f"Warning: retention could not be compared ({error}). {_IF_UNKNOWN[kind]}")
        return {
            resource.name: {
                name: each.value
                for name, each in entries.items()
                if kind is ResourceType.BROKER or each.source is ConfigSource.DYNAMIC_TOPIC_CONFIG
            }
            for resource, entries in found.items()
        }

    if not (topics := sorted({topic for topic, _ in partitions})):
        return Defaults({}, {})
    cluster = await admin.describe_cluster()
    described = await describe(ResourceType.BROKER, (str(each.id) for each in cluster.brokers))
    brokers = {int(name): configs for name, configs in described.items()}
    older = [each for each, release in cluster.releases.items() if not serves_stores(release)]
    alike = Defaults(brokers, {})
    if not alike.differences and len(older) in (0, len(cluster.releases)):
        return alike
    # A store that is overlooked here needs no warning, because the controller refuses its move.
    configs = await describe(ResourceType.TOPIC, topics, quiet=not alike.differences)
    return Defaults(brokers, configs, older)
