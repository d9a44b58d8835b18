"""`Broker`: the production node in a thread, on a loopback port, for clients in any language."""

import asyncio
import contextlib
import threading
import warnings
from collections.abc import Callable, Coroutine, Iterator, Mapping
from concurrent.futures import Future, wait
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Literal, TypeVar, cast

from barnabas.host import OTHER_TIME, new_event_loop
from barnabas.operations.data_folder import as_log_dirs
from barnabas.ports import Network
from barnabas.server.config import support
from barnabas.server.config.broker import BrokerConfig, default_properties
from barnabas.server.config.values import ConfigError
from barnabas.server.config.zookeeper import uses_zookeeper
from barnabas.server.monitoring.health import Stage
from barnabas.server.node import Node
from barnabas.testing.configs import as_properties
from barnabas.testing.faults import Faults
from barnabas.testing.links import NodeNetwork
from barnabas.testing.memory_disk import MemoryDisk
from barnabas.testing.node_ports import hurry, open_node_ports, release_as_killed
from barnabas.testing.reserved_port import ReservedPort
from barnabas.testing.virtual.advance import Advance
from barnabas.testing.virtual.clock import VirtualTime
from barnabas.testing.virtual.watched import Watch

T = TypeVar("T")

DATA = "/data"
HOST = "127.0.0.1"
QUICK: Mapping[str, str] = {
    "group.initial.rebalance.delay.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
    "barnabas.clock.jump.hold.ms": "0",
}
"""Configs that turn off delays which would slow tests down."""
IN_MEMORY: Mapping[str, str] = {"barnabas.ack.mode": "page-cache"}
"""Configs for data in memory. They turn off syncs, which would be a useless tenth of the work."""
UNTIMED: Mapping[str, str] = {
    "barnabas.disk.reserve.bytes": "0",
    "barnabas.slow.request.ms": "-1",
    "replica.high.watermark.checkpoint.interval.ms": "60000",
}
"""Configs for a node on a virtual clock.

The clock's jumps would make requests look slow, so slow requests are not logged. Frequent timers
would be most of the work of a jump, so they run less often.
"""


