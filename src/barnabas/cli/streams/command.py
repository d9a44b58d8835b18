"""The commands of `barnabas streams`: run, check, describe and reset.

An application's "manifest" is the record of its deployed topology that it keeps in the cluster (see
`streams/deployment/`). `check` compares a program with it, and `reset` reads it to find the
application's internal topics.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING

import click

from barnabas.cli.admin.resets import counting_settings, parse_reset
from barnabas.cli.common.options import (
    BOOTSTRAP_SERVERS,
    bootstrap_option,
    examples,
    given_settings,
    non_empty,
    output_option,
)
from barnabas.cli.common.output import emit, note, table
from barnabas.cli.common.session import with_cluster
from barnabas.client.cluster import Cluster
from barnabas.operations.exits import Exit, Failure, sentence
from barnabas.operations.explain import explain

if TYPE_CHECKING:
    from barnabas.operations.streams_reset import StreamsReset
    from barnabas.streams import KafkaStreams


@click.group("streams")
def command() -> None:
    """Run, check, describe and reset stream processing applications."""


@command.command(
    "run",
    epilog=examples(
        "barnabas streams run app.py",
        "barnabas streams run shop.app:topology --application-id shop --processes 4",
        "barnabas streams run app.py --http 8090 -X num.standby.replicas=1",
    ),
)
@click.argument("program", type=non_empty)
@click.option("--application-id", metavar="ID", help="Instances with the same id share the work.")
@click.option("--processes", type=click.IntRange(1), metavar="N", help="Use N cores.")
@click.option("--state-dir", metavar="DIR", help="Where local state is kept.")
@click.option("--http", metavar="[HOST:]PORT", help="Serve store queries, /metrics and /health.")
@partial(bootstrap_option, has_own_settings=True)
def run(program: str, **options: object) -> None:
    """Run an application until Ctrl-C or SIGTERM.

    PROGRAM is FILE.py or MODULE. It must define a KafkaStreams, a Topology or a StreamsBuilder.
    Append :NAME to choose among several, or to name a function that returns one. Options override
    the program's own settings. -X and --command-config take any setting of Streams or its clients.
    """
    options["http_listener"] = options.pop("http")
    with _explained():
        _application(program, options, may_start=True).run()


@command.command(
    "check",
    epilog=examples(
        "barnabas streams check app.py", "barnabas streams check app.py -b prod:9092 -o json"
    ),
)
@click.argument("program", type=non_empty)
@click.option("--application-id", metavar="ID", help="The application to compare with.")
@click.option(
    "--strict",
    is_flag=True,
    help="Also refuse the program if a function upstream of a store has changed.",
)
@partial(bootstrap_option, has_own_settings=True)
@output_option
def check(program: str, output: str, strict: bool, **options: object) -> None:
    """Check whether a program can safely replace the deployed version.

    The command runs the program's top-level code, but does not start its topology. The exit code is
    0 if there is no conflict, and 1 if the start would be refused. PROGRAM and the settings are the
    same as for `run`.
    """
    with _explained():
        verdict = _application(program, options).check(strict=strict)
    warnings = list(dict.fromkeys(verdict.warnings))
    if output != "table":
        emit({"refusals": verdict.refusals, "warnings": warnings}, output)
    else:
        for warning in warnings:
            click.echo(f"Warning: {warning}")
        if not verdict.refusals:
            click.echo(f"{program} can be deployed.")
    if verdict.refusals:
        raise Failure("\n".join(verdict.refusals))


def _application(
    program: str, options: dict[str, object], *, may_start: bool = False
) -> KafkaStreams:
    from barnabas.cli.streams.program import load
    from barnabas.security.target import Layer, Rank
    from barnabas.streams import KafkaStreams, StreamsError

    found = load(program, may_start=may_start)
    own = found.config if isinstance(found, KafkaStreams) else {}
    layer = Layer(Rank.OWN, BOOTSTRAP_SERVERS, own)
    config = given_settings().target(layer, is_program=True).settings
    config |= {name.replace("_", "."): v for name, v in options.items() if v is not None}
    if not isinstance(found, KafkaStreams) and "application.id" not in config:
        raise Failure("The program has no application id.", Exit.USAGE, "Add --application-id ID.")
    try:
        if isinstance(found, KafkaStreams):
            found.configure(config)
        else:
            found = KafkaStreams(found, config)
    except (ValueError, StreamsError) as error:
        raise Failure(sentence(error), Exit.USAGE) from None
    return found


@contextmanager
def _explained() -> Iterator[None]:
    """Turn a `StreamsError` into a `Failure`, after printing the traceback of its cause."""
    from barnabas.streams import StreamsError
    from barnabas.streams.errors import cause_traceback

    try:
        yield
    except StreamsError as error:
        cause = error.__cause__
        sys.stderr.write(cause_traceback(error))
        known = explain(cause) if isinstance(cause, Exception) else None
        if known is not None and known.code is Exit.CANNOT_CONNECT:
            raise known from None
        raise Failure(str(error)) from None


@command.command(
    "describe",
    epilog=examples(
        "barnabas streams describe app.py", "barnabas streams describe app.py --mermaid"
    ),
)
@click.argument("program", type=non_empty)
@click.option("--mermaid", is_flag=True, help="Print a Mermaid flowchart instead of text.")
def describe(program: str, mermaid: bool) -> None:
    """Print an application's topology. No cluster is needed. PROGRAM is the same as for `run`."""
    from barnabas.cli.streams.program import load
    from barnabas.streams import KafkaStreams

    found = load(program)
    description = (found.topology if isinstance(found, KafkaStreams) else found).describe()
    click.echo(description.mermaid() if mermaid else str(description).rstrip())


