"""The assignment protocol: how the processes of an application agree on who runs which task.

Each process is a static member of a classic consumer group. Rebalances are cooperative: a task that
does not move keeps its state and its position. A rebalance has three steps:

1. JoinGroup (`prepare`). Each member reports a hash of its topology, its active tasks, and how
   recent its local state is.
2. The leader deploys its topology, which creates any missing internal topics, and assigns the tasks
   with `assignor.py` (`assign`).
3. SyncGroup (`assigned`). Each member passes its assignment to its worker, and waits until that has
   applied it. The worker commits before it gives up a task. A member that gave up tasks then
   rejoins, and the second rebalance gives those tasks to their new owners.

The callbacks here never change tasks. They set a field and wake the worker, which acts on it
between two processing steps:

  Field      Set when                                  The worker
  ---------  ----------------------------------------  -----------------------------------------
  `pending`  An assignment has arrived                 applies it, and calls `applied`
  `evicted`  Another member may have run the tasks     drops uncommitted work, calls `applied`
  `error`    The membership has ended for good         stops the application

Invariants:

- The next JoinGroup waits for `applied`. So a member never reports a task as given up while it
  still runs it, and the leader cannot give one task to two members.
- Commits carry `group`, the generation in which the tasks were assigned. The broker refuses an
  outdated generation, so a member that has lost its tasks cannot commit for them.
- Uncommitted work survives only from one generation to the next. A member that missed a generation,
  or that receives the assignment of an earlier join, treats itself as evicted.
- Only one topology has tasks at a time: the leader's. During a rolling deployment, members with
  another topology first commit and give up their tasks, and then wait (`Assignment.waits`).
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from barnabas import GroupMetadata
from barnabas.client.cluster import Cluster
from barnabas.client.group_member import GroupMember
from barnabas.client.membership.events import Compute, GroupConfig, Synced
from barnabas.client.membership.protocol import CONSUMER, NO_GENERATION
from barnabas.streams import protocol
from barnabas.streams.assignor import MemberState, MemberTasks, assign
from barnabas.streams.config import StreamsConfig
from barnabas.streams.deployment.deployer import Deployer
from barnabas.streams.protocol import Assignment, Subscription, Topics
from barnabas.streams.task_manager import TaskManager
from barnabas.streams.topics import changelog_ends
from barnabas.streams.topology.errors import StreamsError
from barnabas.wire.errors import ErrorCode, KafkaError


class Rebalancer:
    """The `GroupProtocol` of one process. It records events for the worker to act on.

    Only the worker changes tasks. It handles `evicted` and `pending`, and then calls `applied`. The
    next JoinGroup waits for that call.
    """

    def __init__(
        self,
        config: StreamsConfig,
        identity: Subscription,
        tasks: TaskManager,
        deployer: Deployer,
        topics: Topics,
        wake: Callable[[], None],
    ) -> None:
        self._config = config
        self._identity = identity
        self._tasks = tasks
        self._deployer = deployer
        self._wake = wake
        self.topics = topics
        self.assignment = Assignment("")
        self.group = GroupMetadata(config.application_id)
        """The member id and generation in which the tasks were assigned. Commits use only these."""
        self.evicted = False
        self.pending: Assignment | None = None
        self.error: Exception | None = None
        self.rebalancing = True
        self.rebalances = 0
        self._applied = asyncio.Event()
        self._joins = 0
        self._joined = NO_GENERATION
        self._skipped = False
        self._closing: asyncio.Task[None] | None = None

    def join(self, cluster: Cluster, config: GroupConfig) -> None:
        """Begin to join the group, in the background."""
        self._join_again = partial(self.join, cluster, config)
        self._instance_id = config.group_instance_id
        self.member = GroupMember(cluster, config, CONSUMER, self)

    @property
    def stable(self) -> bool:
        """Whether the tasks were assigned in the current generation, so that they may commit."""
        return self.group.generation_id == self.member.core.generation >= 0

    def applied(self) -> None:
        """Report that the worker has handled `evicted` and `pending`, so the member can go on."""
        self.evicted, self.pending = False, None
        self._applied.set()

    async def _hand_over(self) -> None:
        """Wake the worker, and wait until it calls `applied`."""
        self._applied.clear()
        self._wake()
        await self._applied.wait()

    def _note_generation(self, generation: int) -> None:
        """Record the member's generation, and set `_skipped` if it has missed one.

        A static member stays in the group through a rebalance that it misses. Another member may
        have run its tasks meanwhile, so it must discard its uncommitted work.
        """
        if generation >= 0:
            self._skipped |= self._joined >= 0 and generation not in (
                self._joined,
                self._joined + 1,
            )
            self._joined = generation

    @property
    def _join_id(self) -> str:
        return f"{self._identity.join_id}-{self._joins}"

    # -- `GroupProtocol` --

    async def prepare(self) -> Sequence[tuple[str, bytes]]:
        """Return the JoinGroup metadata, which reports this process's tasks and local state."""
        self._note_generation(self.member.core.generation)
        self.rebalancing = True
        self._joins += 1
        state = MemberState(
            self._identity.state.instance,
            self.group.generation_id,
            frozenset(task.id for task in self._tasks.assigned(active=True)),
            frozenset(self._tasks.caught_up()),
            self._tasks.offsets(),
        )
        mine = replace(self._identity, join_id=self._join_id, state=state)
        sources = {t for topics in self.topics.layout.source_topics.values() for t in topics}
        return [(protocol.NAME, protocol.encode_subscription(mine, sorted(sources)))]

    async def assign(self, generation: Compute) -> Mapping[str, bytes]:
        """As the leader, create the internal topics and assign the tasks."""
        members = {m: protocol.decode_subscription(d) for m, d in generation.members.items()}
        result = await self._compute(members)
        return {member: protocol.encode_assignment(each) for member, each in result.items()}

    async def _compute(self, members: Mapping[str, Subscription]) -> dict[str, Assignment]:
        """Return each member's assignment.

        Only members with the leader's topology get tasks. The others wait until a member with their
        topology becomes the leader.
        """
        others = {
            m: each for m, each in members.items() if each.topology != self._identity.topology
        }
        ours = {member: each for member, each in members.items() if member not in others}
        waiting = {
            member: Assignment(
                each.join_id, tasks=MemberTasks(rejoin=bool(each.state.active)), waits=True
            )
            for member, each in others.items()
        }
        # Members with another topology must first commit, give up their tasks and rejoin.
        if any(each.state.active for each in others.values()):
            return waiting | {member: Assignment(each.join_id) for member, each in ours.items()}
        try:
            return waiting | await self._share(ours)
        except StreamsError as error:
            return waiting | {m: Assignment(each.join_id, str(error)) for m, each in ours.items()}

    async def _share(self, members: Mapping[str, Subscription]) -> dict[str, Assignment]:
        """Deploy the leader's topology, and divide its tasks among these members."""
        topics = await self._deployer.deploy()
        ends = await changelog_ends(self._deployer.access.cluster, self._deployer.plan, topics)
        shares = assign(ends, {m: each.state for m, each in members.items()}, self._config)
        endpoints = {
            task: url
            for member, share in shares.items()
            if (url := members[member].endpoint) is not None
            for task in share.active
        }
        return {
            member: Assignment(members[member].join_id, None, topics, share, endpoints)
            for member, share in shares.items()
        }

    async def assigned(self, result: Synced) -> None:
        """Pass the assignment to the worker, and rejoin afterwards if tasks were given up."""
        self._note_generation(result.generation)
        assignment = protocol.decode_assignment(result.assignment)
        if assignment.join_id != self._join_id:
            await self.lost()
            self.member.rejoin("the assignment was made for an earlier join")
            return
        if assignment.error is not None:
            raise StreamsError(assignment.error)
        if self._skipped:
            await self.lost()
        self.rebalances += 1
        self.pending = assignment
        self.group = GroupMetadata(
            self.group.group_id, result.generation, result.member_id, self._instance_id
        )
        await self._hand_over()
        self.rebalancing = assignment.tasks.rejoin
        if assignment.tasks.rejoin:
            self.member.rejoin("tasks were given up for other members")

    async def lost(self) -> None:
        """Make the worker discard all uncommitted work, and wait until it has."""
        self.group = GroupMetadata(self.group.group_id)
        self.evicted = self.rebalancing = True
        self._skipped = False
        await self._hand_over()

    def ended(self, error: Exception) -> None:
        """Make the worker stop with this error, unless joining again may overcome it."""
        code = error.code if isinstance(error, KafkaError) else None
        if code == ErrorCode.FENCED_INSTANCE_ID and not (self.rebalances or self._closing):
            # If the coordinator fails before the first assignment, it reloads the member id of this
            # process's previous run, and fences the new id. So join again, once.
            self._closing = asyncio.ensure_future(self.member.close())
            self._join_again()
            return
        if code == ErrorCode.FENCED_INSTANCE_ID:
            error = StreamsError(
                f"Another process has joined as {self._instance_id!r}. Each needs its own "
                "group.instance.id, and a state directory that is no copy of another's."
            )
        elif code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL:
            error = StreamsError(
                f"Group {self.group.group_id!r} is in use by consumers or by Java's Kafka Streams. "
                "Stop them, or choose another application.id."
            )
        self.error = self.error or error
        self._wake()
