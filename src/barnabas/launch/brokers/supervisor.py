"""`Supervisor`: the main process of a node with several brokers.

It holds the metrics port and no other, because a dead broker is fenced when its port refuses.

- **Starting.** The first broker starts alone: it checks the node's directories, and may be the
  controller. The others follow together. If any fails, the node's start fails with its reason.
- **Running.** A broker that ends or hangs is started again, after a pause that grows while it keeps
  failing. The others serve meanwhile, and the node is not ready.
- **Failing.** The node ends, as one with a single broker would, if its first broker cannot start
  again. It also ends if its directories have vanished, because a restart would format new ones.
- **Stopping.** The first broker stops last, because the others may need its vote to hand over.
"""

import asyncio
import os
import signal
import sys
from collections.abc import Callable, Iterable
from contextlib import AbstractAsyncContextManager, closing, suppress
from functools import partial
from typing import Any, Final

from barnabas.host import open_ports
from barnabas.host.system.dump import Line, dump_on_signal
from barnabas.launch.brokers.layout import broker_properties, with_ports
from barnabas.launch.brokers.process import START, BrokerProcess, Launch
from barnabas.launch.running import Started, start_error
from barnabas.operations.exits import Exit, Failure
from barnabas.ports import Clock
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.log.names import META_PROPERTIES
from barnabas.server.monitoring.combined import Absent, combined_routes
from barnabas.server.monitoring.http import Page
from barnabas.server.monitoring.monitor import Monitor
from barnabas.telemetry import get_logger
from barnabas.wire.backoff import backoff_ms

log = get_logger("barnabas.cli")

FIRST_PAUSE_MS: Final = 100
MAX_PAUSE_MS: Final = 30_000
#: A broker is killed after it has missed this many checks in a row. They are counted, not timed, so
#: that a pause of the whole machine kills none.
MISSED_CHECKS: Final = 12
CHECK_S: Final = 5.0
#: The node ends after this many failed starts in a row of its first broker. A start has also
#: failed if the broker ends within `MAX_PAUSE_MS`.
FAILED_STARTS: Final = 5


class _Broker:
    """One broker through all its restarts."""

    def __init__(self, launch: Launch, clock: Clock) -> None:
        self.launch = launch
        self.id = int(launch.properties["node.id"])
        self.process: BrokerProcess | None = None
        self._clock = clock

    async def start(self) -> Started:
        """Run a new process until it serves. Raises `Failure`, once that process has ended."""
        try:
            process = self.process = await BrokerProcess.spawn(self.launch)
        except OSError as error:
            raise Failure(f"Broker {self.id} got no process: {error.strerror}.") from None
        await process.request("/livez")  # unwatched: many brokers' imports on few cores take long
        watching = asyncio.create_task(self._watch())
        try:
            result = await process.request(START)
        finally:
            watching.cancel()
        if isinstance(result, Started):
            properties = with_ports(self.launch.properties, result.ports)
            self.launch = self.launch._replace(properties=properties)
            return result
        ending = await self._watch()
        if isinstance(result, Failure):
            raise Failure(f"Broker {self.id}: {result.message}", result.code, result.hint)
        raise Failure(f"Broker {self.id} {ending} during its start.")

    async def keep_running(self, node: BrokerConfig) -> Failure:
        """Restart the broker whenever it ends. Returns only with a reason to end the node."""
        problem, failures = "", 0
        files = [f"{path}/{META_PROPERTIES}" for path in (node.metadata_log_dir, *node.log_dirs)]
        while True:
            began_ms = self._clock.monotonic_ms()
            problem = problem or f"Broker {self.id} {await self._watch()}."
            if self._clock.monotonic_ms() - began_ms > MAX_PAUSE_MS:
                failures = 0
            if self.id == node.node_id and failures == FAILED_STARTS:
                return Failure(f"The node stops after {failures} failed starts. {problem}")
            pause_ms = backoff_ms(failures, FIRST_PAUSE_MS, MAX_PAUSE_MS)
            failures += 1
            log.error("%s It starts again in %.1f s", problem, pause_ms / 1000)
            await self._clock.sleep(pause_ms)
            problem = ""
            if not await asyncio.to_thread(any, map(os.path.exists, files)):
                text = f"The node stops: {files[0]} is gone or cannot be read."
                return Failure(text, Exit.CANNOT_START, "Is its disk mounted?")
            try:
                await self.start()
                log.info("broker %d serves again", self.id)
            except Failure as failure:
                problem = failure.message.rstrip(".") + "."

    async def _watch(self) -> str:
        """Wait for the process to end, and say how it did. Kill it if its event loop hangs."""
        process, missed = self.process, 0
        assert process is not None
        while not process.ended.done():
            try:
                async with asyncio.timeout(CHECK_S):
                    await process.request("/livez")
                missed = 0
                await asyncio.wait({process.ended}, timeout=CHECK_S)
            except TimeoutError:
                if (missed := missed + 1) == MISSED_CHECKS:
                    log.error("broker %d has not responded for %d s", self.id, missed * CHECK_S)
                    process.kill()
        status = process.ended.result()
        return f"was killed by signal {-status}" if status < 0 else f"ended with exit code {status}"

    async def stop(self) -> bool:
        """Stop the process if there is one. Returns False if that ended in an error."""
        if self.process is None or self.process.ended.done():
            return True
        self.process.stop()
        await self._watch()
        return self.process.ended.result() == 0

    async def page(self, path: str) -> Page | Absent:
        if self.process is None or not self.process.responded:
            return Absent.DOWN
        page: Page | None = await self.process.request(path)
        return page or Absent.DOWN


