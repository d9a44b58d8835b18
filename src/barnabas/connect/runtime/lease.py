"""Tells a worker that can't reach its group when another worker may be about to get its work.

The coordinator evicts a member one session timeout after its last heartbeat. So an accepted
heartbeat gives a *lease* for nine tenths of that timeout, from the time at which it was sent.

A worker can't tell its own isolation from an outage of the whole cluster, after which its tasks
should go on where they were. So without a lease a source neither polls nor sends, but a run ends
only once it can commit its work. A sink needs no more, because its consumer group fences it.

The lease has heartbeats of its own. The member's pause during a rebalance, and wait for a silent
coordinator until the session is over, although another node has long taken over.
"""

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count

from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError, only
from barnabas.client.group_member import GroupMember
from barnabas.client.membership.events import Synced
from barnabas.host.clock import monotonic_ms
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from barnabas.wire.messages.heartbeat_request import HeartbeatRequest
from barnabas.wire.messages.heartbeat_response import HeartbeatResponse

_log = get_logger("barnabas.connect")


class Lease:
    """A worker's right to run its work."""

    def __init__(self, session_ms: int) -> None:
        self.is_shared = False
        """Whether the group had another member at its last rebalance."""
        self._session_ms, self._until_ms = session_ms, math.inf
        self._timer: asyncio.TimerHandle | None = None
        self._confirmed_by: int | None = None
        """The coordinator, if it has accepted a heartbeat since the last one was sent."""

    @property
    def has_lapsed(self) -> bool:
        """Whether the worker may be evicted by now, or very soon. Any thread may ask."""
        return monotonic_ms() >= self._until_ms

    @property
    def stops_work(self) -> bool:
        """Whether the tasks must make way for another worker's. A lone worker's need not."""
        return self.is_shared and self.has_lapsed

    @property
    def holds_records(self) -> bool:
        """Whether the session's last tenth, in which the tasks may still finish, is over too."""
        return self.is_shared and monotonic_ms() >= self._until_ms + self._session_ms / 10

    def assigned(self, result: Synced) -> None:
        """Note the end of a rebalance, which restarts the session. A follower is never alone."""
        self.is_shared |= result.leader_id != result.member_id
        self._renew(monotonic_ms())

    def _renew(self, since_ms: int) -> None:
        until_ms = since_ms + self._session_ms * 0.9
        if self._timer is not None:
            self._timer.cancel()
            until_ms = max(until_ms, self._until_ms)
        self._until_ms = until_ms
        left_ms = until_ms - monotonic_ms() + 10  # a timer may fire a little early
        self._timer = asyncio.get_running_loop().call_later(left_ms / 1000, self._lapse)

    def _lapse(self) -> None:
        _log.warning("This worker can't reach its group; its tasks wait until it can.")
        self._rejoin("the group was out of reach")

    async def keep(
        self, cluster: Cluster, member: GroupMember, rejoin: Callable[[str], None]
    ) -> None:
        """Send ten heartbeats a session until cancelled, and call `rejoin` at each lapse."""
        self._rejoin = rejoin
        try:
            async with asyncio.TaskGroup() as tasks:
                for turn in count():
                    tasks.create_task(self._beat(cluster, member, turn))
                    await asyncio.sleep(self._session_ms / 10_000)
        finally:
            if self._timer is not None:
                self._timer.cancel()

    async def _beat(self, cluster: Cluster, member: GroupMember, turn: int) -> None:
        """Send one heartbeat. While none is accepted, the nodes take turns to say where."""
        core, group = member.core, member.coordinator.group_id
        ask = partial(cluster.ask, timeout_ms=self._session_ms)
        node, self._confirmed_by = self._confirmed_by, None
        with suppress(ClientError, KafkaError):
            if node is None:
                nodes = [None, *cluster.metadata.nodes]
                look_up = FindCoordinatorRequest(coordinator_keys=[group])
                answer = await ask(look_up, FindCoordinatorResponse, node=nodes[turn % len(nodes)])
                if (found := only(answer.coordinators, "FindCoordinator")).error_code:
                    return
                known = cluster.metadata.nodes.get(node := found.node_id)
                if known is None or (known.host, known.port) != (found.host, found.port):
                    await cluster.refresh()
            if core.generation >= 0:
                request = HeartbeatRequest(group, core.generation, core.member_id)
                sent_ms = monotonic_ms()
                code = (await ask(request, HeartbeatResponse, node=node)).error_code
                if code in (ErrorCode.NONE, ErrorCode.REBALANCE_IN_PROGRESS):
                    self._confirmed_by = node
                    self._renew(sent_ms)
