"""Dynamic configs of topics, brokers, groups and client metrics."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple, TypeAlias

from barnabas.server.metadata.image.changes import MapDelta
from barnabas.server.metadata.image.weights import weight_of
from barnabas.server.metadata.record_types import ConfigRecord

# Kafka's numbers of config resource types.
TOPIC = 2
BROKER = 4
BROKER_LOGGER = 8
CLIENT_METRICS = 16
GROUP = 32

UNCOUNTED_BYTES = 4096
"""How many bytes of configs each topic, and the cluster's defaults, may have without counting
against the node's limit. A node at its limit can therefore still create topics.
"""

ConfigResource: TypeAlias = tuple[int, str]
"""A resource's type and name. For BROKER, the empty name means the cluster-wide defaults."""


class ConfigsImage(NamedTuple):
    """All dynamic configs, by resource. A resource that has none is not listed."""

    resources: Mapping[ConfigResource, Mapping[str, str]]
    weight: int = 0
    """The estimated bytes of memory that count against the node's limit for configs and quotas."""

    @classmethod
    def empty(cls) -> ConfigsImage:
        """An image without dynamic configs."""
        return cls({})

    def of(self, resource_type: int, name: str) -> Mapping[str, str]:
        """The dynamic configs of one resource; empty if it has none."""
        return self.resources.get((resource_type, name), {})

    def records(self) -> Iterator[ConfigRecord]:
        """Yield the records that recreate these configs, for a snapshot."""
        for (resource_type, resource_name), values in self.resources.items():
            for name, value in values.items():
                yield ConfigRecord(
                    resource_type=resource_type,
                    resource_name=resource_name,
                    name=name,
                    value=value,
                )


class ConfigsDelta:
    """Collects the changes that ConfigRecords make. `changed` has them for each resource."""

    __slots__ = ("changed", "image")

    def __init__(self, image: ConfigsImage) -> None:
        self.image = image
        self.changed: dict[ConfigResource, MapDelta[str, str]] = {}

    def replay(self, record: ConfigRecord) -> None:
        """Set a config, or delete it if the value is null.

        A config that this node does not know is kept, because other nodes may know it.
        """
        delta = self._resource((record.resource_type, record.resource_name))
        if record.value is None:
            delta.remove(record.name)
        else:
            delta.put(record.name, record.value)

    def remove_topic(self, name: str) -> None:
        """Remove all configs of a deleted topic."""
        resource = (TOPIC, name)
        if resource in self.changed or resource in self.image.resources:
            delta = self._resource(resource)
            for key in [*delta.base, *delta.changes]:
                delta.remove(key)

    def apply(self) -> ConfigsImage:
        """Build the image with these changes."""
        resources: MapDelta[ConfigResource, Mapping[str, str]] = MapDelta(self.image.resources)
        weight = self.image.weight
        for resource, delta in self.changed.items():
            values = delta.apply()
            weight += _weight(resource, values) - _weight(resource, delta.base)
            if values:
                resources.put(resource, values)
            else:
                resources.remove(resource)
        return ConfigsImage(resources.apply(), weight)

    def _resource(self, resource: ConfigResource) -> MapDelta[str, str]:
        delta = self.changed.get(resource)
        if delta is None:
            delta = self.changed[resource] = MapDelta(self.image.resources.get(resource, {}))
        return delta


def _weight(resource: ConfigResource, values: Mapping[str, str]) -> int:
    if resource[0] == TOPIC or resource == (BROKER, ""):
        return max(0, weight_of("", values) - UNCOUNTED_BYTES)
    return weight_of(resource[1], values)
