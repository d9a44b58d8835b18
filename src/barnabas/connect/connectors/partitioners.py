"""Chooses the folder of the object store for each record, like the S3 sink's partitioners."""

import hashlib
import math
import re
import time
from collections.abc import Callable
from datetime import datetime
from decimal import Decimal
from functools import lru_cache
from typing import Any, Final
from urllib.parse import quote

from barnabas.connect import forms, logical
from barnabas.connect.config import Config, Setting, suggestion
from barnabas.connect.connectors.csv_types import time_zone
from barnabas.connect.dates import DatePattern
from barnabas.connect.errors import ConfigError, DataError
from barnabas.connect.records import Record
from barnabas.connect.temporal import Date
from barnabas.wire.logical_types import DEBEZIUM, timestamp_ms

_HOUR_MS: Final = 3_600_000
_DAILY: Final = "'year'=YYYY/'month'=MM/'day'=dd"
_KINDS: Final = ("Default", "Field", "TimeBased", "Daily", "Hourly")
_NULL: Final = "__HIVE_DEFAULT_PARTITION__"
_MAX_NAME: Final = 200


def class_choice(text: str, suffix: str, choices: tuple[str, ...]) -> str:
    """Return the entry of `choices` that a Java class name or its short form refers to.

    Raises `ValueError` if there is none.
    """
    short = text.rpartition(".")[2].removesuffix(suffix)
    for choice in choices:
        if choice.lower() == short.lower():
            return choice
    names = ", ".join(choice + suffix for choice in choices)
    raise ValueError(f"{text!r} is not one of {names}.{suggestion(short, choices)}")


def _kind(text: str) -> str:
    return class_choice(text, "Partitioner", _KINDS)


def _pattern(text: str) -> DatePattern:
    """Compile a `path.format`. It is a Joda pattern, in which YYYY means the calendar year."""
    return DatePattern(re.sub("'[^']*'|Y", lambda m: "y" if m[0] == "Y" else m[0], text))


def check_folders(text: str) -> None:
    """Raise `ValueError` if a path contains `..`, by which it could leave the store."""
    if ".." in text.replace("'", "").split("/"):
        raise ValueError("must not contain '..'")


def _check_path_format(text: str) -> None:
    check_folders(text)
    _pattern(text)


SETTINGS: Final = (
    Setting(
        "partitioner.class",
        default="Default",
        doc="How a record's folder is chosen: " + ", ".join(_KINDS) + ".",
        check=_kind,
    ),
    Setting(
        "partition.field.name",
        "list",
        (),
        "The fields whose values name the folders, for the Field partitioner.",
    ),
    Setting(
        "partition.duration.ms",
        "long",
        _HOUR_MS,
        "The time span of one folder, for the TimeBased partitioner.",
        minimum=1,
    ),
    Setting(
        "path.format",
        default=_DAILY + "/'hour'=HH",
        doc="The folders of the TimeBased partitioner, as a date pattern.",
        check=_check_path_format,
    ),
    Setting(
        "timezone",
        default="UTC",
        doc="The time zone of the times in folder names.",
        check=time_zone,
    ),
    Setting(
        "timestamp.extractor",
        default="Wallclock",
        doc="Where a record's time comes from.",
        choices=("Wallclock", "Record", "RecordField"),
    ),
    Setting(
        "timestamp.field",
        default="timestamp",
        doc="The field with the record's time, for timestamp.extractor=RecordField.",
    ),
)


def segment(text: str) -> str:
    """Escape any text so that it is a valid single segment of a path. Long texts are shortened."""
    name = quote(text, safe="", errors="surrogatepass")
    if len(name) > _MAX_NAME:
        name = f"{name[: _MAX_NAME - 20]}-{hashlib.sha256(name.encode()).hexdigest()[:16]}"
    return name if name.strip(".") else name.replace(".", "%2E") or "%00"


def _field(record: Record, name: str) -> Any:
    value = record.value
    for part in [name] if isinstance(value, dict) and name in value else name.split("."):
        if not isinstance(value, dict) or part not in value:
            raise DataError(f"the value has no field {name!r}")
        value = value[part]
    return value


def _debezium_type(record: Record, name: str) -> str | None:
    """Return the short name of a field's Debezium time type, or None if it has another type."""
    schema = record.value_schema
    for part in [name] if schema and name in schema.by_name else name.split("."):
        schema = schema.by_name.get(part, schema.values) if schema else None
    kind = (schema.name if schema else None) or ""
    return kind.removeprefix(DEBEZIUM) if kind.startswith(DEBEZIUM) else None


