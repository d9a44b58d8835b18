"""Ports for servers that tests start.

A port is often bound seconds after it was chosen, and again after a restart. So it lies below the
range that the system gives to other sockets, each worker of xdist has a share of its own, and a
process does not get a port twice: a client that outlives its test cannot reach a later node.
"""

import contextlib
import itertools
import os
import socket
from collections import deque
from random import SystemRandom

PAIRS = range(12_000, 32_000, 2)


def _share() -> list[int]:
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    ports = [port for port in PAIRS if port % 100 // 2 % workers == worker % min(workers, 50)]
    SystemRandom().shuffle(ports)  # not `random`: two runs of one commit share its seed
    return ports


_candidates = itertools.cycle(_share())
_of_further_brokers: set[int] = set()
_recent: deque[int] = deque(maxlen=50)
"""The latest results, which their servers may not have bound yet."""


def free_port(brokers: int = 1) -> int:
    """A free TCP port of the loopback interface. The next one, for a controller, is free too.

    So are the ports that follow from it for a node with several `brokers`.
    """
    while True:
        port = next(_candidates)
        wanted = {port + 1, *range(port, port + 100 * brokers, 100)}
        if wanted & {*_of_further_brokers, *_recent} or max(wanted) > PAIRS.stop:
            continue
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            for each in wanted:
                stack.enter_context(socket.socket()).bind(("127.0.0.1", each))
            _of_further_brokers.update(wanted - {port, port + 1})
            _recent.append(port)
            return port
