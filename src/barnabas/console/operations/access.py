"""The console's operations on ACLs, SCRAM users and quotas."""

from enum import IntEnum
from typing import TypeVar

from msgspec import Struct

from barnabas.client.admin.acl_mistakes import likely_mistake, never_matches
from barnabas.client.admin.acls import AclBinding, AclBindingFilter
from barnabas.client.admin.credentials import ScramMechanism
from barnabas.client.admin.errors import item_text
from barnabas.console.errors import ConsoleError
from barnabas.console.monitor import Monitor
from barnabas.console.requests import Name, Named, Operation, Search
from barnabas.security import operations
from barnabas.security.acls import PatternType, Permission

E = TypeVar("E", bound=IntEnum)


class Acl(Struct):
    """One ACL. Enums are given by Kafka's names in lower case, such as `topic` or `read`."""

    principal: Name
    resource_type: str
    name: Name
    operation: str
    permission: str = "allow"
    pattern_type: str = "literal"
    host: Name = "*"

    def binding(self) -> AclBinding:
        """Convert to the admin client's `AclBinding`. An unknown enum name raises `ConsoleError`."""
        return AclBinding(
            _member(operations.ResourceType, self.resource_type),
            self.name,
            self.principal,
            _member(operations.Operation, self.operation),
            _member(Permission, self.permission),
            _member(PatternType, self.pattern_type),
            self.host,
        )


class Acls(Struct):
    """A request to add ACLs."""

    acls: list[Acl]


class SetUser(Named):
    """A request to set a user's password. The password is hashed in the console's process."""

    password: Name


def _member(kind: type[E], name: str) -> E:
    """Look up an enum member by its lower-case name.

    The wildcards that ACL filters use are refused, because a deletion must match only one ACL.
    """
    known = {e.name.lower(): e for e in kind if e.name not in ("UNKNOWN", "ANY", "MATCH")}
    if name not in known:
        raise ConsoleError(f"{name!r} is none of {', '.join(known)}.")
    return known[name]


class SecurityOperations:
    """Operations on ACLs, users and quotas."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self.operations = [
            Operation(self.acls, Search),
            Operation(self.users, Search),
            Operation(self.quotas, Search),
            Operation(self.create_acls, Acls, writes=True),
            Operation(self.delete_acl, Acl, writes=True),
            Operation(self.set_user, SetUser, writes=True),
            Operation(self.delete_user, Named, writes=True),
        ]

    async def acls(self, _: Search) -> object:
        """List all ACLs."""
        return [
            Acl(
                each.principal,
                each.resource_type.name.lower(),
                each.name,
                each.operation.name.lower(),
                each.permission.name.lower(),
                each.pattern_type.name.lower(),
                each.host,
            )
            for each in await self._monitor.admin.describe_acls()
        ]

    async def create_acls(self, request: Acls) -> None:
        """Add ACLs. If any of them can never match or is probably a mistake, none is added."""
        acls = [each.binding() for each in request.acls]
        for acl in acls:
            if problem := never_matches(acl) or likely_mistake(acl):
                raise ConsoleError(problem)
        await self._monitor.admin.create_acls(acls)

    async def delete_acl(self, request: Acl) -> None:
        """Remove exactly this ACL."""
        acl = request.binding()
        exact = AclBindingFilter(
            acl.resource_type,
            acl.name,
            acl.principal,
            acl.operation,
            acl.permission,
            acl.pattern_type,
            acl.host,
        )
        if not await self._monitor.admin.delete_acls([exact]):
            raise ConsoleError("There is no such ACL.", 404)

    async def users(self, _: Search) -> object:
        """List the users that have a SCRAM password."""
        found = await self._monitor.admin.describe_user_scram_credentials()
        return [
            {"name": name, "mechanisms": [each.mechanism.name.replace("_", "-") for each in has]}
            for name, has in sorted(found.items())
        ]

    async def quotas(self, _: Search) -> object:
        """List the client quotas."""
        return [
            {"entity": item_text(frozenset(each.entity.items())), "name": name, "value": value}
            for each in await self._monitor.admin.describe_client_quotas()
            for name, value in sorted(each.values.items())
        ]

    async def set_user(self, request: SetUser) -> None:
        """Add a user or change a password, for both SCRAM-SHA-256 and SCRAM-SHA-512."""
        passwords = {request.name: request.password}
        for mechanism in (ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512):
            await self._monitor.admin.alter_user_scram_credentials(passwords, mechanism)

    async def delete_user(self, request: Named) -> None:
        """Remove a user's passwords. The user's ACLs are kept."""
        admin, name = self._monitor.admin, request.name
        for each in (await admin.describe_user_scram_credentials([name]))[name]:
            await admin.alter_user_scram_credentials({name: None}, each.mechanism)
