"""The brokers of a node reach each other at their bound addresses, not at the advertised ones.

An advertised address may work only from outside, like a container's published port. That does no
harm with one broker, which never connects to itself. TLS still checks the advertised name.
"""

from collections.abc import Callable, Mapping
from typing import cast

from barnabas.ports import Network, StreamProtocol
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.endpoints import ANY_ADDRESS, ID_STEP, PORT_STEP
from barnabas.wire.addresses import Address


def sibling_addresses(config: BrokerConfig) -> dict[Address, Address]:
    """Map the advertised inter-broker address of the node's other brokers to the bound one."""
    if config.broker_count == 1:
        return {}
    name, own = config.inter_broker_listener_name, config.node_id // ID_STEP
    bound = next(each for each in config.listeners if each.name == name)
    public = next(each for each in config.advertised_broker_listeners if each.name == name)
    if not (bound.port and public.port and public.host):
        return {}
    host = "localhost" if bound.everywhere or bound.host == ANY_ADDRESS else str(bound.host)
    steps = [(index - own) * PORT_STEP for index in range(config.broker_count) if index != own]
    return {(public.host, public.port + step): (host, bound.port + step) for step in steps}


def with_shortcuts(network: Network, addresses: Mapping[Address, Address]) -> Network:
    """A network that connects to the values of `addresses` in place of their keys."""
    return cast(Network, _Shortcuts(network, addresses))


class _Shortcuts:
    def __init__(self, network: Network, addresses: Mapping[Address, Address]) -> None:
        self.listen, self.call_later = network.listen, network.call_later
        self.seconds = network.seconds
        self._network, self._addresses = network, addresses

    async def connect(self, host: str, port: int, factory: Callable[[], StreamProtocol]) -> None:
        await self._network.connect(*self._addresses.get((host, port), (host, port)), factory)
