"""`barnabas cluster rebalance` and `barnabas cluster elect-leaders`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

import click

from barnabas.cli.exits import Exit, Failure
from barnabas.cli.explain import DENIED
from barnabas.cli.options import bootstrap_option, examples, output_option
from barnabas.cli.output import counted, emit, note, table
from barnabas.cli.progress import ProgressBar
from barnabas.cli.rebalance_plan import Assignment, TopicPartition, plan
from barnabas.cli.session import with_admin, with_cluster
from barnabas.client.admin.api import Admin
from barnabas.client.admin.configs import AlterOp, ConfigChange, ConfigResource, ResourceType
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.replicas import ElectionType
from barnabas.client.admin.topic_pages import PartitionDescription
from barnabas.client.cluster import Cluster
from barnabas.client.errors import is_denial
from barnabas.ports import Clock
from barnabas.wire.errors import ErrorCode

POLL_MS = 200
STALLED_MS = 30_000
SHOWN_MOVES = 40
ELECTIONS_AT_ONCE = 1_000
SIDES = ("leader", "follower")


class Wanted(NamedTuple):
    """What the command line asks for."""

    topics: Sequence[str]
    drain: Collection[int]
    factor: int | None


class Plan(NamedTuple):
    """The partitions as they are, and the replicas that each is to have."""

    brokers: Sequence[int]
    """Those that are running."""
    partitions: Mapping[TopicPartition, PartitionDescription]
    targets: Assignment

    @property
    def changes(self) -> dict[TopicPartition, list[int]]:
        """The targets that differ from what is."""
        return {
            key: list(target)
            for key, target in self.targets.items()
            if tuple(target) != self.partitions[key].replicas
        }

    @property
    def elections(self) -> list[TopicPartition]:
        """Partitions that are not led by the first of their target replicas."""
        return [key for key, each in self.partitions.items() if each.leader != self.targets[key][0]]


@click.command(
    "rebalance",
    epilog=examples(
        "barnabas cluster rebalance   # show the plan",
        "barnabas cluster rebalance --execute --throttle 50000000",
        "barnabas cluster rebalance --drain 3 --execute",
        "barnabas cluster rebalance --topic orders --replication-factor 3 --execute",
        "barnabas cluster rebalance --cancel",
    ),
)
@click.option(
    "--topic", "topics", multiple=True, help="Only this topic. Repeatable. Default: all of them."
)
@click.option(
    "--drain",
    type=click.IntRange(0),
    multiple=True,
    metavar="BROKER",
    help="Move all replicas off this broker. Repeatable.",
)
@click.option(
    "--replication-factor",
    "factor",
    type=click.IntRange(1),
    help="Give the topics so many replicas.",
)
@click.option("--execute", is_flag=True, help="Carry out the plan and wait for its end.")
@click.option(
    "--throttle",
    type=click.IntRange(1),
    metavar="BYTES",
    help="Bytes a second that each broker may send, and receive, for the moves.",
)
@click.option(
    "--max-moves",
    type=click.IntRange(1, 5_000),
    default=100,
    show_default=True,
    help="Partitions that move at the same time.",
)
@click.option("--cancel", is_flag=True, help="Undo the moves in progress and remove throttles.")
@bootstrap_option
@output_option
def rebalance(
    topics: tuple[str, ...],
    drain: tuple[int, ...],
    factor: int | None,
    execute: bool,
    throttle: int | None,
    max_moves: int,
    cancel: bool,
    bootstrap: str,
    output: str,
) -> None:
    """Even out replicas and leaders over the brokers.

    It also empties a broker (--drain) and changes a replication factor. Without --execute it only
    shows the plan. Partitions stay available while they move. After Ctrl-C the moves that have begun
    go on; run it again for the rest, or undo them with --cancel.
    """
    if cancel:
        if execute or drain or factor or throttle:
            raise Failure("--cancel goes with --topic only.", Exit.USAGE)
        count = with_admin(bootstrap, lambda admin: _cancel(admin, topics))
        note(f"{counted(count, 'move')} cancelled; throttles removed")
        return

    async def work(cluster: Cluster) -> None:
        admin, clock = Admin.over(cluster), cluster.ports.clock
        if moving := await admin.list_partition_reassignments():
            if not execute:
                raise Failure(
                    f"{counted(len(moving), 'partition')} still moving.",
                    hint="--execute waits for them and goes on; --cancel undoes them.",
                )
            await _move(admin, clock, {}, max_moves, moving.keys())
            await _remove_throttles(admin, {topic for topic, _ in moving})
        found = await _plan(admin, Wanted(topics, drain, factor))
        _show(found, output)
        if not (found.changes or found.elections):
            note("Nothing to do: replicas and leaders are as even as they can be.")
        elif execute:
            await _execute(admin, clock, found, throttle, max_moves)
        else:
            note("Nothing was changed. Add --execute to carry this out.")

    with_cluster(bootstrap, work)


async def _plan(admin: Admin, wanted: Wanted) -> Plan:
    brokers = {each.id: each.rack for each in (await admin.describe_cluster()).brokers}
    names = wanted.topics or list(await admin.list_topics(list_internal=True))
    partitions = {
        (topic.name, each.partition): each
        for topic in (await admin.describe_topics(names)).values()
        for each in topic.partitions
    }
    holders = {broker for each in partitions.values() for broker in each.replicas}
    for broker in sorted(set(wanted.drain) - holders - brokers.keys()):
        raise Failure(
            f"Broker {broker} is not running and holds no replicas.",
            Exit.NOT_FOUND,
            "`barnabas cluster describe` lists the brokers.",
        )
    for broker in sorted(holders - brokers.keys() - set(wanted.drain)):
        raise Failure(
            f"Broker {broker} holds replicas and is not running.",
            hint=f"Start it, or replace its replicas with --drain {broker}.",
        )
    for (topic, index), each in partitions.items():
        if each.leader < 0:
            raise Failure(
                f"{topic}-{index} has no leader, so it cannot be copied.",
                hint=f"Start one of its brokers ({_ids(each.replicas)}), or choose with --topic.",
            )
    racks = {broker: rack for broker, rack in brokers.items() if broker not in wanted.drain}
    try:
        targets = plan({k: p.replicas for k, p in partitions.items()}, racks, wanted.factor)
    except ValueError as error:
        hint = "Start more brokers, or give a lower --replication-factor."
        raise Failure(str(error), hint=hint) from None
    return Plan(list(brokers), partitions, targets)


def _ids(brokers: Iterable[int]) -> str:
    return ",".join(map(str, brokers))


def _show(found: Plan, output: str) -> None:
    changes = found.changes
    if output != "table":
        # The file that kafka-reassign-partitions takes.
        moves = [{"topic": t, "partition": p, "replicas": r} for (t, p), r in changes.items()]
        emit({"version": 1, "partitions": moves}, output)
        return
    if changes:
        rows = [
            (f"{topic}-{index}", _ids(found.partitions[topic, index].replicas), _ids(target))
            for (topic, index), target in changes.items()
        ]
        table(["PARTITION", "REPLICAS", "AFTER"], rows[:SHOWN_MOVES])
        more = len(rows) - SHOWN_MOVES
        click.echo(f"and {more} more (-o json lists all)\n" if more > 0 else "")
    counts = (
        Counter(broker for each in found.partitions.values() for broker in each.replicas),
        Counter(broker for each in found.targets.values() for broker in each),
        Counter(each.leader for each in found.partitions.values()),
        Counter(each[0] for each in found.targets.values()),
    )
    columns = ["BROKER", "REPLICAS", "AFTER", "LEADERS", "AFTER"]
    brokers = sorted({*found.brokers, *counts[0]})
    table(columns, [(b, *(count[b] for count in counts)) for b in brokers], right=columns)


async def _execute(
    admin: Admin, clock: Clock, found: Plan, throttle: int | None, max_moves: int
) -> None:
    changes = found.changes
    if throttle is not None and changes:
        await _set_throttles(admin, found, throttle)
    await _move(admin, clock, changes, max_moves, ())
    if throttle is not None and changes:
        await _remove_throttles(admin, {topic for topic, _ in changes})
    elected, failures = await _elect(admin, ElectionType.PREFERRED, found.elections)
    note(f"Done: {counted(len(changes), 'partition')} reassigned, {len(elected)} leaders changed.")
    if failures:
        note(
            f"{len(failures)} preferred leaders are not in sync yet; "
            "`barnabas cluster elect-leaders` hands over to them later."
        )


async def _move(
    admin: Admin,
    clock: Clock,
    changes: Assignment,
    max_moves: int,
    begun: Collection[TopicPartition],
) -> None:
    """Keep up to `max_moves` reassignments going until these and those `begun` are over."""
    waiting, moving = list(changes), set(begun)
    total, progress_ms = len(waiting) + len(moving), clock.monotonic_ms()
    with ProgressBar("Moving", total, clock.monotonic_ms, as_bytes=False, hidden=False) as bar:
        while waiting or moving:
            room = max(0, max_moves - len(moving))
            more, waiting = waiting[:room], waiting[room:]
            if more:
                await admin.alter_partition_reassignments({key: changes[key] for key in more})
                moving.update(more)
            left = moving & (await admin.list_partition_reassignments(moving)).keys()
            bar.advance(len(moving) - len(left))
            if len(left) < len(moving):
                progress_ms = clock.monotonic_ms()
            elif clock.monotonic_ms() - progress_ms > STALLED_MS:
                progress_ms = clock.monotonic_ms()
                await _explain_wait(admin, left)
            moving = left
            if moving or not waiting:  # at the end, too: brokers hear of it after the controller
                await clock.sleep(POLL_MS)


async def _explain_wait(admin: Admin, moving: Collection[TopicPartition]) -> None:
    running = {each.id for each in (await admin.describe_cluster()).brokers}
    moves = (await admin.list_partition_reassignments(moving)).values()
    down = sorted({broker for each in moves for broker in each.adding_replicas} - running)
    why = f"; broker {_ids(down)} is not running: start it, or use --cancel" if down else ""
    note(f"{counted(len(moving), 'partition')} still being copied{why}")


async def _set_throttles(admin: Admin, found: Plan, rate: int) -> None:
    """As Kafka's tool does: the old replicas as senders, the new ones as receivers."""
    replicas: dict[str, tuple[list[str], list[str]]] = {}
    for (topic, index), target in found.changes.items():
        old = found.partitions[topic, index].replicas
        senders, receivers = replicas.setdefault(topic, ([], []))
        senders += (f"{index}:{broker}" for broker in old)
        receivers += (f"{index}:{broker}" for broker in target if broker not in old)
    changes = {
        ConfigResource(ResourceType.TOPIC, topic): [
            ConfigChange(f"{side}.replication.throttled.replicas", AlterOp.SET, _listed(some))
            for side, some in zip(SIDES, lists, strict=True)
        ]
        for topic, lists in replicas.items()
    }
    for broker in found.brokers:
        changes[ConfigResource(ResourceType.BROKER, str(broker))] = [
            ConfigChange(f"{side}.replication.throttled.rate", AlterOp.SET, str(rate))
            for side in SIDES
        ]
    await admin.incremental_alter_configs(changes)


