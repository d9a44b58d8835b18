"""`barnabas recover-metadata`: lets stopped brokers start from restored metadata."""

import asyncio
import os
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import click

from barnabas.cli.common.options import examples
from barnabas.cli.common.output import note
from barnabas.container.start import stored_id, this_service
from barnabas.launch.brokers.layout import stored_brokers
from barnabas.launch.local_cluster import existing_nodes
from barnabas.launch.node_config import DEFAULT_DATA, StartOptions, for_container, node_properties
from barnabas.launch.node_file import node_file
from barnabas.operations.exits import Exit, Failure
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.zookeeper import uses_zookeeper


@click.command(
    "recover-metadata",
    epilog=examples(
        "barnabas recover-metadata --config server.properties",
        "barnabas recover-metadata --data ./data",
    ),
)
@click.option(
    "--config",
    "files",
    type=click.Path(exists=True, dir_okay=False),
    multiple=True,
    help="The server.properties of a stopped broker. Repeat it for brokers on one machine.",
)
@click.option(
    "--data",
    type=click.Path(exists=True, file_okay=False),
    help="The --data of `barnabas start` or `barnabas cluster up`.",
)
@click.option(
    "--env", "from_env", is_flag=True, help="Take KAFKA_* from the environment, as `start` does."
)
def command(files: tuple[str, ...], data: str | None, from_env: bool) -> None:
    """Let stopped brokers start from metadata that was restored from a backup.

    Brokers refuse metadata that is older than the metadata they have already seen, in KRaft and in
    ZooKeeper. Stop all brokers, run this command for each, and start them again. The controller
    then skips the producer ids and leader epochs that may have been given out after the backup was
    taken. In each partition, the replica with the longest log becomes the leader.

    The command also lets a voter that has lost its metadata log vote for a voter that still has it.

    Changes to topics, configs, users and ACLs since the backup are lost. No records are deleted.
    Partitions that the restored metadata does not know are kept in directories that end in -stray.
    """
    from barnabas.server.config.values import ConfigError
    from barnabas.server.log.directory import BadDirectory

    try:
        asyncio.run(_accept(_nodes(files, data, from_env)))
    except (BadDirectory, ConfigError) as error:
        raise Failure(str(error)) from None
    except BlockingIOError:
        raise Failure("A process uses these log directories. Stop it first.") from None
    except OSError as error:
        raise Failure(f"Cannot use {error.filename}: {error.strerror}.") from None
    note("Do the same for every other broker, then start them all.")


def _nodes(files: Sequence[str], data: str | None, from_env: bool) -> list[BrokerConfig]:
    if not (files or data or from_env):
        raise Failure("Give --data, --config or --env, as for the node's start.", Exit.USAGE)
    if data and not files and (cluster := existing_nodes(Path(data).absolute(), {})):
        return [each.config for each in cluster]
    nodes = []
    for path in files or [""]:
        file = node_file(Path(path)) if path else None
        options = StartOptions(data and os.path.abspath(data), None, None, None, None, {})
        if from_env:
            file = this_service(file).properties
            options = for_container(file, options)
        properties = node_properties(file, options, os.path.abspath(DEFAULT_DATA))
        if from_env and uses_zookeeper(properties):
            properties |= stored_id(properties)
        nodes.append(BrokerConfig.from_properties(properties))
    return nodes


async def _accept(nodes: Sequence[BrokerConfig]) -> None:
    from barnabas.host import open_ports
    from barnabas.server.controller.seen_metadata import accept_restored

    with closing(open_ports(asyncio.get_running_loop())) as ports:
        for node in (broker for each in nodes for broker in stored_brokers(each)):
            if marked := accept_restored(node, ports.disk):
                click.echo(f"The broker accepts restored metadata: {', '.join(marked)}")
            else:
                click.echo(
                    f"Node {node.node_id} is only a controller. It votes with the log that it has."
                )
