"""Checks a request's principal with the authorizer, and writes denials to the audit log."""

from typing import TYPE_CHECKING, Final

from barnabas.security.acls import CLUSTER_NAME as CLUSTER_NAME
from barnabas.security.operations import Operation, ResourceType
from barnabas.server.authorization.authorizer import AllowAll, Authorizer
from barnabas.telemetry import get_logger
from barnabas.wire.apis import API, keys

if TYPE_CHECKING:
    from barnabas.ports import Clock
    from barnabas.server.authorization.principal import Principal
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.datapath.network.request import Request

audit = get_logger("barnabas.audit")
_DENIAL_FIELDS = ("principal", "host", "operation", "kind", "resource")

#: The value of an `authorized_operations` field when the client did not request it.
NOT_REQUESTED: Final = -(2**31)
#: Each distinct denial is logged once per interval, up to `AUDIT_LINES` denials.
AUDIT_INTERVAL_MS: Final = 10_000
AUDIT_LINES: Final = 1_000
#: APIs that accept a permission on the cluster instead of one on the topic or group. A lack of the
#: cluster permission is not logged as a denial.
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
    """Checks the permissions of a request's principal with the node's authorizer."""

    __slots__ = ("_audited", "_audited_ms", "_authorizer", "_clock", "enabled")

    def __init__(self, authorizer: Authorizer, clock: Clock) -> None:
        self._authorizer = authorizer
        self._clock = clock
        self._audited: set[tuple[object, ...]] = set()
        self._audited_ms = 0
        self.enabled = not isinstance(authorizer, AllowAll)

    def topic(self, request: Request, operation: Operation, name: str) -> bool:
        """Whether the request's principal may do `operation` to a topic."""
        return not self.enabled or self.resource(request, operation, ResourceType.TOPIC, name)

    def group(self, request: Request, operation: Operation, name: str) -> bool:
        """Whether the request's principal may do `operation` to a group."""
        return self.resource(request, operation, ResourceType.GROUP, name)

    def cluster(self, request: Request, operation: Operation) -> bool:
        """Whether the request's principal may do `operation` to the cluster."""
        ask = self.quietly if request.api_key in _CLUSTER_OPTIONAL else self.resource
        return ask(request, operation, ResourceType.CLUSTER, CLUSTER_NAME)

    def resource(
        self, request: Request, operation: Operation, kind: ResourceType, name: str
    ) -> bool:
        """Whether the request's principal may do `operation` to a resource. Logs a denial."""
        if not self.enabled or self._authorizer.authorize(
            request.principal, request.client_host, operation, kind, name
        ):
            return True
        self._audit(request, operation, kind, name[:255])
        return False

    def quietly(
        self, request: Request, operation: Operation, kind: ResourceType, name: str
    ) -> bool:
        """Like `resource`, but does not log a denial. Use it to filter listings."""
        return self._authorizer.authorize(
            request.principal, request.client_host, operation, kind, name
        )

    def visible(self, request: Request, topic: str) -> bool:
        """Whether the request's principal may see a topic in a listing."""
        return not self.enabled or self.quietly(
            request, Operation.DESCRIBE, ResourceType.TOPIC, topic
        )

    def cluster_action(self, connection: Connection) -> bool:
        """Whether a connection's principal may act as a node of the cluster (ClusterAction)."""
        return self._authorizer.authorize(
            connection.principal,
            connection.peer[0],
            Operation.CLUSTER_ACTION,
            ResourceType.CLUSTER,
            CLUSTER_NAME,
        )

    def viewer(self, request: Request) -> tuple[Principal, str] | None:
        """The principal and host that a response depends on; None without an authorizer."""
        return (request.principal, request.client_host) if self.enabled else None

    def any_topic(self, request: Request, operation: Operation) -> bool:
        """Whether the principal may do `operation` to at least one topic name, existing or not."""
        return self._authorizer.authorize_any(
            request.principal, request.client_host, operation, ResourceType.TOPIC
        )

    def operations(self, request: Request, resource: ResourceType, name: str) -> int:
        """The operations allowed on a resource, as bits: bit n is operation n (KIP-430)."""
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
        fields = dict(zip(_DENIAL_FIELDS, denial, strict=True), event="denied")
        audit.info(line, *denial, API[request.api_key].name, extra=fields)
        if len(self._audited) == AUDIT_LINES:
            audit.warning("more denials are not logged for up to %d s", AUDIT_INTERVAL_MS // 1000)
