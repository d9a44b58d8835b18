"""`barnabas doctor`: runs the checks, prints the findings and chooses the exit code."""

import os

import click

from barnabas.cli.common.options import (
    BOOTSTRAP_SERVERS,
    examples,
    given_settings,
    output_option,
    parse_pairs,
    settings_options,
)
from barnabas.cli.common.output import emit
from barnabas.cli.common.session import with_cluster
from barnabas.launch.node_config import DEFAULT_DATA, StartOptions, node_properties
from barnabas.launch.preflight.checks import check_before_start
from barnabas.operations.doctor.findings import Finding, Level
from barnabas.operations.escaping import printable
from barnabas.operations.exits import Exit
from barnabas.operations.properties_file import load_properties
from barnabas.security.target import Rank

_COLOURS = {Level.OK: "green", Level.NOTE: "blue", Level.WARNING: "yellow", Level.ERROR: "red"}
_CODES = {Level.WARNING: Exit.DOCTOR_WARNS, Level.ERROR: Exit.DOCTOR_FINDS_ERRORS}


@click.command(
    "doctor",
    epilog=examples(
        "barnabas doctor --config server.properties      # before a start",
        "barnabas doctor --data /var/lib/barnabas",
        "barnabas doctor --bootstrap-server broker:9092  # a running node, from where clients are",
        "barnabas doctor --bootstrap-server broker:9092 -o json",
    ),
)
@click.option(
    "--config", type=click.Path(exists=True, dir_okay=False), help="The server.properties to check."
)
@click.option(
    "--data", type=click.Path(file_okay=False), help="The data directory, as for `barnabas start`."
)
@click.option(
    "--override",
    "overrides",
    multiple=True,
    metavar="KEY=VALUE",
    help="Override a config. Repeatable.",
)
@click.option(
    "-b",
    "--bootstrap",
    "--bootstrap-server",
    "bootstrap",
    metavar="HOST:PORT[,...]",
    help="Check a running cluster instead, as its clients see it.",
)
@click.option("--all", "everything", is_flag=True, help="Show the checks that passed, too.")
@settings_options
@output_option
def command(
    config: str | None,
    data: str | None,
    overrides: tuple[str, ...],
    bootstrap: str | None,
    everything: bool,
    output: str,
) -> None:
    """Find what is wrong or risky, and explain how to fix it.

    Without --bootstrap-server, the command checks this machine and what `barnabas start` would do
    with these options. That covers configs, listeners and advertised addresses, disks (space, file
    system and the time of a synced write), the clock, limits and versions.

    With --bootstrap-server, or with client settings that name a cluster, it checks a running
    cluster. That covers the quorum or ZooKeeper, brokers and the connections between them, disks,
    clocks, damaged replicas, partitions, hanging transactions, partition moves and configs. Causes
    are listed before their effects.

    The exit code is 9 if there are errors, 8 if there are only warnings, and otherwise 0.
    """
    if bootstrap or not (config or data or overrides):
        given_settings().option.update({BOOTSTRAP_SERVERS: bootstrap} if bootstrap else {})
        target = given_settings().target()
        if target.layer.rank not in (Rank.BOOTSTRAP_VARIABLE, Rank.DEFAULT):
            bootstrap = target.settings.get(BOOTSTRAP_SERVERS)
    if bootstrap is not None:
        from barnabas.operations.doctor.running import judge_cluster
        from barnabas.operations.doctor.survey import look_at_cluster

        findings = list(judge_cluster(with_cluster(bootstrap, look_at_cluster)))
    else:
        options = StartOptions(
            None if data is None else os.path.abspath(data),
            None,
            None,
            None,
            None,
            parse_pairs(overrides, "--override"),
        )
        file = None if config is None else load_properties(config)
        findings = list(
            check_before_start(node_properties(file, options, os.path.abspath(DEFAULT_DATA)))
        )
    worst = max((finding.level for finding in findings), default=Level.OK)
    _print(findings, worst, output, everything)
    click.get_current_context().exit(_CODES.get(worst, Exit.OK))


def _print(findings: list[Finding], worst: Level, output: str, everything: bool) -> None:
    if output != "table":
        plain = [
            {"level": f.level.name.lower(), "area": f.area, "text": f.text, "fix": f.fix or None}
            for f in findings
        ]
        emit({"worst": worst.name.lower(), "findings": plain}, output)
        return
    shown = [f for f in findings if everything or f.level > Level.OK or f.area == "kernels"]
    for finding in sorted(shown, key=lambda each: -each.level):
        level = click.style(f"{finding.level.name.lower():7}", fg=_COLOURS[finding.level])
        click.echo(f"{level}  {finding.area}: {printable(finding.text)}")
        if finding.fix:
            click.echo(f"         {finding.fix}")
    well = sum(finding.level is Level.OK for finding in findings)
    hint = "" if everything else " (--all lists them)"
    click.echo(f"{'' if not shown else chr(10)}{well} of {len(findings)} checks passed{hint}.")
