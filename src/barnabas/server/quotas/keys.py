"""Quota keys and entity types."""

from typing import Final, TypeAlias

QuotaEntity: TypeAlias = tuple[tuple[str, str | None], ...]
"""The subject of a quota, as sorted (entity type, entity name) pairs.

The name None stands for the default entity of its type.
"""

USER: Final = "user"
CLIENT_ID: Final = "client-id"
IP: Final = "ip"

PRODUCER_BYTE_RATE: Final = "producer_byte_rate"
CONSUMER_BYTE_RATE: Final = "consumer_byte_rate"
REQUEST_PERCENTAGE: Final = "request_percentage"
CONTROLLER_MUTATION_RATE: Final = "controller_mutation_rate"
CONNECTION_CREATION_RATE: Final = "connection_creation_rate"

#: The quota keys for users and client ids. Each maps to its largest value if it takes only whole
#: numbers, and to None if it takes fractions.
CLIENT_KEYS: Final[dict[str, float | None]] = {
    PRODUCER_BYTE_RATE: 2.0**63,
    CONSUMER_BYTE_RATE: 2.0**63,
    REQUEST_PERCENTAGE: None,
    CONTROLLER_MUTATION_RATE: None,
}
IP_KEYS: Final[dict[str, float | None]] = {CONNECTION_CREATION_RATE: 2.0**31 - 1}
