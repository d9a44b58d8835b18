"""The startup steps of a node that keeps its metadata in ZooKeeper. Other nodes never import it."""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from barnabas.ports import Ports
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.zookeeper import CONNECT, PASSWORD, USERNAME
from barnabas.server.controller.timeouts import short_session_ms
from barnabas.server.controller.topics import made_when_used
from barnabas.server.coordinators.groups.classic.group import ClassicGroup
from barnabas.server.coordinators.groups.classic.subscriptions import CONSUMER, topic_names
from barnabas.server.coordinators.groups.extensions import ExtensionGroup
from barnabas.server.internode import Connector
from barnabas.server.log.directory import BadDirectory, LogDirectory
from barnabas.server.metadata.bootstrap import (
    bootstrap_records,
    with_balancer,
    with_cluster_min_isr,
)
from barnabas.server.metadata.image import Endpoint
from barnabas.server.metadata_store.zookeeper import log as metadata_log
from barnabas.server.metadata_store.zookeeper.copies import MemberCopies, Members
from barnabas.server.metadata_store.zookeeper.port import ZooKeeperError, open_client
from barnabas.server.metadata_store.zookeeper.store import ZooKeeperStore
from barnabas.server.metadata_store.zookeeper.tree import Tree
from barnabas.server.metadata_store.zookeeper.znodes import Identity
from barnabas.server.storage.directories import metadata_log_files, need_empty, new_id
from barnabas.telemetry import get_logger
from barnabas.wire import uuids

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.controller import Controller
    from barnabas.server.coordinators.groups.shard import GroupShard
    from barnabas.server.log.directory import LogDirectory

log = get_logger("barnabas.zookeeper")


