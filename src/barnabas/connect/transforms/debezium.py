"""Debezium's ExtractNewRecordState, which replaces a change event by the row's new state."""

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from barnabas.connect import forms
from barnabas.connect.change_events import TRUNCATE_HEADER, is_change_event
from barnabas.connect.config import Refused, Setting, Unused
from barnabas.connect.connector import Source
from barnabas.connect.errors import DataError
from barnabas.connect.forms import USE_DEFAULTS
from barnabas.connect.records import Record
from barnabas.connect.schema import Schema
from barnabas.connect.transforms.base import PartTransform
from barnabas.telemetry import get_logger

DELETED: Final = "__deleted"
_MODES: Final = ("drop", "tombstone", "rewrite", "rewrite-with-tombstone", "delete-to-tombstone")
_TOP: Final = ("op", "ts_ms", "ts_us", "ts_ns")
_TRANSACTION: Final = ("id", "total_order", "data_collection_order")
_log = get_logger("barnabas.connect")


class _Reference(NamedTuple):
    """An entry of `add.fields` or `add.headers`: a field of the event, and its new name.

    `struct` is the member of the envelope that holds the field, or None for a top-level field.
    """

    struct: str | None
    field: str
    name: str

    def value(self, envelope: dict[str, Any]) -> Any:
        return ((envelope.get(self.struct) or {}) if self.struct else envelope).get(self.field)

    def schema(self, envelope: Schema) -> Schema:
        holder = envelope.by_name.get(self.struct) if self.struct else envelope
        if holder is None or self.field not in holder.by_name:
            raise DataError(f"the change event has no field {self.field!r}")
        return holder.by_name[self.field].replace(optional=True, default=None)


def _references(specs: list[str], prefix: str) -> list[_Reference]:
    made = []
    for spec in specs:
        path, _, renamed = spec.partition(":")
        struct, _, field = path.rpartition(".")
        if not struct and field not in _TOP:
            struct = "transaction" if field in _TRANSACTION else "source"
        made.append(_Reference(struct or None, field, prefix + (renamed or path.replace(".", "_"))))
    return made


