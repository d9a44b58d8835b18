"""Helpers shared by the handlers of the group APIs."""

from typing import TYPE_CHECKING

from barnabas.server.coordinators.groups.context import RequestContext
from barnabas.server.metadata.features import GROUP_VERSION
from barnabas.server.requests.authorization import audit

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


def log_member(request: Request, member_id: str) -> None:
    """Log which connection a member uses, for `launch/dev/members.py`."""
    member, port = member_id[:512], request.connection.peer[1]
    fields = {"event": "member", "member": member, "port": port}
    audit.debug("member %r uses port %d", member, port, extra=fields)


def context_of(broker: Broker, request: Request) -> RequestContext:
    """Describe a request's client for the group coordinator.

    The host has a leading slash, because that is how Kafka shows it.
    """
    connection = request.connection
    return RequestContext(
        request.client_id,
        f"/{connection.peer[0]}",
        request.api_version,
        lambda name: broker.allowed.visible(request, name),
        lambda: not connection.closed,
        broker.coordinators.groups.is_full,
    )


def consumer_groups_enabled(broker: Broker) -> bool:
    """Whether the node's configuration and the cluster's features allow consumer groups."""
    served = broker.coordinators.groups.serves_consumers
    return served and broker.image.features.level(GROUP_VERSION) >= 1
