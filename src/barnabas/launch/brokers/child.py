"""The main module of a broker's process. It serves the supervisor's requests (`process.py`).

The process dies at once with its supervisor. A killed node therefore frees its ports and locks as
one process does, and is fenced as quickly.
"""

import asyncio
import os
import pickle
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import IO, Any

from barnabas.host.subprocesses.parents import Parent, take_input
from barnabas.host.subprocesses.protocol import frame, frames
from barnabas.launch import logs
from barnabas.launch.brokers.process import AFTER_START, APPLY, START, STOP, Launch
from barnabas.launch.running import Started, applying, run_node, start_node, until_stopped
from barnabas.operations.exits import Exit, Failure
from barnabas.ports import Ports
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.monitoring.http import Page
from barnabas.server.monitoring.monitor import NodePages
from barnabas.server.node import Node
from barnabas.telemetry import get_logger

log = get_logger("barnabas.cli")


class _Requests:
    """Runs the supervisor's requests on the event loop. Threads do the blocking I/O of the pipes."""

    def __init__(self, output: IO[bytes], node: Node, ports: Ports, stop: asyncio.Event) -> None:
        self._output = output
        self._node = node
        self._clock = ports.clock
        self._stop = stop
        self._routes = NodePages(node, ports).routes
        self._loop = asyncio.get_running_loop()
        self._writer = ThreadPoolExecutor(1)
        self.start = asyncio.Event()
        self.cleanup = AsyncExitStack()

    def read(self, requests: Iterator[bytes]) -> None:
        try:
            for data in requests:
                with suppress(RuntimeError):  # the loop has closed, and the process is ending
                    self._loop.call_soon_threadsafe(self._receive, *pickle.loads(data))
        finally:
            os._exit(Exit.FAILED)

    def _receive(self, name: str, argument: object) -> None:
        if name == STOP:
            self._stop.set()
        if name in (START, STOP):
            self.start.set()
        else:
            asyncio.run_coroutine_threadsafe(self._serve(name, argument), self._loop)

    def respond(self, name: str, result: object) -> None:
        self._writer.submit(self._output.write, frame(pickle.dumps((name, result))))
        self._writer.submit(self._output.flush)

    async def _serve(self, name: str, argument: object) -> None:
        try:
            result = await self._result(name, argument)
        except Exception:
            log.exception("a bug of ours: the request %s failed", name)
            result = None
        self.respond(name, result)

    async def _result(self, name: str, argument: Any) -> object:
        if name == APPLY:
            return await self.cleanup.enter_async_context(
                applying(argument, self._node, self._stop)
            )
        if name == AFTER_START:
            await argument(self._node)
            return True
        page = await self._routes[name]()
        pieces = []
        for piece in [page.body] if isinstance(page.body, bytes) else page.body:
            pieces.append(piece)
            await self._clock.sleep(0)
        return Page(page.status, b"".join(pieces))


async def _serve(
    incoming: Iterator[bytes], output: IO[bytes], node: Node, ports: Ports, stop: asyncio.Event
) -> None:
    requests = _Requests(output, node, ports, stop)
    threading.Thread(target=requests.read, args=(incoming,), name="requests", daemon=True).start()
    await requests.start.wait()
    try:
        if stop.is_set() or not await start_node(node, stop):
            return
    except Failure as failure:
        requests.respond(START, failure)
        raise
    requests.respond(START, Started.of(node))
    async with requests.cleanup:
        await until_stopped(node, stop)


def main() -> None:
    """Run the broker that the first frame describes."""
    Parent(os.getppid()).die_together()
    incoming, output = frames(os.fdopen(take_input(), "rb")), os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    if (first := next(incoming, None)) is None:
        return
    launch: Launch = pickle.loads(first)
    config = BrokerConfig.from_properties(launch.properties)
    logs.set_up(launch.log_format, launch.log_level, fields={"broker": config.node_id})
    try:
        run_node(config, launch.cluster_id, partial(_serve, incoming, output))
    except Failure as failure:  # the log or the supervisor has the reason
        sys.exit(failure.code)


if __name__ == "__main__":
    main()
