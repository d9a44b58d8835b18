"""The script `kafka-metadata-quorum`."""

import json
from argparse import Namespace

from barnabas.cli.scripts.connecting import (
    Target,
    describe_controllers,
    given_properties,
    with_cluster,
)
from barnabas.cli.scripts.flags import Parser
from barnabas.cli.scripts.output import say
from barnabas.client.admin.api import Admin
from barnabas.client.admin.cluster import QuorumDescription, QuorumReplica
from barnabas.client.cluster import Cluster
from barnabas.host.clock import wall_ms
from barnabas.operations.exits import Failure
from barnabas.wire import uuids
from barnabas.wire.addresses import format_address


def main(arguments: list[str]) -> int:
    """Run the script."""
    parser = Parser("kafka-metadata-quorum", description="Show the controllers, or remove one.")
    address = parser.add_mutually_exclusive_group(required=True)
    address.add_argument("--bootstrap-server")
    address.add_argument("--bootstrap-controller")
    parser.add_argument("--command-config")
    commands = parser.add_subparsers(dest="command", required=True)
    describe = commands.add_parser("describe")
    view = describe.add_mutually_exclusive_group(required=True)
    view.add_argument("--status", action="store_true")
    view.add_argument("--replication", action="store_true")
    describe.add_argument("--human-readable", action="store_true")
    remove = commands.add_parser("remove-controller")
    remove.add_argument("--controller-id", "-i", type=int, required=True)
    remove.add_argument("--controller-directory-id", "-d", type=uuids.from_text, required=True)
    remove.add_argument("--dry-run", action="store_true")
    if "add-controller" in arguments:
        raise Failure("To add a controller, run `barnabas cluster add-controller ID HOST:PORT`.")
    given = parser.parse_args(arguments)
    settings = given_properties(given.command_config, ())
    where = Target(given.bootstrap_server or given.bootstrap_controller, None, settings)
    with_cluster(where, lambda each: _run(each, given), controller=bool(given.bootstrap_controller))
    return 0


async def _run(cluster: Cluster, given: Namespace) -> None:
    admin = Admin.over(cluster)
    if given.command == "remove-controller":
        node, directory = given.controller_id, given.controller_directory_id
        if not given.dry_run:
            await admin.remove_raft_voter(node, directory)
        verb = "DRY RUN of removing" if given.dry_run else "Removed"
        say(f"{verb} KRaft controller {node} with directory id {uuids.to_text(directory)}")
    elif given.replication:
        _replication(await admin.describe_metadata_quorum(), given.human_readable)
    else:
        own = (
            describe_controllers(cluster)
            if given.bootstrap_controller
            else admin.describe_cluster()
        )
        _status((await own).cluster_id, await admin.describe_metadata_quorum())


def _status(cluster_id: str, quorum: QuorumDescription) -> None:
    leader, by_id = quorum.replicas[0], sorted(quorum.replicas, key=lambda each: each.id)
    voters = [each for each in by_id if each.role != "observer"]
    slowest = min(voters, key=lambda each: each.end_offset)
    times = (leader.last_caught_up_ms, slowest.last_caught_up_ms)
    for name, value in {
        "ClusterId": cluster_id,
        "LeaderId": quorum.leader,
        "LeaderEpoch": quorum.epoch,
        "HighWatermark": quorum.high_watermark,
        "MaxFollowerLag": leader.end_offset - slowest.end_offset,
        "MaxFollowerLagTimeMs": times[0] - times[1] if min(times) >= 0 or slowest is leader else -1,
        "CurrentVoters": json.dumps([_member(each) for each in voters]),
        "CurrentObservers": json.dumps([_member(each) for each in by_id if each not in voters]),
    }.items():
        say(f"{name + ':':24}{value}")


def _member(replica: QuorumReplica) -> dict[str, object]:
    found: dict[str, object] = {"id": replica.id}
    if any(replica.directory_id):
        found["directoryId"] = uuids.to_text(replica.directory_id)
    if replica.endpoints:
        found["endpoints"] = [f"{n}://{format_address(h, p)}" for n, h, p in replica.endpoints]
    return found


def _replication(quorum: QuorumDescription, as_age: bool) -> None:
    titles = "NodeId DirectoryId LogEndOffset Lag LastFetchTimestamp LastCaughtUpTimestamp Status"
    rows = [titles.split()]
    for each in quorum.replicas:
        lag = quorum.replicas[0].end_offset - each.end_offset
        times = [
            f"{wall_ms() - ms} ms ago" if as_age and ms >= 0 else ms
            for ms in (each.last_fetch_ms, each.last_caught_up_ms)
        ]
        cells = (each.id, uuids.to_text(each.directory_id), each.end_offset, lag, *times)
        rows.append([*map(str, cells), each.role.capitalize()])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        say("".join(f"{cell:{width}}\t" for cell, width in zip(row, widths, strict=True)))
