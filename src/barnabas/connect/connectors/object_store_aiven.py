"""The object store sink with the settings, object names and formats of Aiven's S3 sink."""

import base64
import re
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any, Final

from barnabas.connect import forms, logical
from barnabas.connect.config import Config, Refused, Setting, Unused, parsed
from barnabas.connect.connector import Context
from barnabas.connect.connectors.csv_types import time_zone
from barnabas.connect.connectors.object_formats import (
    PACKINGS,
    Format,
    Lines,
    Parquet,
    header_list,
    json_line,
)
from barnabas.connect.connectors.object_settings import SHARED
from barnabas.connect.connectors.object_store import OFFSET, ObjectStoreSink
from barnabas.connect.connectors.object_values import AvroFile
from barnabas.connect.connectors.partitioners import check_folders, record_time, segment
from barnabas.connect.connectors.stores import ROLE, check_provider
from barnabas.connect.errors import ConfigError, DataError
from barnabas.connect.records import Record
from barnabas.connect.schema import Schema

_DEFAULT_TEMPLATE: Final = "{{topic}}-{{partition}}-{{start_offset}}"
_VARIABLE: Final = re.compile(r"\{\{\s*(.*?)\s*\}\}")
_UNITS: Final = {"yyyy": "%Y", "YYYY": "%Y", "MM": "%m", "dd": "%d", "HH": "%H"}
_VARIABLES: Final = (
    "topic",
    *(
        name + padding
        for name in ("partition", "start_offset")
        for padding in ("", ":padding=true", ":padding=false")
    ),
    *(f"timestamp:unit={unit}" for unit in _UNITS),
)
_NULL: Final = Schema.STRING.as_optional()
_SUFFIXES: Final = {"none": "", "gzip": ".gz", "snappy": ".snappy", "zstd": ".zst"}
_RENAMED: Final = {
    **{f"aws.sts.role.{name}": ROLE + name for name in ("arn", "session.name", "external.id")},
    "aws.s3.bucket.name": "s3.bucket.name",
    "aws.s3.endpoint": "store.url",
    "aws.s3.region": "s3.region",
    "aws.s3.sse.algorithm": "s3.ssea.name",
    "aws.access.key.id": "aws.access.key.id",
    "aws.secret.access.key": "aws.secret.access.key",
}


def _check_template(text: str) -> None:
    check_folders(text)
    names = _VARIABLE.findall(text)
    if unknown := [name for name in names if name not in _VARIABLES]:
        raise ValueError(f"{unknown[0]!r} is not supported; use {', '.join(_VARIABLES)}")
    if not {"topic", "partition", "start_offset"} <= {name.partition(":")[0] for name in names}:
        raise ValueError("it needs {{topic}}, {{partition}} and {{start_offset}}")


def _check_prefix(text: str) -> None:
    check_folders(text)
    if "{{" in text:
        raise ValueError("variables belong in file.name.template")


@lru_cache(256)
def _envelope_schema(fields: tuple[tuple[str, Schema | None], ...]) -> Schema | None:
    known = {name: schema for name, schema in fields if schema}
    name = "io.aiven.avro.output.schema.connector_records"
    return Schema.struct(known, name=name) if len(known) == len(fields) else None


