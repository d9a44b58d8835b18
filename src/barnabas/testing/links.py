"""Links between the nodes of a test cluster, which a test can cut.

A cut link drops all traffic silently, so a node gets neither data nor errors from it. When the link
is restored, the connections that lost bytes are reset.

Every connection between two nodes is opened by one of them, so it is enough to wrap each node's
outgoing connections.
"""

import asyncio
import errno
from collections.abc import Callable, Sequence
from typing import Any, cast

from barnabas.ports import Buffer, Network, StreamProtocol, Transport

POLL_S = 0.02


class Links:
    """Records which node listens on each port, and which links between nodes are cut.

    The threads of all nodes share one instance.
    """

    def __init__(self) -> None:
        self.owners: dict[int, int] = {}
        self.cut: frozenset[frozenset[int]] = frozenset()

    def is_cut(self, node_id: int, port: int) -> bool:
        """Whether the link from the node `node_id` to the node that listens on `port` is cut."""
        return bool(self.cut) and frozenset((node_id, self.owners.get(port, -1))) in self.cut


class NodeNetwork:
    """`ports.Network` of one node. `is_cut(port)` says whether the link to a port is cut."""

    def __init__(self, inner: Network, is_cut: Callable[[int], bool]) -> None:
        self._inner = inner
        self._is_cut = is_cut
        self._open: dict[_Outgoing, None] = {}
        self._dead = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    async def connect(
        self, host: str, port: int, factory: Callable[[], StreamProtocol], **options: Any
    ) -> None:
        """Connect as `ports.Network.connect` does, but first wait for as long as the link is cut."""
        while self._is_cut(port):
            await asyncio.sleep(POLL_S)
        if self._dead:
            raise OSError(errno.ENETDOWN, "the node was killed")

        def wrapped() -> StreamProtocol:
            return cast(StreamProtocol, _Outgoing(self, factory(), lambda: self._is_cut(port)))

        await self._inner.connect(host, port, wrapped, **options)

    async def read_pending(self) -> None:
        """Let the event loop read the bytes that have arrived, so that a cut link drops them.

        A busy node would otherwise receive them after the link has been restored.
        """
        for _ in range(3):  # These turns include a whole poll of the sockets, with its callbacks.
            await asyncio.sleep(0)

    async def reset_broken(self) -> None:
        """Reset the connections that lost bytes while their link was cut."""
        for connection in [each for each in self._open if each.broken]:
            connection.transport.abort()

    def die(self) -> None:
        """Close every connection and open no more, as when the process is killed."""
        self._dead = True
        for connection in list(self._open):
            connection.transport.abort()


class _Outgoing:
    """Wraps an outgoing connection, and drops its bytes in both directions once the link is cut.

    The socket uses it as its protocol, and the node uses it as its transport.
    """

    transport: Transport

    def __init__(
        self, network: NodeNetwork, inner: StreamProtocol, is_cut: Callable[[], bool]
    ) -> None:
        self._network = network
        self._inner = inner
        self._is_cut = is_cut
        self.broken = False
        self.get_buffer = inner.get_buffer
        self.pause_writing = inner.pause_writing
        self.resume_writing = inner.resume_writing

    def __getattr__(self, name: str) -> Any:
        return getattr(self.__dict__.get("transport"), name)

    def _passes(self) -> bool:
        self.broken = self.broken or self._is_cut()
        return not self.broken and not self._network._dead

    def connection_made(self, transport: Transport) -> None:
        self.transport = transport
        self._network._open[self] = None
        self._inner.connection_made(cast(Transport, self))

    def buffer_updated(self, nbytes: int) -> None:
        if self._passes():
            self._inner.buffer_updated(nbytes)

    def eof_received(self) -> bool | None:
        return self._inner.eof_received() if self._passes() else True

    def connection_lost(self, error: BaseException | None) -> None:
        self._network._open.pop(self, None)
        self._inner.connection_lost(error)

    def write(self, data: Buffer) -> None:
        if self._passes():
            self.transport.write(data)

    def write_views(self, buffers: Sequence[Buffer]) -> None:
        """See `ports.Transport.write_views`."""
        self.writelines([b"".join(buffers)])

    def writelines(self, buffers: Sequence[Buffer]) -> None:
        if self._passes():
            self.transport.writelines(buffers)
