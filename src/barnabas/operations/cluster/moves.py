"""Carries out moves of replicas between brokers, for the operations that plan them."""

from collections.abc import Collection, Iterable, Mapping, Sequence

from barnabas.client.admin.api import Admin
from barnabas.client.admin.base import check
from barnabas.client.admin.configs import AlterOp, ConfigChange, ConfigResource, ResourceType
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.hidden import denied_topics
from barnabas.client.admin.replicas import ElectionType
from barnabas.client.admin.storage import LogDirDescription
from barnabas.client.cluster import Cluster
from barnabas.operations.cluster.move_results import (
    CORDONED,
    CordonWatch,
    Miss,
    Move,
    cancelled,
    missed_targets,
)
from barnabas.operations.exits import Failure
from barnabas.operations.progress import Progress
from barnabas.placement.disks import Disk, emptiest_disks, largest_sizes, space_of
from barnabas.placement.nodes import Nodes
from barnabas.placement.planner import Layout
from barnabas.placement.replicas import Assignment
from barnabas.ports import Clock
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from barnabas.wire.messages.incremental_alter_configs_response import (
    IncrementalAlterConfigsResponse,
)
from barnabas.wire.partitions import TopicPartition
from barnabas.wording import counted, first_few, joined

POLL_MS = 200
STALLED_MS = 30_000
DISKS_TIMEOUT_MS = 15_000
SIDES = ("leader", "follower")
ELECTIONS_AT_ONCE = 1_000


def disks_of(directories: Iterable[LogDirDescription]) -> dict[int, list[Disk]]:
    """The working log directories of each broker that has described any."""
    found: dict[int, list[Disk]] = {}
    for each in directories:
        disks = found.setdefault(each.broker, [])
        if not each.error:
            sizes = {(r.topic, r.partition): r.size for r in each.replicas if not r.future}
            disks.append(
                Disk(each.path, each.total, each.total - each.usable, each.cordoned, sizes)
            )
    return found


def layout_of(
    replicas: Assignment,
    racks: Mapping[int, str | None],
    disks: Mapping[int, Sequence[Disk]],
    nodes: Nodes,
) -> Layout:
    """The planner's input. A broker is closed if all its directories are cordoned or failed."""
    return Layout(
        replicas,
        racks,
        {broker for broker, some in disks.items() if all(each.cordoned for each in some)},
        largest_sizes(each for some in disks.values() for each in some),
        {broker: space_of(some) for broker, some in disks.items()},
        emptiest=emptiest_disks(disks),
        nodes=nodes,
    )


async def describe_disks(admin: Admin, *, required: bool) -> dict[int, list[Disk]]:
    """Describe the log directories of all running brokers.

    If a broker does not respond, it is left out. With `required`, `AdminError` is raised instead.
    """
    try:
        described = await admin.describe_log_dirs(timeout_ms=DISKS_TIMEOUT_MS)
    except AdminError as error:
        if required:
            raise
        described = dict(error.results)
    return disks_of(each for some in described.values() for each in some)


async def refuse_hidden_replicas(cluster: Cluster, brokers: Collection[int]) -> None:
    """Raise `Failure` if running brokers hold replicas that this login cannot see, and so not move.

    A broker lists its folders to anyone who may describe the cluster, whatever their topics' ACLs.
    """
    admin = Admin.over(cluster)
    disks = await describe_disks(admin, required=False)
    held = {topic for b in brokers for disk in disks.get(b, ()) for topic, _ in disk.sizes}
    unlisted = held.difference(await admin.list_topics(list_internal=True))
    if hidden := await denied_topics(admin, unlisted):
        raise Failure(
            f"Broker {joined(brokers)} holds replicas of topics that this login may not describe, so "
            f"they cannot be moved: {first_few(hidden)}.",
            hint="Run the command as a user with the Describe right on all topics.",
        )


