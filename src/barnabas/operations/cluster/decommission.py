"""Removes a node from its cluster permanently.

A decommission first cordons the node's brokers: it sets `cordoned.log.dirs`, so that they get no new
replicas. It then moves their replicas away, removes the node from the voters, and unregisters them.
With `--keep-brokers`, the node's first brokers and its vote stay.

Each step reads the cluster to see what is left to do, and keeps no state of its own. That is why a
decommission can be interrupted and run again.
"""

from collections.abc import Sequence
from functools import cache
from typing import NamedTuple

from barnabas.client.admin.api import Admin
from barnabas.client.admin.balancer import interrupt_balancer
from barnabas.client.admin.base import check
from barnabas.client.admin.cluster import BrokerDescription, QuorumReplica
from barnabas.client.admin.replicas import ElectionType
from barnabas.client.admin.topic_pages import PartitionDescription
from barnabas.client.cluster import Cluster
from barnabas.operations.cluster.move_results import CordonWatch
from barnabas.operations.cluster.moves import (
    POLL_MS,
    cancel_moves,
    cordon,
    describe_disks,
    elect,
    layout_of,
    move,
    refuse_hidden_replicas,
    remove_throttles,
    set_throttles,
)
from barnabas.operations.cluster.state import (
    all_assignments,
    all_topics,
    is_silent,
    unseen_topics,
    with_fenced,
)
from barnabas.operations.cluster.voters import find_voter, need_dynamic
from barnabas.operations.defaults import read_defaults
from barnabas.operations.exits import Exit, Failure, sentence
from barnabas.operations.progress import Progress
from barnabas.placement.defaults import advice_on
from barnabas.placement.nodes import Nodes
from barnabas.placement.planner import Scope, plan
from barnabas.placement.replicas import Assignment
from barnabas.wire.errors import ErrorCode, KafkaError, UnsupportedVersion
from barnabas.wire.messages.unregister_broker_request import UnregisterBrokerRequest
from barnabas.wire.messages.unregister_broker_response import UnregisterBrokerResponse
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.private_tags import EVEN_IF_RUNNING, FORCE, encode_tag
from barnabas.wording import counted, first_few, joined


class DecommissionPlan(NamedTuple):
    """What is left to do. The moves are planned again as they go, because topics may be created."""

    registered: Sequence[int]
    """The brokers to cordon and unregister."""
    moves: Assignment
    is_voter: bool


