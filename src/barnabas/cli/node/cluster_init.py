"""`barnabas cluster init`."""

import shlex
from pathlib import Path

import click

from barnabas.cli.common.options import examples
from barnabas.cli.common.output import note
from barnabas.operations.exits import Exit, Failure
from barnabas.wording import counted


@click.command(
    "init",
    epilog=examples(
        "barnabas cluster init prod kafka1 kafka2 kafka3",
        "barnabas cluster init prod kafka4=10.0.0.4,kafka4.example.com",
        "barnabas cluster init prod --renew",
    ),
)
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
@click.argument("hosts", nargs=-1, metavar="[HOST[=ALIAS,...]]...")
@click.option("--renew", is_flag=True, help="Issue new keys and certificates from the same CA.")
@click.option(
    "--days",
    type=click.IntRange(1, 3650),
    default=730,
    show_default=True,
    help="How long the certificates that this run issues are valid.",
)
@click.option("--new-node-password", is_flag=True, help="Give the nodes a new login.")
@click.option("--gateway", is_flag=True, help="Add the gateway to a folder of 0.6 or earlier.")
@click.option(
    "--controller",
    is_flag=True,
    help="Make the new machines controllers too. Default: only the cluster's first three.",
)
@click.option(
    "--remove",
    multiple=True,
    metavar="HOST",
    help="Take a decommissioned machine out of the configs, and move its files to FOLDER/removed. "
    "Repeatable.",
)
def command(
    folder: Path,
    hosts: tuple[str, ...],
    renew: bool,
    days: int,
    new_node_password: bool,
    gateway: bool,
    controller: bool,
    remove: tuple[str, ...],
) -> None:
    """Write the files of a secured cluster on three or more machines.

    FOLDER/machines/HOST gets certificates, logins, configs, systemd units and an install.sh. HOST
    is the name or IP address at which clients and other nodes reach the machine. Its certificates
    also name each ALIAS.

    A later run adds the machines that are new, and gives all nodes the settings in
    FOLDER/common.properties. It keeps the CA, the ids, the passwords and your edits of configs and
    units. The command connects to no machine.
    """
    from barnabas.launch.machine.contents import CONNECT_LOGIN
    from barnabas.launch.machine.folder import ClusterFolder  # cryptography is slow to import

    if hosts and remove:
        raise Failure("Add and remove machines in separate runs.", Exit.USAGE)
    try:
        cluster = ClusterFolder(folder.resolve())
        if cluster.is_new and (renew or new_node_password or remove):
            raise Failure(f"{folder} is not the folder of a cluster.", Exit.NOT_FOUND)
        plan, known = cluster.plan, len(cluster.plan.all_machines)
        plan.change(hosts, remove, controllers=controller)
        if new_node_password:
            cluster.switch_node_user()
        if gateway:
            cluster.add_gateway()
        changed = cluster.write(renew=renew, days=days)
    except OSError as error:
        raise Failure(f"Cannot use {error.filename or folder}: {error.strerror}.") from None
    added, at = plan.all_machines[known:], shlex.quote(str(folder))
    for each in plan.machines:
        roles = "broker and controller" if each.controller else "broker"
        click.echo(f"{each.host}: node {each.node_id}, {roles}{' (new)' if each in added else ''}")
    for text in dict.fromkeys(cluster.notes):
        note(text)
    if not changed:
        note("Nothing to change.")
        return
    copy = f"Copy each folder of {at}/machines to its machine, and run its `install.sh"
    admin = f"--command-config {at}/admin.properties"
    apply, old = f"barnabas apply {at}/logins.yaml {admin}", plan.spare_user
    if cluster.is_new:
        steps = [f"{copy} --first`.", apply, f"Keep {at} private and backed up, off the machines."]
    elif new_node_password:
        delete = f"barnabas users delete {old} {admin} && rm {at}/former-user"
        steps = [apply, f"{copy} --restart`, one machine at a time.", delete]
    else:
        steps = [f"{copy}`. A node's changed settings need --restart."]
    if cluster.had_prometheus_user:
        restart = "Upgrade and restart the registry, Connect and the console."
        steps += [apply, restart, f"barnabas users delete prometheus {admin}"]
    if cluster.gets_gateway and not cluster.is_new:
        steps += [apply, "To open port 8082 on a machine: systemctl enable --now barnabas-gateway"]
        steps.append("Add the job barnabas-gateway to prometheus.yml, like the registry's.")
    elif CONNECT_LOGIN in changed and not plan.has_gateway:
        steps.append(f"For the gateway and webhooks: barnabas cluster init {at} --gateway")
    if added and not cluster.is_new:
        steps.append("On a new machine, run `install.sh --join` instead.")
    if any(each.controller and not each.directory_id for each in added):
        steps.append(f"For node 4 and up: barnabas cluster add-controller ID HOST:9093 {admin}")
    note(f"Wrote {counted(len(changed), 'file')}. Next:")
    for step in dict.fromkeys(steps):
        note(f"  {step}")
