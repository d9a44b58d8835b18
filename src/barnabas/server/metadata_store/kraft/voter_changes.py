"""Adds, removes and updates the voters of a dynamic quorum (KIP-853).

A change is a VotersRecord in the log, and applies on each node as soon as it is appended. For a
while some nodes therefore count majorities in the old set, and others in the new one. That is safe
only if any two such majorities share a voter. The leader ensures this with three rules:

1. A change adds or removes one voter.
2. The previous change must be committed first.
3. The leader must have committed a record of its own epoch. Otherwise an uncommitted change by a
   former leader, which this leader has never seen, could still compete with the new one.

Two more rules keep the quorum available. A node is added only when it has caught up as an observer.
And a voter is not removed if the rest would have no running majority.

The module also sends these requests. Each controller reports its own endpoints to the leader, and
with controller.quorum.auto.join.enable asks to be added.
"""

import asyncio
from collections.abc import Sequence
from typing import Any

from barnabas.records.control import ControlType, read_control
from barnabas.records.record import read_records
from barnabas.server.internode import Connector
from barnabas.server.metadata.controller.node_rules import voter_refusal
from barnabas.server.metadata.controller.registration import mark_voters
from barnabas.server.metadata.features import KRAFT_VERSION, supported_features
from barnabas.server.metadata.snapshot import BATCH_LIMIT
from barnabas.server.metadata_store.fold import MetadataFold
from barnabas.server.metadata_store.kraft.membership import MembershipHistory
from barnabas.server.metadata_store.kraft.quorum_client import NO_ANSWER, call
from barnabas.server.metadata_store.kraft.quorum_driver import QuorumDriver
from barnabas.server.metadata_store.kraft.quorum_settings import NetworkSettings
from barnabas.server.metadata_store.raft.events import SnapshotFetched
from barnabas.server.metadata_store.raft.fetching import leader_error
from barnabas.server.metadata_store.raft.leader import LeaderState
from barnabas.server.metadata_store.raft.roles import Follower, Leader
from barnabas.server.metadata_store.raft.types import Endpoint, ReplicaKey
from barnabas.telemetry import get_logger
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages import add_raft_voter_request as add
from barnabas.wire.messages import update_raft_voter_request as update
from barnabas.wire.messages import voters_record
from barnabas.wire.messages.add_raft_voter_response import AddRaftVoterResponse
from barnabas.wire.messages.api_versions_request import ApiVersionsRequest
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse
from barnabas.wire.messages.remove_raft_voter_request import RemoveRaftVoterRequest
from barnabas.wire.messages.remove_raft_voter_response import RemoveRaftVoterResponse
from barnabas.wire.messages.update_raft_voter_response import UpdateRaftVoterResponse
from barnabas.wire.messages.voters_record import KRaftVersionFeature, Voter, VotersRecord

log = get_logger("barnabas.quorum")

MAX_VOTERS = 64
MAX_LISTENERS = 16
MAX_NAME = 255
MAX_TIMEOUT_MS = 60_000
POLL_MS = 50
RETRY_MS = 500