class Decommission:
    """Removes `brokers`, which are all or some of those of `node`."""

    def __init__(
        self, cluster: Cluster, node: int, brokers: Sequence[int], nodes: Nodes, progress: Progress
    ) -> None:
        self._cluster, self._progress = cluster, progress
        self._admin = Admin.over(cluster)
        self._node, self._brokers, self._nodes = node, brokers, nodes
        # The plan is made several times, and would repeat its warnings.
        self._note_once = cache(self._progress.note)

    @classmethod
    async def of(
        cls, cluster: Cluster, node: int, keep: int | None, progress: Progress
    ) -> Decommission | None:
        """Make the balancer give way, and choose all of a node's brokers but the first `keep`.

        Returns None if that leaves none. Raises `Failure`.
        """
        await interrupt_balancer(cluster)
        described = await with_fenced(Admin.over(cluster))
        nodes = Nodes(described.extra_brokers)
        if keep and node not in {nodes.of(each.id) for each in described.brokers}:
            hint = "`barnabas cluster describe` lists the nodes and their brokers."
            raise Failure(f"This cluster has no node {node} with brokers.", Exit.NOT_FOUND, hint)
        brokers = nodes.brokers_of(node)[keep:]
        return cls(cluster, node, brokers, nodes, progress) if brokers else None

    async def plan(self) -> DecommissionPlan:
        """Change nothing, and raise `Failure` if the cluster cannot do without the brokers."""
        voter, known = await self._voter(), (await with_fenced(self._admin)).brokers
        if unseen := await unseen_topics(self._cluster):
            await refuse_hidden_replicas(self._cluster, self._brokers)
            self._note_once(
                f"{unseen} A Barnabas controller keeps a broker that still holds replicas. Apache "
                "Kafka's does not check that."
            )
        moves, _ = await self._plan(await _held(self._admin, *self._brokers))
        registered = [each.id for each in known if each.id in self._brokers]
        return DecommissionPlan(registered, moves, voter is not None)

    async def run(self, planned: DecommissionPlan, throttle: int | None, max_moves: int) -> None:
        """Carry out a plan, and wait until it is done."""
        admin, node = self._admin, self._node
        if not any(planned):
            self._progress.note(
                f"Node {node} is not a broker or voter of this cluster: nothing to do."
            )
            return
        for broker in planned.registered:
            problem = await cordon(self._cluster, broker, "*")
            state = (
                f"not cordoned: {problem}" if problem else "cordoned, so it gets no new replicas"
            )
            self._progress.note(f"broker {broker}: {state}")
        await self._drain(throttle, max_moves)
        if voter := await self._voter():
            await admin.remove_raft_voter(node, voter.directory_id)
            self._progress.note(f"node {node}: no longer a voter")
            await self._drain(throttle, max_moves)
        for broker in reversed(self._brokers):
            await self._unregister(broker)
        if node in self._nodes:
            self._progress.note(
                f"Broker {node} is decommissioned. It returns empty if its node starts it again."
            )
        elif node in self._brokers:
            self._progress.note(f"Node {node} is decommissioned. Stop it if it still runs.")
        else:
            kept = self._nodes.lane(self._brokers[0])
            self._progress.note(
                f"Node {node} keeps {counted(kept, 'broker')}. Restart it with --brokers {kept}, "
                f"or with barnabas.brokers={kept} in its file."
            )

    async def _unregister(self, broker: int) -> None:
        """Unregister a broker. That can't be undone, so the controller checks that it is empty."""
        registered = await _registration(self._admin, broker)
        running = registered is not None and not registered.fenced
        try:
            await _unregister(self._cluster, broker, EVEN_IF_RUNNING if running else None)
        except KafkaError as error:
            if error.code is ErrorCode.INVALID_REQUEST:
                raise Failure(
                    f"The controller keeps the broker. {(error.message or '').partition('. ')[0]}.",
                    hint="Run the command again, as a user with the Describe right on all topics. "
                    "Or lift the cordon with --cancel.",
                ) from None
            if error.code is not ErrorCode.BROKER_ID_NOT_REGISTERED:
                raise

    async def cancel(self) -> None:
        """Undo the moves that are in progress, and lift the cordons."""
        admin, leaving = self._admin, set(self._brokers)
        moves = await admin.list_partition_reassignments()
        own = [key for key, each in moves.items() if leaving & {*each.removing_replicas}]
        await cancel_moves(admin, own)
        await remove_throttles(admin, {topic for topic, _ in own})
        self._progress.note(f"{counted(len(own), 'move')} cancelled")
        for broker in self._brokers:
            if problem := await cordon(self._cluster, broker, None):
                raise Failure(f"A cordon of broker {broker} cannot be removed: {sentence(problem)}")
            self._progress.note(f"broker {broker}: takes new replicas again")

    async def _voter(self) -> QuorumReplica | None:
        """The node's entry in the quorum, or None if it is not a voter or stays.

        Raises `Failure` if the quorum is static, or would have no running majority without the
        node.
        """
        try:
            quorum = await self._admin.describe_metadata_quorum()
        except UnsupportedVersion:  # a cluster on ZooKeeper has no quorum
            return None
        voter = find_voter(quorum, self._node)
        if voter is None or self._node not in self._brokers:
            return None
        await need_dynamic(self._admin)
        others = [each for each in quorum.replicas if each.role != "observer" and each != voter]
        silent = [each.id for each in others if is_silent(quorum, each)]
        if 2 * len(silent) >= len(others):
            raise Failure(
                f"Without node {self._node}, the quorum would have no running majority.",
                hint=f"Start or decommission node {joined(silent)} first."
                if silent
                else "Add another voter first, with `barnabas cluster add-controller`.",
            )
        return voter

    async def _drain(self, throttle: int | None, max_moves: int) -> None:
        """Move replicas off the brokers until they hold none.

        One pass may not be enough, because a topic can be created before the cordon takes effect.
        """
        admin, clock = self._admin, self._cluster.ports.clock
        watch = CordonWatch(self._cluster, self._brokers[0], "*")
        await watch.lifted()  # so that it has seen the cordon
        while held := await _held(admin, *self._brokers):
            changes, begun = await self._plan(held)
            count = counted(len(held), "replica")
            self._progress.note(f"broker {joined(self._brokers)}: moving {count} to other brokers")
            if throttle is not None:
                current = {key: each.isr for key, each in held.items()}
                await set_throttles(admin, current, changes, throttle)
            waiting = {key: target for key, target in changes.items() if key not in begun}
            await move(
                admin,
                clock,
                waiting,
                max_moves,
                begun,
                self._progress,
                throttled=throttle is not None,
                watch=watch,
            )
            # If the node is down, other brokers lead its partitions. Elect the new preferred
            # leaders, or those brokers would go on leading until the next election.
            vacated = [key for key in waiting if held[key].replicas[0] in self._brokers]
            await elect(admin, ElectionType.PREFERRED, vacated)
            if throttle is not None or begun:
                await remove_throttles(admin, {topic for topic, _ in held})
            await clock.sleep(POLL_MS)

    async def _plan(
        self, held: dict[TopicPartition, PartitionDescription]
    ) -> tuple[Assignment, set[TopicPartition]]:
        """Plan new replicas for the partitions in `held`, which have a replica on these brokers.

        Returns the new assignment, and the partitions that are already moving off them.
        """
        admin, leaving, nodes = self._admin, set(self._brokers), self._nodes
        if leaderless := [f"{t}-{n}" for (t, n), each in held.items() if each.leader < 0]:
            raise Failure(
                f"Partitions without a leader cannot be copied: {first_few(leaderless)}.",
                hint="Start their brokers; `barnabas doctor -b HOST:PORT` says which. If those "
                "are lost, run `barnabas cluster elect-leaders --unclean` or delete the topics.",
            )
        brokers = (await with_fenced(admin)).brokers
        running = {each.id for each in brokers if not each.fenced}
        assignments = await all_assignments(admin)
        current, moves = assignments.targets(), assignments.moves
        # A move to a broker that has since gone down would never finish. Treat that replica as
        # still being on this node, so that the plan gives it another target.
        stuck = {b for each in moves.values() for b in each.adding_replicas} - running
        for key in held.keys() & moves.keys():
            lost = stuck.intersection(moves[key].adding_replicas)
            source = min(leaving.intersection(held[key].replicas))
            current[key] = tuple(source if b in lost else b for b in current[key])
        racks: dict[int, str | None] = {b: None for each in current.values() for b in each}
        racks |= {each.id: each.rack for each in brokers}
        racks = {broker: rack for broker, rack in racks.items() if broker not in leaving}
        layout = layout_of(current, racks, await describe_disks(admin, required=False), nodes)
        closed = {*layout.closed, *(racks.keys() - running)}
        layout = layout._replace(defaults=await read_defaults(admin, held, self._note_once))
        found = plan(layout._replace(closed=closed, fixed=current.keys() - held), Scope.DRAIN)
        for key, reason in found.unplaced.items():
            holders = {b for (topic, _), each in current.items() if topic == key[0] for b in each}
            drains = "".join(f" --drain {each}" for each in sorted(leaving | holders - running))
            factor = min(len(current[key]) - 1, nodes.count(running - closed - leaving))
            lower = (
                ", or lower the topic's replication factor with `barnabas cluster rebalance "
                f"--topic {key[0]} --replication-factor {factor}{drains} --execute`"
            )
            raise Failure(
                f"The cluster cannot do without broker {joined(self._brokers)}: {reason}",
                hint=advice_on(reason)
                if key in found.refused
                else f"Start another {nodes.unit}{lower if factor else ''}.",
            )
        for reason in found.barred.values():
            self._note_once(f"{reason} So other brokers get those replicas.")
        changes = {key: found.changes.get(key, current[key]) for key in held if key in current}
        return changes, {
            key for key in changes if key in moves and leaving.isdisjoint(current[key])
        }