def _listed(replicas: Sequence[str]) -> str:
    """A list too long for a config value becomes all replicas; those in sync are never throttled."""
    text = ",".join(replicas)
    return text if len(text) < 32_000 else "*"


async def _remove_throttles(admin: Admin, topics: Iterable[str]) -> None:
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


async def _cancel(admin: Admin, topics: Sequence[str]) -> int:
    moving = await admin.list_partition_reassignments()
    chosen = [key for key in moving if not topics or key[0] in topics]
    try:
        await admin.alter_partition_reassignments(dict.fromkeys(chosen))
    except AdminError as error:
        over = ErrorCode.NO_REASSIGNMENT_IN_PROGRESS
        if any(getattr(each, "code", None) != over for each in error.failures.values()):
            raise
    await _remove_throttles(admin, topics or await admin.list_topics(list_internal=True))
    return len(chosen)


async def _elect(
    admin: Admin, kind: ElectionType, partitions: Sequence[TopicPartition]
) -> tuple[list[TopicPartition], dict[TopicPartition, Exception]]:
    """Those that got a new leader, and why others that need one did not."""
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


@click.command(
    "elect-leaders",
    epilog=examples(
        "barnabas cluster elect-leaders",
        "barnabas cluster elect-leaders --unclean --topic orders --partition 3",
    ),
)
@click.option("--topic", "topics", multiple=True, help="Only this topic. Repeatable.")
@click.option("--partition", "numbers", type=click.IntRange(0), multiple=True, help="Repeatable.")
@click.option(
    "--unclean",
    is_flag=True,
    help="Give leaderless partitions any running replica as leader. Events that it lacks are lost.",
)
@bootstrap_option
def elect_leaders(
    topics: tuple[str, ...], numbers: tuple[int, ...], unclean: bool, bootstrap: str
) -> None:
    """Hand partitions back to their preferred leaders now, as after a restart.

    The controller does that every five minutes by itself.
    """
    if (unclean or numbers) and not topics:
        raise Failure("--unclean and --partition need --topic.", Exit.USAGE)

    async def work(admin: Admin) -> None:
        names = topics or list(await admin.list_topics(list_internal=True))
        partitions = [
            (topic.name, number)
            for topic in (await admin.describe_topics(names)).values()
            for number in numbers or range(len(topic.partitions))
        ]
        kind = ElectionType.UNCLEAN if unclean else ElectionType.PREFERRED
        elected, failures = await _elect(admin, kind, partitions)
        note(f"{counted(len(elected), 'leader')} changed")
        if failures:
            (topic, index), first = next(iter(failures.items()))
            raise Failure(
                f"No election for {counted(len(failures), 'partition')}; {topic}-{index}: {first}",
                hint=DENIED
                if is_denial(first)
                else "`barnabas cluster describe` shows brokers that are down or behind.",
            )

    with_admin(bootstrap, work)