@command.command(
    "reset",
    epilog=examples(
        "barnabas streams reset shop",
        "barnabas streams reset shop --execute",
        "barnabas streams reset shop --to -1h --input-topic orders --execute",
    ),
)
@click.argument("application_id", type=non_empty)
@click.option(
    "--to",
    metavar="PLACE",
    help="The streams' new position: beginning (the default), end, 42, -10, -1h or a time.",
)
@click.option(
    "--shift", type=int, metavar="N", help="Move forward by N records, or back if N is negative."
)
@click.option(
    "--input-topic",
    "inputs",
    multiple=True,
    metavar="TOPIC",
    help="Rewind only this stream, and the tables. Default: every input. Repeatable.",
)
@click.option("--force", is_flag=True, help="Remove the members of crashed instances first.")
@click.option("--execute", is_flag=True, help="Apply the changes. Otherwise they are only shown.")
@bootstrap_option
@output_option
def reset(
    application_id: str,
    to: str | None,
    shift: int | None,
    inputs: tuple[str, ...],
    force: bool,
    execute: bool,
    bootstrap: str,
    output: str,
) -> None:
    """Make a stopped application start over: rewind its inputs and delete its internal topics.

    Tables are always read again from their beginning. Aggregates of a stream hold only the records
    from the stream's new position on.

    The internal topics are those listed in the application's manifest, which it stores in the
    cluster when it starts. Without a manifest, a topic is deleted only if it has both the name and
    the configs that Streams gives its topics. Output topics are never deleted. At its next start,
    each instance discards its local copies of the stores that have a changelog.
    """
    from barnabas.operations.streams_reset import plan_streams_reset, run_streams_reset

    where = parse_reset("beginning" if to is None and shift is None else to, shift, None)
    consumer = counting_settings(bootstrap, where)

    async def work(cluster: Cluster) -> StreamsReset:
        plan = await plan_streams_reset(
            cluster, application_id, where, inputs, consumer=consumer, force=force
        )
        if execute:
            await run_streams_reset(cluster, plan)
        return plan

    plan = with_cluster(bootstrap, work)
    if output != "table":
        offsets = [change._asdict() for change in plan.inputs.changes]
        doubtful = {"doubtful_topics": plan.doubtful} if plan.doubtful else {}
        emit({"offsets": offsets, "topics": plan.topics} | doubtful, output)
    else:
        columns = ["INPUT", "PARTITION", "OFFSET", "NEW OFFSET"]
        table(columns, plan.inputs.changes, right=columns[1:])
        if plan.topics:
            table(["DELETED" if execute else "TO DELETE"], [[topic] for topic in plan.topics])
    _explain(application_id, plan, execute=execute)


def _explain(application_id: str, plan: StreamsReset, *, execute: bool) -> None:
    if plan.tables:
        note(f"Tables are built again from the beginning of: {', '.join(plan.tables)}.")
    if plan.partial:
        note(
            f"These stores will leave out the records before the new offsets: "
            f"{', '.join(plan.partial)}. To keep those, reset all inputs to the beginning."
        )
    if plan.doubtful:
        note(
            f"Some topics stay, because no manifest says that they belong to {application_id!r}. If "
            "they do, delete them before it starts, or its input is added to their state again: "
            f"`barnabas topics delete {' '.join(plan.doubtful)}`"
        )
    if not execute:
        note("Nothing is changed yet. Add --execute to do it.")