async def _registration(admin: Admin, node: int) -> BrokerDescription | None:
    return next((each for each in (await with_fenced(admin)).brokers if each.id == node), None)


async def _held(admin: Admin, *brokers: int) -> dict[TopicPartition, PartitionDescription]:
    partitions = {(t.name, p.partition): p for t in await all_topics(admin) for p in t.partitions}
    return {key: each for key, each in partitions.items() if {*brokers} & {*each.replicas}}


async def force_unregister(cluster: Cluster, broker: int) -> None:
    """Unregister a broker, skipping the controller's checks. Raises `KafkaError` or `ClientError`."""
    await _unregister(cluster, broker, b"")


async def _unregister(cluster: Cluster, broker: int, force: bytes | None) -> None:
    request = UnregisterBrokerRequest(broker)
    if force is not None:
        request.unknown_tags = encode_tag(FORCE, force)

    async def attempt() -> None:
        response = await cluster.ask(request, UnregisterBrokerResponse)
        check(response.error_code, response.error_message)

    await cluster.retrying(attempt)


async def unregister_unused(admin: Admin, broker: int) -> None:
    """Unregister a broker. Raises `Failure` if it is running or holds replicas."""
    # Check here, because Apache Kafka's controller would unregister the broker regardless.
    registered, held = await _registration(admin, broker), await _held(admin, broker)
    reasons = ["is running"] if registered and not registered.fenced else []
    reasons += [f"holds {counted(len(held), 'replica')}"] if held else []
    if reasons:
        raise Failure(
            f"Broker {broker} {' and '.join(reasons)}, so it is not unregistered.",
            hint=f"`barnabas cluster decommission {broker}` removes it safely; --force skips "
            "this check.",
        )
    await admin.unregister_broker(broker)
