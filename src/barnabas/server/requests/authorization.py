"""The question every handler asks before it acts: may this principal do that?"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from barnabas.security.authorizer import AllowAll, Authorizer
from barnabas.security.operations import Operation, ResourceType

if TYPE_CHECKING:
    from barnabas.security.principal import Principal
    from barnabas.server.network.connection import Connection
    from barnabas.server.requests.request import Request

CLUSTER_NAME: Final = "kafka-cluster"
#: `authorized operations` when they were not asked for.
NOT_REQUESTED: Final = -(2**31)

_OPERATIONS: Final = {
    ResourceType.TOPIC: (
        Operation.READ,
        Operation.WRITE,
        Operation.CREATE,
        Operation.DELETE,
        Operation.ALTER,
        Operation.DESCRIBE,
        Operation.DESCRIBE_CONFIGS,
        Operation.ALTER_CONFIGS,
    ),
    ResourceType.GROUP: (
        Operation.READ,
        Operation.DELETE,
        Operation.DESCRIBE,
        Operation.DESCRIBE_CONFIGS,
        Operation.ALTER_CONFIGS,
    ),
    ResourceType.CLUSTER: (
        Operation.CREATE,
        Operation.ALTER,
        Operation.DESCRIBE,
        Operation.CLUSTER_ACTION,
        Operation.DESCRIBE_CONFIGS,
        Operation.ALTER_CONFIGS,
        Operation.IDEMPOTENT_WRITE,
    ),
}


class Authorization:
    """The node's authorizer, asked in terms of a request."""

    __slots__ = ("_authorizer",)

    def __init__(self, authorizer: Authorizer) -> None:
        self._authorizer = authorizer

    def topic(self, request: Request, operation: Operation, name: str) -> bool:
        """May the principal do this to a topic?"""
        return self._authorizer.authorize(
            request.principal, request.client_host, operation, ResourceType.TOPIC, name
        )

    def resource(
        self, request: Request, operation: Operation, kind: ResourceType, name: str
    ) -> bool:
        """May the principal do this to a group or a transactional id?"""
        return self._authorizer.authorize(
            request.principal, request.client_host, operation, kind, name
        )

    def cluster(self, request: Request, operation: Operation) -> bool:
        """May the principal do this to the cluster?"""
        return self._authorizer.authorize(
            request.principal,
            request.client_host,
            operation,
            ResourceType.CLUSTER,
            CLUSTER_NAME,
        )

    def cluster_action(self, connection: Connection) -> bool:
        """May the principal of a connection act as a node of the cluster?"""
        return self._authorizer.authorize(
            connection.principal,
            connection.peer[0],
            Operation.CLUSTER_ACTION,
            ResourceType.CLUSTER,
            CLUSTER_NAME,
        )

    def group(self, request: Request, operation: Operation, name: str) -> bool:
        """May the principal do this to a group?"""
        return self._authorizer.authorize(
            request.principal, request.client_host, operation, ResourceType.GROUP, name
        )

    def viewer(self, request: Request) -> tuple[Principal, str] | None:
        """For whom answers differ: nobody, if everybody may do everything."""
        if isinstance(self._authorizer, AllowAll):
            return None
        return request.principal, request.client_host

    def any_topic(self, request: Request, operation: Operation, names: Iterable[str]) -> bool:
        """May the principal do this to at least one of the topics?"""
        return any(self.topic(request, operation, name) for name in names)

    def operations(self, request: Request, resource: ResourceType, name: str) -> int:
        """Bit n set when operation n is allowed (KIP-430)."""
        bits = 0
        for operation in _OPERATIONS[resource]:
            if self._authorizer.authorize(
                request.principal, request.client_host, operation, resource, name
            ):
                bits |= 1 << operation
        return bits
