"""The names of operations, roles and principals, as commands and files spell them."""

from collections.abc import Sequence

from barnabas.security.operations import Operation
from barnabas.security.operations import ResourceType as AclResourceType

_TOPIC, _GROUP, _TRANSACTION = (
    AclResourceType.TOPIC,
    AclResourceType.GROUP,
    AclResourceType.TRANSACTIONAL_ID,
)
OPERATIONS = {
    each.name.lower().replace("_", "-"): each for each in Operation if each > Operation.ANY
}
#: The operations that --producer and --consumer stand for, by resource type, as in kafka-acls.sh.
ROLES = {
    "producer": {_TOPIC: ("write", "describe", "create"), _TRANSACTION: ("write", "describe")},
    "consumer": {_TOPIC: ("read", "describe"), _GROUP: ("read",)},
}


def operation_name(text: str) -> str:
    """Parse an operation, also in Kafka's spellings such as DescribeConfigs. Raises `ValueError`."""
    letters = text.lower().replace("_", "").replace("-", "")
    for name in OPERATIONS:
        if name.replace("-", "") == letters:
            return name
    raise ValueError(f"choose from {', '.join(OPERATIONS)}.")


def operations_on(
    kind: AclResourceType, names: Sequence[str], roles: Sequence[str]
) -> list[Operation]:
    """The named operations, and those that the roles need on this kind of resource."""
    of_roles = [name for role in roles for name in ROLES[role].get(kind, ())]
    return [OPERATIONS[name] for name in dict.fromkeys([*names, *of_roles])]


def principal_of(name: str) -> str:
    """The principal for `alice` or `User:alice`."""
    return name if ":" in name else f"User:{name}"
