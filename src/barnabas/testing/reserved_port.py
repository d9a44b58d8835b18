"""A free port that stays a node's own while the node is down.

The system gives any free port of its range to the next outgoing connection. A node that restarts on
such a port can find it taken, unless another socket has kept it bound in the meantime.
"""

from __future__ import annotations

import socket
import weakref

_CAN_LISTEN_ON_BOUND_PORT = hasattr(socket, "SO_DOMAIN")
"""Linux lets a socket listen on a port that another has bound without listening."""


class ReservedPort:
    """Keeps `port` bound until `release`, or until it is collected. Only Linux allows that."""

    def __init__(self, host: str) -> None:
        holder = socket.socket()
        self._close = weakref.finalize(self, holder.close)
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((host, 0))
        self.port: int = holder.getsockname()[1]
        if not _CAN_LISTEN_ON_BOUND_PORT:
            self.release()

    def release(self) -> None:
        """Let the system give the port to others again. It may be called more than once."""
        self._close()
