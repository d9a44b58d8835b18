"""Sockets and executors that track what is in flight between a node and its clients.

The virtual time may jump only when nothing is in flight. The sockets are real, so each end of a
connection counts its bytes. Data is in flight while one end has sent more than the other has
received.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from barnabas.host import HostPorts
from barnabas.host.executor import HostExecutor
from barnabas.ports import Buffer, Listener, Network, StreamProtocol, Timer, Transport
from barnabas.testing.virtual.clock import LoopClock, VirtualTime
from barnabas.wire.addresses import Address

T = TypeVar("T")
CLIENT_THREADS = 4
"""The threads of a client's executor. This is the same number that `open_ports` uses."""


class _End:
    """The state of one end of a connection, with the bytes that it has sent and received."""

    __slots__ = ("open", "paused", "received", "sent")

    def __init__(self) -> None:
        self.sent = self.received = 0
        self.open = True
        self.paused = False


class Ledger:
    """Tracks the node's connections, by the address of the client.

    A connection has up to two ends, under the keys True (the node's) and False (the client's). Each
    end is updated only by its own event loop. Any thread may read.
    """

    def __init__(self) -> None:
        self.ports: set[int] = set()
        """The ports on which the node listens."""
        self._connections: dict[Address, dict[bool, _End]] = {}

    def opened(self, client: Address, *, node: bool) -> _End:
        """Register and return the node's or the client's end of the connection from `client`."""
        ends = self._connections.get(client)
        # If this end exists already, the client's port was reused. Forget the old connection.
        if ends is None or node in ends:
            ends = self._connections[client] = {}
        ends[node] = end = _End()
        return end

    def closed(self, client: Address, end: _End) -> None:
        """Mark `end` as closed, and forget the connection once all of its ends are closed."""
        end.open = False
        ends = self._connections.get(client)
        known = ends is not None and end in ends.values()
        if ends is not None and known and not any(each.open for each in ends.values()):
            del self._connections[client]

    @property
    def busy(self) -> bool:
        """Whether bytes, a connect or a close are in flight."""
        return any(_is_in_flight(ends) for ends in list(self._connections.values()))


def _is_in_flight(ends: dict[bool, _End]) -> bool:
    client, node = ends.get(False), ends.get(True)
    if client is None:  # the client is not on the virtual clock
        return False
    if node is None:  # the node has not accepted it yet
        return client.open
    if client.open and node.open:
        to_node = client.sent != node.received and not node.paused
        return to_node or node.sent != client.received
    return client.open or (node.open and not node.paused)


class _Stream:
    """`ports.StreamProtocol` that counts bytes and forwards them."""

    def __init__(
        self, inner: StreamProtocol, ledger: Ledger, clock: LoopClock, *, node: bool
    ) -> None:
        self._inner = inner
        self._ledger = ledger
        self._clock = clock
        self._node = node
        self._client: Address = ("", 0)
        self._end = _End()

    def connection_made(self, transport: Transport) -> None:
        self._clock.changes += 1
        self._client = transport.peer if self._node else transport.local
        port = (transport.local if self._node else transport.peer)[1]
        if self._node or port in self._ledger.ports:
            self._end = self._ledger.opened(self._client, node=self._node)
        self._count(transport)
        self._inner.connection_made(transport)

    def _count(self, transport: Any) -> None:
        end = self._end
        write, writelines = transport.write, transport.writelines
        pause, resume = transport.pause_reading, transport.resume_reading

        def counted(data: Buffer) -> None:
            end.sent += memoryview(data).nbytes
            write(data)

        def all_counted(buffers: Sequence[Buffer]) -> None:
            end.sent += sum(memoryview(each).nbytes for each in buffers)
            writelines(buffers)

        def paused() -> None:
            end.paused = True
            pause()

        def resumed() -> None:
            end.paused = False
            resume()

        transport.write, transport.writelines = counted, all_counted
        transport.write_views = lambda buffers: counted(b"".join(buffers))
        transport.pause_reading, transport.resume_reading = paused, resumed

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._inner.get_buffer(sizehint)

    def buffer_updated(self, nbytes: int) -> None:
        self._clock.changes += 1
        self._end.received += nbytes
        self._inner.buffer_updated(nbytes)

    def eof_received(self) -> None:
        self._clock.changes += 1
        self._inner.eof_received()

    def connection_lost(self, error: BaseException | None) -> None:
        self._clock.changes += 1
        self._ledger.closed(self._client, self._end)
        self._inner.connection_lost(error)

    def pause_writing(self) -> None:
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        self._clock.changes += 1
        self._inner.resume_writing()


