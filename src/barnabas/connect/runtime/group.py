"""Decides which connectors and tasks (together: *work*) run on this worker.

A standalone worker runs all the work (`Group`). Distributed workers divide it through Kafka's group
protocol (`WorkerGroup`). Each rebalance has three steps:

1. JoinGroup (`prepare`). Each worker reports its REST URL, how far it has read the config topic,
   and the work that it holds. It keeps running that work during the rebalance.
2. Planning (`assign`). The leader reads the config topic to its end, and `assignor` decides what to
   assign to each member and what to revoke.
3. SyncGroup (`assigned`). Each worker reads the config topic at least as far as the leader did. It
   then stops the revoked work and starts the assigned work.

A worker starts a new rebalance on these events:

event                                     reason
----------------------------------------  ---------------------------------------------------
connectors or tasks are added or removed  the leader must assign or revoke them
it has stopped revoked work               the leader can now give that work to another worker
the delay in its assignment has passed    the work of a worker that left must be reassigned

The state of a member is in three fields:

- `_held` is the work that it runs. An assignment lists only changes, which are applied to `_held`.
- `settled` is clear from the start of a rebalance until the worker has applied the result. REST
  requests that need the leader wait for it.
- `is_leader` and `leader_url` identify the leader. Only the leader writes connector and task
  configs, so the other workers forward such requests to it.

Two rules keep work from running twice. The leader assigns only work that no member holds, and a
worker rejoins only after it has stopped its revoked work. A worker that is evicted from the group
stops all its work (`lost`), because the leader may have reassigned it. One that can't reach
the group would not learn of that, so `lease` limits how long it goes on.

`protocol` encodes the messages.
"""

import asyncio
from collections.abc import Mapping, Sequence, Set
from contextlib import AsyncExitStack
from typing import Protocol

from barnabas.client.admin.settings import admin_settings
from barnabas.client.cluster import Cluster
from barnabas.client.group_member import GroupMember, GroupProtocol
from barnabas.client.membership.events import Compute, GroupConfig, Synced
from barnabas.connect.runtime import protocol
from barnabas.connect.runtime.assignor import Assignor
from barnabas.connect.runtime.config_store import ConfigState, Work
from barnabas.connect.runtime.lease import Lease
from barnabas.connect.runtime.logs import KeyedLog
from barnabas.connect.runtime.worker_config import WorkerConfig
from barnabas.host import open_ports
from barnabas.host.clock import monotonic_ms
from barnabas.telemetry import get_logger

_log = get_logger("barnabas.connect")


class Owner(Protocol):
    """The parts of the worker that its group uses."""

    lease: Lease

    async def reconcile(self) -> None:
        """Start and stop work to match `Group.work`."""

    def orphaned(self, work: Set[Work]) -> None:
        """Called on the leader with the work that no worker runs while it awaits reassignment."""

    def fail(self, error: Exception) -> None:
        """Called after an error that the worker can't recover from."""


class Group:
    """The group of a standalone worker, which is its own leader and runs all the work.

    It is also the base class of the groups that have several members.
    """

    generation = 0
    is_leader = True
    leader_url: str | None = None
    _owner: Owner
    _member: GroupMember | None = None

    def __init__(self, state: ConfigState) -> None:
        self._state = state
        self.settled = asyncio.Event()
        """Set while no rebalance is in progress."""
        self.settled.set()

    async def start(self, stack: AsyncExitStack, owner: Owner) -> None:
        """Join the group. The worker leaves it when `stack` is closed."""

    def work(self) -> Set[Work]:
        """Return the connectors and tasks that this worker should run."""
        return self._state.work()

    def config_changed(self) -> None:
        """Called after a change to the config topic, which may have added or removed work."""

    def owner_url(self, work: Work) -> str | None:
        """Return the REST URL of the worker that runs `work`. Only the leader knows it."""
        del work
        return None

    async def _join(self, stack: AsyncExitStack, config: WorkerConfig, own: GroupProtocol) -> None:
        """Join the group named by `group.id`. The member leaves when `stack` is closed."""
        addresses, client, _ = admin_settings(config.common_client(), {})
        ports = open_ports(asyncio.get_running_loop())
        stack.callback(ports.close)
        cluster = await stack.enter_async_context(Cluster(ports, addresses, client))
        settings = GroupConfig(
            config.group_id,
            session_timeout_ms=config["session.timeout.ms"],
            heartbeat_interval_ms=config["heartbeat.interval.ms"],
            max_poll_interval_ms=config["rebalance.timeout.ms"],
        )
        member = self._member = GroupMember(cluster, settings, protocol.PROTOCOL_TYPE, own)
        stack.push_async_callback(member.close)
        stack.push_async_callback(member.leave, stay=False)
        stack.callback(setattr, self, "_member", None)
        keeping = asyncio.create_task(self._owner.lease.keep(cluster, member, self._rejoin))
        stack.callback(keeping.cancel)

    def _rejoin(self, reason: str) -> None:
        if self._member is not None:
            self.settled.clear()
            self._member.rejoin(reason)


