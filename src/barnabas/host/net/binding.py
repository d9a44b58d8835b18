"""Binds the port of every TCP server, unless another program answers on it.

Linux refuses such a port by itself. macOS and Windows let a socket bind 127.0.0.1 while another
listens on 0.0.0.0, and the reverse, and one of the two then gets the other's local clients. So on
those systems a connection is tried first. What a stopped server leaves behind accepts none.
"""

import errno
import socket
import sys
from contextlib import suppress
from typing import Any, Final

PROBE_TIMEOUT_S: Final = 0.1
"""How long to wait for a probe's connection. This is short because the kernel accepts a local
connection at once, whereas Windows takes seconds to report a refusal.
"""


def bind_server(sock: socket.socket, address: tuple[Any, ...]) -> None:
    """Bind a socket that will listen, even right after a restart. Raises `OSError`."""
    host, port, *scope = address
    if sys.platform != "linux" and port:
        targets = {sock.family: address}
        if host == "::":
            targets[socket.AF_INET6] = ("::1", port, *scope)
        both = host == "::" and not sock.getsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY)
        if both or host in ("", "0.0.0.0"):
            targets[socket.AF_INET] = ("127.0.0.1", port)
        if any(_answers(family, target) for family, target in targets.items()):
            raise OSError(errno.EADDRINUSE, "Address already in use")
    if sys.platform != "win32":  # There, this option would take the port from a running server.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    sock.bind(address)


def _answers(family: int, address: tuple[Any, ...]) -> bool:
    with suppress(OSError), socket.socket(family) as probe:
        probe.settimeout(PROBE_TIMEOUT_S)
        probe.bind((address[0], 0, *address[2:]))  # This fails for another machine's address.
        # If the kernel gave the probe the very port to test, it would connect to itself.
        return probe.getsockname()[1] != address[1] and probe.connect_ex(address) == 0
    return False