class WatchedNetwork:
    """Wraps the real `ports.Network`, and records its connections in a `Ledger`.

    Timers that wait for a peer (`call_later`) run in real time.
    """

    def __init__(self, inner: Network, ledger: Ledger, clock: LoopClock) -> None:
        self._inner = inner
        self._ledger = ledger
        self._clock = clock

    async def listen(
        self, host: str, port: int, factory: Callable[[], StreamProtocol], *, backlog: int = 50
    ) -> Listener:
        """Listen, and track each accepted connection as the node's end."""
        listener = await self._inner.listen(
            host,
            port,
            lambda: _Stream(factory(), self._ledger, self._clock, node=True),
            backlog=backlog,
        )
        self._ledger.ports.add(listener.address[1])
        return listener

    async def connect(self, host: str, port: int, factory: Callable[[], StreamProtocol]) -> None:
        """Connect, and track the connection as a client's end."""
        self._clock.changes += 1
        try:
            await self._inner.connect(
                host, port, lambda: _Stream(factory(), self._ledger, self._clock, node=False)
            )
        finally:
            self._clock.changes += 1

    def call_later(self, delay_ms: int, callback: Callable[[], None]) -> Timer:
        """Run `callback` after `delay_ms` of real time."""
        return self._inner.call_later(delay_ms, callback)

    def seconds(self) -> float:
        """The real time."""
        return self._inner.seconds()


class WatchedExecutor(HostExecutor):
    """A `ports.Executor` that counts the start and end of each job as activity on its clock."""

    __slots__ = ("clock", "ended", "waited_for")

    def __init__(self, loop: asyncio.AbstractEventLoop, max_threads: int, clock: LoopClock) -> None:
        super().__init__(loop, max_threads)
        self.clock = clock
        self.ended = 0
        #: `ended` counts the finished jobs, and this is its value when `Advance` last gave up
        #: waiting for a job. The executor does not count as busy again until another job has ended.
        self.waited_for = -1

    def submit(
        self, job: Callable[[], T], done: Callable[[T | None, BaseException | None], None]
    ) -> None:
        """Submit a job as `ports.Executor.submit` does, and count its start and end."""
        self.clock.changes += 1

        def noted(result: T | None, error: BaseException | None) -> None:
            self.clock.changes += 1
            self.ended += 1
            done(result, error)

        super().submit(job, noted)

    def dedicated(self) -> WatchedExecutor:
        """Return this executor itself, because the time may move only when all jobs have ended."""
        return self

    @property
    def busy(self) -> bool:
        """Whether jobs are running that are expected to end soon."""
        return (
            not self.clock.loop.is_closed()
            and self.unfinished > 0
            and self.waited_for != self.ended
        )


class Watch:
    """Watches the connections and executors of a node and its clients."""

    def __init__(self, shared: VirtualTime) -> None:
        self.time = shared
        self.ledger = Ledger()
        self._executors: list[WatchedExecutor] = []

    def network(self, inner: Network, clock: LoopClock) -> Network:
        """Wrap a network, so that its connections are watched."""
        return WatchedNetwork(inner, self.ledger, clock)

    def executor(self, executor: WatchedExecutor) -> WatchedExecutor:
        """Register `executor`, so that an advance waits for its jobs, and return it."""
        self._executors.append(executor)
        return executor

    def executors(self) -> list[WatchedExecutor]:
        """Return the registered executors whose event loops are not closed."""
        self._executors = [e for e in self._executors if not e.clock.loop.is_closed()]
        return self._executors

    def client_ports(self, loop: asyncio.AbstractEventLoop, ports: HostPorts) -> HostPorts:
        """Return a client's `ports` with the virtual clock, and with tracked sockets and jobs."""
        clock = self.time.clock_of(loop)
        ports.executor.close()
        executor = self.executor(WatchedExecutor(loop, CLIENT_THREADS, clock))
        network = self.network(ports.network, clock)
        return ports._replace(clock=clock, executor=executor, network=network)


def at_rest(clock: LoopClock) -> asyncio.Future[int]:
    """Return a future that completes when the event loop of `clock` is idle.

    The future belongs to the caller's event loop. Its result is `clock.changes` at that time.
    """
    loop = asyncio.get_running_loop()
    rest: asyncio.Future[int] = loop.create_future()

    def done(changes: int) -> None:
        if not rest.done():
            rest.set_result(changes)

    def report(changes: int) -> None:
        loop.call_soon_threadsafe(done, changes)

    if not clock.when_at_rest(done if clock.loop is loop else report):
        done(clock.changes)
    return rest
