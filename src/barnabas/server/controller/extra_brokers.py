"""Retires the extra brokers that a node no longer runs, at the start of its first broker.

The metadata decides: a broker that has a replica is still needed, even if its folder is lost. An empty
one is unregistered, and its folders are deleted, because older releases refuse to start with them.
"""

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from barnabas.placement.nodes import BROKER_DIR
from barnabas.server.config.endpoints import ID_STEP
from barnabas.server.controller.channel import ControllerChannel, is_not_controller
from barnabas.server.log import names
from barnabas.server.log.directory import BadDirectory, LogDirectory
from barnabas.server.metadata.controller.registration import check_unused, unregister
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.unregister_broker_request import UnregisterBrokerRequest
from barnabas.wire.messages.unregister_broker_response import UnregisterBrokerResponse

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.metadata.controller.decision import ControllerSettings, Decision
    from barnabas.server.metadata.image import MetadataImage

log = get_logger("barnabas.server")

UNREGISTER_MS: Final = 10_000


async def retire_brokers(
    node: NodeContext,
    homes: Sequence[LogDirectory],
    channel: ControllerChannel,
    settings: ControllerSettings,
) -> None:
    """Retire the brokers beyond `barnabas.brokers`. Raises `BadDirectory` if one has replicas."""
    own, count = node.node_id, node.config.broker_count
    registered = node.image.cluster.nodes.brokers_of(own)
    stored = {each for home in homes for each in home.extra_brokers}
    # A refused start may have left a folder for an id that is another node's.
    foreign = stored.difference(registered).intersection(node.image.cluster.brokers)
    beyond = {n for n in (*registered, *stored) if n % ID_STEP == own and n // ID_STEP >= count}
    dropped = beyond - foreign
    partitions = (p for t in node.image.topics.by_id.values() for p in t.partitions.values())
    if held := [each for p in partitions for each in dropped.intersection(p.replicas)]:
        before = max(dropped) // ID_STEP + 1
        raise BadDirectory(
            f"Node {own} has {before} brokers, and with {count} it would take replicas offline "
            f"({len(held)}). Start it with `--brokers {before}`. To have fewer, then run "
            f"`barnabas cluster decommission {own} --keep-brokers {count}`, and restart it."
        )
    # After a crash their sessions are still open, and the controller unregisters no live broker.
    await node.published.until(
        lambda: all(b.fenced for b in node.image.cluster.brokers.values() if b.id in dropped),
        2 * node.config.get_int("broker.session.timeout.ms"),
    )
    for broker in sorted(beyond):
        try:
            if broker in registered:
                await _unregister(node, channel, settings, broker)
            await node.executor.run(partial(_delete, homes, broker, node.ports.random.bytes(16)))
        except (KafkaError, OSError) as error:
            log.warning("broker %d no longer runs, but is not removed: %s", broker, error)


async def _unregister(
    node: NodeContext, channel: ControllerChannel, settings: ControllerSettings, broker: int
) -> None:
    """Unregister a stopped, empty broker. Raises `KafkaError`."""

    def decide(image: MetadataImage) -> Decision[None]:
        check_unused(image, broker)
        return unregister(image, settings, broker)

    async def attempt() -> UnregisterBrokerResponse | None:
        if node.metadata.active:
            await node.submit(decide)
            return UnregisterBrokerResponse()
        response = await channel.send_remote(
            UnregisterBrokerRequest(broker), UnregisterBrokerResponse
        )
        return None if response is None or is_not_controller(response) else response

    response = await channel.retry(attempt, UNREGISTER_MS)
    if response.error_code:
        raise KafkaError(ErrorCode(response.error_code), response.error_message or "")


def _delete(homes: Sequence[LogDirectory], broker: int, unique: bytes) -> None:
    """Delete a broker's folders. Raises `OSError` if one has records, or may have some."""
    disk, folders = homes[0].disk, {}
    for home in homes:
        if home.offline is not None:
            raise OSError(f"{home.path} is offline")
        if disk.exists(path := f"{home.path}/{BROKER_DIR}{broker}"):
            folders[path] = home.path
            for name in set(disk.list_dir(path)) - {names.METADATA_DIR}:
                kind = names.marked_kind(name)
                if kind != names.DELETE_DIR and (kind or names.parse_partition(name)):
                    raise OSError(f"{path} holds {name}")
    for home in homes:
        if disk.exists(marker := f"{home.path}/{names.BROKER_MARKER}{broker}"):
            disk.unlink(marker)
            disk.sync_dir(home.path)
    for path, parent in folders.items():
        # The new name makes the next start finish an interrupted deletion.
        doomed = f"{parent}/{names.marked_name('broker', broker, unique, names.DELETE_DIR)}"
        disk.rename(path, doomed)
        disk.sync_dir(parent)
        disk.remove_tree(doomed)
