"""`barnabas format`."""

import os
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TextIO

import click

from barnabas.cli.common.options import examples, parse_pairs
from barnabas.cli.common.output import note
from barnabas.host.random_ import HostRandom
from barnabas.launch.formatting import format_directories
from barnabas.launch.node_config import DEFAULT_DATA, StartOptions, node_properties
from barnabas.launch.node_file import node_file
from barnabas.operations.exits import Exit, Failure
from barnabas.server.config import support
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.metadata.features import METADATA_VERSION, MV_SCRAM
from barnabas.server.metadata.releases import formatted_levels, release_level, release_name
from barnabas.server.storage.formatting import Formatted, parse_scram, parse_voters, standalone
from barnabas.wire.message import Message
from barnabas.wire.messages.voters_record import VotersRecord


@click.command(
    "format",
    epilog=examples(
        "barnabas format --config server.properties --standalone --cluster-id $(barnabas random-uuid)",
        "barnabas format --config server.properties --cluster-id $ID --no-initial-controllers",
        "barnabas format --data /var/lib/barnabas --standalone --release-version 4.2",
        "barnabas format --config server.properties --feature share.version=0 --ignore-formatted",
    ),
)
@click.option(
    "--config", type=click.Path(exists=True, dir_okay=False), help="The node's server.properties."
)
@click.option(
    "--data",
    type=click.Path(file_okay=False),
    help=f"The data directory. Default: log.dirs of --config, else {DEFAULT_DATA}.",
)
@click.option(
    "--cluster-id",
    "-t",
    metavar="ID",
    help="The cluster's id. Default: the id in directories that are already formatted, else a "
    "new one.",
)
@click.option(
    "--ignore-formatted", "-g", is_flag=True, help="Skip directories that are already formatted."
)
@click.option(
    "--release-version",
    "-r",
    "release",
    metavar="RELEASE",
    help="Use the feature levels of this Kafka release. Default: 4.4.",
)
@click.option(
    "--feature",
    "-f",
    "features",
    multiple=True,
    metavar="NAME=LEVEL",
    help="Set the level of one feature. Repeatable.",
)
@click.option(
    "--standalone",
    "-s",
    "alone",
    is_flag=True,
    help="Create a dynamic quorum with this node as its only voter.",
)
@click.option(
    "--initial-controllers",
    "-I",
    metavar="ID@HOST:PORT:DIRECTORY,...",
    help="Create a dynamic quorum of these voters. Give each of them the same list.",
)
@click.option(
    "--no-initial-controllers",
    "-N",
    "joining",
    is_flag=True,
    help="Format a node that will join an existing dynamic quorum.",
)
@click.option(
    "--add-scram",
    "-S",
    "scram",
    multiple=True,
    metavar="SCRAM-SHA-256=[name=NAME,password=PASSWORD]",
    help="Create a SCRAM user in the new cluster. Give every controller the same users. "
    "Repeatable.",
)
@click.option(
    "--add-scram-file",
    "scram_file",
    type=click.File(encoding="utf-8"),
    help="A file with a value of --add-scram on each line, or - for stdin. Other users can see a "
    "command line.",
)
def command(
    config: str | None,
    data: str | None,
    cluster_id: str | None,
    ignore_formatted: bool,
    release: str | None,
    features: tuple[str, ...],
    alone: bool,
    initial_controllers: str | None,
    joining: bool,
    scram: tuple[str, ...],
    scram_file: TextIO | None,
) -> None:
    """Format the directories of a node before its first start, as Kafka's storage tool does.

    A single node formats empty directories itself when it starts. All nodes of a cluster must be
    formatted with the same --cluster-id. If the configuration sets controller.quorum.voters, the
    quorum is static. Otherwise it is dynamic, with the voters in the metadata log (kraft.version
    1). Name its first voters with --standalone or --initial-controllers.
    """
    try:
        scram += tuple(filter(str.strip, scram_file or ()))
    except UnicodeError:
        raise Failure("--add-scram-file must be text in UTF-8.", Exit.USAGE) from None
    cluster_id, levels = check_and_format(
        config,
        data,
        cluster_id,
        ignore_formatted=ignore_formatted,
        release=release,
        features=features,
        alone=alone,
        initial_controllers=initial_controllers,
        joining=joining,
        scram=scram,
        on_formatted=partial(_report_formatted, with_users=bool(scram)),
    )
    click.echo(f"Cluster id: {cluster_id}")
    note(f"metadata.version {release_name(levels[METADATA_VERSION])}")


