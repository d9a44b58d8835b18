"""Limits how many member ids can be issued but not yet used to join (KIP-394)."""

from collections import deque
from typing import NamedTuple

from barnabas.server.coordinators.groups.settings import ISSUED_BYTES_MAX, ISSUED_IDS_MAX


class IssuedMemberId(NamedTuple):
    """A member id that was issued with MEMBER_ID_REQUIRED, and the group that it is for."""

    group_id: str
    member_id: str


class IssuedMemberIds:
    """A bounded queue of recently issued member ids, shared by all groups of a node.

    An id is valid until its session ends or newer ids push it out of the queue. A normal client
    rejoins with its id immediately, so a flood of joins evicts only the flood's ids. A client that
    rejoins too late gets UNKNOWN_MEMBER_ID and starts its join again. Ids that have been used also
    stay in the queue until they are pushed out.
    """

    def __init__(self, count: int = ISSUED_IDS_MAX, size: int = ISSUED_BYTES_MAX) -> None:
        self._count = count
        self._size = size
        self._issued: deque[IssuedMemberId] = deque()
        self._held = 0

    def add(self, group_id: str, member_id: str) -> None:
        """Record an issued id."""
        self._issued.append(IssuedMemberId(group_id, member_id))
        self._held += len(group_id) + len(member_id)

    @property
    def too_many(self) -> bool:
        """Whether the queue exceeds its count or size limit, so that the oldest id must be evicted."""
        return len(self._issued) > self._count or self._held > self._size

    def take_oldest(self) -> IssuedMemberId:
        """Evict the oldest id. The caller must also remove it from its group."""
        oldest = self._issued.popleft()
        self._held -= len(oldest.group_id) + len(oldest.member_id)
        return oldest
