"""Settings of a KRaft store."""

from collections.abc import Sequence
from typing import NamedTuple

from barnabas.server.config.log_config import LogConfig
from barnabas.server.metadata.bootstrap import bootstrap_records
from barnabas.server.metadata.snapshot import BATCH_LIMIT
from barnabas.server.metadata_store.kraft.snapshotter import SnapshotSettings
from barnabas.server.metadata_store.raft.node import QuorumSettings
from barnabas.server.metadata_store.raft.types import Endpoint, ReplicaKey, Voter, VoterSet
from barnabas.wire.addresses import Address
from barnabas.wire.message import Message

SEGMENT_BYTES = 1 << 30
SEGMENT_MS = 604_800_000


class NetworkSettings(NamedTuple):
    """How this node talks to the quorum: the `controller.quorum.*` settings of the same names.

    `listener` is the first of controller.listener.names.
    """

    listener: str = "CONTROLLER"
    bootstrap_servers: tuple[Address, ...] = ()
    request_timeout_ms: int = 2000
    retry_backoff_ms: int = 20
    fetch_max_bytes: int = 1 << 20
    fetch_snapshot_max_bytes: int = 1 << 20
    auto_join: bool = False

    def endpoint(self, endpoints: Sequence[Endpoint]) -> Endpoint | None:
        """Pick a node's endpoint to connect to: the one of `listener`, or else its first."""
        for endpoint in (*(e for e in endpoints if e.listener == self.listener), *endpoints):
            return endpoint._replace(listener=self.listener)
        return None


class MetadataLogSettings(NamedTuple):
    """All settings of a `MetadataLog`.

    - `directory`: the path of `__cluster_metadata-0`.
    - `voters`: controller.quorum.voters, which apply until the log names voters.
    - `bootstrap`: the records of bootstrap.checkpoint.
    - `default_min_isr`: min.insync.replicas from the static configuration.
    - `clean`: whether the log directory was stopped cleanly.
    - `controller`: whether the node has the controller role, and so may stand for election.
    - `rollback`: barnabas.metadata.rollback.enable, which lets a leader truncate records that this
      node saw committed before it restarted.
    """

    directory: str
    quorum: QuorumSettings
    voters: VoterSet
    bootstrap: Sequence[Message]
    default_min_isr: int = 1
    clean: bool = False
    segment_bytes: int = SEGMENT_BYTES
    segment_ms: int = SEGMENT_MS
    snapshots: SnapshotSettings = SnapshotSettings()
    network: NetworkSettings = NetworkSettings()
    controller: bool = True
    rollback: bool = True

    @classmethod
    def single(
        cls, directory: str, node_id: int, directory_id: bytes, cluster_id: str
    ) -> MetadataLogSettings:
        """The settings for a quorum in which this node is the only voter."""
        own = QuorumSettings(ReplicaKey(node_id, directory_id), cluster_id)
        return cls(directory, own, sole_voter(node_id), bootstrap_records())

    @property
    def names_others(self) -> bool:
        """Whether the configuration alone shows that other nodes hold the metadata, too."""
        others = set(self.voters.voters) - {self.quorum.own.id}
        return bool(others) or not self.controller or len(self.network.bootstrap_servers) > 1

    def log_config(self) -> LogConfig:
        """The config of the log: every append is synced, and only snapshots make records deletable."""
        return LogConfig(
            segment_bytes=self.segment_bytes,
            segment_ms=self.segment_ms,
            retention_ms=-1,
            retention_bytes=-1,
            max_message_bytes=BATCH_LIMIT,
            ack_mode="synced",
        )


def sole_voter(node_id: int) -> VoterSet:
    """A static quorum of one."""
    return VoterSet({node_id: Voter(ReplicaKey(node_id))})