def check_and_format(
    config: str | None,
    data: str | None,
    cluster_id: str | None,
    *,
    ignore_formatted: bool,
    release: str | None,
    features: tuple[str, ...],
    alone: bool,
    initial_controllers: str | None,
    joining: bool,
    scram: tuple[str, ...],
    on_formatted: Callable[[Formatted], None],
) -> tuple[str, Mapping[str, int]]:
    """Validate the options of `barnabas format`, and format the directories.

    Returns the cluster id and the feature levels. Raises `Failure`.
    """
    node = _config(config, data)
    if node.zookeeper is not None:
        raise Failure(
            "A broker on ZooKeeper needs no formatting.",
            Exit.USAGE,
            "Start it with `barnabas start --config FILE`.",
        )
    levels = _levels(release, features, dynamic=not node.quorum_voters)
    choices = [alone, initial_controllers is not None, joining]
    if node.quorum_voters and any(choices):
        raise Failure(
            "controller.quorum.voters makes the quorum a static one.",
            Exit.USAGE,
            "Take it out of the configuration, or leave out --standalone, --initial-controllers "
            "and --no-initial-controllers.",
        )
    if sum(choices) > 1:
        raise Failure(
            "Give one of --standalone, --initial-controllers and --no-initial-controllers, not both.",
            Exit.USAGE,
        )
    voters = _voters(node, alone, initial_controllers, joining)
    several = len(voters.voters if voters else node.quorum_voters) != 1
    shared = several or "controller" not in node.process_roles
    if (
        cluster_id is None
        and shared
        and not Path(node.metadata_log_dir, "meta.properties").exists()
    ):
        raise Failure(
            "All nodes of a cluster need the same --cluster-id.",
            Exit.USAGE,
            "Make one with `barnabas random-uuid`; `barnabas cluster describe` shows that of a "
            "running cluster.",
        )
    cluster_id = format_directories(
        node,
        cluster_id,
        levels,
        voters,
        _credentials(scram, levels),
        ignore_formatted=ignore_formatted,
        on_formatted=on_formatted,
    )
    return cluster_id, levels


def _config(config: str | None, data: str | None) -> BrokerConfig:
    file = None if config is None else node_file(Path(config))
    path = None if data is None else os.path.abspath(data)
    options = StartOptions(path, None, None, None, None, {})
    properties = node_properties(file, options, os.path.abspath(DEFAULT_DATA))
    report = support.check(properties)
    if report.errors:
        raise Failure(
            "\n".join(["No node can start with this configuration.", *report.errors]),
            Exit.CANNOT_START,
        )
    return BrokerConfig.from_properties(properties)


def _levels(release: str | None, features: tuple[str, ...], *, dynamic: bool) -> Mapping[str, int]:
    try:
        wanted = {name: int(level) for name, level in parse_pairs(features, "--feature").items()}
        level = None if release is None else release_level(release)
        return formatted_levels(level, wanted, dynamic=dynamic)
    except ValueError as error:
        raise Failure(str(error), Exit.USAGE) from None


def _credentials(texts: Sequence[str], levels: Mapping[str, int]) -> list[Message]:
    if texts and levels[METADATA_VERSION] < MV_SCRAM:
        raise Failure("--add-scram needs --release-version 3.5 or later.", Exit.USAGE)
    try:
        return [parse_scram(text, HostRandom().bytes(32)) for text in texts]
    except ValueError as error:
        raise Failure(f"--add-scram: {error}.", Exit.USAGE) from None


def _voters(
    config: BrokerConfig, alone: bool, initial: str | None, joining: bool
) -> VotersRecord | None:
    """The initial voters of a dynamic quorum.

    Returns None if the quorum is static, or if this node joins an existing quorum.
    """
    is_controller = "controller" in config.process_roles
    if (alone or initial is not None) and not is_controller:
        raise Failure(
            "A node without the role controller cannot be a voter.",
            Exit.USAGE,
            "Leave --standalone and --initial-controllers out.",
        )
    if config.quorum_voters or joining or not is_controller:
        return None
    if alone:
        return standalone(config, HostRandom())
    if initial is None:
        raise Failure(
            "The quorum has no voters: controller.quorum.voters is not set.",
            Exit.USAGE,
            "Give --standalone for a quorum of this node, --initial-controllers for one of several, "
            "or --no-initial-controllers to join one.",
        )
    try:
        voters = parse_voters(initial, config.controller_listener_names[0])
    except ValueError as error:
        raise Failure(f"--initial-controllers: {error}.", Exit.USAGE) from None
    if config.node_id not in [voter.voter_id for voter in voters.voters]:
        raise Failure(
            f"--initial-controllers does not name this node, {config.node_id}.",
            Exit.USAGE,
            "Add it, or give --no-initial-controllers and make it a voter later.",
        )
    return voters


def _report_formatted(formatted: Formatted, *, with_users: bool) -> None:
    kind = "metadata directory" if formatted.metadata else "data directory"
    note(f"{'already formatted' if formatted.before else 'formatted'}: {kind} {formatted.path}")
    if with_users and formatted.metadata and formatted.before:
        note(
            "warning: --add-scram has no effect on it; use `barnabas users set` on the running node"
        )
