"""Asks the authorizer for a request's principal, and writes denials to the audit log."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from barnabas.security.acls import CLUSTER_NAME as CLUSTER_NAME
from barnabas.security.operations import Operation, ResourceType
from barnabas.server.authorization.authorizer import AllowAll, Authorizer
from barnabas.wire.apis import API, keys

if TYPE_CHECKING:
    from barnabas.ports import Clock
    from barnabas.server.authorization.principal import Principal
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.datapath.network.request import Request

audit = logging.getLogger("barnabas.audit")

#: `authorized operations` when they were not asked for.
NOT_REQUESTED: Final = -(2**31)
#: In each interval a denial is logged once, up to `AUDIT_LINES` different ones.
AUDIT_INTERVAL_MS: Final = 10_000
AUDIT_LINES: Final = 1_000
#: APIs for which a right on the cluster is only one of two ways: lacking it is no denial.
_CLUSTER_OPTIONAL: Final = keys(
    "CreateTopics", "DeleteTopics", "ListGroups", "Metadata", "OffsetForLeaderEpoch"
)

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

    __slots__ = ("_audited", "_audited_ms", "_authorizer", "_clock", "enabled")

    def __init__(self, authorizer: Authorizer, clock: Clock) -> None:
        self._authorizer = authorizer
        self._clock = clock
        self._audited: set[tuple[object, ...]] = set()
        self._audited_ms = 0
        self.enabled = not isinstance(authorizer, AllowAll)

    def topic(self, request: Request, operation: Operation, name: str) -> bool:
        """May the principal do this to a topic?"""
        return not self.enabled or self.resource(request, operation, ResourceType.TOPIC, name)

    def group(self, request: Request, operation: Operation, name: str) -> bool:
        """May the principal do this to a group?"""
        return self.resource(request, operation, ResourceType.GROUP, name)

    def cluster(self, request: Request, operation: Operation) -> bool:
        """May the principal do this to the cluster?"""
        ask = self.quietly if request.api_key in _CLUSTER_OPTIONAL else self.resource
        return ask(request, operation, ResourceType.CLUSTER, CLUSTER_NAME)

    def resource(
        self, request: Request, operation: Operation, kind: ResourceType, name: str
    ) -> bool:
        """May the principal do this to a resource of any type?"""
        if not self.enabled or self._authorizer.authorize(
            request.principal, request.client_host, operation, kind, name
        ):
            return True
        self._audit(request, operation, kind, name[:255])
        return False

    def quietly(
        self, request: Request, operation: Operation, kind: ResourceType, name: str
    ) -> bool:
        """Like `resource`, without an audit line. For filtering listings."""
        return self._authorizer.authorize(
            request.principal, request.client_host, operation, kind, name
        )

    def visible(self, request: Request, topic: str) -> bool:
        """Whether a listing shows a topic."""
        return not self.enabled or self.quietly(
            request, Operation.DESCRIBE, ResourceType.TOPIC, topic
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

    def viewer(self, request: Request) -> tuple[Principal, str] | None:
        """The identity that a response depends on; None without an authorizer."""
        return (request.principal, request.client_host) if self.enabled else None

    def any_topic(self, request: Request, operation: Operation) -> bool:
        """May the principal do this to some topic, whether that exists or not?"""
        return self._authorizer.authorize_any(
            request.principal, request.client_host, operation, ResourceType.TOPIC
        )

    def operations(self, request: Request, resource: ResourceType, name: str) -> int:
        """Bit n set when operation n is allowed (KIP-430)."""
        return sum(
            1 << each
            for each in _OPERATIONS[resource]
            if self.quietly(request, each, resource, name)
        )

    def _audit(self, request: Request, operation: Operation, kind: ResourceType, name: str) -> None:
        now_ms = self._clock.monotonic_ms()
        if now_ms >= self._audited_ms + AUDIT_INTERVAL_MS:
            self._audited_ms = now_ms
            self._audited.clear()
        denial = (str(request.principal), request.client_host, operation.name, kind.name, name)
        if denial in self._audited or len(self._audited) >= AUDIT_LINES:
            return
        self._audited.add(denial)
        line = "denied: %r from %s may not %s %s %r (%s)"
        if operation == Operation.CLUSTER_ACTION:
            line += "; a node of this cluster must be in super.users"
        audit.info(line, *denial, API[request.api_key].name)
        if len(self._audited) == AUDIT_LINES:
            audit.warning("more denials are not logged for up to %d s", AUDIT_INTERVAL_MS // 1000)
