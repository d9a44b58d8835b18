"""Counts the memory of group members against the node's limit (`core/allowance.py`).

Each member is charged a fixed amount, which covers a normal amount of client-supplied data. Data
beyond that is charged as *excess*, which has a lower limit. Assignments that the coordinator
computes are charged on top.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.core.allowance import Account, text_bytes

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.state import AnyGroup

MEMBER_BYTES: Final = 8 * 1024
"""The fixed charge for each member, including its share of the group."""
ORDINARY_BYTES: Final = 4 * 1024
"""The part of `MEMBER_BYTES` that covers client-supplied ids, metadata and assignment.

A group whose members stay within this can rebalance even when the node is at its limit. Anything
more counts as excess.
"""
PROTOCOL_BYTES: Final = 250
COPIES: Final = 3
"""How many copies of each id are charged.

Each request decodes its ids into new strings, and timers and tables keep some of those copies.
"""
SHORT_BYTES: Final = 256
"""An empty group is not charged if its client-supplied data takes at most this many bytes.

Normally that data is only the protocol type.
"""


def ids_bytes(*ids: str | None) -> int:
    """The estimated memory of a member's or a group's ids."""
    return COPIES * text_bytes("".join(filter(None, ids)))


def protocols_bytes(protocols: Iterable[tuple[str, bytes]]) -> int:
    """The estimated memory of a classic member's protocols."""
    return sum(PROTOCOL_BYTES + ids_bytes(name) + len(metadata) for name, metadata in protocols)


def _weight(group: AnyGroup, members: int = 0, client_bytes: int = 0) -> tuple[int, int]:
    """A group's (total, excess) bytes after adding `members` members and `client_bytes` bytes."""
    members += len(group.members)
    client_bytes += group.client_bytes
    if members:
        client_bytes += COPIES * text_bytes(group.group_id)
    elif client_bytes <= SHORT_BYTES:
        return 0, 0
    excess = max(0, client_bytes - members * ORDINARY_BYTES)
    return members * MEMBER_BYTES + excess + group.derived_bytes, excess


class GroupMemory:
    """The memory charged for the groups of one partition of __consumer_offsets."""

    def __init__(self) -> None:
        self.account = Account()
        self._weights: dict[str, tuple[int, int]] = {}

    def note(self, group_id: str, group: AnyGroup | None) -> None:
        """Update the charge for a group. `group` is None if it was deleted."""
        old = self._weights.get(group_id, (0, 0))
        new = (0, 0) if group is None else _weight(group)
        if new == old:
            return
        self.account.add(new[0] - old[0], new[1] - old[1])
        if new[0]:
            self._weights[group_id] = new
        else:
            del self._weights[group_id]

    def admit(self, group: AnyGroup, members: int, client_bytes: int, *, at_least: int = 0) -> None:
        """Raise `KafkaError` unless `group` fits with these additional members and bytes.

        If another group is charged under the same id, the check assumes that `group` replaces it.
        `at_least` is the minimum number of bytes that must be free.
        """
        old = self._weights.get(group.group_id, (0, 0))
        new = _weight(group, members, client_bytes)
        total = max(at_least, new[0] - old[0])
        self.account.allowance.admit(total, new[1] - old[1], known=bool(group.members))
