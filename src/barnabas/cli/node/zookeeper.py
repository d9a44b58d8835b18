"""`barnabas zookeeper import`: take over a stopped cluster whose metadata is in ZooKeeper."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing
from typing import TYPE_CHECKING

import click

from barnabas.cli.common.options import examples
from barnabas.cli.common.output import note
from barnabas.cli.common.progress import ProgressBar
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import load_properties
from barnabas.wording import counted

if TYPE_CHECKING:
    from barnabas.ports import Ports
    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.config.zookeeper import ZooKeeperSettings
    from barnabas.server.metadata.image import MetadataImage
    from barnabas.server.metadata_store.zookeeper.export import Export
    from barnabas.server.metadata_store.zookeeper.tree import Tree

_FILE = click.Path(exists=True, dir_okay=False)


@click.group("zookeeper")
def command() -> None:
    """Take over a cluster that ran on ZooKeeper.

    To run Barnabas on ZooKeeper, set zookeeper.connect in server.properties, or try
    `barnabas cluster up --zookeeper HOST:PORT`.
    """


@command.command(
    "import",
    epilog=examples(
        "barnabas zookeeper import --from zk1:2181/kafka --config new.properties",
        "barnabas zookeeper import --from-config old.properties --config new.properties --execute",
    ),
)
@click.option(
    "--from", "address", metavar="HOST:PORT[/CHROOT]", help="The old cluster's zookeeper.connect."
)
@click.option(
    "--from-config",
    type=_FILE,
    help="An old server.properties, for zookeeper.connect, TLS and the login.",
)
@click.option(
    "--config",
    "files",
    type=_FILE,
    multiple=True,
    required=True,
    help="The server.properties that a node will start with. Repeat it for nodes on one machine.",
)
@click.option(
    "--execute", is_flag=True, help="Carry out the import. Without this flag, nothing is written."
)
def import_(
    address: str | None, from_config: str | None, files: tuple[str, ...], execute: bool
) -> None:
    """Turn a stopped Kafka 2.8-3.9 or Barnabas cluster on ZooKeeper into a new Barnabas cluster.

    Topics, records, offsets, configs, quotas, ACLs and SCRAM users are kept, and so is the cluster
    id. The old znodes are only read. --config says where the cluster goes:

    \b
    * zookeeper.connect with a new chroot: to ZooKeeper. Run it once.
    * process.roles and controller.quorum.voters: to Raft. Run it for every
      node before you start any.
    """
    from barnabas.host import new_event_loop
    from barnabas.server.config.values import ConfigError
    from barnabas.server.log.directory import BadDirectory
    from barnabas.server.metadata.errors import MetadataError
    from barnabas.server.metadata_store.zookeeper.port import ZooKeeperError

    try:
        source, nodes = _source(address, from_config), _nodes(files)
        _need_another_place(source, nodes[0])
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            runner.run(_import(source, nodes, execute=execute))
    except (ZooKeeperError, BadDirectory, ConfigError, MetadataError) as error:
        raise Failure(str(error)) from None
    except BlockingIOError:
        raise Failure("A process uses these log directories. Stop it first.") from None
    except OSError as error:
        raise Failure(f"Cannot use {error.filename}: {error.strerror}.") from None


def _source(address: str | None, file: str | None) -> ZooKeeperSettings:
    from barnabas.server.config.zookeeper import CONNECT, zookeeper_settings

    properties = {} if file is None else load_properties(file)
    if address is not None:
        properties[CONNECT] = address
    if CONNECT not in properties:
        raise Failure(
            "Where is the old cluster?",
            Exit.USAGE,
            f"Give --from HOST:PORT/CHROOT, or --from-config with a file that has {CONNECT}.",
        )
    return zookeeper_settings(properties)


def _nodes(files: Sequence[str]) -> list[BrokerConfig]:
    from barnabas.server.config import support
    from barnabas.server.config.broker import BrokerConfig

    nodes = []
    for file in files:
        properties = load_properties(file)
        if errors := support.check(properties).errors:
            raise Failure("\n".join([f"No node can start with {file}.", *errors]), Exit.USAGE)
        node = BrokerConfig.from_properties(properties)
        if not (node.zookeeper or node.quorum_voters or node.is_own_bootstrap_server):
            raise Failure(
                f"{file} names no voters.",
                Exit.USAGE,
                "Set controller.quorum.voters; the quorum can be made dynamic after the import.",
            )
        nodes.append(node)
    if len({node.zookeeper and node.zookeeper.address for node in nodes}) > 1:
        raise Failure("The files of --config differ in zookeeper.connect.", Exit.USAGE)
    return nodes


def _need_another_place(source: ZooKeeperSettings, node: BrokerConfig) -> None:
    if node.zookeeper is not None and node.zookeeper.address == source.address:
        raise Failure(
            f"--config names the old cluster itself, {source.address}.",
            Exit.USAGE,
            "Give zookeeper.connect a new chroot, or for Raft replace it with process.roles, "
            "controller.quorum.voters and a controller listener.",
        )


@asynccontextmanager
async def _opened(settings: ZooKeeperSettings, ports: Ports) -> AsyncIterator[Tree]:
    from barnabas.server.metadata_store.zookeeper.port import open_client
    from barnabas.server.metadata_store.zookeeper.tree import Tree

    client = open_client(settings)
    try:
        yield Tree(client, settings, ports.clock)
    finally:
        await client.close()


async def _import(source: ZooKeeperSettings, nodes: list[BrokerConfig], *, execute: bool) -> None:
    from barnabas.host import open_ports
    from barnabas.server.metadata.bootstrap import with_cluster_min_isr
    from barnabas.server.metadata_store.zookeeper.log import first_image
    from barnabas.server.storage.importing import check_directories, convert_to_raft

    with closing(open_ports(asyncio.get_running_loop())) as ports:
        found = await _read(source, ports)
        records = with_cluster_min_isr(found.records, nodes[0].get_int("min.insync.replicas"))
        found = found._replace(records=records)
        image = first_image(records, ports.clock.wall_ms())
        checked = [check_directories(node, ports, found.cluster_id, image) for node in nodes]
        _describe(found, image, source)
        if nodes[0].zookeeper is not None:
            async with _opened(nodes[0].zookeeper, ports) as tree:
                await _to_zookeeper(tree, found, image, ports, execute=execute)
        else:
            _need_one_batch(found)
            for node, directories in zip(nodes, checked, strict=True):
                paths = ", ".join(each.path for each in directories)
                click.echo(f"To Raft:    node {node.node_id} in {paths}")
                if execute:
                    convert_to_raft(directories, ports, found.cluster_id, node.node_id, records)
    if not execute:
        note("Nothing was changed. Add --execute to import.")
    elif nodes[0].zookeeper is None and (others := _other_nodes(nodes, image)):
        note(f"Imported. Start no node before the import has also run for: {others}.")
    else:
        note("Imported. Start each node with `barnabas start --config FILE`.")


def _replica_holders(image: MetadataImage) -> set[int]:
    topics = image.topics.by_id.values()
    return {node for topic in topics for p in topic.partitions.values() for node in p.replicas}


def _other_nodes(nodes: list[BrokerConfig], image: MetadataImage) -> str:
    """List the voters and replica holders that this run has not converted, as text for a message."""
    needed = _replica_holders(image).union(*(node.quorum_voters for node in nodes))
    return ", ".join(f"node {n}" for n in sorted(needed - {node.node_id for node in nodes}))


async def _read(source: ZooKeeperSettings, ports: Ports) -> Export:
    from barnabas.server.metadata_store.zookeeper.export import export
    from barnabas.server.storage.directories import new_id

    async with _opened(source, ports) as tree:
        with ProgressBar(
            "Reading topics", None, ports.clock.monotonic_ms, as_bytes=False, hidden=False
        ) as bar:
            return await tree.reach(
                lambda: export(tree, lambda: new_id(ports.random.bytes), bar.advance)
            )


async def _to_zookeeper(
    tree: Tree, found: Export, image: MetadataImage, ports: Ports, *, execute: bool
) -> None:
    from barnabas.server.metadata_store.zookeeper import log

    address = tree.settings.address
    if (there := await tree.reach(lambda: log.read_cluster_id(tree))) is not None:
        raise Failure(
            f"{address} holds cluster {there} already.",
            Exit.FAILED,
            "If that is an earlier import, start the brokers. Otherwise give zookeeper.connect in "
            "--config a new chroot: the old znodes are never changed.",
        )
    click.echo(f"To:         {address}")
    if execute:
        unique = ports.random.bytes(8).hex()
        await tree.reach(lambda: log.create_cluster(tree, found.cluster_id, image, unique))


def _need_one_batch(found: Export) -> None:
    """Raise `Failure` if the imported metadata does not fit into one batch.

    The first controller appends all these records as a single batch.
    """
    from barnabas.server.metadata.bootstrap import encode_bootstrap
    from barnabas.server.metadata.snapshot import BATCH_LIMIT
    from barnabas.server.metadata_store.metadata_batch import RECORD_OVERHEAD

    size = len(encode_bootstrap(found.records, 0)) + RECORD_OVERHEAD * len(found.records)
    if size > BATCH_LIMIT:
        raise Failure(
            "This cluster has more than 8 MiB of metadata, the most that an import to Raft takes.",
            Exit.FAILED,
            "Import it to ZooKeeper instead, or delete topics first.",
        )


def _describe(found: Export, image: MetadataImage, source: ZooKeeperSettings) -> None:
    partitions = [p for topic in image.topics.by_id.values() for p in topic.partitions.values()]
    brokers = sorted(_replica_holders(image))
    users = {user for _, user in image.scram.credentials}
    contents = (
        counted(len(image.topics.by_id), "topic"),
        counted(len(partitions), "partition"),
        counted(sum(map(len, image.configs.resources.values())), "config"),
        counted(sum(map(len, image.client_quotas.entities.values())), "quota"),
        counted(len(image.acls.acls), "ACL"),
        counted(len(users), "user"),
    )
    click.echo(f"From:       {source.address} ({'Apache Kafka' if found.of_kafka else 'Barnabas'})")
    click.echo(f"Cluster id: {found.cluster_id}")
    click.echo(f"Contents:   {', '.join(contents)}")
    click.echo(f"Brokers:    {', '.join(map(str, brokers)) or 'none'} hold replicas")
    for sentence in found.notes:
        note(sentence)
