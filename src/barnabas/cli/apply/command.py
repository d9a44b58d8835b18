"""`barnabas apply`."""

import sys
from functools import partial
from typing import Any

import click

from barnabas.cli.common.options import bootstrap_option, examples
from barnabas.cli.common.output import note
from barnabas.cli.common.session import with_cluster
from barnabas.client.cluster import Cluster
from barnabas.operations.apply.application import Application, read_application
from barnabas.operations.apply.claims import Wishes
from barnabas.operations.apply.execution import Applier
from barnabas.operations.apply.plan import Plan
from barnabas.operations.apply.spec import ALL_SECTIONS, CLUSTER_SECTIONS, Spec
from barnabas.operations.apply.variables import default_file
from barnabas.operations.escaping import printable
from barnabas.operations.exits import Exit, Failure
from barnabas.security.target import origin_of
from barnabas.server.config.dynamic import key_of
from barnabas.wording import counted


@click.command(
    "apply",
    epilog=examples(
        "barnabas apply   # barnabas.yaml",
        "barnabas apply cluster.yaml --dry-run",
        "barnabas apply cluster.yaml",
        "barnabas apply cluster.yaml --prune --yes",
        "barnabas apply --new-password api --retire   # after a leak",
    ),
)
@click.argument("file", required=False)
@click.option("--dry-run", is_flag=True, help="Show and check the difference, but change nothing.")
@click.option("--prune", is_flag=True, help="Also delete what the file's sections don't list.")
@click.option(
    "-y", "--yes", is_flag=True, help="Confirm changes that delete data or can lock someone out."
)
@click.option(
    "--logins",
    metavar="FOLDER",
    help="Where the programs' files are kept. Default: barnabas-logins, beside FILE.",
)
@click.option(
    "--new-password",
    "renewed",
    multiple=True,
    metavar="PROGRAM",
    help="Give a program, connector.NAME or webhook.NAME a second password. Repeatable.",
)
@click.option(
    "--retire", is_flag=True, help="End the old passwords, and the rights that have left the file."
)
@click.option(
    "--take",
    multiple=True,
    metavar="NAME",
    help="Take over another application's topic, group or other name. Repeatable.",
)
@click.option(
    "--connect-url",
    envvar="BARNABAS_CONNECT_URL",
    show_envvar=True,
    metavar="URL",
    help="A Connect worker. Default: that of connect.properties beside --command-config, or "
    "http://localhost:8083.",
)
@click.option(
    "--connect-user",
    envvar="BARNABAS_CONNECT_USER",
    show_envvar=True,
    metavar="USER[:PASSWORD]",
    help="The worker's login, if it has one.",
)
@bootstrap_option
def command(
    file: str | None, dry_run: bool, prune: bool, yes: bool, bootstrap: str, **deploying: Any
) -> None:
    """Make topics, queues, configs, users, ACLs and quotas match a YAML file.

    The difference is shown first. What FILE (barnabas.yaml) doesn't name is left alone. `barnabas
    export` writes such a file from a cluster.

    A file with a `name` is an application's. Its connectors and webhooks are deployed too. They and
    its programs get logins with the least rights, and each program a file for BARNABAS_CLIENT_CONFIG.
    No file changes or prunes what another application owns.

    \b
      topics:
        orders: {partitions: 6, configs: {retention.ms: 86400000}}
      queues:
        emails: {group: senders, attempts: 5}
      users:
        alice: {password: {env: ALICE_PASSWORD}}   # or {file: PATH}
      acls:
        - {user: alice, role: consumer, topic: orders, group: billing}
      quotas:
        - {user: alice, consumer_byte_rate: 1048576}
    """
    application = read_file(file or str(default_file()), deploys=True)
    spec, deployment, wishes = application.spec, None, Wishes(takes=deploying["take"])
    if spec.name:
        from barnabas.cli.apply.deploying import deployment_of

        deployment = deployment_of(application, bootstrap, prune=prune, **deploying)
        _note_fallbacks(spec)
    elif deploying["logins"] or deploying["renewed"] or deploying["retire"]:
        raise Failure(f"{spec.path} has no `name`, so its programs get no logins.", Exit.USAGE)

    async def prepare(cluster: Cluster) -> Plan:
        if deployment:
            return await deployment.prepare(cluster, partial(_show, address=bootstrap))
        return await Applier(cluster, spec, prune=prune, wishes=wishes).prepare(_show)

    async def execute(cluster: Cluster) -> None:
        if deployment:
            return await deployment.execute(cluster, plan)
        return await Applier(cluster, spec, prune=prune, wishes=wishes).execute(plan)

    plan = with_cluster(bootstrap, prepare)
    for risk in dict.fromkeys(plan.risks):
        note(f"warning: {risk}")
    if not dry_run:
        if plan.risks and not (yes or _confirmed()):
            raise Failure("Nothing was changed.", Exit.USAGE, "Confirm, or give --yes.")
        with_cluster(bootstrap, execute)
    done = f"{'Would make' if dry_run else 'Made'} {counted(len(plan.lines), 'change')}."
    but = f", except for {counted(plan.unverified, 'secret')} that can't be compared"
    click.echo(done if plan.lines else f"Nothing to change{but if plan.unverified else ''}.")


def read_file(path: str, *, deploys: bool = False) -> Application:
    """Read a file, and print its warnings. Raises `Failure`.

    `deploys` is False for a node that applies the file at its start.
    """
    sections = ALL_SECTIONS if deploys else CLUSTER_SECTIONS
    application = read_application(path, key_of, sections=sections, deploying=deploys)
    spec = application.spec
    spec.doubts_dotenv = True
    for text in spec.warnings:
        note(f"warning: {text}")
    if deploys and "name" in spec.sections:
        return application
    _note_fallbacks(spec)
    way = "Run `barnabas apply`" if "name" in spec.sections else "Give the file a `name`"
    for name in spec.left_out:
        if name == "webhooks":
            own = "" if deploys else "the node starts it, or if "
            note(
                f"note: a gateway runs `webhooks` if {own}it has BARNABAS_GATEWAY_WEBHOOKS={path}."
            )
        elif name == "connectors":
            other = f"barnabas connect create --update {path}"
            note(f"note: `{name}` is left out. {way} to deploy them, or use `{other}`.")
        else:
            note(f"note: `{name}` is left out. {way} to give them logins.")
    return application


def _note_fallbacks(spec: Spec) -> None:
    for variable, source in spec.fallbacks.items():
        note(f"note: {variable} is not set, so {source} is used.")


def _confirmed() -> bool:
    return bool(sys.stdin) and sys.stdin.isatty() and click.confirm("Apply it?", err=True)


def _show(plan: Plan, address: str | None = None) -> None:
    if address and plan.lines:
        click.echo(printable(f"The plan for {address} (address from {origin_of(address)}):"))
    for line in plan.lines:
        click.secho(printable(line), fg={"+": "green", "~": "yellow", "-": "red"}[line[0]])
    for text in dict.fromkeys(plan.notes):
        note(f"note: {text}")
