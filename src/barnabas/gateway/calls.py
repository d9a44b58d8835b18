"""What a route works with: the running gateway, and one request that has been let in."""

import asyncio
from functools import partial
from typing import NamedTuple

from starlette.types import Send

from barnabas.gateway import limits
from barnabas.gateway.bodies import Body, Memory
from barnabas.gateway.clients import Clients
from barnabas.gateway.config import GatewayConfig
from barnabas.gateway.messages import Request
from barnabas.gateway.producing import Tally
from barnabas.gateway.streams import Watch
from barnabas.gateway.webhooks import Webhooks
from barnabas.host import HostPorts
from barnabas.web.pool import LoginPool
from barnabas.web.refusals import RefusalLog


class Gateway:
    """The state that all requests share. The constructor raises `ValueError` for bad settings."""

    def __init__(self, config: GatewayConfig, ports: HostPorts) -> None:
        self.config, self.memory, self.watch, self.tally = config, Memory(), Watch(), Tally()
        self.refusals = RefusalLog()
        connect = partial(Clients, config, ports=ports, tally=self.tally)
        self.own = connect(None)
        """The clients with the gateway's own settings. Without cluster logins, all callers use them."""
        self.pool = LoginPool("gateway", limits.LOGINS, connect)
        self.webhooks = Webhooks(config, connect, self.own.feeds.cluster)

    async def close(self) -> None:
        """Close all clients, after their requests have ended."""
        await asyncio.gather(self.pool.close(), self.own.close(), self.webhooks.close())


class Call(NamedTuple):
    """A request for a route's handler."""

    gateway: Gateway
    request: Request
    parts: tuple[str, ...]
    """What stands in the request's path for each `{…}` of the route's."""
    user: str
    """The caller's name in the cluster, or "" if the gateway acts with its own settings."""
    clients: Clients
    send: Send

    def body(self) -> Body:
        """The request's body, for a `with` block."""
        return Body(self.request, self.gateway.memory, self.user)
