"""Administration of configs: of topics, brokers, their loggers, groups and client metrics."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import IntEnum

from barnabas.client.admin.base import Area, check, failure, strings
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.progress import Failure
from barnabas.client.admin.routes import Routed, no_broker
from barnabas.client.cluster import Cluster
from barnabas.wire.messages.describe_configs_request import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
)
from barnabas.wire.messages.describe_configs_response import (
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
)
from barnabas.wire.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from barnabas.wire.messages.incremental_alter_configs_response import (
    IncrementalAlterConfigsResponse,
)
from barnabas.wire.messages.list_config_resources_request import ListConfigResourcesRequest
from barnabas.wire.messages.list_config_resources_response import ListConfigResourcesResponse


class ResourceType(IntEnum):
    """The kind of resource that a config belongs to."""

    TOPIC = 2
    BROKER = 4
    BROKER_LOGGER = 8
    CLIENT_METRICS = 16
    GROUP = 32


class ConfigSource(IntEnum):
    """Where a config's value comes from."""

    UNKNOWN = 0
    DYNAMIC_TOPIC_CONFIG = 1
    DYNAMIC_BROKER_CONFIG = 2
    DYNAMIC_DEFAULT_BROKER_CONFIG = 3
    STATIC_BROKER_CONFIG = 4
    DEFAULT_CONFIG = 5
    DYNAMIC_BROKER_LOGGER_CONFIG = 6
    DYNAMIC_CLIENT_METRICS_CONFIG = 7
    DYNAMIC_GROUP_CONFIG = 8

    @classmethod
    def of(cls, number: int) -> ConfigSource:
        """The source with this number; UNKNOWN for one that is newer than this client."""
        return cls(number) if number in cls.__members__.values() else cls.UNKNOWN


class ConfigType(IntEnum):
    """The data type of a config's value."""

    UNKNOWN = 0
    BOOLEAN = 1
    STRING = 2
    INT = 3
    SHORT = 4
    LONG = 5
    DOUBLE = 6
    LIST = 7
    CLASS = 8
    PASSWORD = 9

    @classmethod
    def of(cls, number: int) -> ConfigType:
        """The type with this number; UNKNOWN for one that is newer than this client."""
        return cls(number) if number in cls.__members__.values() else cls.UNKNOWN


class AlterOp(IntEnum):
    """How IncrementalAlterConfigs changes a value."""

    SET = 0
    DELETE = 1
    APPEND = 2
    SUBTRACT = 3


@dataclass(frozen=True, slots=True)
class ConfigResource:
    """A resource that has configs.

    `name` is the name of a topic, a group or a client metrics subscription. For a broker or its
    loggers it is the broker's id, and the broker name "" means the defaults of all brokers.
    """

    kind: ResourceType
    name: str

    def __str__(self) -> str:
        return f"{self.kind.name} {self.name or '(all)'}"


@dataclass(frozen=True, slots=True)
class ConfigSynonym:
    """One source of a config's value. The first of a `ConfigEntry`'s synonyms takes precedence."""

    name: str
    value: str | None
    source: ConfigSource


@dataclass(frozen=True, slots=True)
class ConfigEntry:
    """One config of a resource. `value` is None when it is sensitive or unset."""

    name: str
    value: str | None
    source: ConfigSource
    read_only: bool
    sensitive: bool
    documentation: str | None
    synonyms: tuple[ConfigSynonym, ...] = ()
    type: ConfigType = ConfigType.UNKNOWN

    @property
    def is_default(self) -> bool:
        """Whether the value is the built-in default."""
        return self.source is ConfigSource.DEFAULT_CONFIG


@dataclass(frozen=True, slots=True)
class ConfigChange:
    """A change of one config, such as `ConfigChange("retention.ms", AlterOp.SET, "60000")`."""

    name: str
    op: AlterOp
    value: str | None = None

    def __post_init__(self) -> None:
        try:
            object.__setattr__(self, "op", AlterOp(self.op))
        except ValueError:
            raise ValueError(
                f"op must be an AlterOp, as in ConfigChange({self.name!r}, AlterOp.SET, value)"
            ) from None
        if not isinstance(self.value, str | None):
            raise TypeError(f"the value of {self.name} must be a str or None")


