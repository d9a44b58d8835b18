"""One member of a classic group."""

from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.server.coordinators.groups.memory_accounting import ids_bytes, protocols_bytes
from barnabas.wire.limits import MAX_STRING_BYTES
from barnabas.wire.writing import too_long

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.effects import Ticket
    from barnabas.server.coordinators.groups.classic.joining import JoiningMembers

_LENGTH: Final = Struct(">h")
_NULL: Final = _LENGTH.pack(-1)


class Protocol(NamedTuple):
    """An assignor that a member supports, and the member's metadata for it."""

    name: str
    metadata: bytes


class ClassicMember:
    """A member of a classic group. It is static if it has an `instance_id` (KIP-345).

    `protocols` are in the member's order of preference. These fields exist only in memory:

    - `joining` and `syncing` are the member's waiting JoinGroup and SyncGroup requests.
    - `is_new` is true until its first join phase ends.
    - `tracker` counts its memory between JoinGroup and SyncGroup.
    """

    __slots__ = (
        "_identity",
        "_joining",
        "_waiting",
        "assignment",
        "client_host",
        "client_id",
        "instance_id",
        "is_new",
        "member_id",
        "protocols",
        "rebalance_timeout_ms",
        "session_timeout_ms",
        "syncing",
        "tracker",
    )

    def __init__(
        self,
        member_id: str,
        instance_id: str | None,
        client_id: str,
        client_host: str,
        rebalance_timeout_ms: int,
        session_timeout_ms: int,
        protocols: tuple[Protocol, ...],
        assignment: bytes = b"",
    ) -> None:
        self.member_id = member_id
        self.instance_id = instance_id
        self.client_id = client_id
        self.client_host = client_host
        self.rebalance_timeout_ms = rebalance_timeout_ms
        self.session_timeout_ms = session_timeout_ms
        self.protocols = protocols
        self.assignment = assignment
        self._identity = b""
        self._joining: Ticket | None = None
        self._waiting: set[str] | None = None
        self.syncing: Ticket | None = None
        self.is_new = False
        self.tracker: JoiningMembers | None = None

    @property
    def joining(self) -> Ticket | None:
        """The member's waiting JoinGroup."""
        return self._joining

    @joining.setter
    def joining(self, ticket: Ticket | None) -> None:
        self._joining = ticket
        self._update_waiting()

    def enter(self, waiting: set[str]) -> None:
        """Attach to a group. `waiting` is the group's set of members with a waiting JoinGroup."""
        self._waiting = waiting
        self._update_waiting()

    def quit(self) -> None:
        """Detach from the group."""
        self.settle()
        if self._waiting is not None:
            self._waiting.discard(self.member_id)
            self._waiting = None

    def settle(self) -> None:
        """Remove the member from its memory `tracker`, after its SyncGroup or its removal."""
        if self.tracker is not None:
            self.tracker.remove(self)
            self.tracker = None

    def _update_waiting(self) -> None:
        if self._waiting is None:
            return
        if self._joining is None:
            self._waiting.discard(self.member_id)
        else:
            self._waiting.add(self.member_id)

    @property
    def identity(self) -> bytes:
        """The member id, instance id, client id and host, encoded as in the group's record."""
        if not self._identity:
            texts = (self.member_id, self.instance_id, self.client_id, self.client_host)
            self._identity = b"".join(map(_text, texts))
        return self._identity

    @property
    def client_bytes(self) -> int:
        """The estimated memory of the member's ids, protocols and assignment."""
        ids = ids_bytes(self.member_id, self.instance_id, self.client_id)
        return ids + protocols_bytes(self.protocols) + len(self.assignment)

    @property
    def protocol_names(self) -> set[str]:
        """The names of the protocols that the member supports."""
        return {each.name for each in self.protocols}

    def metadata(self, protocol: str) -> bytes:
        """The member's metadata for `protocol`; empty if the member does not support that protocol."""
        for each in self.protocols:
            if each.name == protocol:
                return each.metadata
        return b""

    def vote(self, candidates: set[str]) -> str:
        """The protocol that the member prefers among `candidates`, all of which it must support."""
        return next(each.name for each in self.protocols if each.name in candidates)

    @property
    def waits(self) -> bool:
        """Whether the member has a waiting request, which keeps its session from expiring.

        This is always false until the member's first join phase has ended. Otherwise a new member
        could disconnect unnoticed, and stay in the group for as long as its JoinGroup waits.
        """
        return not self.is_new and (self.joining is not None or self.syncing is not None)


def _text(value: str | None) -> bytes:
    """Encode a nullable string with a 16-bit length."""
    if value is None:
        return _NULL
    text = value.encode()
    if len(text) > MAX_STRING_BYTES:
        raise too_long("MemberMetadata", len(text))
    return _LENGTH.pack(len(text)) + text
