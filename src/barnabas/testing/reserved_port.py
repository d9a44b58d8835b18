"""Reserves a free port for a node, so that the port is still available after a restart.

The operating system may give any unused ephemeral port to an outgoing connection. A node that
restarts can therefore find its port taken, unless another socket has kept the port bound.
"""

import socket
import weakref

_CAN_LISTEN_ON_BOUND_PORT = hasattr(socket, "SO_DOMAIN")
"""True on Linux, which lets a socket listen on a port that another has bound without listening."""


class ReservedPort:
    """Picks a free `port`, and keeps it bound until `release` or garbage collection.

    Only Linux lets the node listen on a port that is bound like this. On other systems the port is
    released immediately.
    """

    def __init__(self, host: str) -> None:
        holder = socket.socket()
        self._close = weakref.finalize(self, holder.close)
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((host, 0))
        self.port: int = holder.getsockname()[1]
        if not _CAN_LISTEN_ON_BOUND_PORT:
            self.release()

    def release(self) -> None:
        """Unbind the port, so that the system can reuse it. It is safe to call this twice."""
        self._close()
