"""A node that checks records against a registry."""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from typing import Any

from barnabas import sync
from barnabas.registry.server import RegistryThread
from barnabas.registry.topic_store import TopicConfig, open_store
from barnabas.testing import Broker, Cluster
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.registry.calls import Calls

PAYLOAD = {"barnabas.value.schema.validation": "payload"}
_numbers = count()


class Site:
    """Brokers with a registry."""

    def __init__(self, brokers: Broker | Cluster, call: Calls) -> None:
        self.brokers, self.call = brokers, call
        self.address = brokers.bootstrap_servers

    def topic(self, configs: dict[str, Any]) -> str:
        name = f"t{next(_numbers)}"
        self.brokers.create_topic(name, configs=configs)
        return name

    def producer(self, **settings: Any) -> Any:
        return sync.Producer(bootstrap_servers=self.address, **settings)

    def refusal(self, topic: str, value: bytes | None, **fields: Any) -> str:
        """Why a record is refused; empty if it is stored."""
        with self.producer() as producer:
            return outcome(producer.send(topic, value, **fields))


def outcome(delivery: Any) -> str:
    try:
        delivery.result()
    except KafkaError as error:
        if error.code is not ErrorCode.INVALID_RECORD:
            raise
        return str(error)
    return ""


@contextmanager
def with_registry(
    brokers: Broker | Cluster, topic: str = "_schemas", **more: Any
) -> Iterator[Site]:
    settings = {"bootstrap.servers": brokers.bootstrap_servers}
    config = TopicConfig(settings, settings, settings, topic, **more)
    with RegistryThread(lambda: open_store(config)) as registry:
        yield Site(brokers, Calls(registry.url))
