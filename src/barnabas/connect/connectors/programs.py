"""Runs Singer and Airbyte programs as child processes, and exchanges JSON Lines with them.

A connector can only run a command that the worker's config defines as `commands.NAME`.

A source program prints records, and from time to time a state from which a later run can resume.
Each state becomes a Connect offset, which the worker stores once all records before it are in
Kafka. After a crash, the records since the last stored state are sent again, so delivery is at
least once.
"""

import json
import os
import re
import select
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, ClassVar, Final, NamedTuple

from barnabas.connect.config import Config, Setting, suggestion
from barnabas.connect.connector import Context, Polled, SourceContext, TopicSource
from barnabas.connect.converters.json_data import dumps
from barnabas.connect.errors import ConfigError, ConnectError, DataError, Unavailable
from barnabas.connect.patterns import topic_name
from barnabas.connect.records import Batch, Position, Record
from barnabas.host.system.platforms import why_unavailable
from barnabas.serialization.json_text import loaded

MAX_LINE_BYTES: Final = 64 << 20
TAIL_BYTES: Final = 2000
_SECRET_NAME: Final = re.compile("pass|secret|token|key|credential|auth|ur[il]|dsn", re.IGNORECASE)


def json_object(text: str) -> dict[str, Any]:
    """Parse a JSON object. The `ValueError` does not quote the text, which may hold secrets."""
    try:
        value = json.loads(text)
    except ValueError as error:
        raise ValueError(f"it is not JSON: {error}") from None
    if not isinstance(value, dict):
        raise ValueError("it must be a JSON object")
    return value


SETTINGS: Final = (
    Setting(
        "command",
        "command",
        doc="The program to run. The worker's config must define this NAME as commands.NAME.",
    ),
    Setting("command.config", "password", None, "The program's config as JSON.", check=json_object),
)


def check_config(config: Config, context: Context) -> None:
    """Refuse `command.config` if the worker restricts the folders that connectors may use.

    A program's config can name any file, so it amounts to access to all folders.
    """
    if config["command.config"] is not None and context.access.folders is not None:
        raise ConfigError(
            "command.config",
            "is not taken where the worker limits the folders; "
            "add --config FILE to the command in the worker's config",
        )


def check_program(config: Config, context: Context) -> None:
    """Raise `ConnectError` unless the command's executable can be found."""
    program = context.command(config["command"])[0]
    if shutil.which(program) is None:
        raise ConnectError(f"commands.{config['command']} can't be run: {program} is no program")


def _secrets(value: Any, secret: bool = False) -> Iterator[str]:
    if isinstance(value, dict):
        for name, item in value.items():
            yield from _secrets(item, secret or bool(_SECRET_NAME.search(name)))
    elif isinstance(value, list):
        for item in value:
            yield from _secrets(item, secret)
    elif secret and isinstance(value, str) and len(value) >= 4:
        yield value


def _at(value: Any, path: Sequence[str]) -> Any:
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value


class Stream(NamedTuple):
    """Identifies a stream. Only Airbyte uses the namespace, for example for a database schema."""

    name: str
    namespace: str = ""

    def __str__(self) -> str:
        return f"{self.namespace}.{self.name}" if self.namespace else self.name


