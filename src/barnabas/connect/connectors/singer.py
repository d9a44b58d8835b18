"""Connectors that run any Singer tap as a source, and any Singer target as a sink."""

from decimal import Decimal
from itertools import groupby
from typing import Any, Final

from barnabas.connect.changes import NULL_VALUES, TRUNCATE, ChangePolicy
from barnabas.connect.config import Config, Setting
from barnabas.connect.connector import Context, Offsets, Sink
from barnabas.connect.connectors.programs import (
    SETTINGS,
    Program,
    ProgramSource,
    Stream,
    check_config,
    check_program,
    json_object,
)
from barnabas.connect.converters.json_data import dumps
from barnabas.connect.errors import BadRecord, DataError
from barnabas.connect.records import Batch, Record
from barnabas.connect.schema import (
    DATE_NAME,
    DECIMAL_NAME,
    INTEGER_BITS,
    TIME_NAME,
    TIMESTAMP_NAME,
    Schema,
)

_PARTITION: Final = {"protocol": "singer"}
_FORMATS: Final = {DATE_NAME: "date", TIME_NAME: "time", TIMESTAMP_NAME: "date-time"}
_TYPES: Final = {
    **dict.fromkeys(INTEGER_BITS, "integer"),
    "float32": "number",
    "float64": "number",
    "boolean": "boolean",
    "array": "array",
    "map": "object",
    "struct": "object",
}
_CLASSES: Final = {bool: "boolean", int: "integer", float: "number", Decimal: "number"}


class SingerSource(ProgramSource):
    """Runs a Singer tap, and writes its records to topics. Delivery is at least once.

    After a restart, the tap resumes from its last stored state. A record's key is its stream's
    primary key. If the program fails, the task's status shows the end of the program's log.

    The task fails if the stored state would make the tap skip records. That is the case if the
    state belongs to another `command`, or has advanced over a stream that was only selected later.
    Reset the offsets to continue. The task also fails if `${stream}` gives two streams the same
    topic.

    `command.config` is refused if the worker restricts the folders that connectors may use, because
    it could name any file.
    """

    settings = (
        *ProgramSource.settings,
        Setting("catalog", default=None, doc="The tap's catalog as JSON.", check=json_object),
    )

    def start(self) -> None:
        """Load the stored state."""
        offset = self.context.offset(_PARTITION)
        self._state = self.stored_state(_PARTITION, offset) if offset else None

    def launch(self) -> Program:
        """Start the tap with the latest state, and with the catalog if one is configured."""
        catalog = self.config["catalog"] and json_object(self.config["catalog"])
        return Program(self.config, self.context, state=self._state, catalog=catalog)

    def handle(self, message: dict[str, Any]) -> Record | Batch | None:
        """Turn a RECORD message into a record, and a STATE message into an offset.

        A SCHEMA message gives the stream's key. BATCH messages are not supported.
        """
        kind = message["type"].upper()
        if kind == "RECORD":
            return self.record(Stream(message["stream"]), message["record"])
        if kind == "STATE":
            self._state = message["value"]
            return self.checkpoint(_PARTITION, self._state)
        if kind == "SCHEMA":
            self.topic_of(stream := Stream(message["stream"]))
            self.key_fields[stream] = [[name] for name in message.get("key_properties") or ()]
        if kind == "BATCH":
            raise ValueError("records in files are not read")
        return None


def json_schema(schema: Schema) -> dict[str, Any]:
    """Return the JSON Schema that describes values of `schema` as `dumps` writes them."""
    if schema.name in _FORMATS:
        return {"type": ["string", "null"], "format": _FORMATS[schema.name]}
    kind = "number" if schema.name == DECIMAL_NAME else _TYPES.get(schema.type, "string")
    made: dict[str, Any] = {"type": [kind, "null"]}
    if schema.type == "struct":
        made["properties"] = {name: json_schema(member) for name, member in schema.fields}
    elif schema.values is not None:
        made["items" if kind == "array" else "additionalProperties"] = json_schema(schema.values)
    return made


def _json_type(value: Any) -> str:
    if isinstance(value, dict | list):
        return "object" if isinstance(value, dict) else "array"
    return _CLASSES.get(type(value), "string")