class AivenS3Sink(ObjectStoreSink):
    """Writes topics to S3 with the settings, object names and formats of Aiven's S3 sink.

    `file.name.template` names the objects, and `format.output.fields` selects their fields. The
    template also takes `padding` and `{{timestamp:unit=yyyy}}`, but not `{{key}}`. If a transform
    changes the topic, the name also has the topic and partition that the record was read from.

    Headers can't be stored in CSV or Avro. Parquet stores them as JSON text. A Parquet column that
    has only had nulls so far is left out.
    """

    settings = (
        Setting("aws.s3.bucket.name", doc="The S3 bucket."),
        Setting("aws.s3.endpoint", default=None, doc="The endpoint of an S3-compatible service."),
        Setting("aws.s3.region", default=None, doc="The bucket's region."),
        Setting(
            "aws.s3.sse.algorithm",
            default=None,
            doc="The server-side encryption.",
            choices=("AES256", "aws:kms", "aws:kms:dsse"),
        ),
        Setting(
            "aws.access.key.id",
            default=None,
            doc="The access key. If unset, AWS's default credential chain is used.",
        ),
        Setting("aws.secret.access.key", "password", None, "The secret of the access key."),
        Setting(
            "file.name.prefix",
            default="",
            doc="The text at the start of every object's name.",
            aliases=("aws.s3.prefix",),
            check=_check_prefix,
        ),
        Setting(
            "file.name.template",
            default=None,
            doc=f"The pattern of the objects' names. If unset, it is {_DEFAULT_TEMPLATE}.",
            check=_check_template,
        ),
        Setting(
            "file.name.timestamp.timezone",
            default="UTC",
            doc="The time zone of the timestamps in the objects' names.",
            aliases=("timestamp.timezone",),
            check=time_zone,
        ),
        Setting(
            "file.name.timestamp.source",
            default="wallclock",
            doc="Whether the objects' names use the current time or the record's timestamp.",
            choices=("wallclock", "event"),
            aliases=("timestamp.source",),
        ),
        Setting(
            "file.compression.type",
            default="gzip",
            doc="The compression of the objects.",
            choices=tuple(PACKINGS),
        ),
        Setting(
            "file.max.records",
            "int",
            0,
            "Write a partition's buffered records when there are this many. 0 means no limit.",
            minimum=0,
        ),
        Setting(
            "format.output.type",
            default="csv",
            doc="The format of the objects.",
            choices=("csv", "json", "jsonl", "parquet", "avro"),
        ),
        Setting(
            "format.output.fields",
            "list",
            ("value",),
            "The parts of each record that are stored.",
            choices=("key", "value", "offset", "timestamp", "headers"),
        ),
        Setting(
            "format.output.fields.value.encoding",
            default="base64",
            doc="How values are encoded in CSV.",
            choices=("base64", "none"),
        ),
        Setting(
            "format.output.envelope",
            "boolean",
            True,
            "If false, the one output field is stored directly, without its name.",
        ),
        Setting(
            "rotate.schedule.interval.ms",
            "long",
            60_000,
            "Write records that have been buffered for this long.",
        ),
        Setting("aws.sts.role.arn", default=None, doc="The ARN of an IAM role to assume."),
        Setting(
            "aws.sts.role.session.name", default=None, doc="The session name for the assumed role."
        ),
        Setting(
            "aws.sts.role.external.id", "password", None, "The external id for the assumed role."
        ),
        Setting(
            "aws.credentials.provider",
            default=None,
            doc="The name of one of AWS's credential providers. Any of them selects the whole "
            "default credential chain.",
            aliases=("aws.credential.provider",),
            check=check_provider,
        ),
        *SHARED,
    )
    is_confluents = False
    accepted = ()
    unused = (
        Unused("aws.s3.backoff.* aws.s3.part.size.bytes kafka.retry.backoff.ms"),
        Unused("aws.sts.role.session.duration", "A role's keys are renewed before they expire."),
    )
    refused = (
        Refused(
            "aws.sts.*",
            "Set AWS_ENDPOINT_URL_STS for the worker.",
            unless=["https://sts.amazonaws.com"],
        ),
        Refused("aws_* output_*", "Use the setting's name with dots."),
    )

    @classmethod
    def byte_parts(cls, config: Config) -> Sequence[str]:
        """Keep keys and values as bytes for CSV, which stores them undecoded."""
        return ("key", "value") if config["format.output.type"] == "csv" else ()

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check that the output fields suit the format, then run the base class's checks."""
        fields = config["format.output.fields"]
        if not fields or (not config["format.output.envelope"] and len(fields) > 1):
            raise ConfigError(
                "format.output.fields", "needs a field, and only one without envelope"
            )
        if config["format.output.type"] in ("csv", "avro") and "headers" in fields:
            raise ConfigError("format.output.fields", "headers need format.output.type=jsonl")
        if (
            forms.ObjectStore(config).prefix_replaces_template
            and config.raw.get("aws.s3.prefix")
            and config["file.name.template"]
        ):
            raise ConfigError(
                "aws.s3.prefix",
                "makes Aiven's sink ignore file.name.template; remove one, or use file.name.prefix",
            )
        super().validate(config, context)

    @classmethod
    def common(cls, config: Config) -> Config:
        """Translate Aiven's settings to those of `ObjectStoreSink`."""
        raw = {name: config[own] for own, name in _RENAMED.items() if config[own]}
        event = config["file.name.timestamp.source"] == "event"
        raw |= {
            "topics.dir": config["file.name.prefix"].rpartition("/")[0],
            "format.class": {"parquet": "Parquet", "avro": "Avro"}.get(
                config["format.output.type"], "Json"
            ),
            "flush.size": str(config["file.max.records"] or ""),
            "rotate.schedule.interval.ms": str(config["rotate.schedule.interval.ms"]),
            "timestamp.extractor": "Record" if event else "Wallclock",
        }
        raw |= {each.name: config.raw[each.name] for each in SHARED if each.name in config.raw}
        raw |= {forms.IMPLIED: "true"} if forms.IMPLIED in config.raw else {}
        form, lossy = forms.ObjectStore(config).form, forms.is_lossy(raw)
        return parsed((each.in_form(form, lossy=lossy) for each in ObjectStoreSink.settings), raw)

    def stores_keys(self) -> bool:
        """Return whether the key is one of the output fields."""
        return "key" in self.config["format.output.fields"]

    def check_tombstone(self) -> bool:
        """Return True: a tombstone is stored like any other record."""
        return True

    def namer(self) -> Callable[[Record], str]:
        """Return a function that fills in `file.name.template` for a record, except for the offset."""
        config, common = self.config, self.common(self.config)
        template = config["file.name.prefix"] + (config["file.name.template"] or _DEFAULT_TEMPLATE)
        pieces, zone = (
            _VARIABLE.split(template.lstrip("/")),
            time_zone(config["file.name.timestamp.timezone"]),
        )
        has_old_names = forms.ObjectStore(config).prefix_replaces_template and config.raw.get(
            "aws.s3.prefix"
        )
        self.offset_digits = 20 if has_old_names or "start_offset:padding=true" in pieces else 0

        def piece(variable: str, record: Record, at: int) -> str:
            if variable.startswith("timestamp"):
                local = logical.from_epoch_ms(at).astimezone(zone)
                return local.strftime(_UNITS[variable.partition("=")[2]])
            if variable.startswith("partition"):
                return f"{record.partition or 0:0{10 if variable.endswith('true') else 1}}"
            if variable == "topic":
                return segment(record.topic)
            # Transforms may route several partitions into one, and their offsets overlap. Adding
            # the original topic and partition keeps the names distinct.
            if record.origin and record.origin != (record.topic, record.partition):
                return "{}+{}+{}".format(OFFSET, *record.origin)
            return OFFSET

        timed = "timestamp" in "".join(pieces[1::2])

        def stem(record: Record) -> str:
            at = record_time(common, record) if timed else 0
            return "".join(piece(p, record, at) if n % 2 else p for n, p in enumerate(pieces))

        return stem

    def formats(self) -> list[Format]:
        """Return the one format that `format.output.type` selects."""
        kind, codec = self.config["format.output.type"], self.config["file.compression.type"]
        suffix = ".avro" * (kind == "avro" and "aws.s3.prefix" not in self.config.raw)
        suffix = suffix + _SUFFIXES[codec] if self.config["file.name.template"] is None else ""
        if kind == "avro":
            return [AvroFile(suffix, self._typed, self.config, self.adjustments, PACKINGS[codec])]
        if kind == "parquet":
            return [Parquet(suffix, codec, self._rows, columns=self._envelope())]
        if kind == "json":
            return [Lines(suffix, self._json, codec, b",\n", b"[\n", b"\n]")]
        return [Lines(suffix, self._csv if kind == "csv" else self._json, codec)]

    def _envelope(self) -> Sequence[str]:
        """Return the fields of the envelope that wraps each record in Parquet and Avro.

        The list is empty if there is no envelope, and the value's own fields are stored directly.
        """
        names = list(self.config["format.output.fields"])
        return names if self.config["format.output.envelope"] or names != ["value"] else ()

    def _fields(self, record: Record) -> dict[str, object]:
        return {
            name: header_list(record) if name == "headers" else getattr(record, name)
            for name in self.config["format.output.fields"]
        }

    def _json(self, record: Record) -> bytes:
        fields = self._fields(record)
        for part in fields.keys() & {"key", "value"} if self._form.converter_json else ():
            fields[part] = self.json_value(getattr(record, f"{part}_schema"), fields[part])
        if record.timestamp is not None and "timestamp" in fields:
            at = logical.from_epoch_ms(record.timestamp)
            text = at.isoformat(timespec="milliseconds" if at.microsecond else "seconds")
            fields["timestamp"] = text.replace("+00:00", "Z")
        return json_line(fields if self.config["format.output.envelope"] else fields.popitem()[1])

    def _typed(self, record: Record) -> tuple[Schema | None, Any]:
        """Return the schema and the value to write to Avro for a record.

        The schema is None if the record's key or value is stored and has no schema.
        """
        fields = self._fields(record)
        if not self._envelope() and isinstance(record.value, dict):
            return record.value_schema, record.value
        kinds = (
            (name, _NULL if value is None else getattr(record, f"{name}_schema", Schema.INT64))
            for name, value in fields.items()
        )
        return _envelope_schema(tuple(kinds)), fields

    def _csv(self, record: Record) -> bytes:
        cells = []
        for name, value in self._fields(record).items():
            data = value.encode() if isinstance(value, str) else value
            if value is None or name in ("offset", "timestamp"):
                cells.append(b"" if value is None else str(value).encode())
            elif not isinstance(data, bytes):
                raise DataError(f"CSV needs {name}.converter=ByteArrayConverter")
            elif name == "value" and self.config["format.output.fields.value.encoding"] == "none":
                cells.append(data)
            else:
                cells.append(base64.b64encode(data))
        return b",".join(cells)

    def _rows(self, records: list[Record]) -> list[Record]:
        if not (names := self._envelope()):
            schema = next(filter(None, (each.value_schema for each in records)), None)
            return [record.replace(value_schema=schema) for record in records]
        known = {
            "key": next(filter(None, (each.key_schema for each in records)), None),
            "value": next(filter(None, (each.value_schema for each in records)), None),
            "offset": Schema.INT64,
            "timestamp": Schema.INT64,
            "headers": None,
        }
        # Leave out a column that has no schema and only nulls, because its type is unknown.
        names = [n for n in names if known[n] or any(getattr(r, n) is not None for r in records)]
        # A field without a schema is stored as JSON text. The row can then have a schema, which
        # keeps offsets and timestamps integers.
        schema = Schema.struct(
            {name: (known[name] or Schema.STRING).as_optional() for name in names}
        )
        rows = [
            {
                name: value if known[name] or value is None else json_line(value).decode()
                for name, value in self._fields(record).items()
            }
            for record in records
        ]
        pairs = zip(records, rows, strict=True)
        return [record.replace(value=row, value_schema=schema) for record, row in pairs]
