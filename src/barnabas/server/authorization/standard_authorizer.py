"""Authorizes operations by ACLs, with the rules of Kafka's StandardAuthorizer (KIP-801).

A super user may do everything. For any other principal, a matching deny ACL wins over any allow
ACL, and without a matching allow ACL the operation is denied. If a resource has no ACLs at all,
`allow.everyone.if.no.acl.found` decides.
"""

from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from ipaddress import IPv4Network, IPv6Address, IPv6Network
from typing import Final

from barnabas.security.acls import WILDCARD, Acl, PatternType, Permission, address_range
from barnabas.security.operations import Operation, ResourceType
from barnabas.server.authorization.principal import Principal

#: For each operation, the other operations whose allow ACLs imply it.
_IMPLIED_BY: Final = {
    Operation.DESCRIBE: (Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER),
    Operation.DESCRIBE_CONFIGS: (Operation.ALTER_CONFIGS,),
}
#: Maximum number of cached decisions, and the longest resource name that is cached.
CACHED_DECISIONS: Final = 20_000
CACHED_NAME_LENGTH: Final = 249


class StandardAuthorizer:
    """An `Authorizer` that uses the metadata's ACLs. Until `load`, only super users may act."""

    def __init__(self, super_users: Iterable[str], *, allow_if_no_acl: bool) -> None:
        self._super_users = frozenset(super_users)
        self._allow_if_no_acl = allow_if_no_acl
        self._acls: Collection[Acl] | None = None
        self._index: _Index | None = None
        self._decisions: dict[tuple[Principal, str, int, int, str], bool] = {}

    def load(self, acls: Collection[Acl]) -> None:
        """Replace the ACLs, and clear the cached decisions."""
        self._acls, self._index = acls, None
        self._decisions.clear()

    def authorize(
        self,
        principal: Principal,
        host: str,
        operation: Operation,
        resource_type: ResourceType,
        resource_name: str,
    ) -> bool:
        """Whether `principal`, connected from `host`, may do `operation` to the resource."""
        key = (principal, host, operation, resource_type, resource_name)
        allowed = self._decisions.get(key)
        if allowed is None:
            allowed = self._decide(*key)
            if len(self._decisions) >= CACHED_DECISIONS:
                self._decisions.clear()
            if len(resource_name) <= CACHED_NAME_LENGTH:
                self._decisions[key] = allowed
        return allowed

    def authorize_any(
        self, principal: Principal, host: str, operation: Operation, resource_type: ResourceType
    ) -> bool:
        """Whether there is any resource of the type to which the principal may do `operation`."""
        if self.authorize(principal, host, operation, resource_type, "hardcode"):
            # "hardcode" is an arbitrary name, which Kafka tries too. This check covers super users
            # and resources without ACLs.
            return True
        if self._acls is None:
            return False
        by_principal, hosts = self._indexed().by_principal, self._indexed().hosts_of(host)
        acls = [
            acl
            for name in (str(principal), f"User:{WILDCARD}")
            for acl in by_principal.get(name, ())
            if acl.resource_type == resource_type
            and acl.operation in (operation, Operation.ALL)
            and acl.host in hosts
        ]
        denies = [acl for acl in acls if acl.permission_type == Permission.DENY]
        return any(
            not any(_shadows(deny, acl) for deny in denies)
            for acl in acls
            if acl.permission_type == Permission.ALLOW
        )

    def _decide(
        self, principal: Principal, host: str, operation: Operation, kind: ResourceType, name: str
    ) -> bool:
        user = str(principal)
        if user in self._super_users:
            return True
        if self._acls is None:
            return False
        hosts = self._indexed().hosts_of(host)
        found = allowed = False
        for by_principal in self._indexed().of(kind, name):
            found = True
            for acl in (*by_principal.get(user, ()), *by_principal.get(f"User:{WILDCARD}", ())):
                if acl.host not in hosts:
                    continue
                named = acl.operation in (operation, Operation.ALL)
                if acl.permission_type == Permission.ALLOW:
                    allowed |= named or acl.operation in _IMPLIED_BY.get(operation, ())
                elif named:
                    return False
        if found:
            return allowed
        # `allow.everyone.if.no.acl.found` never applies to users and tokens. Creating a token for
        # another user, or reading its secret, allows a login as that user, which would defeat every
        # other ACL.
        impersonates = kind in (ResourceType.USER, ResourceType.DELEGATION_TOKEN)
        return self._allow_if_no_acl and not impersonates

    def _indexed(self) -> _Index:
        if self._index is None:
            self._index = _Index(self._acls or ())
        return self._index


class _Index:
    """Indexes ACLs by resource pattern and principal, so that a decision need not scan them all."""

    def __init__(self, acls: Iterable[Acl]) -> None:
        self._patterns: dict[tuple[int, int, str], dict[str, list[Acl]]] = {}
        self._prefix_lengths: set[int] = set()
        self.by_principal: dict[str, list[Acl]] = {}
        #: Maps each CIDR range in the ACLs to the host strings that denote it.
        self._ranges: dict[IPv4Network | IPv6Network, set[str]] = {}
        for stored in acls:
            acl = stored
            if "/" in stored.host:
                if (network := address_range(stored.host)) is not None:
                    self._ranges.setdefault(network, set()).add(stored.host)
            elif ":" in stored.host:
                acl = stored._replace(host=_canonical(stored.host))
            pattern = (acl.resource_type, acl.pattern_type, acl.resource_name)
            self._patterns.setdefault(pattern, {}).setdefault(acl.principal, []).append(acl)
            self.by_principal.setdefault(acl.principal, []).append(acl)
            if acl.pattern_type == PatternType.PREFIXED:
                self._prefix_lengths.add(len(acl.resource_name))
        self._range_sizes = {(type(each), each.prefixlen) for each in self._ranges}

    def hosts_of(self, client: str) -> set[str]:
        """The host strings with which an ACL matches a client's address."""
        client = _canonical(client)
        hosts = {client, WILDCARD}
        for kind, prefix in self._range_sizes:
            with suppress(ValueError):  # the range is of the other IP version
                hosts.update(self._ranges.get(kind((client, prefix), strict=False), ()))
        return hosts

    def of(self, kind: int, name: str) -> Iterator[dict[str, list[Acl]]]:
        """For each resource pattern that matches a resource, its ACLs by principal."""
        keys = [(kind, PatternType.LITERAL, name), (kind, PatternType.LITERAL, WILDCARD)]
        keys += [(kind, PatternType.PREFIXED, name[:n]) for n in self._prefix_lengths]
        return (self._patterns[key] for key in keys if key in self._patterns)


def _shadows(deny: Acl, allow: Acl) -> bool:
    """Whether a deny ACL covers every resource that an allow ACL covers."""
    if deny.pattern_type == PatternType.LITERAL:
        same = (
            allow.pattern_type == PatternType.LITERAL and allow.resource_name == deny.resource_name
        )
        return same or deny.resource_name == WILDCARD
    return allow.resource_name.startswith(deny.resource_name)


def _canonical(host: str) -> str:
    """The canonical spelling of an IPv6 address. Java, for example, writes ::1 as 0:0:0:0:0:0:0:1.

    An IPv4-mapped address such as ::ffff:10.0.0.1 becomes its IPv4 address. Any other host is
    returned unchanged.
    """
    if ":" not in host:
        return host
    try:
        address = IPv6Address(host.partition("%")[0])
    except ValueError:
        return host
    return str(address.ipv4_mapped or address)