async def move(
    admin: Admin,
    clock: Clock,
    changes: Assignment,
    max_moves: int,
    begun: Collection[TopicPartition],
    progress: Progress,
    *,
    throttled: bool = False,
    watch: CordonWatch | None = None,
) -> dict[TopicPartition, Miss]:
    """Carry out the reassignments in `changes`, at most `max_moves` at a time, and wait for them.

    `begun` names partitions that are already moving. They count towards the limit, and are waited
    for too. Returns the partitions that have not reached their targets.

    If a move is cancelled, or `watch` finds its cordon lifted, no more moves begin. When those in
    progress have ended, this removes the throttles if it is `throttled`, and raises `Failure`.
    """
    waiting, moving = list(changes), set(begun)
    total, progress_ms = len(waiting) + len(moving), clock.monotonic_ms()
    moves = {key: Move(frozenset(), frozenset(target)) for key, target in changes.items()}
    missed: dict[TopicPartition, Miss] = {}
    stop = ""
    with progress.counting("Moving", total) as advance:
        while waiting or moving:
            room = max(0, max_moves - len(moving))
            more, waiting = waiting[:room], waiting[room:]
            if more:
                await _begin(admin, {key: changes[key] for key in more})
                moving.update(more)
            listed = await admin.list_partition_reassignments(moving)
            left = moving & listed.keys()
            for key in left:
                each, replicas = listed[key], frozenset(listed[key].replicas)
                target = changes.get(key) or replicas.difference(each.removing_replicas)
                moves[key] = Move(replicas.difference(each.adding_replicas), frozenset(target))
            ended = {key: moves[key] for key in moving - left if key in moves}
            missed |= await missed_targets(admin, clock, ended)
            if undone := [f"{t}-{n}" for (t, n), why in missed.items() if why is Miss.CANCELLED]:
                stop = f"the moves of {first_few(sorted(undone))} are undone"
            elif watch is not None:
                stop = stop or await watch.lifted()
            if stop:
                waiting = []
            advance(len(moving) - len(left))
            if len(left) < len(moving):
                progress_ms = clock.monotonic_ms()
            elif clock.monotonic_ms() - progress_ms > STALLED_MS:
                progress_ms = clock.monotonic_ms()
                progress.note(await _explain_wait(admin, left))
            moving = left
            if moving or not waiting:
                # Sleep after the last move too, so that the brokers receive the change from the
                # controller.
                await clock.sleep(POLL_MS)
    if stop:
        if throttled:
            await remove_throttles(admin, {topic for topic, _ in changes})
        raise cancelled(stop)
    return missed


async def _begin(admin: Admin, changes: Assignment) -> None:
    """Start reassignments. Those of a deleted topic are left for `missed_targets` to find."""
    try:
        await admin.alter_partition_reassignments(changes)
    except AdminError as error:
        gone = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        if any(getattr(each, "code", None) != gone for each in error.failures.values()):
            raise


async def cancel_moves(admin: Admin, chosen: Iterable[TopicPartition]) -> None:
    """Cancel the reassignments of these partitions, ignoring any that have already finished."""
    try:
        await admin.alter_partition_reassignments(dict.fromkeys(chosen))
    except AdminError as error:
        over = ErrorCode.NO_REASSIGNMENT_IN_PROGRESS
        if any(getattr(each, "code", None) != over for each in error.failures.values()):
            raise


async def _explain_wait(admin: Admin, moving: Collection[TopicPartition]) -> str:
    running = {each.id for each in (await admin.describe_cluster()).brokers}
    moves = (await admin.list_partition_reassignments(moving)).values()
    down = sorted({broker for each in moves for broker in each.adding_replicas} - running)
    why = (
        f"; broker {joined(down)} is not running: start it, or run `barnabas cluster rebalance --cancel`"
        if down
        else ""
    )
    return f"{counted(len(moving), 'partition')} still being copied{why}"