class Configs(Area):
    """Calls that describe and change configs."""

    async def describe_configs(
        self,
        resources: Iterable[ConfigResource],
        names: Iterable[str] | None = None,
        *,
        include_synonyms: bool = False,
        include_documentation: bool = False,
        timeout_ms: int | None = None,
    ) -> dict[ConfigResource, dict[str, ConfigEntry]]:
        """Return each resource's configs by name. A broker's configs come from that broker.

        Args:
            resources: The topics, brokers or groups.
            names: The configs to return. None returns all.
            include_synonyms: Also list every source of each value, in order of precedence.
            include_documentation: Also return each config's description.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some resources could not be described. Its `failures` are keyed by
                `ConfigResource`.

        Example:
            topic = ConfigResource(ResourceType.TOPIC, "orders")
            retention = (await admin.describe_configs([topic]))[topic]["retention.ms"].value
        """
        keys = None if names is None else strings(names)

        async def ask(
            attempt: Attempt, left: list[ConfigResource]
        ) -> dict[ConfigResource, dict[str, ConfigEntry] | Failure]:
            request = DescribeConfigsRequest(
                [DescribeConfigsResource(each.kind, each.name, keys) for each in left],
                include_synonyms,
                include_documentation,
            )
            answer = await attempt.ask(request, DescribeConfigsResponse)
            own = {(int(each.kind), each.name): each for each in left}
            return {
                own[each.resource_type, each.resource_name]: failure(
                    each.error_code, each.error_message
                )
                or {entry.name: _entry(entry) for entry in each.configs}
                for each in answer.results
                if (each.resource_type, each.resource_name) in own
            }

        return await self._calls().each(resources, ask, route=_nodes, timeout_ms=timeout_ms)

    async def incremental_alter_configs(
        self,
        changes: Mapping[ConfigResource, Iterable[ConfigChange]],
        *,
        validate_only: bool = False,
        timeout_ms: int | None = None,
    ) -> None:
        """Change configs. The changes of one resource apply together or not at all.

        Args:
            changes: The changes, by resource. Other configs keep their values.
            validate_only: Check the request and change nothing.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: The changes of some resources failed. Its `failures` are keyed by
                `ConfigResource`.

        Example:
            topic = ConfigResource(ResourceType.TOPIC, "orders")
            change = ConfigChange("retention.ms", AlterOp.SET, "86400000")
            await admin.incremental_alter_configs({topic: [change]})
        """
        wanted = {resource: list(steps) for resource, steps in changes.items()}

        async def ask(
            attempt: Attempt, left: list[ConfigResource]
        ) -> dict[ConfigResource, Failure | None]:
            resources = [
                AlterConfigsResource(
                    each.kind,
                    each.name,
                    [AlterableConfig(step.name, step.op, step.value) for step in wanted[each]],
                )
                for each in left
            ]
            request = IncrementalAlterConfigsRequest(resources, validate_only)
            answer = await attempt.ask(request, IncrementalAlterConfigsResponse)
            own = {(int(each.kind), each.name): each for each in left}
            return {
                own[each.resource_type, each.resource_name]: failure(
                    each.error_code, each.error_message
                )
                for each in answer.responses
                if (each.resource_type, each.resource_name) in own
            }

        await self._calls().each(wanted, ask, route=_nodes, timeout_ms=timeout_ms)

    async def list_config_resources(
        self, kinds: Iterable[ResourceType] = (), *, timeout_ms: int | None = None
    ) -> list[ConfigResource]:
        """Return the resources that have configs, sorted.

        Args:
            kinds: The resource types to list. Empty lists all.
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: The broker refused.

        Example:
            topics = await admin.list_config_resources([ResourceType.TOPIC])
        """
        wanted = list(kinds)

        async def ask(attempt: Attempt) -> list[ConfigResource]:
            answer = await attempt.ask(
                ListConfigResourcesRequest([int(kind) for kind in wanted]),
                ListConfigResourcesResponse,
            )
            check(answer.error_code)
            found = [
                ConfigResource(ResourceType(each.resource_type), each.resource_name)
                for each in answer.config_resources
                if each.resource_type in ResourceType.__members__.values()
            ]
            return sorted(found, key=lambda each: (each.kind, each.name))

        return await self._calls().one(ask, timeout_ms=timeout_ms)


async def _nodes(
    cluster: Cluster, items: list[ConfigResource], again: bool
) -> Routed[ConfigResource]:
    """Route a broker's configs and loggers to that broker, and other resources to any node."""
    own = {each: int(each.name) for each in items if _is_broker_resource(each)}
    if again or any(node not in cluster.metadata.nodes for node in own.values()):
        await cluster.refresh()
    routed: Routed[ConfigResource] = Routed()
    for each in items:
        node = own.get(each)
        if node is None or node in cluster.metadata.nodes:
            routed.add(node, each)
        else:
            routed.failures[each] = no_broker(node)
    return routed


def _is_broker_resource(resource: ConfigResource) -> bool:
    kinds = (ResourceType.BROKER, ResourceType.BROKER_LOGGER)
    return resource.kind in kinds and resource.name.isascii() and resource.name.isdigit()


def _entry(entry: DescribeConfigsResourceResult) -> ConfigEntry:
    return ConfigEntry(
        entry.name,
        entry.value,
        ConfigSource.of(entry.config_source),
        entry.read_only,
        entry.is_sensitive,
        entry.documentation,
        tuple(
            ConfigSynonym(each.name, each.value, ConfigSource.of(each.source))
            for each in entry.synonyms
        ),
        ConfigType.of(entry.config_type),
    )
