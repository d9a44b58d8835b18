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
from typing import Final, Literal, NamedTuple, TypeAlias

from barnabas.host.clock import HostClock, monotonic_ms
from barnabas.host.net import announcements as reports
from barnabas.host.net.announcements import STREAMS_FOLDER, StreamsFailure
from barnabas.host.subprocesses.children import Child, start_child, start_command
from barnabas.launch.dev.events import Entry, read_entry
from barnabas.launch.dev.sources import Stamp, forget_bytecode
from barnabas.operations.escaping import printable
from barnabas.shielding import shield

Show: TypeAlias = Callable[[str, str], None]
"""Takes a label and a line."""
OnEntry: TypeAlias = Callable[[str, Entry], None]
"""Takes a label and a line of a JSON log."""
_LINE_BYTES: Final = 65_536
_ENTRY_BYTES: Final = 16 << 20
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
    streams: tuple[str, ...] = ()
    """The ids of its Streams applications, as far as the file names them."""
    log: tuple[Literal["stdout", "stderr"], ...] = ()
    """Its outputs that are a JSON log. The others may have users' records, and are only shown."""


async def pause(duration_ms: int) -> None:
    """Wait on the machine's clock."""
    await HostClock(asyncio.get_running_loop()).sleep(duration_ms)


async def lines_of(stream: asyncio.StreamReader | None, limit: int) -> AsyncIterator[str]:
    """Yield a pipe's lines. A line of more than `limit` bytes may come in pieces."""
    assert stream is not None
    rest = b""
    while data := await stream.read(_LINE_BYTES):
        *lines, rest = (rest + data).split(b"\n")
        if len(rest) >= limit:
            lines, rest = [*lines, rest], b""
        for line in lines:
            # A progress bar redraws its line after each carriage return. Only the last one counts.
            yield line.decode(errors="replace").rstrip().rpartition("\r")[2]
    if rest:
        yield rest.decode(errors="replace").rstrip()


class Process:
    """One started `Run`. `ended` completes with its exit status once its output has been shown."""

    def __init__(self, name: str, run: Run, child: Child, show: Show, on_entry: OnEntry) -> None:
        self.run, self._name, self._child = run, name, child
        self._show, self._on_entry = show, on_entry
        self.folder = run.variables.get(STREAMS_FOLDER) if isinstance(run.command, str) else None
        """Where a program's Streams applications report."""
        self.stopping_ms: int | None = None
        """When it was asked to stop."""
        self.reported: set[str] = set()
        """The ids of its Streams applications whose failure has been shown."""
        self.ended = asyncio.create_task(self._watch())

    @property
    def has_failed(self) -> bool:
        """Whether it has ended with an error."""
        return bool(self._child.returncode)

    def new_failures(self) -> list[StreamsFailure]:
        """The failures of its Streams applications that are yet to be shown. It may still run."""
        found = [] if self.is_stopping else reports.failures(self.folder)
        self.reported &= {each.application_id for each in found}  # It may have started one again.
        return [each for each in found if each.application_id not in self.reported]

    @property
    def is_stopping(self) -> bool:
        """Whether it has been asked to stop."""
        return self.stopping_ms is not None

    async def _watch(self) -> int:
        child = self._child
        readers = [
            asyncio.create_task((self._read_log if name in self.run.log else self._relay)(stream))
            for name, stream in (("stdout", child.stdout), ("stderr", child.stderr))
        ]
        # A daemon that the command has started can keep the pipes open, and `wait` waits for them.
        while child.returncode is None:
            await pause(50)
        await asyncio.wait(readers, timeout=_DRAIN_S)
        for each in readers:
            each.cancel()
        if child.returncode and not self.is_stopping:
            text = f"{self._name} has failed, with exit code {child.returncode}."
            can_be_fixed = self.run.sources or self.run.settings
            self._show("dev", f"{text} Save a fix to start it again." if can_be_fixed else text)
            self._announce_death(text)
        elif not self.is_stopping:
            self._show("dev", f"{self._name} has finished.")
        reports.withdraw(self.folder, "*.url")  # A killed program has not done that itself.
        return child.returncode

    def _announce_death(self, text: str) -> None:
        """Report for Streams applications that could not, as after a kill or a syntax error."""
        if not reports.failures(self.folder):
            for name in self.run.streams or [self._name] * bool(reports.announcements(self.folder)):
                reports.announce_failure(self.folder, name, StreamsFailure(name, text))
                self.reported.add(name)

    async def _read_log(self, stream: asyncio.StreamReader | None) -> None:
        async for line in lines_of(stream, _ENTRY_BYTES):
            self._on_entry(self._name, read_entry(line))

    async def _relay(self, stream: asyncio.StreamReader | None) -> None:
        # The traceback of our own interruption is no error, so it is held back and dropped.
        held: list[str] = []
        async for line in lines_of(stream, _LINE_BYTES):
            if self.is_stopping and (held or line == _TRACEBACK) and len(held) < _MAX_HELD_LINES:
                held = [] if line == "KeyboardInterrupt" else [*held, line]
            else:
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

    def __init__(
        self,
        show: Show,
        on_entry: OnEntry = lambda *_: None,
        on_end: Callable[[Process], None] = lambda _: None,
    ) -> None:
        self._show, self._on_entry, self._on_end = show, on_entry, on_end
        self.started: dict[str, Process] = {}

    async def start(self, name: str, run: Run) -> Process:
        """Start a process, and show its output under `name`."""
        forget_bytecode(run.sources)
        if isinstance(run.command, str):
            child = await start_command(run.command, run.variables)
        else:
            child = await start_child(run.command, run.variables)
        process = self.started[name] = Process(name, run, child, self._show, self._on_entry)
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
                reports.withdraw(self.started.pop(name).folder, "*.failed")
        for name, run in wanted.items():
            if name not in self.started:
                await self.start(name, run)

    async def stop(self, names: Iterable[str]) -> None:
        """Stop these processes together."""
        stopped = {name: self.started[name] for name in names}
        await asyncio.gather(*(each.stop() for each in stopped.values()))
        for name in stopped:
            reports.withdraw(self.started.pop(name).folder, "*.failed")
