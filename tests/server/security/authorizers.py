"""Authorizers that a test controls."""

from barnabas.security.acls import CLUSTER_NAME, Acl, PatternType, Permission
from barnabas.security.operations import Operation, ResourceType
from barnabas.server.authorization.principal import Principal
from barnabas.server.authorization.standard_authorizer import StandardAuthorizer


class Switch:
    """An authorizer that allows everything until it is turned off."""

    def __init__(self) -> None:
        self.on = True
        self.but: tuple[str, str] | None = None
        """Type and name of a resource that is denied all the same."""

    def authorize(
        self,
        _principal: Principal,
        _host: str,
        _operation: Operation,
        resource_type: ResourceType,
        resource_name: str,
    ) -> bool:
        """Everything, or nothing."""
        return self.on and self.but != (resource_type.name, resource_name)

    def authorize_any(self, *_):
        return self.on


KINDS = {
    "T": ResourceType.TOPIC,
    "G": ResourceType.GROUP,
    "C": ResourceType.CLUSTER,
    "X": ResourceType.TRANSACTIONAL_ID,
}


class Given:
    """An authorizer whose ACLs the test sets."""

    def __init__(self):
        inner = StandardAuthorizer((), allow_if_no_acl=True)
        self.authorize, self.authorize_any, self._inner = (
            inner.authorize,
            inner.authorize_any,
            inner,
        )
        inner.load([])

    def only(self, rights):
        pairs = [("ALL", kind, "User:nobody") for kind in KINDS]  # no resource is without an ACL
        pairs += [(*right.split(":"), "User:ANONYMOUS") for right in rights]
        self._inner.load(
            [
                Acl(
                    KINDS[kind],
                    CLUSTER_NAME if kind == "C" else "*",
                    PatternType.LITERAL,
                    who,
                    "*",
                    Operation[operation],
                    Permission.ALLOW,
                )
                for operation, kind, who in pairs
            ]
        )
