"""The console's operations on the configs of topics and brokers."""

from typing import Final, Literal

from barnabas.admin import AlterOp, ConfigChange, ConfigResource, ResourceType
from barnabas.client.admin.configs import ConfigSource
from barnabas.client.admin.data_loss import config_losses
from barnabas.console import units
from barnabas.console.monitor import Monitor
from barnabas.console.requests import Named, Operation
from barnabas.host.clock import wall_ms

_SOURCES: Final = {
    ConfigSource.DYNAMIC_TOPIC_CONFIG: "Set on the topic",
    ConfigSource.DYNAMIC_BROKER_CONFIG: "Set on the broker",
    ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG: "Set for all brokers",
    ConfigSource.STATIC_BROKER_CONFIG: "The broker's file",
    ConfigSource.DEFAULT_CONFIG: "Default",
}


class Configure(Named):
    """A request to change the configs of a topic or a broker.

    A value of None restores the default. The broker name `default` stands for all brokers.
    """

    configs: dict[str, str | None]

    def changes(self) -> list[ConfigChange]:
        """Convert `configs` to the admin client's `ConfigChange`s."""
        return [
            ConfigChange(name, AlterOp.DELETE, None)
            if value is None
            else ConfigChange(name, AlterOp.SET, units.stored(name, value))
            for name, value in self.configs.items()
        ]


class PreviewConfigs(Configure):
    """A request to preview a change. `kind` says whether `name` is a topic or a broker."""

    kind: Literal["topic", "broker"] = "topic"


class Typed(Named):
    """The value that a user is typing for the config `name`."""

    value: str


def _resource(kind: str, name: str) -> ConfigResource:
    if kind == "topic":
        return ConfigResource(ResourceType.TOPIC, name)
    return ConfigResource(ResourceType.BROKER, "" if name == "default" else name)


class Configs:
    """Operations on configs."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self.operations = [
            Operation(self.topic_configs, Named),
            Operation(self.broker_configs, Named),
            Operation(self.config_meaning, Typed),
            Operation(self.preview_configs, PreviewConfigs),
            Operation(self.configure_topic, Configure, writes=True),
            Operation(self.configure_broker, Configure, writes=True),
        ]

    async def topic_configs(self, request: Named) -> object:
        """List a topic's configs, starting with those that are set on the topic."""
        return await self._configs(_resource("topic", request.name))

    async def broker_configs(self, request: Named) -> object:
        """List a broker's configs, sorted by the precedence of their source. Secrets have no value."""
        return await self._configs(_resource("broker", request.name))

    async def _configs(self, resource: ConfigResource) -> object:
        found = await self._monitor.admin.describe_configs([resource], include_documentation=True)
        own = {ConfigSource.DYNAMIC_TOPIC_CONFIG}
        if resource.kind is ResourceType.BROKER:
            own = {ConfigSource.DYNAMIC_BROKER_CONFIG, ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG}
        return [
            {
                "name": each.name,
                "value": each.value,
                "meaning": units.meaning(each.name, each.value),
                "examples": units.examples(each.name),
                "default": each.source not in own,
                "source": _SOURCES.get(each.source, "Unknown"),
                "for_all": each.source is ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG,
                "type": each.type.name.lower(),
                "read_only": each.read_only,
                "sensitive": each.sensitive,
                "help": each.documentation,
            }
            for each in sorted(found[resource].values(), key=lambda e: (e.source, e.name))
        ]

    async def config_meaning(self, request: Typed) -> object:
        """Say how a typed value will be understood."""
        return units.meaning(request.name, units.stored(request.name, request.value))

    async def preview_configs(self, request: PreviewConfigs) -> object:
        """Return a warning for each way in which the change would let the cluster delete more data."""
        resource = _resource(request.kind, request.name)
        return await config_losses(self._monitor.admin, resource, request.changes(), wall_ms())

    async def configure_topic(self, request: Configure) -> None:
        """Set or remove configs of a topic."""
        changes = {_resource("topic", request.name): request.changes()}
        await self._monitor.admin.incremental_alter_configs(changes)

    async def configure_broker(self, request: Configure) -> None:
        """Set or remove configs of a broker, or of all brokers."""
        changes = {_resource("broker", request.name): request.changes()}
        await self._monitor.admin.incremental_alter_configs(changes)
