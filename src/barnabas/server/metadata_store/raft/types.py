"""Small values that the quorum's parts share."""

from collections.abc import Mapping
from typing import NamedTuple, Protocol

from barnabas.wire.uuids import ZERO

NO_NODE = -1

METADATA_TOPIC = "__cluster_metadata"
METADATA_TOPIC_ID = bytes(15) + b"\x01"
METADATA_PARTITION = 0


class ReplicaKey(NamedTuple):
    """Identifies a replica by its node id and the id of the directory that holds its log.

    The directory id is ZERO when it is not known. It distinguishes a voter from the same node on a
    new disk, which has none of that voter's records or votes.
    """

    id: int
    directory_id: bytes = ZERO


class OffsetAndEpoch(NamedTuple):
    """An end offset (exclusive) and the epoch of the record before it."""

    offset: int
    epoch: int


class Endpoint(NamedTuple):
    """The name, host and port of a voter's controller listener."""

    listener: str
    host: str
    port: int


class Voter(NamedTuple):
    """A voting member of the quorum. Static voters (kraft.version 0) have no directory id."""

    key: ReplicaKey
    endpoints: tuple[Endpoint, ...] = ()


class VoterSet(NamedTuple):
    """The voters of the quorum, by node id."""

    voters: Mapping[int, Voter]

    def contains(self, key: ReplicaKey) -> bool:
        """Whether `key` is a voter. Its directory id must match too, if the voter set has one."""
        voter = self.voters.get(key.id)
        return voter is not None and matches(voter.key, key)

    def is_only(self, key: ReplicaKey) -> bool:
        """Whether `key` is the one and only voter."""
        return len(self.voters) == 1 and self.contains(key)

    @property
    def static(self) -> bool:
        """Whether these voters come from the configuration (kraft.version 0) and not from the log."""
        return all(voter.key.directory_id == ZERO for voter in self.voters.values())

    def moved(self, addresses: Mapping[tuple[str, int], tuple[str, int]]) -> VoterSet:
        """A copy in which each (host, port) that is a key of `addresses` is replaced by its value."""

        def move(old: Endpoint) -> Endpoint:
            return Endpoint(old.listener, *addresses.get(old[1:], old[1:]))

        voters = self.voters.items()
        return VoterSet({n: Voter(v.key, tuple(map(move, v.endpoints))) for n, v in voters})

    def endpoints(self, node_id: int) -> tuple[Endpoint, ...]:
        """The endpoints of a voter; empty if `node_id` is not a voter."""
        voter = self.voters.get(node_id)
        return () if voter is None else voter.endpoints


def matches(voter: ReplicaKey, replica: ReplicaKey) -> bool:
    """Whether `replica` is `voter`. A node whose disk was replaced does not match (KIP-853)."""
    return voter.id == replica.id and voter.directory_id in (ZERO, replica.directory_id)


class LogView(Protocol):
    """The quorum's read-only view of the metadata log. It includes records that are not synced yet."""

    @property
    def start_offset(self) -> int:
        """The first offset that has not been deleted."""

    @property
    def end_offset(self) -> int:
        """The offset that the next record will get."""

    @property
    def last_epoch(self) -> int:
        """The epoch of the last record. For an empty log it is the snapshot's epoch, or else 0."""

    @property
    def earliest_snapshot(self) -> OffsetAndEpoch | None:
        """The end offset and epoch of the oldest snapshot, if there is one."""

    @property
    def latest_snapshot(self) -> OffsetAndEpoch | None:
        """The end offset and epoch of the newest snapshot, if there is one."""

    def end_offset_for_epoch(self, epoch: int) -> OffsetAndEpoch:
        """The log's newest epoch that is not after `epoch`, and the offset at which it ends."""
