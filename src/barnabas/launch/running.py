"""Runs a `Node` in this process: the whole of `barnabas start`, or one of its several brokers."""

import asyncio
import os
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from barnabas.operations.exits import Exit, Failure
from barnabas.telemetry import get_logger
from barnabas.wire.addresses import format_address

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping

    from barnabas.operations.apply.spec import Spec
    from barnabas.ports import Ports
    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.node import Node

_IMAGE_HEALTH = "127.0.0.1:9404"
#: The environment variable that Barnabas's image sets. Without it, paths such as /opt/kafka belong
#: to the host and are left alone.
IN_IMAGE: Final = "BARNABAS_IN_IMAGE"

log = get_logger("barnabas.cli")


class HealthPortTaken(Exception):
    """The image's default port for health checks is in use.

    Another container on the host's network may have it. The start is then repeated with any free
    port.
    """


class Started(NamedTuple):
    """The ids and addresses of a `Node` that serves. `ports` are the bound ones, by listener."""

    id: int
    cluster_id: str
    address: tuple[str, int]
    own_address: str | None
    monitor_address: tuple[str, int] | None
    ports: dict[str, int]

    @classmethod
    def of(cls, node: Node) -> Started:
        """Describe a node that has started."""
        ports = {each.name: each.socket.address[1] for each in node.listeners if each.socket}
        addresses = node.address, _own_address(node), node.monitor_address
        return cls(node.config.node_id, node.cluster_id, *addresses, ports)


def run_node(
    config: BrokerConfig,
    cluster_id: str | None,
    serve: Callable[[Node, Ports, asyncio.Event], Awaitable[None]],
) -> None:
    """Create a node, call `serve` with it and the event of a stop signal, and then stop it."""
    from barnabas.host.system.memory import grow

    grow()
    from barnabas.host import open_ports, run
    from barnabas.host.net.network import machine_name
    from barnabas.host.system.dump import dump_on_signal
    from barnabas.host.system.limits import max_file_bytes, max_memory_bytes, share_open_files
    from barnabas.launch.secure import closed_files
    from barnabas.server.node import Node

    async def main(stop: asyncio.Event) -> None:
        loop = asyncio.get_running_loop()
        ports = open_ports(loop)
        files = share_open_files()
        node = Node(
            config,
            ports,
            hostname=machine_name(),
            max_open_files=files.logs,
            max_connections=files.connections,
            cluster_id=cluster_id,
            max_file_bytes=max_file_bytes(),
            max_memory_bytes=max_memory_bytes(),
        )
        # SIGQUIT makes the process log a dump of its state. Keep that handler until the node has
        # stopped, because a slow stop may need a dump too, and SIGQUIT's default action kills the
        # process.
        with dump_on_signal(loop, lambda: _described(node, ports)):
            try:
                await serve(node, ports, stop)
            except BaseException:
                await _stop_after_failure(node)
                raise
            else:
                await node.stop()
                what = "node" if config.broker_count == 1 else "broker"
                log.info("the %s has stopped%s", what, "" if node.not_clean else " cleanly")
            finally:
                ports.close()

    with closed_files(config):
        run(main)


def _described(node: Node, ports: Ports) -> Iterable[tuple[str, Mapping[str, object]]]:
    from barnabas.server.monitoring.dump import describe

    return describe(node, ports.executor)


async def start_node(node: Node, stop: asyncio.Event) -> bool:
    """Start the node. Returns False if `stop` cancels that. Raises what `start_error` returns."""
    from barnabas.host.system.memory import settle

    starting = asyncio.ensure_future(node.start())
    stopped = asyncio.ensure_future(stop.wait())
    await asyncio.wait({starting, stopped}, return_when=asyncio.FIRST_COMPLETED)
    stopped.cancel()
    if not starting.done():
        # A signal arrived during the start. Cancel the start only if the node is waiting for other
        # nodes, which could take for ever. Otherwise let it finish.
        while not (starting.done() or node.waits_for_others):
            await asyncio.wait({starting}, timeout=0.05)
        if starting.cancel():
            await asyncio.wait({starting})
            return False
    try:
        starting.result()
    except Exception as error:
        raise start_error(error, node.config) from error
    settle()
    return True


def start_error(error: Exception, config: BrokerConfig) -> Exception:
    """What to raise for a failed start: `HealthPortTaken`, a `Failure`, or a bug's own error."""
    from barnabas.launch.start_failures import cannot_start

    if in_image() and getattr(error, "filename", "") == f"{_IMAGE_HEALTH} for metrics":
        return HealthPortTaken()
    return cannot_start(error, config)


def _own_address(node: Node) -> str | None:
    """The local address of the inter-broker listener, or None unless that listener is PLAINTEXT.

    The registry and the console prefer this listener in a container. Other listeners may advertise
    ports of the host, which are not reachable from inside.
    """
    name = node.config.inter_broker_listener_name
    for each in node.listeners:
        if each.name == name and each.socket and node.config.protocols[name] == "PLAINTEXT":
            return reached_at(*each.socket.address)
    return None


def reached_at(host: str, port: int) -> str:
    """The address at which this machine reaches one of its own listeners."""
    return format_address("localhost" if host in ("::", "0.0.0.0") else host, port)


async def _stop_after_failure(node: Node) -> None:
    """Stop the node after an error.

    A second error is only logged, so that it cannot hide the first.
    """
    try:
        await node.stop()
    except Exception:
        log.exception("the node did not stop cleanly")


async def until_stopped(node: Node, stop: asyncio.Event) -> None:
    """Wait for a signal to stop. Raises `Failure` if the node fails first."""
    failed = node.failed
    stopped = asyncio.ensure_future(stop.wait())
    events: set[asyncio.Future[Any]] = {stopped} if failed is None else {stopped, failed}
    await asyncio.wait(events, return_when=asyncio.FIRST_COMPLETED)
    stopped.cancel()
    if failed is not None and failed.done():
        raise Failure(
            f"The node stops: {failed.result()}", Exit.FAILED, "The log above says what happened."
        )


def in_image() -> bool:
    """Whether this process runs in our container image."""
    return os.environ.get(IN_IMAGE) == "1"


def applying(
    spec: Spec | None, node: Node, stop: asyncio.Event
) -> AbstractAsyncContextManager[bool]:
    """Apply the file of --apply, if there is one, on entry. Yields False if it was refused."""
    if spec is None or "broker" not in node.config.process_roles:
        return nullcontext(True)
    from barnabas.launch.apply_at_start import apply_at_start

    return apply_at_start(spec, node, stop)
