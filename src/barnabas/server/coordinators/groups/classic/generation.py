"""The record of a classic group's completed generation.

It is encoded and replayed without building a message object for each member.
"""

from collections.abc import Mapping
from struct import Struct
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.core.framing import ReadyRecord, encode_key, encode_value
from barnabas.server.coordinators.groups.records.group_metadata_key import GroupMetadataKey
from barnabas.server.coordinators.groups.records.group_metadata_value import GroupMetadataValue
from barnabas.wire.codec import decode

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.classic.group import ClassicGroup

VALUE_VERSION: Final = 3
_VERSION_BYTES: Final = 2
_COUNT: Final = Struct(">i")
_TIMES: Final = Struct(">iii")
"""A member's rebalance timeout, its session timeout, and the length of its subscription."""


class GenerationRecord(ReadyRecord):
    """The GroupMetadata record of a group's current state, with the assignments from its leader.

    A member that is missing from `assignments` gets an empty assignment.
    """

    __slots__ = ("_bytes", "assignments", "generation", "group_id", "state_ms")
    version = VALUE_VERSION

    def __init__(self, group: ClassicGroup, assignments: Mapping[str, bytes]) -> None:
        self.group_id = group.group_id
        self.generation = group.generation
        self.state_ms = group.state_ms
        self.assignments = {each: assignments.get(each, b"") for each in group.members}
        self._bytes = _value_bytes(group, self.assignments)

    @property
    def key(self) -> GroupMetadataKey:
        """The record's key as a message."""
        return GroupMetadataKey(self.group_id)

    @property
    def value(self) -> GroupMetadataValue:
        """The record's value as a message, decoded from its bytes."""
        return decode(GroupMetadataValue, VALUE_VERSION, self._bytes, _VERSION_BYTES)

    def encode(self) -> tuple[bytes, bytes]:
        """The encoded key and value."""
        return encode_key(self.key), self._bytes


def _value_bytes(group: ClassicGroup, assignments: Mapping[str, bytes]) -> bytes:
    head = GroupMetadataValue(
        group.protocol_type or "",
        group.generation,
        group.protocol,
        group.leader_id,
        group.state_ms,
    )
    parts = [
        encode_value(head, VALUE_VERSION)[: -_COUNT.size],
        _COUNT.pack(len(group.members)),
    ]
    protocol = group.protocol or ""
    for member in group.members.values():
        subscription, assignment = member.metadata(protocol), assignments[member.member_id]
        rebalance_ms, session_ms = member.rebalance_timeout_ms, member.session_timeout_ms
        parts += (
            member.identity,
            _TIMES.pack(rebalance_ms, session_ms, len(subscription)),
            subscription,
            _COUNT.pack(len(assignment)),
            assignment,
        )
    return b"".join(parts)
