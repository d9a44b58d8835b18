"""The API of one cluster. Each operation is `POST /api/NAME?cluster=CLUSTER` with a JSON body."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

from barnabas import __version__
from barnabas.console import overview, services
from barnabas.console.config import ConsoleConfig
from barnabas.console.errors import ConsoleError
from barnabas.console.monitor import Monitor
from barnabas.console.operations.access import SecurityOperations
from barnabas.console.operations.configs import Configs
from barnabas.console.operations.connectors import Connectors
from barnabas.console.operations.dead_letters import DeadLetters
from barnabas.console.operations.groups import Groups
from barnabas.console.operations.schemas import Schemas
from barnabas.console.operations.topics import TopicOperations
from barnabas.console.records import Browser
from barnabas.console.requests import Operation, Search
from barnabas.console.sql_pool import Query, SqlPool
from barnabas.host import HostPorts


class Api:
    """The operations of one cluster, by name, and the background work that they need."""

    def __init__(self, config: ConsoleConfig, clusters: Sequence[str], ports: HostPorts) -> None:
        """Set up the operations. `clusters` has the names of all clusters that the console shows."""
        self.config, self._clusters = config, clusters
        self.monitor = monitor = Monitor(config.admin, ports)
        self._sql = SqlPool(config)
        self._trust = services.trusting(config.ca_file)
        browser = Browser(config.consumer, config.schema_registry)
        self._schemas = Schemas(config)
        operations = [
            Operation(self.status, Search),
            Operation(self.cluster, Search),
            Operation(self.streams, Search),
            Operation(self.sql, Query),
            *TopicOperations(config, monitor, browser, self._schemas).operations,
            *self._schemas.operations,
            *Configs(monitor).operations,
            *Groups(monitor, browser).operations,
            *DeadLetters(monitor, browser).operations,
            *Connectors(config.connect_url, self._trust).operations,
            *SecurityOperations(monitor).operations,
        ]
        self.operations = {each.run.__name__: each for each in operations}

    async def run(self) -> None:
        """Sample the cluster and stop idle SQL workers, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self.monitor.run())
            group.create_task(self._sql.run())

    async def status(self, _: Search) -> object:
        """Return the console's settings and any connection error. Every page polls this."""
        return {
            "version": __version__,
            "name": self.config.name,
            "clusters": self._clusters,
            "bootstrap": self.config.admin.get("bootstrap.servers"),
            "read_only": self.config.read_only,
            "connect": self.config.connect_url is not None,
            "schema_registry": self._schemas.has_registry,
            "error": self.monitor.error,
        }

    async def cluster(self, request: Search) -> object:
        """Return the data of the cluster page: brokers, quorum, throughput and partitions."""
        return overview.cluster(self.monitor, request.search)

    async def streams(self, _: Search) -> object:
        """Return each Streams instance's topology and counters, and the write rates of all topics."""

        async def instance(url: str) -> dict[str, Any]:
            try:
                found = await services.call(url, "GET", "/topology", trust=self._trust)
            except ConsoleError as error:
                found = {"error": str(error)}
            return {**found, "url": services.without_login(url)}

        instances = await asyncio.gather(*map(instance, self.config.streams_urls))
        return {"instances": instances, "rates": overview.current_rates(self.monitor)}

    async def sql(self, request: Query) -> bytes:
        """Run a SQL query in a worker process, and return the result as JSON."""
        return await self._sql.execute(request)
