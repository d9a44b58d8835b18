"""Prepares a container's broker on ZooKeeper: generates its id, and creates the first users."""

import asyncio
from collections.abc import Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Final

from barnabas.container.images.image import Service, refusal
from barnabas.host import open_ports, run
from barnabas.ports import Ports
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.log.directory import BadDirectory, LogDirectory
from barnabas.server.metadata.bootstrap import (
    bootstrap_records,
    with_balancer,
    with_cluster_min_isr,
)
from barnabas.server.metadata_store.zookeeper import log as metadata_log
from barnabas.server.metadata_store.zookeeper.port import (
    Rejected,
    SetData,
    ZooKeeperError,
    open_client,
)
from barnabas.server.metadata_store.zookeeper.tree import Tree
from barnabas.server.metadata_store.zookeeper.znodes import BROKER_IDS
from barnabas.server.storage.directories import new_id
from barnabas.wire import uuids
from barnabas.wire.message import Message

#: The znode from whose version broker ids are generated, as in Kafka. Each new id increments it.
SEQUENCE: Final = "/brokers/seqid"


def prepare_broker(
    config: BrokerConfig,
    properties: dict[str, str],
    service: Service,
    users: Sequence[Message],
    *,
    needs_id: bool,
) -> bool:
    """Generate a `broker.id` in `properties` if `needs_id`, and create a new cluster with `users`.

    Both steps are skipped for a broker that already has data. Returns False if a signal interrupted
    the work. Raises `Failure`.
    """
    reserved = properties.get("reserved.broker.max.id", "1000").strip()
    if not reserved.isdecimal():
        raise refusal(f"reserved.broker.max.id={reserved} is not a number.")
    done = False

    async def work(ports: Ports) -> None:
        stored = (LogDirectory(ports.disk, path).read_meta() for path in config.log_dirs)
        if any(stored):
            # The broker has run before, so its cluster exists. If ZooKeeper has lost that cluster,
            # the node reports it at its start.
            return
        assert config.zookeeper is not None
        tree = Tree(open_client(config.zookeeper), config.zookeeper, ports.clock)
        try:
            if users:
                await tree.reach(partial(_create_cluster, tree, ports, config, service, users))
            if needs_id:
                node_id = await tree.reach(partial(_next_id, tree, int(reserved)))
                properties["broker.id"] = properties["node.id"] = str(node_id)
        finally:
            await tree.client.close()

    async def main(stop: asyncio.Event) -> None:
        nonlocal done
        with closing(open_ports(asyncio.get_running_loop())) as ports:
            working, stopped = asyncio.create_task(work(ports)), asyncio.create_task(stop.wait())
            await asyncio.wait({working, stopped}, return_when=asyncio.FIRST_COMPLETED)
            stopped.cancel()
            working.cancel()
            with suppress(asyncio.CancelledError):
                await working
                done = not stop.is_set()

    if not (needs_id or users):
        return True
    try:
        run(main)
    except (BadDirectory, OSError, ZooKeeperError) as error:
        raise refusal(f"Cannot start: {error}") from None
    return done


async def _create_cluster(
    tree: Tree, ports: Ports, config: BrokerConfig, service: Service, users: Sequence[Message]
) -> None:
    """Create a cluster in ZooKeeper with these users, unless ZooKeeper already holds one."""
    if await metadata_log.read_cluster_id(tree) is None:
        records = with_cluster_min_isr(
            with_balancer(bootstrap_records()), config.get_int("min.insync.replicas")
        )
        await metadata_log.create_cluster(
            tree,
            service.cluster_id or uuids.to_text(new_id(ports.random.bytes)),
            metadata_log.first_image([*records, *users], ports.clock.wall_ms()),
            ports.random.bytes(8).hex(),
        )


async def _next_id(tree: Tree, reserved: int) -> int:
    if await metadata_log.read_cluster_id(tree) and not await tree.get(metadata_log.HEAD):
        # ZooKeeper holds an Apache Kafka cluster, whose znodes must not be changed. Any id will do,
        # because the node will refuse to start.
        return reserved + 1
    await tree.ensure([SEQUENCE])
    while True:
        version = (await tree.need(SEQUENCE)).version
        with suppress(Rejected):  # another broker has taken this id first
            await tree.multi(SetData(SEQUENCE, b"", version))
            if str(reserved + version + 1) not in await tree.children(BROKER_IDS):
                return reserved + version + 1