async def set_throttles(admin: Admin, current: Assignment, changes: Assignment, rate: int) -> None:
    """Limit the replication traffic of the moves to `rate` bytes a second on each broker.

    As in Kafka's tool, the old replicas are throttled as leaders and the new ones as followers.
    """
    replicas: dict[str, tuple[list[str], list[str]]] = {}
    for (topic, index), target in changes.items():
        old = current[topic, index]
        senders, receivers = replicas.setdefault(topic, ([], []))
        senders += (f"{index}:{broker}" for broker in old)
        receivers += (f"{index}:{broker}" for broker in target if broker not in old)
    configs = {
        ConfigResource(ResourceType.TOPIC, topic): [
            ConfigChange(f"{side}.replication.throttled.replicas", AlterOp.SET, _listed(some))
            for side, some in zip(SIDES, lists, strict=True)
        ]
        for topic, lists in replicas.items()
    }
    for broker in (await admin.describe_cluster()).brokers:
        configs[ConfigResource(ResourceType.BROKER, str(broker.id))] = [
            ConfigChange(f"{side}.replication.throttled.rate", AlterOp.SET, str(rate))
            for side in SIDES
        ]
    await admin.incremental_alter_configs(configs)


def _listed(replicas: Sequence[str]) -> str:
    """Format replicas as a config value, or return "*" (all replicas) if the list is too long.

    "*" is safe, because replicas that are in sync are never throttled.
    """
    text = ",".join(replicas)
    return text if len(text) < 32_000 else "*"


async def remove_throttles(admin: Admin, topics: Iterable[str]) -> None:
    """Remove the topics' throttles. Also remove the brokers' rates, unless other moves are running."""
    existing = await admin.list_topics(list_internal=True)
    changes = {
        ConfigResource(ResourceType.TOPIC, topic): [
            ConfigChange(f"{side}.replication.throttled.replicas", AlterOp.DELETE) for side in SIDES
        ]
        for topic in topics
        if topic in existing
    }
    if not await admin.list_partition_reassignments():
        for broker in (await admin.describe_cluster()).brokers:
            changes[ConfigResource(ResourceType.BROKER, str(broker.id))] = [
                ConfigChange(f"{side}.replication.throttled.rate", AlterOp.DELETE) for side in SIDES
            ]
    await admin.incremental_alter_configs(changes)


async def cordon(cluster: Cluster, node: int, paths: str | None) -> str:
    """Set or delete a broker's cordon. Returns "", or the reason why the cluster refused."""
    change = AlterableConfig(CORDONED, AlterOp.DELETE if paths is None else AlterOp.SET, paths)
    resource = AlterConfigsResource(ResourceType.BROKER, str(node), [change])

    async def attempt() -> None:
        # Send the request to the broker itself, because it validates its own configs. Use
        # another broker only if it is down.
        await cluster.refresh()
        response = await cluster.ask(
            IncrementalAlterConfigsRequest([resource]),
            IncrementalAlterConfigsResponse,
            node=node if node in cluster.metadata.nodes else None,
        )
        for each in response.responses:
            check(each.error_code, each.error_message)

    try:
        await cluster.retrying(attempt)
    except KafkaError as error:
        # These errors mean that cordoning is not available. Either the feature levels are older
        # than Kafka 4.3, or the cluster is Apache Kafka and the broker is down.
        if error.code not in (ErrorCode.INVALID_CONFIG, ErrorCode.INVALID_REQUEST):
            raise
        return str(error)
    # Give the brokers time to receive the change from the controller.
    await cluster.ports.clock.sleep(POLL_MS)
    return ""


async def elect(
    admin: Admin, kind: ElectionType, partitions: Sequence[TopicPartition]
) -> tuple[list[TopicPartition], dict[TopicPartition, Exception]]:
    """Elect leaders for the partitions.

    Returns the partitions that got a new leader, and the error of each that needed one but did not
    get it.
    """
    elected: list[TopicPartition] = []
    failures: dict[TopicPartition, Exception] = {}
    for start in range(0, len(partitions), ELECTIONS_AT_ONCE):
        try:
            elected += await admin.elect_leaders(
                kind, partitions[start : start + ELECTIONS_AT_ONCE]
            )
        except AdminError as error:
            elected += error.results
            failures |= {
                key: each
                for key, each in error.failures.items()
                if getattr(each, "code", None) != ErrorCode.ELECTION_NOT_NEEDED
            }
    return elected, failures
