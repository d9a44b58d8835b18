"""`barnabas cluster rebalance` and `barnabas cluster elect-leaders`."""

from collections import Counter

import click

from barnabas.cli.cluster.options import max_moves_option, throttle_option
from barnabas.cli.common.options import bootstrap_option, examples, output_option
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.common.progress import TerminalProgress
from barnabas.cli.common.session import with_admin, with_cluster
from barnabas.client.admin.replicas import ElectionType
from barnabas.client.cluster import Cluster
from barnabas.operations.cluster.rebalance import (
    RebalanceOptions,
    RebalancePlan,
    cancel_rebalance,
    finish_moves,
    plan_rebalance,
    run_elections,
    run_rebalance,
)
from barnabas.operations.exits import Exit, Failure
from barnabas.wording import counted, joined

SHOWN_MOVES = 40


@click.command(
    "rebalance",
    epilog=examples(
        "barnabas cluster rebalance   # show the plan",
        "barnabas cluster rebalance --execute --throttle 50000000",
        "barnabas cluster rebalance --by bytes --execute",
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
    help="Give the topics this many replicas.",
)
@click.option(
    "--by",
    type=click.Choice(["partitions", "bytes"]),
    default="partitions",
    show_default=True,
    help="Once each topic is even, even out the brokers' numbers of partitions, or their bytes.",
)
@click.option("--execute", is_flag=True, help="Carry out the plan, and wait until it is done.")
@throttle_option
@max_moves_option
@click.option("--cancel", is_flag=True, help="Undo the moves in progress and remove throttles.")
@bootstrap_option
@output_option
def rebalance(
    topics: tuple[str, ...],
    drain: tuple[int, ...],
    factor: int | None,
    by: str,
    execute: bool,
    throttle: int | None,
    max_moves: int,
    cancel: bool,
    bootstrap: str,
    output: str,
) -> None:
    """Spread replicas over racks, and even out each topic's replicas and leaders.

    The command can also empty a broker (--drain) and change a replication factor. Without --execute
    it only shows the plan. Partitions stay available while they move. After Ctrl-C, the moves that
    have begun continue. Run the command again for the rest, or undo them with --cancel.

    The balancer gives way, and leaves the result alone until its next event.
    """
    if cancel:
        if execute or drain or factor or throttle:
            raise Failure("--cancel goes with --topic only.", Exit.USAGE)
        count = with_cluster(bootstrap, lambda cluster: cancel_rebalance(cluster, topics))
        note(f"{counted(count, 'move')} cancelled; throttles removed")
        return

    async def work(cluster: Cluster) -> None:
        progress = TerminalProgress()
        if execute:
            await finish_moves(cluster, max_moves, progress)
        wanted = RebalanceOptions(topics, drain, factor, by == "bytes")
        found = await plan_rebalance(cluster, wanted, progress)
        _show(found, output)
        if not (found.changes or found.elections):
            note("Nothing to do: replicas and leaders are as even as they can be.")
        elif not execute:
            note("Nothing was changed. Add --execute to carry this out.")
        if execute:
            await run_rebalance(cluster, found, throttle, max_moves, progress)

    with_cluster(bootstrap, work)


def _show(found: RebalancePlan, output: str) -> None:
    changes = found.changes
    if output != "table":
        # This is the format of the file that kafka-reassign-partitions reads.
        moves = [{"topic": t, "partition": p, "replicas": r} for (t, p), r in changes.items()]
        emit({"version": 1, "partitions": moves}, output)
        return
    if changes:
        rows = [
            (f"{topic}-{index}", joined(found.partitions[topic, index].replicas), joined(target))
            for (topic, index), target in changes.items()
        ]
        table(["PARTITION", "REPLICAS", "AFTER"], rows[:SHOWN_MOVES])
        more = len(rows) - SHOWN_MOVES
        click.echo(f"and {more} more (-o json lists all)\n" if more > 0 else "")
    elected = {*changes, *found.elections}
    counts = (
        Counter(broker for each in found.partitions.values() for broker in each.replicas),
        Counter(broker for each in found.targets.values() for broker in each),
        Counter(each.leader for each in found.partitions.values()),
        Counter(
            found.targets[k][0] if k in elected else p.leader for k, p in found.partitions.items()
        ),
    )
    columns = ["BROKER", "REPLICAS", "AFTER", "LEADERS", "AFTER"]
    brokers = sorted({*found.brokers, *counts[0]})
    shares: list[list[object]] = [[b, *(count[b] for count in counts)] for b in brokers]
    if (sizes := found.sizes) is not None:
        columns += ["MIB", "AFTER"]
        for layout in (found.current, found.targets):
            for broker, row in zip(brokers, shares, strict=True):
                stored = sum(sizes.get(key, 0) for key, each in layout.items() if broker in each)
                row.append(f"{stored / (1 << 20):,.1f}")
    table(columns, shares, right=columns)


@click.command(
    "elect-leaders",
    epilog=examples(
        "barnabas cluster elect-leaders",
        "barnabas cluster elect-leaders --unclean --topic orders --partition 3",
    ),
)
@click.option("--topic", "topics", multiple=True, help="Only this topic. Repeatable.")
@click.option(
    "--partition",
    "numbers",
    type=click.IntRange(0),
    multiple=True,
    help="Only this partition of each --topic. Repeatable.",
)
@click.option(
    "--unclean",
    is_flag=True,
    help="For partitions without a leader, elect any running replica. Records that it lacks "
    "are lost.",
)
@bootstrap_option
def elect_leaders(
    topics: tuple[str, ...], numbers: tuple[int, ...], unclean: bool, bootstrap: str
) -> None:
    """Move partitions back to their preferred leaders now, for example after a restart.

    The controller also does this by itself, every five minutes.
    """
    if (unclean or numbers) and not topics:
        raise Failure("--unclean and --partition need --topic.", Exit.USAGE)
    kind, progress = ElectionType.UNCLEAN if unclean else ElectionType.PREFERRED, TerminalProgress()
    with_admin(bootstrap, lambda admin: run_elections(admin, kind, topics, numbers, progress))