class ZooKeeperMode:
    """Holds a node's session with ZooKeeper, and the metadata store that uses it."""

    def __init__(
        self,
        config: BrokerConfig,
        ports: Ports,
        on_failed: Callable[[str], None],
    ) -> None:
        settings = config.zookeeper
        assert settings is not None
        self._config = config
        self._ports = ports
        self._tree = Tree(open_client(settings), settings, ports.clock)
        self.store = ZooKeeperStore(
            self._tree,
            Connector(ports, config),
            config.get_int("metadata.log.max.record.bytes.between.snapshots"),
            lambda error: on_failed(str(error) or repr(error)),
        )
        self.store.controller_silence_ms = short_session_ms(config)

    async def cluster_id(self, wanted: str | None) -> str:
        """Return the id of the cluster in ZooKeeper.

        If ZooKeeper has no cluster and no log directory is formatted, this creates a cluster, with
        the id `wanted` if that is given. It writes nothing to the directories. Raises
        `ZooKeeperError` and `BadDirectory`.
        """
        settings = self._tree.settings
        formatted = await self._ports.executor.run(self._read_directories)
        found = await self._tree.reach(partial(self._find_cluster, formatted, wanted))
        if not settings.identified:
            log.warning(
                "no login to ZooKeeper: whoever reaches it can read and change this cluster's "
                "metadata, SCRAM keys included. Set %s and %s before the first start to prevent it.",
                USERNAME,
                PASSWORD,
            )
        return found

    def _read_directories(self) -> list[LogDirectory]:
        formatted = []
        for path in self._config.log_dirs:
            directory = LogDirectory(self._ports.disk, path)
            try:
                if not directory.disk.exists(path):
                    continue
                if metadata_log_files(directory):
                    raise BadDirectory(
                        f"{path} belongs to a cluster on Raft, and {CONNECT} is set. Nothing in it "
                        "was changed. Start it with its Raft configuration."
                    )
                if directory.read_meta() is None:
                    need_empty(directory)
                else:
                    formatted.append(directory)
            except OSError:
                continue  # it goes offline when the directories are opened
        return formatted

    async def _find_cluster(self, formatted: Sequence[LogDirectory], wanted: str | None) -> str:
        tree, address = self._tree, self._tree.settings.address
        found = await metadata_log.read_cluster_id(tree)
        if found is None and not formatted:
            await self._found_cluster(wanted)
            found = await metadata_log.read_cluster_id(tree)
        if found is not None and await tree.get(metadata_log.HEAD) is None:
            raise ZooKeeperError(
                f"{address} holds a cluster of Apache Kafka, which Barnabas cannot join. Nothing "
                "was changed. Stop it and run `barnabas zookeeper import`, or choose a new chroot."
            )
        for directory in formatted:
            assert directory.meta is not None
            if directory.meta.cluster_id != found:
                raise ZooKeeperError(
                    f"{directory.path} belongs to cluster {directory.meta.cluster_id}, and "
                    f"{address} holds {f'cluster {found}' if found else 'no cluster'}. Nothing "
                    f"was changed. Check the servers and the chroot in {CONNECT}."
                )
        assert found is not None
        return found

    async def _found_cluster(self, wanted: str | None) -> None:
        ports = self._ports
        records = with_cluster_min_isr(
            with_balancer(bootstrap_records()), self._config.get_int("min.insync.replicas")
        )
        log.info("%s holds no cluster yet: creating one", self._tree.settings.address)
        await metadata_log.create_cluster(
            self._tree,
            wanted or uuids.to_text(new_id(ports.random.bytes)),
            metadata_log.first_image(records, ports.clock.wall_ms()),
            ports.random.bytes(8).hex(),
        )

    async def join(
        self,
        node: NodeContext,
        controller: Controller,
        homes: Sequence[LogDirectory],
        incarnation_id: bytes,
        directories: Sequence[bytes],
        endpoints: Sequence[Endpoint],
    ) -> None:
        """Announce the broker in ZooKeeper, once its listeners are open.

        Raises `ZooKeeperError` if another broker has its id.
        """
        store, config = self.store, node.config
        _need_imported_data(node, homes)
        controller.has_session = lambda broker_id: broker_id in store.live_brokers
        store.on_brokers_change = controller.fence_absent
        store.on_controller_change(lambda _: controller.fence_absent())
        await store.join(
            Identity(
                config.node_id,
                incarnation_id,
                directories,
                endpoints,
                config.inter_broker_listener_name,
                config.get_str_or_none("broker.rack"),
            )
        )

    def serve(self, node: NodeContext, shards: Callable[[], Iterable[GroupShard]]) -> None:
        """Mark the broker as serving, and start copying its groups' members to ZooKeeper."""
        self.store.serving = True
        node.spawn(MemberCopies(self._tree, partial(_members, node, shards)).run())


def _need_imported_data(node: NodeContext, homes: Sequence[LogDirectory]) -> None:
    """Refuse to start with empty log directories if an import listed this broker as in sync.

    A broker's first registration does not remove it from any ISR, so it must really have the
    records.
    """
    image, node_id = node.image, node.node_id
    if node_id in image.cluster.brokers or any(d.partitions for d in homes):
        return
    for topic in image.topics.by_id.values():
        for index, partition in topic.partitions.items():
            if node_id in partition.isr and not made_when_used(topic.name):
                raise BadDirectory(
                    f"Broker {node_id} was imported as an in-sync replica of {topic.name}-{index}, "
                    "and its log directories are empty. Set log.dirs to the directories that it "
                    "had, or start it with a new broker.id."
                )


async def _members(node: NodeContext, shards: Callable[[], Iterable[GroupShard]]) -> Members:
    groups = [g for shard in shards() for g in shard.state.groups.values() if g.members]
    found: dict[str, dict[str, frozenset[str]]] = {}
    async for group in node.slices.each(groups, at_once=1):
        if isinstance(group, ExtensionGroup):
            found[group.group_id] = group.subscriptions()
        elif not isinstance(group, ClassicGroup):
            found[group.group_id] = {name: each.names for name, each in group.members.items()}
        elif group.protocol_type == CONSUMER:
            found[group.group_id] = {
                name: frozenset(topic_names(each.protocols[0].metadata) or ())
                for name, each in group.members.items()
                if each.protocols
            }
    return found