class WorkerGroup(Group):
    """A distributed worker's membership in its group.

    The module docstring explains the protocol.
    """

    def __init__(self, state: ConfigState, log: KeyedLog, config: WorkerConfig, url: str) -> None:
        super().__init__(state)
        self.settled.clear()
        self.is_leader = False
        self._log, self._config, self._url = log, config, url
        self._held = protocol.Assignment()
        self._joined_with: Set[Work] = frozenset()
        self._assignor = Assignor(config["scheduled.rebalance.max.delay.ms"])
        self._urls: dict[str, str] = {}
        self._timer: asyncio.TimerHandle | None = None

    async def start(self, stack: AsyncExitStack, owner: Owner) -> None:
        """See `Group`."""
        self._owner = owner
        await self._join(stack, self._config, self)

    def work(self) -> Set[Work]:
        """See `Group`."""
        return self._held.assigned

    def config_changed(self) -> None:
        """Start a rebalance if connectors or tasks have been added or removed."""
        if (work := self._state.work()) != self._joined_with:
            self._joined_with = work
            self._rejoin("connectors or tasks were added or removed")

    def owner_url(self, work: Work) -> str | None:
        """See `Group`."""
        return self._urls.get(self._assignor.owners.get(work, ""))

    async def prepare(self) -> Sequence[tuple[str, bytes]]:
        """Return this worker's metadata for JoinGroup."""
        self.settled.clear()
        self._joined_with = self._state.work()
        metadata = protocol.encode_member(self._url, self._state.offset, self._held)
        return [(protocol.PROTOCOL, metadata)]

    async def assign(self, generation: Compute) -> Mapping[str, bytes]:
        """On the leader, plan the rebalance and return each member's assignment."""
        self._owner.lease.is_shared = len(generation.members) > 1
        await self._catch_up()
        # A newly elected leader discards what it remembers from any earlier time as leader.
        if not self.is_leader:
            self._assignor = Assignor(self._config["scheduled.rebalance.max.delay.ms"])
        members = {name: protocol.decode_member(data) for name, data in generation.members.items()}
        self._urls = {name: url for name, (url, _) in members.items()}
        held = {name: work for name, (_, work) in members.items()}
        plan = self._assignor.plan(self._state.work(), held, monotonic_ms())
        self._owner.orphaned(plan.waiting)
        common = generation.leader_id, self._url, self._state.offset
        return {
            name: protocol.encode_assignment(
                protocol.Assignment(*common, plan.assigned[name], plan.revoked[name], plan.delay_ms)
            )
            for name in members
        }

    async def _catch_up(self) -> None:
        while True:
            try:
                return await self._log.read_to_end()
            except Exception as error:
                _log.warning("The config topic can't be read to its end yet: %s", error)
                await asyncio.sleep(1)

    async def assigned(self, result: Synced) -> None:
        """Apply this worker's assignment, and rejoin if work was revoked."""
        self._owner.lease.assigned(result)
        got = protocol.decode_assignment(result.assignment)
        if got.error or self._state.offset < got.config_offset:
            await self._catch_up()
        work = (self._held.assigned - got.revoked) | got.assigned
        self._held = got._replace(assigned=work, revoked=frozenset())
        self.generation, self.leader_url = result.generation, got.leader_url or None
        self.is_leader = result.leader_id == result.member_id
        if self._timer is not None:
            self._timer.cancel()
        if got.delay_ms:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(got.delay_ms / 1000, self._rejoin, "a worker is lost")
        await self._owner.reconcile()
        self.settled.set()
        if got.revoked or got.error:
            self._rejoin("work was revoked")

    async def lost(self) -> None:
        """Stop all work, because this worker was evicted from the group."""
        _log.warning("This worker fell out of its group; it stops its work and joins again.")
        self._held, self.is_leader, self.leader_url = protocol.Assignment(), False, None
        self.settled.clear()
        await self._owner.reconcile()

    def ended(self, error: Exception) -> None:
        """Fail the worker, because its membership has ended permanently."""
        self._owner.fail(error)