class Program:
    """One run of a program. Its pipes are polled, so a stuck program can't block the task."""

    def __init__(
        self, config: Config, context: Context, arguments: Sequence[str] = (), **files: Any
    ) -> None:
        """Start the program. Each of `files` that is not None is passed as `--NAME PATH`, in JSON."""
        if reason := why_unavailable("programs"):
            raise ConnectError(reason)
        self._name = config["command"]
        command = context.command(self._name)
        # Airbyte's subcommand must come before a --config that the worker's command includes.
        at = command.index("--config") if "--config" in command else len(command)
        command[at:at] = arguments
        own = None if config["command.config"] is None else json_object(config["command.config"])
        self._hidden = sorted(_secrets(own), key=len, reverse=True)
        self._folder = tempfile.TemporaryDirectory(prefix="barnabas-connect-")
        for name, content in {"config": own, **files}.items():
            if content is not None:
                path = Path(self._folder.name, f"{name}.json")
                path.write_text(dumps(content), "utf-8")
                command += [f"--{name}", str(path)]
        pipe = subprocess.PIPE
        try:
            self._process: Any = subprocess.Popen(
                command, bufsize=0, stdin=pipe, stdout=pipe, stderr=pipe, process_group=0
            )
        except OSError as error:
            self._folder.cleanup()
            raise ConnectError(
                f"commands.{self._name} can't be run: {command[0]}: {error.strerror}"
            ) from None
        assert self._process.stdin is not None
        os.set_blocking(self._process.stdin.fileno(), False)
        self._open: list[Any] = [self._process.stdout, self._process.stderr]
        self._output, self._log = bytearray(), b""
        self.has_failed = False
        """If set, the run fails when the program ends, even with exit status 0."""

    def _exchange(self, seconds: float, data: memoryview | None = None) -> int:
        """Wait up to `seconds`, read any output, and write as much of `data` as the pipe accepts.

        Returns the number of bytes written.
        """
        poller = select.poll()
        for pipe in self._open:
            poller.register(pipe, select.POLLIN)
        if data is not None:
            poller.register(self._process.stdin, select.POLLOUT)
        ready = dict(poller.poll(seconds * 1000))
        for pipe in [each for each in self._open if each.fileno() in ready]:
            if not (chunk := pipe.read(1 << 18)):
                self._open.remove(pipe)
            elif pipe is self._process.stdout:
                self._output += chunk
            else:
                self.note(chunk)
        if data is not None and self._process.stdin.fileno() in ready:
            return self._process.stdin.write(data) or 0
        return 0

    def note(self, text: bytes) -> None:
        """Keep text for the error message of a failed run."""
        self._log = (self._log + text)[-32 * TAIL_BYTES :]

    def lines(self, seconds: float) -> list[bytes] | None:
        """Return the program's new lines of output, or None once it has exited.

        Raises `ConnectError` if the program has failed.
        """
        if not self._open and not self._output:
            with suppress(subprocess.TimeoutExpired):
                if self._process.wait(seconds) or self.has_failed:
                    raise self._failure()
                return None
            return []
        self._exchange(seconds)
        end = self._output.rfind(b"\n") + 1 if self._open else len(self._output)
        lines = bytes(self._output[:end]).split(b"\n")
        del self._output[:end]
        if len(self._output) > MAX_LINE_BYTES:
            raise ConnectError(f"{self._name} printed a line of over {MAX_LINE_BYTES >> 20} MiB")
        return [line for line in lines if line.strip()]

    def write(self, data: bytes, seconds: float) -> None:
        """Write `data` to the program's standard input. Its output meanwhile is discarded."""
        rest, deadline = memoryview(data), time.monotonic() + seconds
        try:
            while rest:
                rest = rest[self._exchange(0.2, rest) :]
                self._output.clear()
                self._check(deadline)
        except BrokenPipeError:
            self.finish(seconds)
            raise self._failure() from None

    def finish(self, seconds: float) -> list[bytes]:
        """Close the program's input, wait for it to exit, and return its last lines.

        Raises `ConnectError` if the program fails or leaves input unread.
        """
        deadline, printed = time.monotonic() + seconds, list[bytes]()
        while self._has_unread_input() and self._process.poll() is None:
            self._exchange(0.02)
            self._output.clear()
            self._check(deadline)
        if self._has_unread_input() and self._process.returncode == 0:
            raise ConnectError(f"{self._name} ended before it had read all records")
        self._process.stdin.close()
        while (lines := self.lines(0.2)) is not None:
            printed = (printed + lines)[-1000:]
            self._check(deadline)
        return printed

    def _has_unread_input(self) -> bool:
        import fcntl  # imported late: Windows imports this module to list connectors
        import termios

        pipe = self._process.stdin
        return not pipe.closed and any(fcntl.ioctl(pipe, termios.FIONREAD, bytes(4)))

    def _check(self, deadline: float) -> None:
        if time.monotonic() > deadline:
            raise Unavailable(f"{self._name} did not finish within command.timeout.ms")

    def without_secrets(self, text: str) -> str:
        """Return `text` with the secrets of `command.config` hidden."""
        for secret in self._hidden:
            text = text.replace(secret, "[hidden]").replace(json.dumps(secret)[1:-1], "[hidden]")
        return text

    def _failure(self) -> ConnectError:
        log = self.without_secrets(self._log.decode(errors="replace"))
        lines = log[-TAIL_BYTES:].strip().splitlines()[len(log) > TAIL_BYTES :] or ["no message"]
        status = self._process.returncode
        return ConnectError(
            f"{self._name} ended with status {status}: " + "\n".join([lines[-1], *lines[:-1]])
        )

    def close(self) -> None:
        """Terminate the program and its children, and remove its temporary files."""
        for number in (signal.SIGTERM, signal.SIGKILL):
            if self._process.poll() is None:
                with suppress(ProcessLookupError, subprocess.TimeoutExpired):
                    os.killpg(self._process.pid, number)
                    self._process.wait(2)
        for pipe in (self._process.stdin, self._process.stdout, self._process.stderr):
            pipe.close()
        self._folder.cleanup()


