"""The `ports.Ports` of a test node, and the clean-up that imitates killing it.

A test node uses the real ports, except that its disk may be in memory and its clock may be virtual.
"""

import asyncio
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar, cast

from barnabas.host import HostPorts, open_ports
from barnabas.host.executor import HostExecutor
from barnabas.ports import Bench, Clock, Disk, Network, WorkerLost
from barnabas.testing.unstarted import close_unstarted
from barnabas.testing.virtual.clock import LoopClock
from barnabas.testing.virtual.watched import Watch, WatchedExecutor

if TYPE_CHECKING:
    from barnabas.server.node import Node
    from barnabas.testing.links import NodeNetwork

T = TypeVar("T")
THREADS = 2
END_ROUNDS = 20


class NodePorts:
    """The `ports.Ports` of a test node. `locks` can release all of the node's file locks."""

    def __init__(
        self, host: HostPorts, clock: Clock, network: Network, executor: HostExecutor, disk: Disk
    ) -> None:
        self._host = host
        self.clock = clock
        self.random = host.random
        self.network = network
        self.machine = host.machine
        self.executor = executor
        self.locks = _Locks(disk)
        self.disk = cast(Disk, self.locks)

    def close(self) -> None:
        """Stop the executors' threads."""
        self.executor.close()
        self._host.close()


class _Locks:
    """Wraps a `ports.Disk` so that all its locks can be released, as when a process ends."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._releases: list[Callable[[], None]] = []

    def __getattr__(self, name: str) -> Any:
        return getattr(self._disk, name)

    def lock(self, path: str) -> Callable[[], None]:
        """Take a lock as `ports.Disk.lock` does, and remember it for `release`."""
        release = self._disk.lock(path)
        self._releases.append(release)
        return release

    def release(self) -> None:
        """Release all locks."""
        for release in self._releases:
            release()


def hurry(node: Node) -> bool:
    """Complete each waiting fetch that has requests queued behind it on its connection.

    Returns whether there were any such fetches.
    """
    found = False
    for context in node.listeners:
        for connection in list(context.connections):
            if connection.backlog and connection.parked is not None:
                connection.parked.hurry()
                found = True
    return found


def release_as_killed(
    loop: asyncio.AbstractEventLoop, node: Node, ports: NodePorts, network: NodeNetwork
) -> None:
    """Release the node's sockets, tasks and locks, as the OS does for a killed process.

    The event loop must not be run again afterwards.
    """

    async def end() -> None:
        network.die()
        # Repeat for several iterations of the event loop. Connections that were being accepted, and
        # tasks that timers start, appear only in later ones.
        for _ in range(END_ROUNDS):
            _close_sockets(node)
            for task in asyncio.all_tasks() - {asyncio.current_task()}:
                task.cancel()
            await asyncio.sleep(0)

    loop.run_until_complete(end())
    for task in asyncio.all_tasks(loop):
        task._log_destroy_pending = False  # type: ignore[attr-defined]
        if coroutine := task.get_coro():
            close_unstarted(coroutine)
            with suppress(RuntimeError):
                coroutine.close()
    ports.locks.release()


def _close_sockets(node: Node) -> None:
    if node._monitor is not None:
        node._monitor.close()
    for context in node.listeners:
        if context.socket is not None:
            context.socket.close()
        for connection in list(context.connections):
            connection.backlog.clear()  # requests already received are not executed
            connection.pending.clear()
            if connection.responses.transport is not None:
                connection.responses.transport.abort()


def open_node_ports(
    loop: asyncio.AbstractEventLoop, disk: Disk | None, watch: Watch | None
) -> NodePorts:
    """Open the ports of a test node.

    Without `disk` the node uses the machine's disk. With `watch` it runs on that object's virtual
    time, and otherwise on the machine's clock.
    """
    host = open_ports(loop)
    if disk is None and watch is None:
        return NodePorts(host, host.clock, host.network, host.executor, host.disk)
    host.executor.close()
    disk = disk or host.disk
    if watch is None:
        return NodePorts(host, host.clock, host.network, _Inline(loop, disk), disk)
    clock = watch.time.clock_of(loop)
    executor = watch.executor(_WatchedInline(loop, disk, clock))
    return NodePorts(host, clock, watch.network(host.network, clock), executor, disk)


class _ThreadBench(NamedTuple):
    """The `ports.Bench` of a streamed job: the broker's disk, with no rate limit."""

    disk: Disk

    def moved(self, nbytes: int) -> None:
        """Do nothing, because there is no rate limit."""


def _stream_in_thread(
    executor: HostExecutor,
    loop: asyncio.AbstractEventLoop,
    disk: Disk,
    job: Callable[[Bench], Iterator[T]],
    item: Callable[[T], None],
    done: Callable[[BaseException | None], None],
) -> Callable[[], None]:
    cancelled = threading.Event()

    def work() -> None:
        ended: BaseException | None = None
        try:
            for each in job(_ThreadBench(disk)):
                if cancelled.is_set():
                    raise WorkerLost("cancelled")
                loop.call_soon_threadsafe(item, each)
        except BaseException as error:
            ended = error
        # Report the end through the same queue as the items, so that it arrives last.
        loop.call_soon_threadsafe(done, ended)

    executor.submit(work, lambda _, __: None)
    return cancelled.set


class _Inline(HostExecutor):
    """An executor that runs streamed jobs in a thread. A process could not see a disk in memory."""

    __slots__ = ("_disk", "_own_loop")

    def __init__(self, loop: asyncio.AbstractEventLoop, disk: Disk) -> None:
        super().__init__(loop, THREADS)
        self._own_loop = loop
        self._disk = disk

    def stream(
        self,
        job: Callable[[Bench], Iterator[T]],
        item: Callable[[T], None],
        done: Callable[[BaseException | None], None],
        *,
        bytes_per_second: float,
    ) -> Callable[[], None]:
        """Run `job` as `ports.Executor.stream` does, but in a thread and with no rate limit."""
        del bytes_per_second
        return _stream_in_thread(self, self._own_loop, self._disk, job, item, done)


class _WatchedInline(WatchedExecutor):
    """Like `_Inline`, for a virtual clock. The time is not moved while one of its jobs runs."""

    __slots__ = ("_disk",)

    def __init__(self, loop: asyncio.AbstractEventLoop, disk: Disk, clock: LoopClock) -> None:
        super().__init__(loop, THREADS, clock)
        self._disk = disk

    def stream(
        self,
        job: Callable[[Bench], Iterator[T]],
        item: Callable[[T], None],
        done: Callable[[BaseException | None], None],
        *,
        bytes_per_second: float,
    ) -> Callable[[], None]:
        """Run `job` as `ports.Executor.stream` does, but in a thread and with no rate limit."""
        del bytes_per_second
        return _stream_in_thread(self, self.clock.loop, self._disk, job, item, done)
