"""The Kafka clients with which the gateway acts for one login, or with its own settings."""

from barnabas.client.admin.api import Admin
from barnabas.client.record_formats import RecordDecoder
from barnabas.gateway.config import GatewayConfig
from barnabas.gateway.feeds import Feeds
from barnabas.gateway.producing import Producers, Tally
from barnabas.gateway.schemas import Encoders
from barnabas.gateway.stores import Stores
from barnabas.host import HostPorts
from barnabas.web.logins import Login


class Clients:
    """The clients of one login. They connect at their first use."""

    def __init__(
        self, config: GatewayConfig, login: Login | None, ports: HostPorts, tally: Tally
    ) -> None:
        """Raises `ValueError` if the settings cannot be used."""
        consumer, producer = dict(config.consumer), config.producer
        if login is not None:
            consumer, producer = login.applied_to_consumer(consumer), login.applied_to(producer)
        decoder = RecordDecoder(config.schema_registry, consumer)
        self.feeds, self.encoders = Feeds(consumer, decoder, ports), Encoders(decoder.registry)
        self.admin = Admin.over(self.feeds.cluster)
        self.producers = Producers(producer, self.feeds.cluster, tally)
        self.stores = Stores(self.feeds.cluster)

    async def close(self) -> None:
        """Disconnect."""
        await self.producers.close()
        await self.stores.close()
        await self.feeds.close()
