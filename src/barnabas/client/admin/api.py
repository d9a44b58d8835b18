"""`barnabas.Admin`: administration for asyncio. Each area brings its calls; here is the life."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from types import TracebackType

from barnabas.client.admin.acls import Acls
from barnabas.client.admin.calls import AdminConfig, Calls
from barnabas.client.admin.cluster import ClusterCalls
from barnabas.client.admin.configs import Configs
from barnabas.client.admin.credentials import Credentials
from barnabas.client.admin.group_offsets import GroupOffsets
from barnabas.client.admin.offsets import Offsets
from barnabas.client.admin.quotas import Quotas
from barnabas.client.admin.replicas import Replicas
from barnabas.client.admin.settings import AdminSettings, admin_settings
from barnabas.client.admin.storage import Storage
from barnabas.client.admin.topics import Topics
from barnabas.client.admin.transactions import Transactions
from barnabas.client.cluster import Cluster
from barnabas.host import HostPorts, open_ports


class Admin(
    Topics,
    Configs,
    ClusterCalls,
    GroupOffsets,
    Offsets,
    Storage,
    Transactions,
    Replicas,
    Quotas,
    Credentials,
    Acls,
):
    """Administers a Kafka cluster.

        async with Admin(bootstrap_servers="localhost:9092") as admin:
            await admin.create_topics([NewTopic("orders", partitions=6)])

    Settings have Kafka's names, as a dict or as keyword arguments, and Kafka's defaults; see
    docs/admin.md. Entering connects. It belongs to the event loop on which it was started; several
    tasks may use it at once.

    A call about many things returns what came of each, and raises one `AdminError` that names those
    that failed; a call about one thing raises its `KafkaError`. What passes by itself is repeated
    until `timeout_ms` (default.api.timeout.ms) is over; then the last error is raised, or
    `RequestTimedOut`. A node that does not know an API is `KafkaError` UNSUPPORTED_VERSION.
    """

    def __init__(self, config: Mapping[str, object] | None = None, /, **options: object) -> None:
        """Raises `ValueError` for a setting that there is not, or for what it can't be."""
        self._settings: AdminSettings | None = admin_settings(config, options)
        self._ports: HostPorts | None = None
        self._cluster: Cluster | None = None
        self._made: Calls | None = None

    @classmethod
    def over(cls, cluster: Cluster) -> Admin:
        """For a cluster that somebody else has opened, and closes."""
        self = cls()
        self._settings = None
        self._made = Calls(cluster, AdminConfig())
        return self

    async def start(self) -> Admin:
        """Connect to one of the bootstrap addresses. Raises `CannotConnect`."""
        if self._made is not None or self._settings is None:
            raise RuntimeError("this Admin runs already")
        addresses, client, config = self._settings
        ports = open_ports(asyncio.get_running_loop())
        cluster = Cluster(ports, addresses, client)
        try:
            await cluster.__aenter__()
        except BaseException:
            ports.close()
            raise
        self._ports, self._cluster = ports, cluster
        self._made = Calls(cluster, config)
        return self

    async def close(self) -> None:
        """Disconnect; harmless twice. Calls that are under way fail."""
        cluster, ports = self._cluster, self._ports
        self._made = self._cluster = self._ports = None
        if cluster is not None:
            await cluster.close()
        if ports is not None:
            ports.close()

    async def __aenter__(self) -> Admin:
        return await self.start()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close()

    def _calls(self) -> Calls:
        if self._made is None:
            raise RuntimeError("the Admin is not started: use `async with`, or start()")
        return self._made