async def _reap_orphans(clock: Clock) -> None:
    """Collect the workers of dead brokers, which a container's first process inherits.

    The event loop collects its own children at once, so one that is seen twice is an orphan.
    """
    seen = None
    if sys.platform == "linux":
        while True:
            await clock.sleep(1_000)
            with suppress(ChildProcessError):
                ended = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
                if ended is not None and ended == seen:
                    os.waitpid(ended.si_pid, os.WNOHANG)
                seen = ended


class Supervisor:
    """Runs `count` brokers for the node `config`. `launch` has the settings that they share."""

    def __init__(self, config: BrokerConfig, count: int, launch: Launch) -> None:
        self._config = config
        self._ports = open_ports(asyncio.get_running_loop())
        self._properties = partial(broker_properties, config, count=count)
        self._brokers = [
            _Broker(launch._replace(properties=self._properties(index)), self._ports.clock)
            for index in range(count)
        ]
        self._tasks: list[asyncio.Task[object]] = []
        self._stage = "starting"
        self._failures: asyncio.Queue[Failure] = asyncio.Queue()

    async def run(
        self,
        stop: asyncio.Event,
        serving: Callable[[list[Started]], AbstractAsyncContextManager[None]],
    ) -> None:
        """Start the brokers, stay inside `serving` until `stop`, and stop them. Raises `Failure`."""
        first, *others = self._brokers
        with (
            closing(self._ports),
            closing(Monitor(self._config, self._ports)) as monitor,
            dump_on_signal(asyncio.get_running_loop(), self._dump),
        ):
            work = asyncio.create_task(self._serve(monitor, serving))
            failed = asyncio.create_task(self._failures.get())
            self._tasks += [work, failed, asyncio.create_task(stop.wait())]
            if os.getpid() == 1:
                self._tasks.append(asyncio.create_task(_reap_orphans(self._ports.clock)))
            try:
                await asyncio.wait(self._tasks, return_when=asyncio.FIRST_COMPLETED)
            finally:
                self._stage = "stopping"
                for task in self._tasks:
                    task.cancel()
                await asyncio.gather(*self._tasks, return_exceptions=True)
                clean = [*await asyncio.gather(*(b.stop() for b in others)), await first.stop()]
        if not failed.cancelled():
            raise failed.result()
        if not work.cancelled():
            work.result()
        if not all(clean):
            raise Failure("A broker did not stop cleanly.", Exit.FAILED, "See the log above.")
        log.info("the node has stopped")

    async def _serve(
        self,
        monitor: Monitor,
        serving: Callable[[list[Started]], AbstractAsyncContextManager[None]],
    ) -> None:
        pages = {each.id: each.page for each in self._brokers}
        routes = combined_routes(pages, lambda: self._stage, monitor.samples)
        try:
            address = await monitor.listen(routes)
        except Exception as error:
            raise start_error(error, self._config) from error
        first = await self._start(self._brokers[0])
        port = first.ports.get("".join(self._config.controller_listener_names[:1]), 0)
        starts = []
        for index, broker in enumerate(self._brokers[1:], 1):
            own = self._properties(index, controller_port=port)
            broker.launch = broker.launch._replace(properties=own, cluster_id=first.cluster_id)
            starts.append(asyncio.create_task(self._start(broker)))
        self._tasks += starts
        started = [first._replace(monitor_address=address), *await asyncio.gather(*starts)]
        self._stage = "running"
        async with serving(started):
            await asyncio.gather(*(t for t in self._tasks if t is not asyncio.current_task()))

    async def _start(self, broker: _Broker) -> Started:
        async def keep_running() -> None:
            self._failures.put_nowait(await broker.keep_running(self._config))

        started = await broker.start()
        self._tasks.append(asyncio.create_task(keep_running()))
        return started

    async def request_first(self, name: str, argument: object) -> Any:
        """Have the first broker do work for the whole node. Returns None if it fails or is down."""
        process = self._brokers[0].process
        return None if process is None else await process.request(name, argument)

    def _dump(self) -> Iterable[Line]:
        """Pass SIGQUIT on, so that each broker logs a dump too."""
        for broker in self._brokers:
            if (process := broker.process) and process.responded and not process.ended.done():
                yield "broker", {"id": broker.id, "pid": process.pid}
                if sys.platform != "win32":
                    with suppress(ProcessLookupError):
                        os.kill(process.pid, signal.SIGQUIT)
