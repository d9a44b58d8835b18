"""Administration of ACLs (KIP-140)."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import IntEnum
from typing import TypeVar

from barnabas.client.admin.base import Area, check, failure
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.progress import Failure
from barnabas.client.admin.routes import controller
from barnabas.security.acls import PatternType, Permission
from barnabas.security.operations import Operation
from barnabas.security.operations import ResourceType as AclResourceType
from barnabas.wire.messages.create_acls_request import AclCreation, CreateAclsRequest
from barnabas.wire.messages.create_acls_response import CreateAclsResponse
from barnabas.wire.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequest
from barnabas.wire.messages.delete_acls_response import DeleteAclsMatchingAcl, DeleteAclsResponse
from barnabas.wire.messages.describe_acls_request import DescribeAclsRequest
from barnabas.wire.messages.describe_acls_response import (
    AclDescription,
    DescribeAclsResource,
    DescribeAclsResponse,
)

E = TypeVar("E", bound=IntEnum)
M = TypeVar("M")


@dataclass(frozen=True, slots=True, order=True)
class AclBinding:
    """One ACL: `principal` (such as "User:alice") from `host` may, or may not, do `operation`."""

    resource_type: AclResourceType
    name: str
    principal: str
    operation: Operation
    permission: Permission = Permission.ALLOW
    pattern_type: PatternType = PatternType.LITERAL
    host: str = "*"

    def __str__(self) -> str:
        kinds = (self.permission, self.operation, self.pattern_type, self.resource_type)
        permission, operation, pattern, resource = (
            str(getattr(each, "name", each)).lower() for each in kinds
        )
        return f"{permission} {self.principal} to {operation} {pattern} {resource} {self.name!r}"


@dataclass(frozen=True, slots=True)
class AclBindingFilter:
    """Selects ACLs. A field that is None or ANY matches every ACL.

    `PatternType.MATCH` finds every ACL that applies to `name`.
    """

    resource_type: AclResourceType = AclResourceType.ANY
    name: str | None = None
    principal: str | None = None
    operation: Operation = Operation.ANY
    permission: Permission = Permission.ANY
    pattern_type: PatternType = PatternType.ANY
    host: str | None = None


class Acls(Area):
    """Calls that manage ACLs. They fail with SECURITY_DISABLED if the brokers have no authorizer."""

    async def describe_acls(
        self, wanted: AclBindingFilter | None = None, *, timeout_ms: int | None = None
    ) -> list[AclBinding]:
        """Return the ACLs that match a filter, sorted.

        Args:
            wanted: The filter. None matches all.
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: For example SECURITY_DISABLED, if the brokers have no authorizer.

        Example:
            acls = await admin.describe_acls(AclBindingFilter(principal="User:alice"))
        """
        request = _on_wire(DescribeAclsRequest, wanted or AclBindingFilter())

        async def ask(attempt: Attempt) -> list[AclBinding]:
            answer = await attempt.ask(request, DescribeAclsResponse)
            check(answer.error_code, answer.error_message)
            return sorted(_binding(each, acl) for each in answer.resources for acl in each.acls)

        return await self._calls().one(ask, timeout_ms=timeout_ms)

    async def create_acls(
        self, acls: Iterable[AclBinding], *, timeout_ms: int | None = None
    ) -> None:
        """Create ACLs. One that already exists is not an error.

        Args:
            acls: The ACLs to add.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some ACLs were not created. Its `failures` are keyed by `AclBinding`.

        Example:
            acl = AclBinding(AclResourceType.TOPIC, "orders", "User:alice", Operation.READ)
            await admin.create_acls([acl])
        """

        async def ask(attempt: Attempt, left: list[AclBinding]) -> dict[AclBinding, Failure | None]:
            request = CreateAclsRequest([_on_wire(AclCreation, acl) for acl in left])
            answer = await attempt.ask(request, CreateAclsResponse)
            results = zip(left, answer.results, strict=False)
            return {acl: failure(each.error_code, each.error_message) for acl, each in results}

        await self._calls().each(acls, ask, route=controller, timeout_ms=timeout_ms)

    async def delete_acls(
        self, filters: Iterable[AclBindingFilter], *, timeout_ms: int | None = None
    ) -> list[AclBinding]:
        """Delete ACLs, and return the deleted ones.

        Args:
            filters: An ACL is deleted if any of these matches it.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some filters failed. Its `failures` are keyed by `AclBindingFilter`.

        Example:
            deleted = await admin.delete_acls([AclBindingFilter(principal="User:alice")])
        """

        async def ask(
            attempt: Attempt, left: list[AclBindingFilter]
        ) -> dict[AclBindingFilter, list[AclBinding] | Failure]:
            request = DeleteAclsRequest([_on_wire(DeleteAclsFilter, each) for each in left])
            answer = await attempt.ask(request, DeleteAclsResponse)
            return {
                wanted: failure(each.error_code, each.error_message)
                or [_binding(acl, acl) for acl in each.matching_acls if not acl.error_code]
                for wanted, each in zip(left, answer.filter_results, strict=False)
            }

        found = await self._calls().each(filters, ask, route=controller, timeout_ms=timeout_ms)
        return sorted({acl for acls in found.values() for acl in acls})


def _on_wire(kind: Callable[..., M], acl: AclBinding | AclBindingFilter) -> M:
    return kind(
        acl.resource_type,
        acl.name,
        acl.pattern_type,
        acl.principal,
        acl.host,
        acl.operation,
        acl.permission,
    )


def _binding(
    resource: DescribeAclsResource | DeleteAclsMatchingAcl,
    entry: AclDescription | DeleteAclsMatchingAcl,
) -> AclBinding:
    return AclBinding(
        _member(AclResourceType, resource.resource_type),
        resource.resource_name,
        entry.principal,
        _member(Operation, entry.operation),
        _member(Permission, entry.permission_type),
        _member(PatternType, resource.pattern_type),
        entry.host,
    )


def _member(kind: type[E], number: int) -> E:
    """Return the enum member for `number`, or UNKNOWN if the number is newer than this client."""
    return kind(number if number in kind.__members__.values() else 0)
