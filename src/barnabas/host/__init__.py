"""The implementations of `barnabas.ports` for a real machine, and other code that needs the OS.

A port is an interface through which a node or a client reaches the outside world. Begin with
`open_ports`, which returns all of them for one event loop. Get the loop from `new_event_loop()`, or
call `open_ports` inside the coroutine that you pass to `run(main)`.

  port          implemented in
  Clock         `clock.py`
  Random        `random_.py`
  Executor      `executor.py` (threads), `subprocesses/` (long jobs in other processes)
  Disk, File    `files/`
  Network       `net/`, which also has TLS and HTTP
  Machine       `system/`, which also has resource limits, signals and start-up checks
  ObjectStore   `object_stores/`; opened by URL, not by `open_ports`

`credentials/` loads key stores and fetches tokens. `background.py` runs an event loop in a thread
for the blocking clients.
"""

import asyncio
import os
from collections.abc import Callable
from contextvars import ContextVar
from typing import NamedTuple

from barnabas.host.clock import HostClock
from barnabas.host.executor import HostExecutor
from barnabas.host.files.disk import HostDisk, open_disk
from barnabas.host.loop import new_event_loop, run
from barnabas.host.net.network import HostNetwork
from barnabas.host.random_ import HostRandom
from barnabas.host.system.machine import HostMachine
from barnabas.ports import Clock, Network

__all__ = ["OTHER_TIME", "HostPorts", "compressing_threads", "new_event_loop", "open_ports", "run"]


class HostPorts(NamedTuple):
    """The `ports.Ports` of this machine, bound to one event loop."""

    clock: Clock
    random: HostRandom
    executor: HostExecutor
    disk: HostDisk
    network: Network
    machine: HostMachine

    def close(self) -> None:
        """Wait for queued jobs and end the threads. Locks and files stay open. Idempotent."""
        self.executor.close()
        self.disk.close()


OTHER_TIME: ContextVar[Callable[[asyncio.AbstractEventLoop, HostPorts], HostPorts] | None]
OTHER_TIME = ContextVar("other time", default=None)
"""A hook that lets a test give another clock to the clients created in its context.

If it is set, `open_ports` passes the real ports through this function and returns the result.
"""


def compressing_threads() -> int:
    """The size of a producer's thread pool: one thread per core, at least 2 and at most 4.

    More threads than cores would slow down the producer's event loop.
    """
    return min(max(os.cpu_count() or 1, 2), 4)


def open_ports(
    loop: asyncio.AbstractEventLoop, *, threads: int = 4, background: bool = False
) -> HostPorts:
    """Open the ports of this machine for `loop`.

    `threads` limits both the executor's threads and the parallel syncs of `sync_files`. Set
    `background` if the loop runs in a background thread. Socket writes then release the GIL (see
    `HostNetwork`).
    """
    ports = HostPorts(
        clock=HostClock(loop),
        random=HostRandom(),
        executor=HostExecutor(loop, threads),
        disk=open_disk(sync_threads=threads),
        network=HostNetwork(loop, background=background),
        machine=HostMachine(),
    )
    other = OTHER_TIME.get()
    return ports if other is None else other(loop, ports)
