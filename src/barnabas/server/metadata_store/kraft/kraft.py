"""Builds a node's KRaft store from its configuration."""

from collections.abc import Callable, Sequence

from barnabas.ports import Ports
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.values import ConfigError
from barnabas.server.internode import Connector
from barnabas.server.metadata_store.kraft.metadata_log import MetadataLog
from barnabas.server.metadata_store.kraft.quorum_settings import (
    MetadataLogSettings,
    NetworkSettings,
    sole_voter,
)
from barnabas.server.metadata_store.kraft.snapshotter import SnapshotSettings
from barnabas.server.metadata_store.raft.node import QuorumSettings
from barnabas.server.metadata_store.raft.types import Endpoint, ReplicaKey, Voter, VoterSet
from barnabas.wire.addresses import Address
from barnabas.wire.message import Message

METADATA_DIRECTORY = "__cluster_metadata-0"
MAX_PORT = 65_535
FETCH_TIMEOUT = "controller.quorum.fetch.timeout.ms"
#: The fetch timeout if none is configured. A silent node should be replaced within 3 s. If it led
#: the quorum, that time covers both an election and the fencing of its broker. Kafka's default of 2
#: s would leave too little for the fencing.
FETCH_TIMEOUT_MS = 1_500


def make_kraft(
    config: BrokerConfig,
    ports: Ports,
    *,
    log_directory: str,
    directory_id: bytes,
    cluster_id: str,
    bootstrap: Sequence[Message],
    clean: bool,
    on_failed: Callable[[BaseException], None],
    connector: Connector | None = None,
) -> MetadataLog:
    """Build the KRaft store in `log_directory`, without starting it.

    `clean` says whether the node's last stop was clean. Raises ConfigError.
    """
    network = NetworkSettings(
        config.controller_listener_names[0],
        tuple(map(_address, config.get_list("controller.quorum.bootstrap.servers"))),
        config.get_int("controller.quorum.request.timeout.ms"),
        config.get_int("controller.quorum.retry.backoff.ms"),
        config.get_int("controller.quorum.fetch.max.bytes"),
        config.get_int("controller.quorum.fetch.snapshot.max.bytes"),
        config.get_bool("controller.quorum.auto.join.enable"),
    )
    settings = MetadataLogSettings(
        f"{log_directory}/{METADATA_DIRECTORY}",
        QuorumSettings(
            ReplicaKey(config.node_id, directory_id),
            cluster_id,
            config.get_int("controller.quorum.election.timeout.ms"),
            config.get_int(FETCH_TIMEOUT) if config.is_set(FETCH_TIMEOUT) else FETCH_TIMEOUT_MS,
            config.get_int("controller.quorum.election.backoff.max.ms"),
            bootstrap=config.get_str("barnabas.quorum.bootstrap"),
        ),
        _static_voters(config, network),
        bootstrap,
        default_min_isr=config.get_int("min.insync.replicas"),
        clean=clean,
        segment_bytes=config.get_int_or_none("internal.metadata.log.segment.bytes")
        or config.get_int("metadata.log.segment.bytes"),
        segment_ms=config.get_int("metadata.log.segment.ms"),
        snapshots=SnapshotSettings(
            config.get_int("metadata.log.max.record.bytes.between.snapshots"),
            config.get_int("metadata.log.max.snapshot.interval.ms"),
            config.get_int("metadata.max.retention.bytes"),
            config.get_int("metadata.max.retention.ms"),
        ),
        network=network,
        controller="controller" in config.get_list("process.roles"),
        rollback=config.get_bool("barnabas.metadata.rollback.enable"),
    )
    return MetadataLog(settings, ports, connector or Connector(ports, config), on_failed)


def _static_voters(config: BrokerConfig, network: NetworkSettings) -> VoterSet:
    """The voters in controller.quorum.voters.

    Without that config, a node whose only bootstrap server is itself is a static quorum of one,
    until the log names voters. Such a node needs no `barnabas format`.
    """
    voters = {
        node_id: Voter(ReplicaKey(node_id), (Endpoint(network.listener, host, port),))
        for node_id, (host, port) in config.quorum_voters.items()
    }
    if not voters and config.is_own_bootstrap_server:
        return sole_voter(config.node_id)
    return VoterSet(voters)


def _address(text: str) -> Address:
    host, _, port = text.rpartition("://")[2].rpartition(":")
    if not (host and port.isascii() and port.isdigit() and int(port) <= MAX_PORT):
        raise ConfigError(f"controller.quorum.bootstrap.servers: {text!r} is not HOST:PORT.")
    return host.removeprefix("[").removesuffix("]"), int(port)
