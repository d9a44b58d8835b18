"""The script `kafka-cluster`, which shows a cluster's id and brokers, or unregisters a broker."""

from argparse import Namespace

from barnabas.cli.scripts.connecting import Target, given_properties, with_admin
from barnabas.cli.scripts.flags import Parser
from barnabas.cli.scripts.output import deprecated, say, table
from barnabas.client.admin.api import Admin


def main(arguments: list[str]) -> int:
    """Run the script."""
    parser = Parser("kafka-cluster", description="Show a cluster's id and brokers, or remove one.")
    commands = parser.add_subparsers(dest="command", required=True)
    for name in ("cluster-id", "list-endpoints", "unregister"):
        command = commands.add_parser(name)
        command.add_argument("--bootstrap-server", "-b", required=True)
        files = command.add_mutually_exclusive_group()
        files.add_argument("--command-config", "-c")
        files.add_argument("--config")
    commands.choices["list-endpoints"].add_argument("--include-fenced-brokers", action="store_true")
    commands.choices["unregister"].add_argument("--id", "-i", type=int, required=True)
    given = parser.parse_args(arguments)
    if given.config:
        deprecated("config", "command-config")
    settings = given_properties(given.command_config or given.config, ())
    with_admin(Target(given.bootstrap_server, None, settings), lambda admin: _run(admin, given))
    return 0


async def _run(admin: Admin, given: Namespace) -> None:
    if given.command == "cluster-id":
        say(f"Cluster ID: {(await admin.describe_cluster()).cluster_id}")
    elif given.command == "unregister":
        await admin.unregister_broker(given.id)
        say(f"Broker {given.id} is no longer registered.")
    else:
        found = await admin.describe_cluster(include_fenced_brokers=given.include_fenced_brokers)
        rows = [
            (b.id, b.host, b.port, b.rack or "null", "fenced" if b.fenced else "unfenced", "broker")
            for b in found.brokers
        ]
        header = ("ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE")
        table(header, rows, (10, -1, 10, -10, 10, 15))