class ProgramSource(TopicSource):
    """The base of sources that run a program at intervals, and store its states as offsets."""

    settings: ClassVar[Sequence[Setting]] = (
        *SETTINGS,
        Setting(
            "topic",
            default="${stream}",
            doc="The topic to write to. It may contain ${stream} and ${namespace}.",
        ),
        Setting("streams", "list", (), "The streams to read; all if unset."),
        Setting("poll.interval.ms", "long", 300_000, "The pause between runs; -1 for one run."),
        Setting(
            "command.timeout.ms",
            "long",
            300_000,
            "How long an Airbyte source may take to list its streams.",
            minimum=1,
        ),
    )
    topic_variables = ("${stream}", "${namespace}")

    def __init__(self, config: Config, context: SourceContext) -> None:
        super().__init__(config, context)
        self.program: Program | None = None
        self.key_fields: dict[Stream, Sequence[Sequence[str]]] = {}
        """For each stream, the path of each field in its primary key."""
        self._topics: dict[Stream, str | None] = {}
        self._due = 0.0
        self._ended_once = False

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Refuse `command.config` if the worker restricts folders."""
        check_config(config, context)

    def launch(self) -> Program:
        """Start a run from the latest state."""
        raise NotImplementedError

    def handle(self, message: dict[str, Any]) -> Record | Batch | None:
        """Return the record or the offset-only batch for a message, or None if it needs neither.

        May raise `KeyError` or `TypeError` for a malformed message.
        """
        raise NotImplementedError

    def unreadable(self, line: bytes) -> None:
        """Report a line of output that is not a valid message as a bad record."""
        error = DataError(f"{self.config['command']} printed a line that is no valid message")
        self.context.report(Record(self.config["topic"], line), error)

    def poll(self) -> Polled:
        """Start a run if one is due, and return the program's new records and states."""
        if self.program is None:
            if time.monotonic() < self._due:
                return None
            self.program = self.launch()
        try:
            lines = self.program.lines(0.2)
        except ConnectError as error:
            if self._ended_once:  # a run has succeeded before, so this may be transient
                raise Unavailable(str(error)) from None
            raise
        if lines is None:
            self.stop()
            pause, self._ended_once = self.config["poll.interval.ms"], True
            self._due = time.monotonic() + (pause / 1000 if pause >= 0 else float("inf"))
            self.context.request_commit()
            known = {stream.name for stream in self._topics}
            for name in sorted(set(self.config["streams"]) - known):
                hint = suggestion(name, known)
                self.context.log.warning("streams: the program has no stream %r.%s", name, hint)
        self.context.unfinished = lines is not None
        items = []
        for line in lines or ():
            try:
                items.append(self.handle(loaded(line)))
            except ValueError, KeyError, TypeError, AttributeError:
                self.unreadable(line)
        return [item for item in items if item is not None]

    def record(self, stream: Stream, value: dict[str, Any]) -> Record | None:
        """Build a record, keyed by its stream's primary key. None if the stream is not selected."""
        if (topic := self.topic_of(stream)) is None:
            return None
        key = {".".join(path): _at(value, path) for path in self.key_fields.get(stream, ())}
        return Record(topic, value, key or None)

    def topic_of(self, stream: Stream) -> str | None:
        """Return a stream's topic, or None if `streams` does not select the stream.

        Raises `ConnectError` if `${stream}` gives two streams the same topic.
        """
        if stream not in self._topics:
            wanted = not self.config["streams"] or stream.name in self.config["streams"]
            topic = self._topic(stream) if wanted else None
            other = next((each for each, taken in self._topics.items() if taken == topic), None)
            if topic and other and "${stream}" in self.config["topic"]:
                way = (
                    "add ${namespace} to topic"
                    if other.name == stream.name
                    else "read each with a connector of its own, using streams and topic"
                )
                raise ConnectError(
                    f"the streams {other} and {stream} would both go to the topic {topic}; {way}"
                )
            self._topics[stream] = topic
        return self._topics[stream]

    def _topic(self, stream: Stream) -> str:
        topic = str(self.config["topic"]).replace("${stream}", topic_name(stream.name))
        return topic.replace("${namespace}", topic_name(stream.namespace))

    def stored_state(self, partition: Position, offset: Position) -> Any:
        """Return the program's state from a stored offset.

        Raises `ConnectError` if resuming from it would skip unread records. That happens if the
        state belongs to another command, or has advanced over a stream that was not selected at the
        time.
        """
        command, before = offset.get("command", self.config["command"]), offset.get("streams")
        wanted = set(self.config["streams"])
        if command != self.config["command"]:
            cause = f"belongs to the command {command!r}"
        elif (
            before
            and "stream" not in partition
            and not (wanted and wanted <= set(before.split(",")))
        ):
            cause = f"has passed over the records of all streams but {before}"
        else:
            return loaded(offset["state"].encode())
        raise ConnectError(
            f"the stored state {cause}, so records would be skipped. Stop the connector and reset "
            f"its offsets (barnabas connect offsets {self.context.name} --reset), or give it another name"
        )

    def checkpoint(self, partition: Position, state: Any) -> Batch:
        """Return an empty batch whose offset is `state`.

        The worker stores the offset once the records before it are in Kafka.
        """
        streams = ",".join(self.config["streams"])
        offset = {"state": dumps(state), "command": self.config["command"], "streams": streams}
        return Batch(
            self._topic(Stream("state")), [], source_partition=partition, source_offset=offset
        )

    def stop(self) -> None:
        """Terminate the program, if it is running."""
        if self.program is not None:
            self.program.close()
            self.program = None