def record_time(config: Config, record: Record) -> int:
    """Return a record's time in epoch milliseconds, as `timestamp.extractor` defines it.

    Raises `DataError` if the record has no such time.
    """
    if config["timestamp.extractor"] == "Wallclock":
        return int(time.time() * 1000)
    if config["timestamp.extractor"] == "Record":
        if record.timestamp is None or record.timestamp < 0:
            raise DataError("the record has no timestamp")
        return record.timestamp
    value = _field(record, name := config["timestamp.field"])
    if isinstance(value, float | Decimal) and math.isfinite(value):
        value = math.floor(value)
    if type(value) is int:
        kind = _debezium_type(record, name) or "Timestamp"
        if (ms := timestamp_ms(DEBEZIUM + kind, value)) is not None:
            return ms
        if kind != "Date":
            raise DataError(f"{name!r} is a {kind}, not a date or a timestamp")
        value = Date.from_number(value)
    try:
        at = value if isinstance(value, datetime) else datetime.fromisoformat(str(value))
    except ValueError:
        raise DataError(f"{name!r} is neither a timestamp, milliseconds nor ISO 8601") from None
    local = not at.tzinfo and not isinstance(value, datetime)
    return logical.to_epoch_ms(at.replace(tzinfo=time_zone(config["timezone"])) if local else at)


def _is_path(text: str) -> bool:
    """Return whether the text is a valid folder path without escaping.

    Java's sink does not escape folder names, so the Java form escapes only those that fail
    this test.
    """
    parts = text.split("/")
    return text.isprintable() and all(p.strip(".") and len(p.encode()) < _MAX_NAME for p in parts)


def is_default(config: Config) -> bool:
    """Return whether a record's folder depends only on its Kafka partition."""
    return _kind(config["partitioner.class"]) == "Default"


def is_by_time(config: Config) -> bool:
    """Return whether a record's folder depends on its time."""
    return _kind(config["partitioner.class"]) not in ("Default", "Field")


def partitioner(config: Config) -> Callable[[Record], str]:
    """Return a function that gives a record's folder path. The function may raise `DataError`."""
    kind, fields = _kind(config["partitioner.class"]), config["partition.field.name"]
    if kind == "Default":
        return lambda record: f"partition={record.partition}"
    if kind != "Field":
        return _by_time(config, kind)
    if not fields:
        raise ConfigError("partition.field.name", "is required with the Field partitioner")

    escapes_all = forms.ObjectStore(config).escapes_all_folder_names

    def folder(name: str, value: Any) -> str:
        if isinstance(value, dict | list):
            raise DataError(f"the partition field {name!r} is not a simple value")
        if not escapes_all and _is_path(plain := f"{name}={logical.text_of(value)}"):
            return plain
        text = _NULL if value is None or value == "" else segment(logical.text_of(value))
        return f"{segment(name)}={text}"

    return lambda record: "/".join(folder(name, _field(record, name)) for name in fields)


def _by_time(config: Config, kind: str) -> Callable[[Record], str]:
    text, duration = {
        "Daily": (_DAILY, 24 * _HOUR_MS),
        "Hourly": (_DAILY + "/'hour'=HH", _HOUR_MS),
        "TimeBased": (config["path.format"], config["partition.duration.ms"]),
    }[kind]
    english = config.raw.get("locale", "en").lower().startswith(("en", "us"))
    if not english and re.search("MMM|E", re.sub("'[^']*'", "", text)):
        raise ConfigError(
            "locale", "months and days have English names; use numbers in path.format"
        )
    pattern, zone = _pattern(text), time_zone(config["timezone"])
    step = 1000 if duration % 1000 == 0 else 1

    @lru_cache(1024)
    def folders(ms: int) -> str:
        try:
            local = logical.from_epoch_ms(ms).astimezone(zone).replace(tzinfo=None)
        except OverflowError:
            raise DataError("the timestamp is outside the years 1 to 9999") from None
        start = logical.from_epoch_ms(logical.to_epoch_ms(local) // duration * duration)
        return pattern.format(start.replace(tzinfo=zone)).strip("/")

    return lambda record: folders(record_time(config, record) // step * step)
