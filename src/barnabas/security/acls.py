"""Access control entries (ACLs), their validation, and filters for them (KIP-140, KIP-290)."""

import re
from enum import IntEnum
from ipaddress import IPv4Network, IPv6Network
from typing import Final, NamedTuple

from barnabas.security.operations import Operation, ResourceType

CLUSTER_NAME: Final = "kafka-cluster"
WILDCARD: Final = "*"
#: The longest resource name, principal or host of an entry.
MAX_NAME_LENGTH: Final = 4096


class PatternType(IntEnum):
    """How an entry's resource name is compared. ANY and MATCH exist in filters only."""

    UNKNOWN = 0
    ANY = 1
    MATCH = 2
    LITERAL = 3
    PREFIXED = 4


class Permission(IntEnum):
    """Whether an entry allows or denies. ANY exists in filters only."""

    UNKNOWN = 0
    ANY = 1
    DENY = 2
    ALLOW = 3


class Acl(NamedTuple):
    """One access control entry.

    Its integer fields hold values of `ResourceType`, `PatternType`, `Operation` and `Permission`.
    """

    resource_type: int
    resource_name: str
    pattern_type: int
    principal: str
    host: str
    operation: int
    permission_type: int

    def covers(self, name: str) -> bool:
        """Whether the entry applies to a resource of this name."""
        if self.pattern_type == PatternType.PREFIXED:
            return name.startswith(self.resource_name)
        return self.resource_name in (name, WILDCARD)

    def problem(self) -> str | None:
        """A message that says why the entry is invalid, or None if it is valid."""
        if not ResourceType.ANY < self.resource_type <= max(ResourceType):
            return f"Resource type {self.resource_type} is not one that an ACL can have."
        if self.pattern_type not in (PatternType.LITERAL, PatternType.PREFIXED):
            return "The pattern type must be literal or prefixed."
        if not Operation.ANY < self.operation <= max(Operation):
            return f"Operation {self.operation} is not one that an ACL can have."
        if self.permission_type not in (Permission.ALLOW, Permission.DENY):
            return "The permission must be allow or deny."
        if not self.resource_name:
            return "The resource name is empty."
        if self.resource_type == ResourceType.CLUSTER and self.resource_name != CLUSTER_NAME:
            return f"The cluster's resource name is {CLUSTER_NAME}."
        if max(map(len, (self.resource_name, self.principal, self.host))) > MAX_NAME_LENGTH:
            return f"A name in an ACL has at most {MAX_NAME_LENGTH} characters."
        if ":" not in self.principal:
            return "A principal has a type and a name, such as User:alice."
        if not self.host:
            return "The host is empty. Give an IP address, a CIDR range, or * for all."
        if "/" in self.host and address_range(self.host) is None:
            return f"The host {self.host} is no CIDR range such as 10.0.0.0/8 or 2001:db8::/32."
        return None


def address_range(host: str) -> IPv4Network | IPv6Network | None:
    """Parse an ACL's host as a CIDR range. Returns None if it is not one.

    Like Kafka, it accepts leading zeros, brackets, and bits that are set after the prefix.
    """
    try:
        if found := re.fullmatch(r"((?:[0-9]{1,3}\.){3}[0-9]{1,3})/([0-9]{1,2})", host):
            address = ".".join(str(int(part)) for part in found[1].split("."))
            return IPv4Network((address, int(found[2])), strict=False)
        if found := re.fullmatch(r"\[?([0-9A-Fa-f:.]+)(?:%[^/\]]+)?\]?/\+?([0-9]{1,9})", host):
            network = IPv6Network((found[1], int(found[2])), strict=False)
            # IPv4 clients are compared as IPv4, so a range of mapped addresses would match nothing.
            return None if network.network_address.ipv4_mapped else network
    except ValueError:
        pass
    return None


class AclFilter(NamedTuple):
    """A filter that selects ACL entries. A field that is None or ANY matches every entry."""

    resource_type: int = ResourceType.ANY
    resource_name: str | None = None
    pattern_type: int = PatternType.ANY
    principal: str | None = None
    host: str | None = None
    operation: int = Operation.ANY
    permission_type: int = Permission.ANY

    @property
    def known(self) -> bool:
        """Whether every integer field holds a known value of its enum."""
        return (
            0 < self.resource_type <= max(ResourceType)
            and 0 < self.pattern_type <= max(PatternType)
            and 0 < self.operation <= max(Operation)
            and 0 < self.permission_type <= max(Permission)
        )

    def matches(self, acl: Acl) -> bool:
        """Whether the filter selects an entry."""
        if not (
            self.principal in (None, acl.principal)
            and self.host in (None, acl.host)
            and self.resource_type in (ResourceType.ANY, acl.resource_type)
            and self.operation in (Operation.ANY, acl.operation)
            and self.permission_type in (Permission.ANY, acl.permission_type)
        ):
            return False
        if self.pattern_type == PatternType.MATCH:
            return self.resource_name is None or acl.covers(self.resource_name)
        named = self.resource_name in (None, acl.resource_name)
        return named and self.pattern_type in (PatternType.ANY, acl.pattern_type)
