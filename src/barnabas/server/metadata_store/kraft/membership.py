"""Tracks kraft.version and the voters through the log's control records (KIP-853).

A voter set applies as soon as it is appended, without waiting for its commit. A truncation can
therefore undo it, and so the history is kept and not only the latest set.
"""

from collections.abc import Iterable
from typing import NamedTuple

from barnabas.ports import Buffer
from barnabas.records.control import ControlType, read_control
from barnabas.records.errors import CorruptRecord
from barnabas.records.record import read_records
from barnabas.server.metadata.errors import MetadataError
from barnabas.server.metadata.snapshot import BATCH_LIMIT
from barnabas.server.metadata_store.raft.types import Endpoint, ReplicaKey, Voter, VoterSet
from barnabas.wire.message import Message
from barnabas.wire.messages.kraft_version_record import KRaftVersionRecord
from barnabas.wire.messages.voters_record import VotersRecord


class Membership(NamedTuple):
    """kraft.version and the voters, as of the control record at `offset`.

    `record` is None with static voters. `offset` is -1 if no record of the log sets them, as when
    they come from the bootstrap snapshot that formatting writes.
    """

    offset: int = -1
    kraft_version: int = 0
    record: VotersRecord | None = None

    def voters(self, static: VoterSet) -> VoterSet:
        """The voter set that applies: the one in the log, or else the `static` one."""
        if self.kraft_version == 0 or self.record is None:
            return static
        return VoterSet(
            {
                v.voter_id: Voter(
                    ReplicaKey(v.voter_id, v.voter_directory_id),
                    tuple(Endpoint(e.name, e.host, e.port) for e in v.endpoints),
                )
                for v in self.record.voters
            }
        )

    def control_records(self) -> list[tuple[ControlType, Message]]:
        """The control records that encode this membership; none under static voters."""
        if self.kraft_version == 0 or self.record is None:
            return []
        return [
            (ControlType.KRAFT_VERSION, KRaftVersionRecord(kraft_version=self.kraft_version)),
            (ControlType.KRAFT_VOTERS, self.record),
        ]


class MembershipHistory:
    """Each membership since a snapshot, in the order of the log."""

    __slots__ = ("_entries",)

    def __init__(self, first: Membership) -> None:
        self._entries = [first]

    @property
    def latest(self) -> Membership:
        """The membership that applies now, whether or not it is committed."""
        return self._entries[-1]

    def below(self, end_offset: int) -> Membership:
        """The membership that applied when the log ended at `end_offset`."""
        newest_first: Iterable[Membership] = reversed(self._entries)
        return next((m for m in newest_first if m.offset < end_offset), self._entries[0])

    def feed(self, batch: Buffer) -> None:
        """Record the changes in a control batch that was appended. Raises MetadataError."""
        try:
            for record in read_records(batch, 0, limit=BATCH_LIMIT):
                match read_control(record):
                    case KRaftVersionRecord(kraft_version=level):
                        self._entries.append(Membership(record.offset, level, self.latest.record))
                    case VotersRecord() as voters:
                        if not voters.voters:
                            raise MetadataError(f"record {record.offset} names no voter")
                        level = self.latest.kraft_version
                        self._entries.append(Membership(record.offset, level, voters))
        except CorruptRecord as error:
            raise MetadataError(f"damaged control batch: {error}") from error

    def truncate(self, end_offset: int) -> None:
        """Undo the changes from `end_offset` on, after the log was truncated there."""
        self._entries[1:] = [m for m in self._entries[1:] if m.offset < end_offset]

    def restart(self, first: Membership) -> None:
        """Start again from `first`, after a snapshot has replaced the log."""
        self._entries = [first]
