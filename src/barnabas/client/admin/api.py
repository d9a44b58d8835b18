"""`barnabas.Admin`, for asyncio. Its calls come from one mixin per subject."""

import asyncio
from collections.abc import Mapping
from types import TracebackType
from typing import Unpack

from barnabas.client.admin.calls import AdminConfig, Calls
from barnabas.client.admin.lag import Lags
from barnabas.client.admin.queues import Queues
from barnabas.client.admin.settings import AdminSettings, admin_settings
from barnabas.client.cluster import Cluster
from barnabas.client.options import ClientOptions
from barnabas.host import HostPorts, open_ports
from barnabas.host.credentials.environment import completed
from barnabas.wire.addresses import DEFAULT


class Admin(Queues, Lags):
    """Administers a Kafka cluster.

    Entering `async with` connects. An Admin belongs to the event loop on which it was started, and
    tasks may share it.

    A call on many items returns a result for each, or raises one `AdminError` that lists the
    failed ones. A call on one item raises its `KafkaError`. Transient errors are retried
    until `timeout_ms` (by default `default.api.timeout.ms`) expires; then the call fails
    with the last error, or `RequestTimedOut`. An API that the node lacks fails with
    UNSUPPORTED_VERSION.

    Args:
        config: Settings by Kafka's names, with Kafka's defaults; see docs/admin.md.
        **options: Settings as keywords.

    Raises:
        ValueError: A setting is unknown or invalid.

    Example:
        async with Admin(bootstrap_servers="localhost:9092") as admin:
            await admin.create_topics([NewTopic("payments", partitions=6)])
    """

    def __init__(
        self, config: Mapping[str, object] | None = None, /, **options: Unpack[ClientOptions]
    ) -> None:
        """Raises `ValueError` for an unknown or invalid setting."""
        self._settings: AdminSettings | None = admin_settings(completed(config, options), options)
        self._ports: HostPorts | None = None
        self._cluster: Cluster | None = None
        self._made: Calls | None = None

    @classmethod
    def over(cls, cluster: Cluster) -> Admin:
        """Return an Admin that uses an open `cluster`. The caller closes the cluster.

        Example:
            admin = Admin.over(cluster)
        """
        self = cls({"bootstrap.servers": DEFAULT})  # An address keeps the environment out.
        self._settings = None
        self._made = Calls(cluster, AdminConfig())
        return self

    async def start(self) -> Admin:
        """Connect to a bootstrap server. `async with` calls this.

        Raises:
            CannotConnect: No bootstrap server responded, or authentication failed.
        """
        if self._made is not None or self._settings is None:
            raise RuntimeError("this Admin is already running")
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
        """Disconnect. Calls in progress fail. A second call does nothing."""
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