class Broker:
    """One real node. Use it in `with` or `async with`, or call `start` and `stop`.

    Methods may be called from any thread except the node's. Those that need a running node raise
    `RuntimeError` if it is stopped. `faults` makes requests fail on demand.

    Args:
        config: Kafka broker configs; values may be numbers or booleans. Unknown names give a
            warning. By default a group's first rebalance is not delayed.
        directory: Where to store the data. By default it is kept in memory.
        port: The port to listen on; 0 picks a free one.
        clock: With "virtual", `advance` moves the node's time.

    Raises:
        ConfigError: `barnabas start` would refuse `config`.
        TypeError: A config value is not a string, number or boolean.
        ValueError: `clock` is neither "machine" nor "virtual".

    Example:
        with Broker({"num.partitions": 3}, clock="virtual") as broker:
            broker.create_topic("orders", configs={"retention.ms": 60_000})
            settings = {"bootstrap.servers": broker.bootstrap_servers}
            broker.advance(120)
            broker.restart(clean=False)
            broker.delete_topic("orders")
    """

    def __init__(
        self,
        config: Mapping[str, object] | None = None,
        *,
        directory: str | Path | None = None,
        port: int = 0,
        clock: Literal["machine", "virtual"] = "machine",
    ) -> None:
        if clock not in ("machine", "virtual"):
            raise ValueError(f"clock is {clock!r}, must be 'machine' or 'virtual'")
        self._overrides = as_properties(config or {})
        self._directory = None if directory is None else str(Path(directory).absolute())
        self._watch = Watch(VirtualTime()) if clock == "virtual" else None
        self._advance: Advance | None = None
        self._disk = None if directory is not None else _fresh_disk(self._watch)
        self._port = port
        self._reserved: ReservedPort | None = None
        report = support.check(self._properties())
        if report.errors:
            raise ConfigError(*report.errors)
        for text in report.warnings:
            warnings.warn(text, stacklevel=2)
        self._thread: threading.Thread | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._node: Node | None = None
        self._started: Future[None]
        self._ended: asyncio.Future[None]
        self._network: NodeNetwork
        # Set by `Cluster` for its members.
        self._cluster_id: str | None = None
        self._is_cut: Callable[[int], bool] = lambda _: False
        #: Fault injection for this node's requests.
        self.faults = Faults(self._call)

    def start(self) -> Broker:
        """Start the node and return once it accepts clients.

        Raises:
            RuntimeError: It is already running.
            OSError: The port or the directory is in use.
        """
        self._launch()
        self._await_start(None)
        return self

    def _launch(self) -> None:
        if self._thread is not None:
            raise RuntimeError("this broker runs already")
        if self._port == 0 and "listeners" not in self._overrides:
            self._reserved = ReservedPort(HOST)
            self._port = self._reserved.port
        started = self._started = Future()
        self._loop = new_event_loop()
        self._ended = self._loop.create_future()
        self._node = None

        def live() -> None:
            try:
                self._live(lambda: started.set_result(None))
            except BaseException as error:
                if started.done():
                    # The node had already started, so `start` is not waiting to receive this error.
                    raise
                started.set_exception(error)

        self._thread = threading.Thread(target=live, name="barnabas-broker", daemon=True)
        self._thread.start()

    def _await_start(self, timeout_s: float | None) -> None:
        if not wait([self._started], timeout_s).done:
            raise TimeoutError(
                f"the node did not start within {timeout_s} s; a majority of the controllers must run"
            )
        failure = self._started.exception()
        if failure is not None:
            self._stop()
            raise failure
        # Keep the port for a restart, so that existing clients can reconnect.
        self._port = self.port

    def stop(self, *, clean: bool = True) -> None:
        """Stop the node, if it is running.

        Args:
            clean: If false, stop as `kill -9` does: written data stays and peers get no notice.
        """
        self._stop(clean=clean)

    def _stop(self, *, clean: bool = True, hand_over: bool = True) -> None:
        thread, self._thread = self._thread, None
        loop, node = self._loop, self._node
        if thread is None or loop is None:
            return
        try:
            started = node is not None and node.stage is not Stage.STARTING
            if clean and node is not None and started and self._started.exception() is None:
                asyncio.run_coroutine_threadsafe(node.stop(hand_over=hand_over), loop).result()
        finally:
            with contextlib.suppress(RuntimeError):  # the start failed and closed the event loop
                loop.call_soon_threadsafe(self._ended.set_result, None)
            thread.join()
            self.faults = Faults(self._call)

    def _read_pending(self) -> None:
        self._call(lambda _: self._network.read_pending())

    def _reset_broken(self) -> None:
        self._call(lambda _: self._network.reset_broken())

    def restart(self, *, clean: bool = True) -> None:
        """Stop the node and start it on the same data and port. `clean` is as in `stop`."""
        self.stop(clean=clean)
        self.start()

    def __enter__(self) -> Broker:
        return self.start()

    def __exit__(self, *exc_info: object) -> None:
        self.stop()
        if self._reserved is not None:
            self._reserved.release()

    async def __aenter__(self) -> Broker:
        return await asyncio.to_thread(self.start)

    async def __aexit__(self, *exc_info: object) -> None:
        await asyncio.to_thread(self.__exit__)

    @property
    def port(self) -> int:
        """The port that clients connect to."""
        return self._running().address[1]

    @property
    def bootstrap_servers(self) -> str:
        """The `host:port` value for a client's `bootstrap.servers`."""
        return f"{HOST}:{self.port}"

    @property
    def cluster_id(self) -> str:
        """The cluster id, which survives restarts."""
        return self._running().cluster_id

    def create_topic(
        self, name: str, partitions: int = 1, *, configs: Mapping[str, object] | None = None
    ) -> None:
        """Create a topic.

        Args:
            name: The topic's name.
            partitions: The number of partitions.
            configs: Topic configs.

        Raises:
            KafkaError: The topic exists, or an argument is invalid.
        """
        from barnabas.testing.topics import create_topic

        given = as_properties(configs or {})
        self._call(lambda node: create_topic(node, name, partitions, given))

    def delete_topic(self, name: str) -> None:
        """Delete the topic `name`.

        Raises:
            KafkaError: The topic does not exist, or deletion is disabled.
        """
        from barnabas.testing.topics import delete_topic

        self._call(lambda node: delete_topic(node, name))

    def advance(self, seconds: float) -> None:
        """Move the virtual clock forward by `seconds`, running the timers that fall due in order.

        Clients on the clock send heartbeats before the node checks their sessions, and requests are
        answered before time moves on.

        Raises:
            RuntimeError: The clock is not virtual, or a client on the clock uses the caller's event
                loop (use `advance_async`).
            ValueError: `seconds` is negative.
            NeverAtRest: The node or a client never became idle.
        """
        try:
            here = asyncio.get_running_loop()
        except RuntimeError:
            here = None
        if here is not None and any(here is each.loop for each in self._watched().time.clocks()):
            raise RuntimeError("a client works on this event loop: await advance_async instead")
        self._call(lambda _: self._moved(seconds))

    async def advance_async(self, seconds: float) -> None:
        """Like `advance`, for asyncio: move the virtual clock forward by `seconds`."""
        loop = self._running_loop()
        await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(self._moved(seconds), loop))

    @contextmanager
    def on_its_clock(self) -> Iterator[None]:
        """Put Barnabas clients that start in this block on the virtual clock, for their lifetime.

        Applies to the current thread only, and does nothing without a virtual clock.
        """
        watch = self._watch
        token = OTHER_TIME.set(None if watch is None else watch.client_ports)
        try:
            yield
        finally:
            OTHER_TIME.reset(token)

    async def _moved(self, seconds: float) -> None:
        if seconds < 0:
            raise ValueError(f"time does not go back, not by {seconds} s")
        self._watched()
        assert self._advance is not None
        await self._advance.by(round(seconds * 1e9))

    def _watched(self) -> Watch:
        if self._watch is None:
            raise RuntimeError('this broker uses the real clock: use Broker(clock="virtual")')
        return self._watch

    def _running(self) -> Node:
        if self._thread is None or self._node is None:
            raise RuntimeError("this broker does not run: use it in a with statement, or start it")
        return self._node

    def _running_loop(self) -> asyncio.AbstractEventLoop:
        self._running()
        assert self._loop is not None
        return self._loop

    def _call(self, work: Callable[[Node], Coroutine[Any, Any, T]]) -> T:
        node, loop = self._running(), self._running_loop()
        return asyncio.run_coroutine_threadsafe(work(node), loop).result()

    # -- the node's thread -----------------------------------------------------------------------

    def _live(self, ready: Callable[[], None]) -> None:
        """Run the node until it is stopped. Raises startup errors."""
        assert self._loop is not None
        with closing(self._loop) as loop:
            asyncio.set_event_loop(loop)
            with closing(open_node_ports(loop, self._disk, self._watch)) as ports:
                network = self._network = NodeNetwork(ports.network, self._is_cut)
                ports.network = cast(Network, network)
                config = BrokerConfig.from_properties(self._properties())
                node = self._node = Node(config, ports, cluster_id=self._cluster_id)
                if self._watch is not None:
                    clock = self._watch.time.clock_of(loop)
                    self._advance = Advance(self._watch, clock, partial(hurry, node))
                try:
                    starting = loop.create_task(node.start())
                    self._ended.add_done_callback(lambda _: starting.cancel())
                    loop.run_until_complete(starting)
                except BaseException:
                    with contextlib.suppress(Exception):  # report the error of the start instead
                        loop.run_until_complete(node.stop())
                    raise
                ready()
                loop.run_until_complete(self._ended)
                # This is needed after a clean stop too, because the node may have accepted a
                # connection while it was stopping.
                release_as_killed(loop, node, ports, network)

    def _properties(self) -> dict[str, str]:
        data = as_log_dirs(self._directory or DATA)
        properties = default_properties(data, host=HOST, port=self._port, controller_port=0)
        if "controller.quorum.voters" in self._overrides:
            del properties["controller.quorum.bootstrap.servers"]
        if uses_zookeeper(self._overrides):
            properties = {
                "broker.id": self._overrides.get("node.id", "1"),
                "listeners": f"PLAINTEXT://{HOST}:{self._port}",
                "log.dirs": data,
            }
        untimed = {} if self._watch is None else UNTIMED
        unsynced = IN_MEMORY if self._directory is None else {}
        return {**properties, **QUICK, **unsynced, **untimed, **self._overrides}


def _fresh_disk(watch: Watch | None) -> MemoryDisk:
    disk = MemoryDisk(None if watch is None else lambda: watch.time.wall_ns() // 1_000_000)
    disk.make_dirs(DATA)
    return disk
