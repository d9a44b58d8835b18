"""The API of one cluster. Each operation is `POST /api/NAME?cluster=CLUSTER` with a JSON body."""

import asyncio
from collections.abc import Sequence
from typing import Any

from barnabas import __version__
from barnabas.client.admin.data_loss import partial_results
from barnabas.console import overview, services
from barnabas.console.config import ConsoleConfig
from barnabas.console.errors import ConsoleError
from barnabas.console.monitor import Monitor
from barnabas.console.operations.access import SecurityOperations
from barnabas.console.operations.configs import Configs
from barnabas.console.operations.connectors import Connectors
from barnabas.console.operations.dead_letters import DeadLetters
from barnabas.console.operations.groups import Groups
from barnabas.console.operations.histories import Histories
from barnabas.console.operations.schemas import Schemas
from barnabas.console.operations.topics import TopicOperations
from barnabas.console.records import Browser
from barnabas.console.requests import Operation, Search
from barnabas.console.rights import ALL, Page, refused_by_brokers
from barnabas.console.sql_pool import Query, Reader, SqlPool
from barnabas.host import HostPorts
from barnabas.host.net.announcements import announcements, failures
from barnabas.operations.doctor.running import judge_cluster
from barnabas.operations.doctor.survey import look_at_cluster
from barnabas.security.operations import Operation as Right


class Shared:
    """What all users of one cluster share."""

    def __init__(self, config: ConsoleConfig) -> None:
        self.sql = SqlPool(config)
        self.redriving = asyncio.Lock()
        self.trust = services.trusting(config.ca_file)


class Api:
    """The operations on one cluster, by name, with one set of credentials."""

    def __init__(
        self,
        config: ConsoleConfig,
        clusters: Sequence[str],
        ports: HostPorts,
        shared: Shared | None = None,
    ) -> None:
        """Set up the operations. `clusters` has the names of all clusters that the console shows."""
        self.config, self._clusters = config, clusters
        self.monitor = monitor = Monitor(config.admin, ports)
        shared = shared or Shared(config)
        self._sql, self._trust = shared.sql, shared.trust
        browser = Browser(config.consumer, config.schema_registry)
        self._schemas = Schemas(config, monitor)
        operations = [
            Operation(self.status, Search),
            Operation(self.refused, Page),
            Operation(self.cluster, Search),
            Operation(self.findings, Search),
            Operation(self.streams, Search, needs=Right.DESCRIBE),
            Operation(self.sql, Query),
            *TopicOperations(config, monitor, browser, self._schemas).operations,
            *self._schemas.operations,
            *Histories(monitor, browser.contents).operations,
            *Configs(monitor).operations,
            *Groups(monitor, config.consumer).operations,
            *DeadLetters(monitor, browser, shared.redriving).operations,
            *Connectors(monitor, config.connect_url, self._trust, self._may_alter).operations,
            *SecurityOperations(monitor).operations,
        ]
        self.operations = {each.run.__name__: each for each in operations}

    async def _may_alter(self) -> bool:
        if self.config.user is None:
            return True
        found = await self.monitor.admin.describe_cluster(include_authorized_operations=True)
        return Right.ALTER in (found.operations or ())

    async def status(self, _: Search) -> object:
        """Return the console's settings and any connection error. Every page polls this."""
        return {
            "version": __version__,
            "name": self.config.name,
            "clusters": self._clusters,
            "bootstrap": str(self.config.admin.get("bootstrap.servers")),
            "read_only": self.config.read_only,
            "connect": self.config.connect_url is not None,
            "schema_registry": self._schemas.has_registry,
            "user": self.config.user,
            "restricted": not self.monitor.may_describe,
            "error": self.monitor.error,
        }

    async def refused(self, page: Page) -> object:
        """List the operations that the login may not use on a page."""
        admin, user = self.monitor.admin, self.config.user
        found = await admin.describe_cluster(include_authorized_operations=True)
        held = ALL if found.operations is None else found.operations
        names = await refused_by_brokers(admin, page, user, held)
        if user is not None:
            names |= {n for n, each in self.operations.items() if each.needs not in (None, *held)}
        if page.section == "schemas":
            try:
                await self._schemas.require_write()
            except ConsoleError:
                names |= {each.run.__name__ for each in self._schemas.operations if each.writes}
        return sorted(names)

    async def cluster(self, request: Search) -> object:
        """Return the data of the cluster page: brokers, quorum, throughput and partitions."""
        return overview.cluster(self.monitor, request.search)

    async def findings(self, _: Search) -> object:
        """Return what `barnabas doctor` finds."""
        await self.monitor.require(Right.DESCRIBE, Right.DESCRIBE_CONFIGS)
        found = judge_cluster(await look_at_cluster(self.monitor.client))
        return [each._asdict() | {"level": each.level.name.lower()} for each in found]

    async def streams(self, _: Search) -> object:
        """Return each Streams instance's topology and counters, and the write rates of all topics."""

        async def instance(url: str) -> dict[str, Any]:
            try:
                found = await services.call(url, "GET", "/topology", trust=self._trust)
            except ConsoleError as error:
                found = {"error": str(error)}
            return {**found, "url": services.without_login(url)}

        urls, folder = self.config.streams_urls, self.config.streams_folder
        instances = await asyncio.gather(*map(instance, [*urls, *announcements(folder)]))
        failed = [each._asdict() for each in failures(folder)]
        return {
            "instances": instances,
            "failed": failed,
            "rates": overview.current_rates(self.monitor),
        }

    async def sql(self, request: Query) -> bytes:
        """Run a SQL query in a worker process, and return the result as JSON."""
        readable: frozenset[str] = frozenset()
        if self.config.user is not None:
            admin = self.monitor.admin
            names = await admin.list_topics(list_internal=True)
            call = admin.describe_topics(names, include_authorized_operations=True)
            topics = (await partial_results(call)).values()
            readable = frozenset(t.name for t in topics if Right.READ in (t.operations or ()))
        return await self._sql.execute(request, Reader(self.config.consumer, readable))
