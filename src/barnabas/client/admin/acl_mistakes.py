"""Finds ACLs that a cluster stores but never applies, such as a deny rule that denies nothing.

Nodes accept these ACLs, as Kafka does, so the command line and the console check them first.
"""

import re
from ipaddress import ip_address
from typing import Final

from barnabas.client.admin.acls import AclBinding
from barnabas.security.acls import WILDCARD, PatternType, address_range
from barnabas.security.operations import ResourceType

_TOPIC_NAME: Final = re.compile(r"[a-zA-Z0-9._-]+")
_WILDCARD_HINT: Final = "'*' works only alone. For names that begin alike, use a prefix without it."
_ON_TOPICS_AND_GROUPS: Final = "read delete describe describe_configs alter_configs"
_OPERATIONS: Final[dict[int, str]] = {
    ResourceType.TOPIC: f"{_ON_TOPICS_AND_GROUPS} write create alter",
    ResourceType.GROUP: _ON_TOPICS_AND_GROUPS,
    ResourceType.CLUSTER: (
        "create delete alter describe describe_configs alter_configs cluster_action idempotent_write"
    ),
    ResourceType.TRANSACTIONAL_ID: "write describe two_phase_commit",
    ResourceType.DELEGATION_TOKEN: "describe",
    ResourceType.USER: "create_tokens describe_tokens",
}


def never_matches(acl: AclBinding) -> str | None:
    """Return a message if the ACL can never match a client or a topic, and otherwise None.

    The message gives the reason, and what to write instead.
    """
    if acl.host != WILDCARD and address_range(acl.host) is None:
        try:
            ip_address(acl.host)
        except ValueError:
            return f"The host {acl.host} is no IP address. Give one address, a CIDR range, or '*' for all."
    kind, _, user = acl.principal.partition(":")
    if kind.strip().lower() == "user" and (not user or acl.principal != f"User:{user.strip()}"):
        return f"{acl.principal!r} matches nobody. Write User:{user.strip() or 'NAME'}."
    name = acl.name
    if acl.resource_type == ResourceType.TOPIC and not (
        _is_all(acl) or _TOPIC_NAME.fullmatch(name)
    ):
        hint = _WILDCARD_HINT if WILDCARD in name else "Give one name of letters, digits and . _ -"
        return f"{name!r} matches no topic. {hint}"
    return None


def likely_mistake(acl: AclBinding) -> str | None:
    """Return a message if the ACL probably does not do what was intended, and otherwise None."""
    if WILDCARD in acl.name and not _is_all(acl):
        return f"{acl.name} is taken literally. {_WILDCARD_HINT}"
    user = acl.principal.partition(":")[2]
    # A certificate's name, such as CN=*.example.com, may really contain a `*`.
    if WILDCARD in user and user != WILDCARD and "=" not in user:
        return f"{acl.principal} is taken literally. Name each user, or all with User:*."
    known = operations_of(acl.resource_type)
    operation = acl.operation.name.lower()
    if operation not in known:
        resource = acl.resource_type.name.lower()
        return f"A {resource} has no operation {operation}, only {', '.join(known)}."
    return None


def operations_of(kind: ResourceType) -> list[str]:
    """The operations that exist on this kind of resource, in lower case."""
    return [*_OPERATIONS[kind].split(), "all"]


def _is_all(acl: AclBinding) -> bool:
    return acl.name == WILDCARD and acl.pattern_type == PatternType.LITERAL
