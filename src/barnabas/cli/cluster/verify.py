"""`barnabas cluster verify`."""

import click

from barnabas.cli.common.options import bootstrap_option, examples, output_option
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.common.progress import TerminalProgress
from barnabas.cli.common.session import with_cluster
from barnabas.operations.cluster.verify import Verdict, verify_topics
from barnabas.operations.exits import Exit, Failure
from barnabas.wording import counted


@click.command(
    "verify",
    epilog=examples("barnabas cluster verify", "barnabas cluster verify --topic orders -o json"),
)
@click.option(
    "--topic", "topics", multiple=True, help="Only this topic. Repeatable. Default: all of them."
)
@bootstrap_option
@output_option
def verify(topics: tuple[str, ...], bootstrap: str, output: str) -> None:
    """Compare the replicas of each partition, and check their checksums.

    The command reads every in-sync replica in full and changes nothing. Writes, retention and
    compaction may continue meanwhile. In a compacted topic, every key must have the same last value
    on all replicas.

    The exit code is 0 if all replicas are equal, 6 if some differ or are damaged, and 1 if some
    could not be compared.
    """
    verdicts = with_cluster(
        bootstrap, lambda cluster: verify_topics(cluster, topics, TerminalProgress())
    )
    differing = sum(bool(each.differences) for each in verdicts)
    skipped = sum(bool(each.skipped) for each in verdicts)
    if output != "table":
        emit({"partitions": [_plain(each) for each in verdicts]}, output)
    elif differing or skipped:
        rows = [
            (f"{each.topic}-{each.partition}", finding)
            for each in verdicts
            for finding in (*each.differences, each.skipped)
            if finding
        ]
        table(["PARTITION", "FINDING"], rows)
    total = counted(len(verdicts), "partition")
    if differing:
        raise Failure(
            f"Replicas differ or are damaged in {differing} of {total}.",
            Exit.DAMAGED,
            "A broker repairs the damage that it finds; `barnabas doctor -b HOST:PORT` shows that. "
            "To copy a replica anew, stop its broker, remove that partition's directory and start "
            "it again.",
        )
    if skipped:
        raise Failure(
            f"{skipped} of {total} could not be compared in full; no difference was found.",
            hint="`barnabas doctor -b HOST:PORT` says why replicas are down or behind.",
        )
    note(f"{total} verified: the replicas are equal.")


def _plain(verdict: Verdict) -> dict[str, object]:
    return {
        **verdict._asdict(),
        "compared": list(verdict.compared),
        "differences": [
            {**each._asdict(), "brokers": list(each.brokers)} for each in verdict.differences
        ],
        "skipped": verdict.skipped or None,
    }