def _widened(known: dict[str, Any], rows: list[dict[str, Any]]) -> dict[str, Any]:
    """Return the JSON Schema properties `known`, extended so that they also describe `rows`."""
    found = {name: set(each["type"]) for name, each in known.items()}
    for row in rows:
        for name, value in row.items():
            found.setdefault(name, {"null"}).add("null" if value is None else _json_type(value))
    properties = {}
    for name, kinds in found.items():
        kinds -= {"integer"} if "number" in kinds else set()
        properties[name] = {"type": sorted(kinds, key=lambda kind: (kind == "null", kind))}
    return properties


class SingerSink(Sink):
    """Sends records to a Singer target. Delivery is at least once.

    A target guarantees that its records are stored only when it exits. Each offset commit therefore
    ends the program, and the next record starts it again.
    """

    settings = (
        *SETTINGS,
        Setting(
            "stream.name.format",
            default="${topic}",
            doc="The name of the stream for a topic's records.",
        ),
        Setting("pk.fields", "list", (), "The streams' key properties."),
        TRUNCATE,
        NULL_VALUES,
        Setting(
            "command.timeout.ms",
            "long",
            300_000,
            "How long the target may take to accept a write, or to exit at a commit.",
            minimum=1,
        ),
    )

    follows_truncates = True

    _program: Program | None = None

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Refuse `command.config` if the worker restricts folders."""
        check_config(config, context)

    def start(self) -> None:
        """Check that the program exists. It is not started until the first records arrive."""
        check_program(self.config, self.context)
        self._properties: dict[str, dict[str, Any]] = {}
        self._announced: set[str] = set()
        self._seconds = self.config["command.timeout.ms"] / 1000

    def put(self, batch: Batch) -> None:
        """Send the records to the target, preceded by their schema if this run has not seen it."""
        for is_row, run in groupby(batch, lambda record: isinstance(record.value, dict)):
            if is_row:
                self._send(batch, [record.value for record in run])
                continue
            for record in run:
                self.context.report(
                    record, DataError("a Singer target takes only structs and maps")
                )

    def _send(self, batch: Batch, rows: list[dict[str, Any]]) -> None:
        stream = self.config["stream.name.format"].replace("${topic}", batch.topic)
        known, schema = self._properties.get(stream, {}), batch.value_schema
        typed = schema is not None and schema.type == "struct"
        properties = (
            json_schema(schema)["properties"] if schema and typed else _widened(known, rows)
        )
        messages = [{"type": "RECORD", "stream": stream, "record": row} for row in rows]
        if properties != known or stream not in self._announced:
            self._properties[stream] = properties
            self._announced.add(stream)
            described = {"type": "object", "properties": properties}
            keys = list(self.config["pk.fields"])
            messages.insert(
                0, {"type": "SCHEMA", "stream": stream, "schema": described, "key_properties": keys}
            )
        self._program = self._program or Program(self.config, self.context)
        text = "\n".join(map(dumps, messages)) + "\n"
        self._program.write(text.encode(errors="backslashreplace"), self._seconds)

    def change_policy(self) -> ChangePolicy:
        """Return a policy without deletes or TRUNCATE: Singer has no message that removes rows."""
        return ChangePolicy(
            keyed=bool(self.config["pk.fields"]),
            skips_deletes=self.config[NULL_VALUES.name] == "ignore",
            truncates=self.config[TRUNCATE.name],
            can_truncate=False,
        )

    def flush(self) -> None:
        """Close the target's input and wait for it to exit, which makes its records durable."""
        if self._program is not None:
            self._program.finish(self._seconds)
            self.stop()
            self._announced.clear()

    def salvage_offsets(self, offsets: Offsets, bad: BadRecord | None) -> Offsets:
        """See `Salvages`. After any other error, the target may have lost its records."""
        if bad is None or bad.origin is None or bad.offset is None:
            return {}
        self.flush()
        return {**offsets, bad.origin: bad.offset}

    def stop(self) -> None:
        """Terminate the target, if it is running."""
        if self._program is not None:
            self._program.close()
            self._program = None
