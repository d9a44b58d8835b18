"""A source connector that runs any Airbyte source as a child process.

The program's STATE messages become Connect's offsets. `programs.py` runs the program, and describes
when a state is stored.
"""

import re
import time
from contextlib import suppress
from typing import Any, Final

from barnabas.connect.config import suggestion
from barnabas.connect.connector import position_key
from barnabas.connect.connectors.programs import Program, ProgramSource, Stream
from barnabas.connect.errors import ConnectError, Unavailable
from barnabas.connect.records import Batch, Record
from barnabas.serialization.json_text import loaded

_RECORD: Final = re.compile(rb'"type"\s*:\s*"RECORD"')


class AirbyteSource(ProgramSource):
    """Runs an Airbyte source program, and writes its records to topics. Delivery is at least once.

    A stream is read incrementally if the program supports that, and otherwise in full on every run.
    The rules of `SingerSource` apply here too.

    A run that reports an error counts as failed, whatever its exit status. If the program changes
    its own config, for example to renew a token, the change is not stored.
    """

    def start(self) -> None:
        """Load the stored states, and run the program's `discover` command to list its streams."""
        self._states = {
            position_key(partition): self.stored_state(partition, offset)
            for partition, offset in self.context.offsets()
            if offset
        }
        streams, wanted = self._discover(), self.config["streams"]
        names = [stream["name"] for stream in streams]
        for name in set(wanted) - set(names):
            raise ConnectError(
                f"streams: the source has no stream {name!r}, but {', '.join(names)}."
                + suggestion(name, names)
            )
        self._catalog = {
            "streams": [self._configured(s) for s in streams if not wanted or s["name"] in wanted]
        }

    def _discover(self) -> list[dict[str, Any]]:
        self.program = program = Program(self.config, self.context, ["discover"])
        deadline, streams = time.monotonic() + self.config["command.timeout.ms"] / 1000, None
        while (lines := program.lines(0.2)) is not None:
            for line in lines:
                with suppress(ValueError, KeyError, TypeError):
                    message = loaded(line)
                    program.note(_error_text(message))
                    streams = message["catalog"]["streams"]
            if self.context.stopping.is_set() or time.monotonic() > deadline:
                raise Unavailable(f"{self.config['command']} did not list its streams in time")
        self.stop()
        if streams is None:
            raise ConnectError(
                f"{self.config['command']} printed no catalog; is it an Airbyte source?"
            )
        return list(streams)

    def _configured(self, stream: dict[str, Any]) -> dict[str, Any]:
        keys, cursor = stream.get("source_defined_primary_key"), stream.get("default_cursor_field")
        self.topic_of(name := _named(stream))
        self.key_fields[name] = [path for path in keys or () if path]
        has_cursor = cursor or stream.get("source_defined_cursor")
        incremental = has_cursor and "incremental" in stream.get("supported_sync_modes", ())
        return {
            "stream": stream,
            "sync_mode": "incremental" if incremental else "full_refresh",
            "destination_sync_mode": "append",
            "cursor_field": cursor or [],
            "primary_key": keys or [],
        }

    def launch(self) -> Program:
        """Start the program's `read` command with the latest states.

        A stream that is not incremental gets no stream state, so it is read from its beginning.
        """
        whole = {
            _named(s["stream"]) for s in self._catalog["streams"] if s["sync_mode"] != "incremental"
        }
        states = list(self._states.values())
        # A program that has switched to STREAM or GLOBAL states never updates its old legacy state.
        # The legacy state is therefore used only if there is no other.
        if typed := [s for s in states if s.get("type") in ("STREAM", "GLOBAL")]:
            state = [s for s in typed if self._stream_of(s) not in whole] or None
        else:
            state = (states[0].get("data") or None) if states else None
        return Program(self.config, self.context, ["read"], catalog=self._catalog, state=state)

    def _stream_of(self, state: dict[str, Any]) -> Stream | None:
        if state["type"] != "STREAM":
            return None
        return self._in_catalog(_named(state["stream"]["stream_descriptor"]))

    def _in_catalog(self, stream: Stream) -> Stream:
        """Return the stream of the catalog that a message refers to.

        Some sources give a namespace only in their catalog, or only in their messages. A stream
        therefore also matches by its name alone, if that name is unique.
        """
        if stream in self.key_fields:
            return stream
        alike = [each for each in self.key_fields if each.name == stream.name]
        return alike[0] if len(alike) == 1 else stream

    def handle(self, message: dict[str, Any]) -> Record | Batch | None:
        """Turn a RECORD message into a record, and a STATE message into an offset.

        An error message marks the run as failed. The program's warnings go to the log.
        """
        kind = message["type"]
        if kind == "RECORD":
            record = message["record"]
            return self.record(self._in_catalog(_named(record, "stream")), record["data"])
        if kind == "STATE":
            state, partition = message["state"], {"protocol": "airbyte"}
            if state.get("type") == "STREAM":
                stream = state["stream"]["stream_descriptor"]
                partition = {"stream": stream["name"], "namespace": stream.get("namespace") or ""}
            self._states[position_key(partition)] = state
            return self.checkpoint(partition, state)
        assert self.program is not None
        if error := _error_text(message):
            self.program.note(error)
            self.program.has_failed = True
        elif kind == "LOG" and message.get("log", {}).get("level") in ("WARN", "ERROR", "FATAL"):
            text = self.program.without_secrets(str(message["log"].get("message")))
            self.context.log.warning("%s: %s", self.config["command"], " ".join(text.split())[:500])
        return None

    def unreadable(self, line: bytes) -> None:
        """Handle a line of output that is not a valid message.

        Airbyte's protocol treats plain text as log output. A line that may contain a damaged record
        is reported as a bad record instead.
        """
        if line.startswith(b"{") or _RECORD.search(line):
            super().unreadable(line)
        elif self.program is not None:
            self.program.note(line + b"\n")


def _named(fields: dict[str, Any], name: str = "name") -> Stream:
    return Stream(fields[name], fields.get("namespace") or "")


def _error_text(message: dict[str, Any]) -> bytes:
    if message["type"] == "TRACE" and message["trace"].get("type") == "ERROR":
        error = message["trace"]["error"]
        text = f"{error.get('message')} {error.get('internal_message') or ''}"
        return " ".join(text.split()).encode(errors="replace") + b"\n"
    return b""
