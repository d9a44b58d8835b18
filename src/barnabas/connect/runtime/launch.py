"""Starts a worker together with its REST server."""

import asyncio
import logging
from collections.abc import AsyncIterator, Coroutine
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

from barnabas.connect.errors import ConnectError, require
from barnabas.connect.plugins import Plugins
from barnabas.connect.runtime.worker import Worker
from barnabas.connect.runtime.worker_config import WorkerConfig
from barnabas.telemetry import get_logger

NO_REST = "http://standalone/"
_log = get_logger("barnabas.connect")


@asynccontextmanager
async def running(
    config: WorkerConfig, plugins: Plugins | None = None, *, rest: bool = True
) -> AsyncIterator[Worker]:
    """Start a worker and its REST server, and stop both when the `async with` block ends.

    If the server can't start, a standalone worker that has no `listeners` setting runs without it.
    Raises `ConnectError` or `CannotConnect`.
    """
    async with AsyncExitStack() as stack:
        url, sockets, server = NO_REST, [], None
        try:
            if rest:
                server = require("barnabas.connect.rest.server", "connect")
                sockets = [stack.enter_context(each) for each in server.bind(config)]
                url = server.advertised_url(config, sockets)
        except ConnectError as error:
            if config.distributed or config["listeners"]:
                raise
            # The config did not ask for REST, so a missing extra is logged only at DEBUG.
            _log.log(logging.INFO if server else logging.DEBUG, "Running without REST: %s", error)
        worker = await stack.enter_async_context(Worker(config, url, plugins))
        if server is not None and sockets:
            await stack.enter_async_context(server.serving(worker, sockets))
        await until_failure(worker, worker.start())
        yield worker


async def until_failure(worker: Worker, work: Coroutine[Any, Any, Any]) -> None:
    """Await `work`. If the worker fails first, cancel `work` and raise the worker's error."""
    tasks = [asyncio.create_task(work), asyncio.create_task(worker.failed.wait())]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
    if worker.failure is not None:
        raise worker.failure
    tasks[0].result()