class VoterChanges:
    """Serves AddRaftVoter, RemoveRaftVoter and UpdateRaftVoter, and sends them for this node.

    The methods that serve a request raise KafkaError with a message for the operator.
    """

    def __init__(
        self,
        driver: QuorumDriver,
        fold: MetadataFold,
        history: MembershipHistory,
        connector: Connector,
        settings: NetworkSettings,
    ) -> None:
        self._driver = driver
        self._node = driver.node
        self._fold = fold
        self._history = history
        self._connector = connector
        self._settings = settings
        self._clock = connector.ports.clock
        self._reported: dict[int, Voter] = {}
        """The directory ids and endpoints that static voters have reported. The upgrade to
        kraft.version 1 writes them to the log.
        """
        self._reported_in = -1
        self._wake = asyncio.Event()

    # The leader's side

    async def add(self, request: add.AddRaftVoterRequest) -> None:
        """Make an observer a voter once it has caught up."""
        key = ReplicaKey(request.voter_id, request.voter_directory_id)
        self._check_cluster(request.cluster_id)
        endpoint = self._checked_endpoint(key, request.listeners)
        self._without(key)
        timeout_ms = min(max(request.timeout_ms, 0), MAX_TIMEOUT_MS)
        until_ms = self._clock.monotonic_ms() + timeout_ms
        # A controller that has just started registers only after it has caught up.
        while (why := voter_refusal(self._fold.image, key.id)) or not self._has_caught_up(key):
            if why and self._clock.monotonic_ms() >= until_ms:
                raise KafkaError(ErrorCode.INVALID_REQUEST, why)
            if self._clock.monotonic_ms() >= until_ms:
                raise KafkaError(
                    ErrorCode.REQUEST_TIMED_OUT,
                    f"Node {key.id} with directory {uuids.to_text(key.directory_id)} has not caught "
                    "up with the metadata log. Start it as a controller of this cluster first.",
                )
            await self._clock.sleep(POLL_MS)
        voter = _voter(key, request.listeners, await self._supported_by(key.id, endpoint))
        # Check the voters again, because they may have changed during the waits.
        self._append([*self._without(key), voter])
        log.info("node %s is added to the voters of the metadata quorum", key.id)
        if request.ack_when_committed:
            await self._committed(max(until_ms - self._clock.monotonic_ms(), RETRY_MS))

    async def remove(self, request: RemoveRaftVoterRequest) -> None:
        """Make a voter an observer. A leader that removes itself resigns after the commit."""
        self._check_cluster(request.cluster_id)
        key = ReplicaKey(request.voter_id, request.voter_directory_id)
        if key.id < 0 or key.directory_id == uuids.ZERO:
            raise KafkaError(ErrorCode.INVALID_REQUEST, "Give the voter's id and directory id.")
        voters = self._changeable()
        rest = [voter for voter in voters if _key(voter) != key]
        if len(rest) == len(voters):
            raise KafkaError(
                ErrorCode.VOTER_NOT_FOUND,
                f"Node {key.id} with directory {uuids.to_text(key.directory_id)} is not a voter. "
                f"The voters are {_listed(voters)}.",
            )
        if not rest:
            raise KafkaError(ErrorCode.INVALID_REQUEST, "The last voter cannot be removed.")
        silent = self._leading().silent_voters(
            self._clock.wall_ms(), self._node.settings.fetch_timeout_ms
        )
        down = [voter.voter_id for voter in rest if voter.voter_id in silent]
        if 2 * len(down) >= len(rest):
            raise KafkaError(
                ErrorCode.REQUEST_TIMED_OUT,
                f"Without node {key.id} the quorum would have no majority, because voters {down} "
                "do not fetch. Start or remove those first.",
            )
        self._append(rest)
        log.info("node %s is removed from the voters of the metadata quorum", key.id)
        await self._committed(self._settings.request_timeout_ms)

    def update(self, request: update.UpdateRaftVoterRequest) -> None:
        """Record a voter's listeners, and the levels of kraft.version that it supports."""
        self._check_cluster(request.cluster_id)
        error = leader_error(self._node, request.current_leader_epoch)
        if error is not ErrorCode.NONE:
            raise KafkaError(error)
        key = ReplicaKey(request.voter_id, request.voter_directory_id)
        self._checked_endpoint(key, request.listeners)
        low = request.kraft_version_feature.min_supported_version
        high = request.kraft_version_feature.max_supported_version
        if not 0 <= low <= self._history.latest.kraft_version <= high:
            raise KafkaError(ErrorCode.INVALID_REQUEST)
        if not self._node.voters.contains(key):
            raise KafkaError(ErrorCode.VOTER_NOT_FOUND)
        self._update(_voter(key, request.listeners, KRaftVersionFeature(low, high)))
        # The sender may pause its fetches during this request, so count it as a sign of life, like
        # a snapshot download.
        self._driver.feed(SnapshotFetched(key, self._clock.wall_ms()))

    def named_voters(self) -> VotersRecord:
        """The VotersRecord that an upgrade to kraft.version 1 would write.

        A voter that has not reported to this leader has no directory id in it.
        """
        known = {**self._reported, self._node.own.id: self._own()}
        return VotersRecord(voters=[known.get(v, Voter(v)) for v in self._node.voters.voters])

    def _update(self, voter: Voter) -> None:
        if self._history.latest.kraft_version == 0:
            self._reported[voter.voter_id] = voter
            return
        voters = self._changeable()
        if voter not in voters:
            self._append([voter if _key(old) == _key(voter) else old for old in voters])

    def _leading(self) -> LeaderState:
        role = self._node.role
        if not isinstance(role, Leader):
            raise KafkaError(
                ErrorCode.NOT_LEADER_OR_FOLLOWER, "This node does not lead the quorum."
            )
        return role.state

    def _changeable(self) -> list[Voter]:
        """Return the voters. Raises KafkaError unless this leader may change them now."""
        state, latest = self._leading(), self._history.latest
        if latest.kraft_version == 0 or latest.record is None:
            raise KafkaError(
                ErrorCode.UNSUPPORTED_VERSION,
                "The quorum has static voters. Upgrade the feature kraft.version to 1 first.",
            )
        # Rules 2 and 3 in the module's docstring. An active leader has committed in its epoch.
        if not self._fold.active or latest.offset >= state.high_watermark:
            raise KafkaError(
                ErrorCode.REQUEST_TIMED_OUT,
                "An election or an earlier change of the voters is not committed yet. Try again.",
            )
        return latest.record.voters

    def _without(self, new: ReplicaKey) -> list[Voter]:
        """Return the voters. Raises KafkaError unless `new` may be added to them now."""
        voters = self._changeable()
        if any(voter.voter_id == new.id for voter in voters):
            raise KafkaError(
                ErrorCode.DUPLICATE_VOTER,
                f"Node {new.id} is a voter already: {_listed(voters)}. If its disk was replaced, "
                "remove the voter with the old directory first.",
            )
        if len(voters) >= MAX_VOTERS:
            raise KafkaError(
                ErrorCode.INVALID_REQUEST, f"A quorum has at most {MAX_VOTERS} voters."
            )
        return voters

    def _has_caught_up(self, key: ReplicaKey) -> bool:
        observer = self._leading().observers.get(key)
        recent_ms = self._clock.wall_ms() - self._node.settings.fetch_timeout_ms
        return observer is not None and observer.last_caught_up_ms >= recent_ms

    async def _supported_by(self, node_id: int, endpoint: Endpoint) -> KRaftVersionFeature:
        request = ApiVersionsRequest(client_software_name="barnabas", client_software_version="0")
        try:
            response = await self._call(endpoint, request, ApiVersionsResponse)
        except NO_ANSWER as error:
            raise KafkaError(
                ErrorCode.REQUEST_TIMED_OUT,
                f"The leader cannot reach node {node_id} at {endpoint.host}:{endpoint.port}. Give "
                "the address of its controller listener.",
            ) from error
        level = self._history.latest.kraft_version
        for feature in response.supported_features:
            if (
                feature.name == KRAFT_VERSION
                and feature.min_version <= level <= feature.max_version
            ):
                return KRaftVersionFeature(feature.min_version, feature.max_version)
        raise KafkaError(
            ErrorCode.INVALID_REQUEST, f"Node {node_id} does not support kraft.version {level}."
        )

    def _append(self, voters: list[Voter]) -> None:
        control = [(ControlType.KRAFT_VOTERS, VotersRecord(voters=voters))]
        ids = {self._node.own.id, *(voter.voter_id for voter in voters)}
        # No prefix of the log may mark a controller as without a vote while it has one.
        self._fold.append_now(lambda image: mark_voters(image, {*ids, *self._node.voters.voters}))
        self._fold.append_now(lambda image: mark_voters(image, ids)._replace(control=control))

    async def _committed(self, timeout_ms: int) -> None:
        offset = self._history.latest.offset
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                await self._fold.settled()
        except TimeoutError:
            raise KafkaError(
                ErrorCode.REQUEST_TIMED_OUT, "The change is not committed yet; it may still be."
            ) from None
        except KafkaError as error:
            if error.code is not ErrorCode.NOT_CONTROLLER:
                raise
            if not (self._history.latest.offset == offset < self._node.committed):
                raise KafkaError(
                    ErrorCode.NOT_LEADER_OR_FOLLOWER, "The leader changed before the commit."
                ) from None

    def _check_cluster(self, cluster_id: str | None) -> None:
        own = self._node.settings.cluster_id
        if cluster_id is not None and cluster_id != own:
            raise KafkaError(ErrorCode.INCONSISTENT_CLUSTER_ID, f"This is cluster {own}.")

    def _checked_endpoint(self, key: ReplicaKey, listeners: Sequence[Any]) -> Endpoint:
        name = self._settings.listener
        found = [Endpoint(e.name, e.host, e.port) for e in listeners if e.name == name]
        if (
            key.id < 0
            or key.directory_id == uuids.ZERO
            or len(found) != 1
            or len(listeners) > MAX_LISTENERS
            or not all(0 < len(e.host) <= MAX_NAME >= len(e.name) and e.port for e in listeners)
        ):
            raise KafkaError(
                ErrorCode.INVALID_REQUEST,
                f"A voter needs an id, a directory id, and one listener {name} with host and port.",
            )
        return found[0]

    # This controller's own entry in the voter set

    def wake(self) -> None:
        """Make `keep_own_entry` check again, after the leader, voters or listeners have changed."""
        self._wake.set()

    async def keep_own_entry(self) -> None:
        """Keep this controller's entry in the voter set up to date, until cancelled.

        With auto join, the controller also adds itself, after removing an entry for its former
        disk.
        """
        while True:
            await self._wake.wait()
            self._wake.clear()
            try:
                settled = await self._report()
            except NO_ANSWER as error:
                log.debug("could not update this node's voter entry: %s", error)
                settled = False
            if not settled:
                await self._clock.sleep(RETRY_MS)
                self._wake.set()

    async def _report(self) -> bool:
        """Send the leader the next request that this node's entry in the voter set needs.

        Returns False if the caller should try again.
        """
        node, own, latest = self._node, self._own(), self._history.latest
        role, cluster_id = node.role, node.settings.cluster_id
        voters = [] if latest.kraft_version == 0 or latest.record is None else latest.record.voters
        if not own.endpoints or own in voters or node.retired:
            return True
        if isinstance(role, Leader) and node.is_voter and self._fold.active:
            self._update(own)
        leader = self._settings.endpoint(role.endpoints) if isinstance(role, Follower) else None
        if leader is None:
            return True
        answer: Any
        if node.is_voter:
            if not voters and self._reported_in == role.epoch:
                return True
            listeners = [update.Listener(e.name, e.host, e.port) for e in own.endpoints]
            levels = update.KRaftVersionFeature(*supported_features()[KRAFT_VERSION])
            request = update.UpdateRaftVoterRequest(
                cluster_id, role.epoch, *node.own, listeners, levels
            )
            answer = await self._call(leader, request, UpdateRaftVoterResponse)
            self._reported_in = -1 if answer.error_code else role.epoch
        elif not (self._settings.auto_join and voters):
            return True
        elif old := [_key(voter) for voter in voters if voter.voter_id == own.voter_id]:
            removal = RemoveRaftVoterRequest(cluster_id, *old[0])
            answer = await self._call(leader, removal, RemoveRaftVoterResponse)
        else:
            joining = add.AddRaftVoterRequest(
                cluster_id,
                self._settings.request_timeout_ms // 2,
                *node.own,
                [add.Listener(e.name, e.host, e.port) for e in own.endpoints],
                ack_when_committed=False,
            )
            answer = await self._call(leader, joining, AddRaftVoterResponse)
        return answer.error_code in (ErrorCode.NONE, ErrorCode.UNSUPPORTED_VERSION)

    def _own(self) -> Voter:
        node = self._node
        return Voter(
            *node.own,
            [voters_record.Endpoint(*endpoint) for endpoint in node.settings.endpoints],
            KRaftVersionFeature(*supported_features()[KRAFT_VERSION]),
        )

    async def _call(self, endpoint: Endpoint, request: Message, response: type[Message]) -> Any:
        peer = self._connector.peer(*endpoint, purpose="raft-voters")
        try:
            return await call(peer, request, response, self._settings.request_timeout_ms)
        finally:
            peer.close()


def check_voters_complete(batch: bytearray) -> None:
    """Raise KafkaError if a control batch names a voter without a directory id or an endpoint."""
    for record in read_records(batch, 0, limit=BATCH_LIMIT):
        message = read_control(record)
        for voter in message.voters if isinstance(message, VotersRecord) else ():
            if voter.voter_directory_id == uuids.ZERO or not voter.endpoints:
                raise KafkaError(
                    ErrorCode.INVALID_UPDATE_VERSION,
                    f"kraft.version cannot be upgraded before voter {voter.voter_id} has reported "
                    "its directory to the leader. Start all controllers, then try again.",
                )


def _voter(key: ReplicaKey, listeners: Sequence[Any], levels: KRaftVersionFeature) -> Voter:
    return Voter(*key, [voters_record.Endpoint(e.name, e.host, e.port) for e in listeners], levels)


def _key(voter: Voter) -> ReplicaKey:
    return ReplicaKey(voter.voter_id, voter.voter_directory_id)


def _listed(voters: Sequence[Voter]) -> str:
    return ", ".join(f"{v.voter_id} ({uuids.to_text(v.voter_directory_id)})" for v in voters)