class ExtractNewRecordState(PartTransform):
    """Replaces a change event by the new state of its row. Other records pass unchanged.

    A TRUNCATE becomes a record with a null key and value, which sinks that write tables can apply.
    For other sinks, and with `delete.tombstone.handling.mode=drop`, it is skipped with a warning.
    In a source with the mode `rewrite`, a TRUNCATE is a bad record. To avoid that, use
    `rewrite-with-tombstone` or set `skipped.operations=t`. A source with `output.form=java` always
    skips it with a warning.
    """

    settings = forms.Unwrap.settings(
        Setting(
            "delete.tombstone.handling.mode",
            "string",
            "tombstone",
            "What happens to a delete event and to the tombstone that follows it.",
            choices=_MODES,
        ),
        Setting(
            "delete.handling.mode",
            "string",
            None,
            "The older setting for deletes. delete.tombstone.handling.mode replaces it.",
            choices=("drop", "rewrite", "none"),
        ),
        Setting(
            "drop.tombstones",
            "boolean",
            None,
            "The older setting for tombstones. delete.tombstone.handling.mode replaces it.",
        ),
        Setting(
            "add.fields",
            "list",
            (),
            "Fields of the event to add to the row, as field or field:new_name. For example: "
            "op,table,source.ts_ms:at.",
        ),
        Setting("add.fields.prefix", "string", "__", "The prefix of added fields."),
        Setting("add.headers", "list", (), "Fields of the event to add as headers."),
        Setting("add.headers.prefix", "string", "__", "The prefix of added headers."),
        Setting("route.by.field", "string", "", "A column whose value becomes the topic."),
        USE_DEFAULTS,
    )
    unused = (Unused("drop.fields.*", "It applies to drop.fields.header.name."),)
    refused = (
        Refused("drop.fields.header.name", "ReplaceField drops fields."),
        Refused(
            "add.source.fields operation.header",
            "Use add.fields and add.headers.",
            unless=["false"],
        ),
    )

    def configure(self) -> None:
        """Derive what happens to deletes and tombstones from the current or the older settings."""
        config, mode = self.config, self.config["delete.tombstone.handling.mode"]
        self._fields = _references(config["add.fields"], config["add.fields.prefix"])
        self._headers = _references(config["add.headers"], config["add.headers.prefix"])
        self._last_added: list[tuple[str, Any]] = []
        self._deletes = "rewrite" if "rewrite" in mode else "drop" if mode == "drop" else "none"
        self._keep_tombstones = mode == "rewrite-with-tombstone"
        old = config["delete.handling.mode"], config["drop.tombstones"]
        if old != (None, None) and "delete.tombstone.handling.mode" not in config.raw:
            self._deletes, self._keep_tombstones = old[0] or "drop", old[1] is False

    @property
    def _in_source(self) -> bool:
        return self.connector is not None and issubclass(self.connector, Source)

    @property
    def _as_debezium(self) -> bool:
        """Whether deletes and tombstones must match Debezium's."""
        return forms.Unwrap(self.config).debezium_deletes and self._in_source

    def make_schema(self, schema: Schema) -> Schema:
        """Return the schema of the output row, given the schema of the envelope."""
        row = schema.by_name["after"]
        added = [(each.name, each.schema(schema)) for each in self._fields]
        if self._deletes == "rewrite":
            added.insert(0, (DELETED, Schema.STRING.as_optional()))
        return row.with_fields([*row.fields, *added])

    def topics_written(self, topic: str) -> Sequence[str]:
        """See `Transform`. A row without a value for `route.by.field` stays in its topic."""
        return [topic, "*"] if self.config["route.by.field"] else [topic]

    def __call__(self, record: Record) -> Record | None:
        """See `Transform`."""
        event, schema = record.value, record.value_schema
        if event is None:
            marks = ((each.name, "d") for each in self._headers if each.field == "op")
            # As in Debezium, a tombstone gets the headers that were added to the delete before it.
            shared = self._last_added if self._as_debezium else ()
            record.headers = [*record.headers, *shared, *marks]
            return record if self._keep_tombstones else None
        if not is_change_event(record):
            return record
        deleted = event["op"] == "d"
        if event["op"] == "t":
            return self._truncate(record)
        if event["op"] == "m" or (deleted and self._deletes == "drop"):
            return None
        if self._headers:
            self._last_added = [(each.name, each.value(event)) for each in self._headers]
            record.headers = [*record.headers, *self._last_added]
        row = event.get("before" if deleted else "after") or {}
        if self.config["route.by.field"] and row.get(self.config["route.by.field"]) is not None:
            record.topic = str(row[self.config["route.by.field"]])
        if deleted and self._deletes == "none":
            mode = self.config["delete.tombstone.handling.mode"]
            typed = self._as_debezium and mode != "delete-to-tombstone"
            record.value_schema = schema.by_name["after"] if schema and typed else None
            record.value = None
            return record
        row = self.fields(schema and schema.by_name["after"], row)
        row.update((each.name, each.value(event)) for each in self._fields)
        if self._deletes == "rewrite":
            row[DELETED] = str(deleted).lower()
        record.value_schema, record.value = schema and self.updated(schema), row
        return record

    def _truncate(self, record: Record) -> Record | None:
        """Turn a TRUNCATE event into a null record with the truncate header, or drop it.

        A row can't express that its table was emptied. The null record is passed on to sinks that
        set `follows_truncates`, and to topics whose consumers already expect nulls. In a topic
        whose deletes are rewritten as rows, a TRUNCATE is a bad record instead. Dropping it would
        leave copies of the table out of date without any notice.
        """
        passes_deletes = self._deletes != "drop" or self._keep_tombstones
        is_source = self._in_source
        passes_deletes &= not (is_source and forms.Unwrap(self.config).drops_truncates)
        sends_nulls = is_source and (self._deletes == "none" or self._keep_tombstones)
        if is_source and passes_deletes and not sends_nulls:
            raise DataError(
                f"the TRUNCATE in {record.topic} can't be rewritten as a row. Set the transform's "
                "delete.tombstone.handling.mode=rewrite-with-tombstone to send it as a null, or "
                "the connector's skipped.operations=t if copies may keep their rows"
            )
        if not (passes_deletes and getattr(self.connector, "follows_truncates", sends_nulls)):
            _log.warning("A TRUNCATE in %s is dropped; copies of it keep their rows.", record.topic)
            return None
        record.key = record.key_schema = record.value = record.value_schema = None
        record.headers = [*record.headers, (TRUNCATE_HEADER, True)]
        return record
