"""The fetch loop of followers and observers: finds the leader, and fetches its log and snapshots.

The loop sends one request at a time, and feeds each response to the Raft state machine. It pauses
while this node leads or stands for election.

The leader takes a fetch as proof that this node has synced everything below the fetch offset, and
commits records on that proof. So the loop sends no fetch while the log has unsynced records, or
while quorum-state is being written.

If no leader is known, or the leader fails to respond, the loop sends its fetches to the other
voters and the bootstrap servers in rotation. Their error responses name the leader if they know it.
The last problem with each address is kept, for a periodic warning to the operator.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from barnabas.client.errors import ConnectionLost
from barnabas.server.internode import Connector, Peer, Refused
from barnabas.server.metadata_store.kraft.metadata_files import MAX_SNAPSHOT_BYTES
from barnabas.server.metadata_store.kraft.quorum_client import NO_ANSWER, call
from barnabas.server.metadata_store.kraft.quorum_driver import QuorumDriver
from barnabas.server.metadata_store.kraft.quorum_settings import NetworkSettings
from barnabas.server.metadata_store.raft.errors import QuorumError
from barnabas.server.metadata_store.raft.events import (
    FetchAnswered,
    LeaderRefused,
    SnapshotPartAnswered,
)
from barnabas.server.metadata_store.raft.follower import continuation
from barnabas.server.metadata_store.raft.messages import (
    LeaderView,
    build_fetch_request,
    build_snapshot_request,
)
from barnabas.server.metadata_store.raft.roles import Candidate, Follower, Leader, Prospective
from barnabas.server.metadata_store.raft.types import Endpoint, OffsetAndEpoch
from barnabas.telemetry import get_logger
from barnabas.wire.addresses import Address
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.messages.fetch_response import FetchResponse
from barnabas.wire.messages.fetch_snapshot_response import FetchSnapshotResponse

log = get_logger("barnabas.quorum")

Response = TypeVar("Response", bound=Message)
Install = Callable[[int, OffsetAndEpoch, OffsetAndEpoch, bytearray], Awaitable[None]]
"""A callback that installs a downloaded snapshot. It gets the epoch and the log end at which the
leader offered the snapshot, then the snapshot's id and its bytes.
"""

MAX_WAIT_MS = 500
MAX_BACKOFF_MS = 250
VOTER_ATTEMPTS = 8
WARN_AFTER_MS = 5_000
WARN_EVERY_MS = 60_000
BEHIND = (
    "is in an older epoch than this node (if its metadata was restored from a backup, see "
    "`barnabas recover-metadata --help`)"
)
DAMAGED = "sends records that are damaged or do not continue the log"
NO_VOTE = (
    ". This node votes only after it has caught up, because its metadata log was empty or damaged. "
    "If most voters have lost theirs, stop them, run `barnabas recover-metadata` for each with the "
    "options of its start, and start them: they then elect a voter that has kept its log"
)
FOUNDING = {
    "all": ". A new cluster needs all its voters for its first election, or "
    "barnabas.quorum.bootstrap=majority",
    "majority": "",
    "never": ". To found a new, empty cluster, set barnabas.quorum.bootstrap=all and restart "
    "the voters (in the Helm chart, set `bootstrap: always` and delete the pods)",
}


class QuorumFetcher:
    """Runs the fetch loop of one node. It fetches only when the local log is durable."""

    def __init__(
        self,
        driver: QuorumDriver,
        connector: Connector,
        settings: NetworkSettings,
        *,
        install: Install,
    ) -> None:
        self.offered: OffsetAndEpoch | None = None
        """The snapshot to download next, which the leader's last response offered."""
        self._driver = driver
        self._node = driver.node
        self._connector = connector
        self._settings = settings
        self._install = install
        self._clock = connector.ports.clock
        self._peers: dict[Address, Peer] = {}
        self._call: asyncio.Task[Any] | None = None
        self._failures = 0
        self._redirected = False
        self._turn = self._node.own.id
        self._reached_leader = False
        self._problems: dict[Address, str] = {}
        self._other_cluster: set[Address] = set()
        self._warn_at_ms = self._clock.monotonic_ms() + WARN_AFTER_MS

    def leader_changed(self) -> None:
        """Cancel a pending request to the former leader."""
        self._failures, self._redirected = 0, True
        if self._call is not None:
            self._call.cancel()

    def close(self) -> None:
        """Close all connections."""
        for peer in self._peers.values():
            peer.close()

    async def run(self) -> None:
        """Fetch until cancelled. Raises QuorumError when this node belongs to another cluster."""
        node = self._node
        while True:
            if self._driver.busy or isinstance(node.role, Leader | Candidate | Prospective):
                self._warn_if_due()
                await self._driver.changed()
                continue
            # A fetch acknowledges the whole log, so wait for its sync.
            if node.durable < node.log.end_offset:
                await self._driver.changed()
                continue
            self._redirected = False
            if await self._fetch():
                self._failures, self._reached_leader = 0, True
                self._problems.clear()
                self._warn_at_ms = self._clock.monotonic_ms() + WARN_AFTER_MS
                continue
            self._warn_if_due()
            if self._redirected:
                continue
            self._failures += 1
            if self._failures > 1:
                backoff_ms = self._settings.retry_backoff_ms
                growing_ms = min(backoff_ms * self._failures // 2, MAX_BACKOFF_MS)
                await self._clock.sleep(max(backoff_ms, growing_ms, 1))

    async def _fetch(self) -> bool:
        """Fetch once. Returns whether the leader sent a usable response."""
        node, leader = self._node, self._leader_address()
        # While the leader is silent, every second fetch goes to another node, to ask for the
        # leader. A voter keeps trying the old leader for longer, because a new leader would
        # announce itself to it.
        insists = self._failures % 2 == 0 or (node.is_voter and self._failures < VOTER_ATTEMPTS)
        ask_leader = leader is not None and (insists or not self._others())
        address = leader if ask_leader else self._next_other()
        if address is None:
            return False
        epoch, end, role = node.epoch, node.log_end, node.role
        parks = ask_leader and not self._doubts_leader()
        request = build_fetch_request(
            node.settings.cluster_id,
            node.own,
            epoch,
            end,
            high_watermark=role.high_watermark if isinstance(role, Follower) else -1,
            max_bytes=self._settings.fetch_max_bytes,
            max_wait_ms=min(MAX_WAIT_MS, node.settings.fetch_timeout_ms // 4) if parks else 0,
        )
        response = await self._request(address, request, FetchResponse, epoch if ask_leader else -1)
        if response is None or not self._usable(address, response):
            return False
        partition = response.responses[0].partitions[0]
        leader_view = self._reported_leader(address, response, partition)
        self._driver.feed(FetchAnswered(epoch, end, ask_leader, leader_view, partition))
        await self._driver.drained()
        if partition.error_code != ErrorCode.NONE:
            self._problems[address] = (
                "knows no leader" if leader_view.leader_id < 0 else "is not the leader"
            )
            if partition.error_code == ErrorCode.UNKNOWN_LEADER_EPOCH:
                self._problems[address] = BEHIND
            return False
        offered, self.offered = self.offered, None
        if offered is not None:
            return await self._download(address, epoch, end, offered)
        if node.log_end == end and (partition.records or partition.diverging_epoch.epoch >= 0):
            # The response had records or a truncation, but the log is unchanged. Either the records
            # are bad, or this node stopped following before they arrived.
            records = partition.records
            bad = records and not continuation(records, end, max(epoch, leader_view.epoch))
            self._problems[address] = DAMAGED if bad else "has answered too late"
            return False
        return True

    async def _download(
        self, address: Address, epoch: int, end: OffsetAndEpoch, snapshot: OffsetAndEpoch
    ) -> bool:
        """Download a snapshot in parts and offer it for installation. Returns whether that worked."""
        node, data = self._node, bytearray()
        while node.epoch == epoch:
            request = build_snapshot_request(
                node.settings.cluster_id,
                node.own,
                epoch,
                snapshot,
                position=len(data),
                max_bytes=self._settings.fetch_snapshot_max_bytes,
            )
            response = await self._request(address, request, FetchSnapshotResponse, epoch)
            if response is None or not response.topics or not response.topics[0].partitions:
                break
            part = response.topics[0].partitions[0]
            leader_view = self._reported_leader(address, response, part)
            self._driver.feed(SnapshotPartAnswered(epoch, leader_view, part.error_code))
            if (
                part.error_code != ErrorCode.NONE
                or (part.snapshot_id.end_offset, part.snapshot_id.epoch) != snapshot
                or part.position != len(data)
                or not len(data) < len(data) + len(part.unaligned_records) <= part.size
                or part.size > MAX_SNAPSHOT_BYTES
            ):
                self._problems[address] = "does not deliver the snapshot that it offers"
                break
            data += part.unaligned_records
            if len(data) == part.size:
                await self._install(epoch, end, snapshot, data)
                self._problems[address] = "delivers a snapshot that cannot be used"
                return node.log_end != end
        return False

    async def _request(
        self, address: Address, request: Message, response: type[Response], leads_epoch: int
    ) -> Response | None:
        """Send a request. Returns None if it fails, or if the leader changes while it is in flight.

        `leads_epoch` is the epoch that the recipient is believed to lead, or -1 if it is not the
        leader.
        """
        peer = self._peer(address)
        timeout_ms = self._settings.request_timeout_ms + self._driver.slowness.grace_ms
        timeout_ms = timeout_ms + MAX_WAIT_MS if leads_epoch >= 0 else timeout_ms // 2
        if self._doubts_leader():
            timeout_ms = min(timeout_ms, MAX_WAIT_MS)
        task = asyncio.ensure_future(call(peer, request, response, timeout_ms))
        self._call = task
        try:
            await asyncio.wait([task])
        finally:
            self._call = None
            if task.done() and not task.cancelled():
                task.exception()  # mark it retrieved, even if this loop is being cancelled
            task.cancel()
        if task.cancelled():
            self._peers.pop(address).close()
            return None
        # Raising the error here would put it in a cycle with this frame and the task.
        error = task.exception()
        if not isinstance(error, NO_ANSWER):
            return task.result()
        self._problems[address] = f"cannot be reached ({str(error) or 'no response'})"
        if leads_epoch >= 0 and await self._is_gone(address, error):
            self._driver.feed(LeaderRefused(leads_epoch))
        return None

    def _doubts_leader(self) -> bool:
        """Whether this node is an observer whose leader has just stopped responding.

        It then polls quickly, because observers are not notified of elections. It must find a new
        leader soon, since its broker's session with that controller is already running.
        """
        return (
            not self._node.is_voter and self._reached_leader and 0 < self._failures < VOTER_ATTEMPTS
        )

    async def _is_gone(self, address: Address, error: Exception) -> bool:
        """Whether the leader's port refuses connections, which shows that its process is gone.

        A dying process first drops its open connections, so the port is probed when one is lost.
        """
        if isinstance(error, ConnectionLost) and self._failures == 0:
            return await self._connector.probe(*address) is False
        return isinstance(error, Refused)

    def _usable(self, address: Address, response: FetchResponse) -> bool:
        if response.error_code == ErrorCode.INCONSISTENT_CLUSTER_ID:
            self._problems[address] = "belongs to another cluster"
            self._other_cluster.add(address)
            count = max(len(self._node.voters.voters), len(self._settings.bootstrap_servers))
            # Stop only if most controllers are of another cluster. A minority may be the ones that
            # are misconfigured.
            if not self._reached_leader and 2 * len(self._other_cluster) > count:
                raise QuorumError(
                    f"the controller at {address[0]}:{address[1]} belongs to another cluster than "
                    f"this node, whose cluster id is {self._node.settings.cluster_id}. Correct the "
                    "controllers' addresses, or format empty directories with that cluster's id"
                )
            return False
        if response.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
            self._problems[address] = "denies this node's user, which must be in super.users"
            return False
        if response.error_code or not response.responses or not response.responses[0].partitions:
            self._problems[address] = f"refuses the fetch with error {response.error_code}"
            return False
        return True

    def _reported_leader(self, address: Address, response: Any, partition: Any) -> LeaderView:
        leader, name = partition.current_leader, self._settings.listener
        addresses = [
            (n.host, n.port) for n in response.node_endpoints if n.node_id == leader.leader_id
        ]
        if partition.error_code == ErrorCode.NONE:
            addresses = [address]  # only the leader responds without an error
        endpoints = tuple(Endpoint(name, *found) for found in addresses[:1])
        return LeaderView(max(leader.leader_id, -1), leader.leader_epoch, endpoints)

    def _leader_address(self) -> Address | None:
        role = self._node.role
        endpoint = self._settings.endpoint(role.endpoints) if isinstance(role, Follower) else None
        return None if endpoint is None else (endpoint.host, endpoint.port)

    def _others(self) -> list[Address]:
        """Nodes that may know the leader: the voters and the bootstrap servers."""
        node = self._node
        endpoints = [self._settings.endpoint(v.endpoints) for v in node.voters.voters.values()]
        known = [(e.host, e.port) for e in endpoints if e is not None]
        skip = [self._leader_address(), *((e.host, e.port) for e in node.own_endpoints)]
        everybody = dict.fromkeys([*known, *self._settings.bootstrap_servers])
        return [address for address in everybody if address not in skip and address[1]]

    def _next_other(self) -> Address | None:
        others = self._others()
        self._turn += 1
        return others[self._turn % len(others)] if others else None

    def _peer(self, address: Address) -> Peer:
        if address not in self._peers:
            wanted = [self._leader_address(), *self._others()]
            for gone in [known for known in self._peers if known not in wanted]:
                self._peers.pop(gone).close()
                self._problems.pop(gone, None)
            listener = self._settings.listener
            self._peers[address] = self._connector.peer(listener, *address, purpose="raft-fetcher")
        return self._peers[address]

    def _warn_if_due(self) -> None:
        now_ms = self._clock.monotonic_ms()
        if isinstance(self._node.role, Leader):
            self._warn_at_ms = -1
        elif self._warn_at_ms < 0:
            self._warn_at_ms = now_ms + WARN_AFTER_MS
        elif now_ms >= self._warn_at_ms:
            self._warn_at_ms = now_ms + WARN_EVERY_MS
            found = "; ".join(f"{h}:{p} {what}" for (h, p), what in self._problems.items())
            log.warning(
                "the metadata quorum has no leader that node %s can follow: %s. Start a majority of "
                "the controllers, and check controller.quorum.voters or "
                "controller.quorum.bootstrap.servers%s",
                self._node.own.id,
                found or "no other controller is known",
                self._why_no_vote(),
            )

    def _why_no_vote(self) -> str:
        node = self._node
        if not (node.catching_up and node.is_voter):
            return ""
        return NO_VOTE + (FOUNDING[node.settings.bootstrap] if node.log.end_offset == 0 else "")
