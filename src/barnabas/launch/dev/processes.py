"""Keeps the processes of `barnabas dev` as they should be, and labels their output.

A process is described by a `Run`, which includes the stamps of its sources. It is restarted when its
`Run` changes, and only then: one that has failed would just fail again. Each restarts as soon
as it has stopped, without waiting for the others.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias

from barnabas.host.clock import HostClock, monotonic_ms
from barnabas.host.net.announcements import STREAMS_FOLDER
from barnabas.host.subprocesses.children import Child, start_child, start_command
from barnabas.launch.dev.sources import Stamp
from barnabas.operations.escaping import printable
from barnabas.shielding import shield

Show: TypeAlias = Callable[[str, str], None]
"""Takes a label and a line."""
_LINE_BYTES: Final = 65_536
_TRACEBACK: Final = "Traceback (most recent call last):"
_MAX_HELD_LINES: Final = 1000
_DRAIN_S: Final = 1
_HANDOVER_S: Final = 5


class Run(NamedTuple):
    """A shell command, or the arguments of `barnabas`, and all that it depends on."""

    command: str | list[str]
    variables: Mapping[str, str] = {}
    sources: Mapping[Path, Stamp] = {}
    settings: object = None
    """What the process reads from the application's file."""


async def pause(duration_ms: int) -> None:
    """Wait on the machine's clock."""
    await HostClock(asyncio.get_running_loop()).sleep(duration_ms)


async def lines_of(stream: asyncio.StreamReader | None) -> AsyncIterator[str]:
    """Yield a pipe's lines. A very long line comes in pieces."""
    assert stream is not None
    rest = b""
    while data := await stream.read(_LINE_BYTES):
        *lines, rest = (rest + data).split(b"\n")
        if len(rest) >= _LINE_BYTES:
            lines, rest = [*lines, rest], b""
        for line in lines:
            # A progress bar redraws its line after each carriage return. Only the last one counts.
            yield line.decode(errors="replace").rstrip().rpartition("\r")[2]
    if rest:
        yield rest.decode(errors="replace").rstrip()


class Process:
    """One started `Run`. `ended` completes with its exit status once its output has been shown."""

    def __init__(self, name: str, run: Run, child: Child, show: Show) -> None:
        self.run, self._name, self._child, self._show = run, name, child, show
        self.stopping_ms: int | None = None
        """When it was asked to stop."""
        self.last_line = ""
        self.ended = asyncio.create_task(self._watch())

    @property
    def has_failed(self) -> bool:
        """Whether it has ended with an error."""
        return bool(self._child.returncode)

    @property
    def is_stopping(self) -> bool:
        """Whether it has been asked to stop."""
        return self.stopping_ms is not None

    async def _watch(self) -> int:
        child = self._child
        readers = [asyncio.create_task(self._relay(each)) for each in (child.stdout, child.stderr)]
        # A daemon that the command has started can keep the pipes open, and `wait` waits for them.
        while child.returncode is None:
            await pause(50)
        await asyncio.wait(readers, timeout=_DRAIN_S)
        for each in readers:
            each.cancel()
        if child.returncode and not self.is_stopping:
            again = (
                " Save a fix to start it again." if self.run.sources or self.run.settings else ""
            )
            self._show("dev", f"{self._name} has failed, with exit code {child.returncode}.{again}")
        elif not self.is_stopping:
            self._show("dev", f"{self._name} has finished.")
        if isinstance(self.run.command, str) and (folder := self.run.variables.get(STREAMS_FOLDER)):
            # A program that was killed has not removed its announcements.
            for path in Path(folder).glob("*.url"):
                path.unlink(missing_ok=True)
        return child.returncode

    async def _relay(self, stream: asyncio.StreamReader | None) -> None:
        # The traceback of our own interruption is no error, so it is held back and dropped.
        held: list[str] = []
        async for line in lines_of(stream):
            if self.is_stopping and (held or line == _TRACEBACK) and len(held) < _MAX_HELD_LINES:
                held = [] if line == "KeyboardInterrupt" else [*held, line]
            else:
                self.last_line = line or self.last_line
                self._show(self._name, line)
        for line in held:
            self._show(self._name, line)

    async def stop(self) -> None:
        """Ask it to stop, and wait until it has."""
        self.request_stop()
        await shield(self.ended)

    def request_stop(self, *, again: bool = False) -> None:
        """Ask it to stop, unless that was done before. Asking `again` kills it."""
        if again or not self.is_stopping:
            self.stopping_ms = self.stopping_ms or monotonic_ms()
            with suppress(ProcessLookupError):
                self._child.terminate()


def _reason(name: str, old: Run, new: Run | None) -> str:
    """Name the file that has changed, which exposes a program that writes its own sources."""
    if new is None:
        return f"Stopping {name}."
    changed = sorted(path for path, _ in old.sources.items() ^ new.sources.items())
    if not changed or old._replace(sources=new.sources) != new:
        return f"Restarting {name}."
    return printable(f"Restarting {name}, because {os.path.relpath(changed[0])} has changed.")


class Processes:
    """The latest process of each name, whether it still runs or not. `on_end` gets each that ends."""

    def __init__(self, show: Show, on_end: Callable[[Process], None] = lambda _: None) -> None:
        self._show, self._on_end = show, on_end
        self.started: dict[str, Process] = {}

    async def start(self, name: str, run: Run) -> Process:
        """Start a process, and show its output under `name`."""
        if isinstance(run.command, str):
            child = await start_command(run.command, run.variables)
        else:
            child = await start_child(run.command, run.variables)
        process = self.started[name] = Process(name, run, child, self._show)
        process.ended.add_done_callback(lambda _: self._on_end(process))
        return process

    async def match(self, wanted: Mapping[str, Run]) -> None:
        """Start and stop processes to match `wanted`. Call it again whenever one has ended."""
        removed = []
        for name, each in self.started.items():
            if each.run != wanted.get(name) and not each.is_stopping:
                self._show("dev", _reason(name, each.run, wanted.get(name)))
                each.request_stop()
                removed += [each.ended] * (name not in wanted)
        if removed:  # A program that was renamed needs the port that it had under its old name.
            await asyncio.wait(removed, timeout=_HANDOVER_S)
        for name, each in list(self.started.items()):
            if each.is_stopping and each.ended.done():
                del self.started[name]
        for name, run in wanted.items():
            if name not in self.started:
                await self.start(name, run)

    async def stop(self, names: Iterable[str]) -> None:
        """Stop these processes together."""
        stopped = {name: self.started[name] for name in names}
        await asyncio.gather(*(each.stop() for each in stopped.values()))
        for name in stopped:
            del self.started[name]
