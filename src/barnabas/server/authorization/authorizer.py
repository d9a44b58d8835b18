"""The authorization check that every handler makes before it acts."""

from typing import Protocol

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.authorization.principal import Principal


class Authorizer(Protocol):
    """Decides what principals may do."""

    def authorize(
        self,
        principal: Principal,
        host: str,
        operation: Operation,
        resource_type: ResourceType,
        resource_name: str,
    ) -> bool:
        """Whether `principal`, connected from `host`, may do `operation` to the resource."""

    def authorize_any(
        self, principal: Principal, host: str, operation: Operation, resource_type: ResourceType
    ) -> bool:
        """Whether there is any resource of the type to which the principal may do `operation`."""


class AllowAll:
    """Kafka's behaviour without `authorizer.class.name`: everybody may do everything."""

    def authorize(
        self,
        principal: Principal,
        host: str,
        operation: Operation,
        resource_type: ResourceType,
        resource_name: str,
    ) -> bool:
        """Always true."""
        del principal, host, operation, resource_type, resource_name
        return True

    def authorize_any(
        self, principal: Principal, host: str, operation: Operation, resource_type: ResourceType
    ) -> bool:
        """Always true."""
        del principal, host, operation, resource_type
        return True
