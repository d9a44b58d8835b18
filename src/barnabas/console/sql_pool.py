"""Runs the page's SQL in a few worker processes, within a time and a memory limit."""

import asyncio
import json
import os
import shutil
import tempfile
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from importlib.util import find_spec
from typing import Final, NamedTuple

import msgspec

from barnabas.client.known_nodes import known_nodes
from barnabas.console import sql_worker
from barnabas.console.config import ConsoleConfig
from barnabas.console.errors import ConsoleError
from barnabas.extras import install_hint
from barnabas.host.credentials.environment import renewed
from barnabas.host.subprocesses.parents import OWN_GROUP
from barnabas.host.subprocesses.protocol import module_command
from barnabas.wire.addresses import DEFAULT, parse_addresses

_WORKERS: Final = 3
_IDLE_S: Final = 300


class Query(msgspec.Struct):
    """A request to run SQL."""

    sql: str
    start: str = msgspec.field(default="", name="from")
    until: str = ""
    keep_unparsed: bool = False
    csv: bool = False
    zone: str = "UTC"
    key_format: str = "auto"
    value_format: str = "auto"


class Reader(NamedTuple):
    """Whom a query runs for. A worker keeps records and tables, so it serves only one reader."""

    settings: Mapping[str, object]
    readable: frozenset[str] = frozenset()
    """The topics that the user may read. Losing a right thus also loses the records."""


@dataclass
class _Worker:
    reader: Reader
    process: asyncio.subprocess.Process
    directory: str
    used: float = 0

    def send(self, message: object) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(json.dumps(message).encode() + b"\n")

    async def kill(self) -> None:
        with suppress(ProcessLookupError):
            self.process.kill()
        await self.process.communicate()
        await asyncio.to_thread(shutil.rmtree, self.directory, ignore_errors=True)


class SqlPool:
    """A pool of SQL worker processes, which are started on demand.

    A query goes to its reader's idle worker that was used last, because that worker still has the
    records of the recent queries. All readers together have at most `_WORKERS`.
    """

    def __init__(self, config: ConsoleConfig) -> None:
        self._config = config
        self._idle: list[_Worker] = []
        self._busy = 0
        self._slots = asyncio.Semaphore(_WORKERS)

    async def run(self) -> None:
        """Stop workers that have been idle for `_IDLE_S`. When cancelled, stop all idle workers."""
        try:
            while True:
                await asyncio.sleep(10)
                while self._idle and time.monotonic() - self._idle[0].used > _IDLE_S:
                    await self._idle.pop(0).kill()
        finally:
            while self._idle:
                await self._idle.pop().kill()

    async def execute(self, query: Query, reader: Reader) -> bytes:
        """Run a query, and return the result as JSON. Raises `ConsoleError`."""
        limit = self._config.sql_timeout_s
        try:
            async with asyncio.timeout(limit), self._slots:
                self._busy += 1
                try:
                    response = await self._use(await self._take(reader), query)
                finally:
                    self._busy -= 1
        except TimeoutError:
            raise ConsoleError(
                f"The query was stopped after {limit:g} s. Read less with From, raise "
                "--sql-timeout, or use `barnabas sql`."
            ) from None
        if response.startswith(b'{"error"'):
            failure = json.loads(response)
            status = failure["status"] if self._config.cluster_logins else 400
            raise ConsoleError(failure["error"], status)
        return response

    async def _use(self, worker: _Worker, query: Query) -> bytes:
        try:
            response = await self._exchange(worker, query)
        except BaseException:
            await worker.kill()
            raise
        worker.used = time.monotonic()
        self._idle.append(worker)
        return response

    async def _take(self, reader: Reader) -> _Worker:
        for worker in reversed(self._idle):
            if worker.reader == reader and worker.process.returncode is None:
                self._idle.remove(worker)
                return worker
        while self._busy + len(self._idle) > _WORKERS:
            await self._idle.pop(0).kill()
        return await self._start(reader)

    async def _exchange(self, worker: _Worker, query: Query) -> bytes:
        options = {
            "start": query.start or "beginning",
            "until": query.until or "end",
            "keep_unparsed": query.keep_unparsed,
            "time_zone": query.zone,
            "key_format": query.key_format,
            "value_format": query.value_format,
            "skip_offline": True,
        }
        worker.send({"sql": query.sql, "csv": query.csv, "options": options})
        assert worker.process.stdout is not None
        response = await worker.process.stdout.readline()
        if response.endswith(b"\n"):
            return response
        if await worker.process.wait() == sql_worker.OUT_OF_MEMORY:
            raise ConsoleError(
                f"The query needs more than {self._config.sql_memory_mb} MB of memory. Read less "
                "with From, raise --sql-memory, or use `barnabas sql`."
            )
        raise ConsoleError("The query's process ended unexpectedly; see the console's log.", 500)

    async def _start(self, reader: Reader) -> _Worker:
        if not (find_spec("duckdb") and find_spec("pyarrow")):
            raise ConsoleError(f"SQL needs DuckDB and pyarrow: {install_hint('console')}", 501)
        process = await asyncio.create_subprocess_exec(
            *module_command(sql_worker.__name__),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            limit=sql_worker.MAX_RESPONSE_BYTES + 1,
            **OWN_GROUP,
        )
        worker = _Worker(reader, process, tempfile.mkdtemp(prefix="barnabas-console-"))
        addresses = parse_addresses(reader.settings.get("bootstrap.servers", DEFAULT))
        worker.send(
            {
                "nodes": [addresses, *known_nodes(addresses).cluster],
                "settings": dict(renewed(reader.settings)),
                "schema_registry": self._config.schema_registry,
                "memory_mb": self._config.sql_memory_mb,
                "directory": worker.directory,
                "parent": os.getpid(),
            }
        )
        return worker
