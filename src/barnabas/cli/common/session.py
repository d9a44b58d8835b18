"""Connects to a cluster and runs a command's async work on a new event loop."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from barnabas.cli.common.client_settings import client_settings
from barnabas.client.admin.api import Admin
from barnabas.client.admin.settings import admin_settings
from barnabas.client.cluster import Cluster
from barnabas.client.config import ClientConfig
from barnabas.host import new_event_loop, open_ports
from barnabas.operations.addresses import parse_bootstrap

Result = TypeVar("Result")


def with_cluster(
    bootstrap: str,
    work: Callable[[Cluster], Awaitable[Result]],
    *,
    client_id: str = "barnabas-cli",
    config: ClientConfig | None = None,
) -> Result:
    """Connect to the cluster, run `work`, disconnect, and return the result.

    Without `config`, the connections use the settings from -X and --command-config. Ctrl-C cancels
    the work and raises KeyboardInterrupt.
    """
    addresses = parse_bootstrap(bootstrap)
    if config is None:
        settings = client_settings(bootstrap, "admin", {"client.id": client_id})
        config = admin_settings(settings, {}).client

    async def body() -> Result:
        ports = open_ports(asyncio.get_running_loop())
        try:
            async with Cluster(ports, addresses, config) as cluster:
                return await work(cluster)
        finally:
            ports.close()

    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        return runner.run(body())


def with_admin(bootstrap: str, work: Callable[[Admin], Awaitable[Result]]) -> Result:
    """Like `with_cluster`, but `work` gets an `Admin`."""
    return with_cluster(bootstrap, lambda cluster: work(Admin.over(cluster)))
