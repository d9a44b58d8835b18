"""Implements `metadata.controller.decision.ConfigSchema` with this node's config definitions."""

from collections.abc import Callable, Mapping
from contextlib import suppress

from barnabas.security.errors import SecurityConfigError
from barnabas.server.config import definitions, describe, schema_validation, topics
from barnabas.server.config.alter import key_of, validate_broker_configs, validate_single_values
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.groups import validate_client_metrics_configs, validate_group_configs
from barnabas.server.config.own import SCHEMAS_TOPIC
from barnabas.server.controller.topics import LISTED_AS_INTERNAL
from barnabas.server.metadata.image.configs import BROKER, CLIENT_METRICS, GROUP, TOPIC
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.create_topics_response import CreatableTopicConfigs


class NodeConfigSchema:
    """The config definitions and defaults of this node. `config` returns its current config."""

    def __init__(self, config: Callable[[], BrokerConfig]) -> None:
        self._config = config
        self._asked: tuple[object, ...] = ()
        self._answer: tuple[CreatableTopicConfigs, ...] = ()

    def validate(
        self, resource_type: int, resource_name: str, new: Mapping[str, str], old: Mapping[str, str]
    ) -> None:
        """Check all values that a resource would have. Raises `KafkaError`."""
        config = self._config()
        if resource_type == TOPIC:
            topics.validate_topic_configs(config, new, old)
            _check_registry_extra(config, new, old)
            _check_not_internal(config, resource_name, new)
        elif resource_type == BROKER and resource_name not in ("", str(config.node_id)):
            # The config is for another broker, which has already checked how its values combine.
            validate_single_values(new, per_broker=True)
        elif resource_type == BROKER:
            changed = validate_broker_configs(config, new, per_broker=bool(resource_name))
            _check_stores(config, changed, new)
        elif resource_type == GROUP:
            validate_group_configs(config, resource_name, new)
        elif resource_type == CLIENT_METRICS:
            validate_client_metrics_configs(resource_name, new)

    def is_list(self, resource_type: int, name: str) -> bool:
        """Whether a config is a list, so that APPEND and SUBTRACT apply to it."""
        key = key_of(resource_type, name)
        return key is not None and key.type == "list"

    def default(self, resource_type: int, name: str) -> str | None:
        """A config's value without dynamic configs: that of the config file, or Kafka's default."""
        static = self._config().static
        names = [name]
        if resource_type == TOPIC:
            names = [synonym for synonym, _ in definitions.TOPIC_SYNONYMS.get(name, ())]
        for each in names:
            if each in static:
                return static[each]
        return self.built_in(resource_type, name)

    def built_in(self, resource_type: int, name: str) -> str | None:
        """Kafka's default for a config, ignoring the config file."""
        key = key_of(resource_type, name)
        return None if key is None else key.default

    def topic_entries(
        self,
        topic: Mapping[str, str],
        node: Mapping[str, str],
        cluster: Mapping[str, str],
    ) -> list[CreatableTopicConfigs]:
        """The effective configs of a topic, sorted by name.

        The last result is cached. Computing it takes a millisecond, and the topics of one request
        mostly have the same configs.
        """
        static = self._config()
        asked = (static, dict(topic), dict(node), dict(cluster))
        if asked != self._asked:
            self._answer = tuple(
                CreatableTopicConfigs(
                    entry.name, entry.value, entry.read_only, entry.source, entry.sensitive
                )
                for entry in describe.describe_created_topic(
                    static.with_dynamic(cluster, node), topic
                )
            )
            self._asked = asked
        return list(self._answer)


def _check_registry_extra(
    config: BrokerConfig, new: Mapping[str, str], old: Mapping[str, str]
) -> None:
    """Refuse to turn on schema validation without its libraries. It can always be turned off."""
    if new.keys().isdisjoint(schema_validation.KEYS):
        return
    before, after = (topics.log_config(config, each).schema_rules for each in (old, new))
    if not set(after) <= set(before):
        from barnabas.extras import install_hint
        from barnabas.registry.extra import is_installed

        if not is_installed():
            text = f"Schema validation needs an extra on every node: {install_hint('registry')}"
            raise KafkaError(ErrorCode.INVALID_CONFIG, text)


def _check_not_internal(config: BrokerConfig, topic: str, configs: Mapping[str, str]) -> None:
    """Refuse to make an event store of a topic that the cluster itself has to write."""
    if topics.store_partitions(configs) and (
        topic in LISTED_AS_INTERNAL or topic == config.get_str(SCHEMAS_TOPIC)
    ):
        text = f"{topic} holds the cluster's own state, so it cannot be an event store."
        raise KafkaError(ErrorCode.INVALID_CONFIG, text)


def _check_stores(config: BrokerConfig, changed: BrokerConfig, configs: Mapping[str, str]) -> None:
    """Refuse a key store that the listener could not use, so that the next start does not fail."""
    if any(".ssl." in name for name in configs):
        from barnabas.server.security.listener_security import checked_stores

        try:
            for endpoint in changed.listeners:
                if changed.protocols[endpoint.name].endswith("SSL"):
                    old = None
                    with suppress(SecurityConfigError):  # the old store may be gone
                        if config.protocols.get(endpoint.name, "").endswith("SSL"):
                            old = checked_stores(config, endpoint.name, None)
                    checked_stores(changed, endpoint.name, old)
        except SecurityConfigError as error:
            raise KafkaError(ErrorCode.INVALID_REQUEST, str(error)) from None
