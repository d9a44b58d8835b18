"""The settings of the object store sink, which are those of Confluent's S3 sink."""

import re
from collections.abc import Sequence
from typing import Final

from barnabas.connect import forms
from barnabas.connect.config import Config, Refused, Setting, Unused
from barnabas.connect.connector import ON_RESTORE
from barnabas.connect.connectors import partitioners, stores
from barnabas.connect.connectors.exact.adjustments import ADJUSTMENTS
from barnabas.connect.connectors.object_values import AVRO_CODECS
from barnabas.connect.connectors.partitioners import check_folders, class_choice
from barnabas.connect.converters.avro import STYLE_SETTINGS
from barnabas.connect.converters.registry import SCRUB

_FORMATS: Final = ("Json", "Parquet", "Avro", "ByteArray")


def _format(text: str) -> str:
    return class_choice("Json" if text.lower() == "jsonl" else text, "Format", _FORMATS)


def _check_column_types(entries: Sequence[str]) -> None:
    if not all(re.fullmatch(".+:(int64|double|string|bool)", each) for each in entries):
        raise ValueError("must be a list of FIELD:TYPE, with int64, double, string or bool")


def _check_delimiter(text: str) -> None:
    if not re.fullmatch(r"[^/\0-\x1f0-9]+", text):
        raise ValueError("must not be empty, nor have digits or '/'")


SHARED: Final = forms.ObjectStore.settings(
    ON_RESTORE,
    ADJUSTMENTS,
    Setting(
        "parquet.column.types",
        "list",
        (),
        "The Parquet column types for records without a schema, as FIELD:TYPE pairs. The "
        "types are int64, double, string and bool.",
        check=_check_column_types,
    ),
    Setting(
        "avro.codec",
        default="null",
        doc="The compression of Avro files.",
        choices=tuple(AVRO_CODECS),
    ),
    *STYLE_SETTINGS,
    SCRUB,
)
"""The settings that the Aiven variant of the sink has too, under the same names."""
SETTINGS: Final = forms.ObjectStore.settings(
    *stores.SETTINGS,
    Setting(
        "topics.dir",
        default="topics",
        doc="The top-level folder for all objects.",
        check=check_folders,
    ),
    Setting(
        "format.class",
        default="Json",
        doc="The format of the values: Json, Parquet, Avro or ByteArray.",
        check=_format,
    ),
    Setting(
        "store.kafka.keys", "boolean", False, "Whether to store the keys too, in separate objects."
    ),
    Setting(
        "store.kafka.headers",
        "boolean",
        False,
        "Whether to store the headers too, in separate objects.",
    ),
    Setting(
        "keys.format.class",
        default=None,
        doc="The format of the keys. If unset, format.class applies.",
        check=_format,
    ),
    Setting(
        "headers.format.class",
        default=None,
        doc="The format of the headers, which can't be ByteArray. If unset, format.class "
        "applies, with Json in place of ByteArray.",
        check=_format,
    ),
    Setting(
        "format.bytearray.extension",
        default=".bin",
        doc="The suffix of objects in the ByteArray format.",
        check=check_folders,
    ),
    Setting(
        "format.bytearray.separator",
        default="\n",
        doc="The text written after each value in the ByteArray format.",
    ),
    Setting(
        "s3.compression.type",
        default="none",
        doc="The compression of the Json and ByteArray formats.",
        choices=("none", "gzip"),
    ),
    Setting(
        "parquet.codec",
        default="snappy",
        doc="The compression of Parquet files.",
        choices=("none", "uncompressed", "snappy", "gzip", "brotli", "lz4", "zstd"),
    ),
    Setting(
        "flush.size",
        "int",
        None,
        "Write a partition's buffered records when there are this many.",
        minimum=1,
    ),
    Setting(
        "rotate.interval.ms",
        "long",
        -1,
        "Write a partition's buffered records when their timestamps span this long.",
    ),
    Setting(
        "rotate.schedule.interval.ms",
        "long",
        None,
        "Write records that have been buffered for this long. The default is 60000, or no "
        "limit if flush.size is set.",
    ),
    Setting(
        "buffer.memory",
        "long",
        128 << 20,
        "The most bytes that a task buffers. Above this, the largest buffer is written early.",
        minimum=1,
    ),
    Setting(
        "behavior.on.null.values",
        default="fail",
        doc="Whether a tombstone is a bad record, is skipped, or has its key written.",
        choices=("fail", "ignore", "write"),
    ),
    Setting(
        "tombstone.encoded.partition",
        default="tombstone",
        doc="The folder for the keys of tombstones, with behavior.on.null.values=write.",
        check=check_folders,
    ),
    Setting(
        "report.null.values.to.dlq",
        "boolean",
        False,
        "With errors.tolerance=all, skipped tombstones become dead letters.",
    ),
    Setting(
        "rotate.file.on.partition.change",
        "boolean",
        True,
        "With output.form=java and rotate.interval.ms, start new objects when a record's "
        "time belongs in another folder.",
    ),
    Setting(
        "schema.compatibility",
        default="NONE",
        doc="With BACKWARD or FULL, a record with an older schema is written in the newer "
        "schema of the current object. FORWARD is refused.",
        choices=("NONE", "BACKWARD", "FORWARD", "FULL"),
    ),
    Setting(
        "json.decimal.format",
        default="NUMERIC",
        doc="How decimals are written.",
        choices=("BASE64", "NUMERIC"),
    ),
    Setting(
        "file.delim",
        default="+",
        doc="The text between topic, partition and offset in an object's name.",
        check=_check_delimiter,
    ),
    Setting(
        "filename.offset.zero.pad.width",
        "int",
        10,
        "The offset in an object's name is padded with zeros to this width.",
        minimum=0,
        maximum=99,
    ),
    *partitioners.SETTINGS,
    *SHARED,
)
UNUSED: Final = (
    Unused(
        "storage.class schema.generator.class schemas.cache.config schema.cache.size s3.part.* "
        "s3.retry.backoff.ms retry.backoff.ms shutdown.timeout.ms s3.elastic.buffer.* "
        "s3.http.send.expect.continue max.write.duration.ms s3.object.behavior.on.tagging.error"
    ),
    Unused(
        "s3.wan.mode s3.path.style.access.enabled",
        "Requests go to the usual endpoint, with the bucket in the path.",
    ),
    Unused("s3.compression.level", "gzip runs at level 6."),
    Unused("enable.conditional.writes max.files.scan.limit", "No object is ever overwritten."),
    Unused(
        "allow.optional.map.keys", "In Avro, a map whose keys may be null is a list of entries."
    ),
    Unused("confluent.*", "No licence is needed."),
)
REFUSED: Final = (
    stores.REFUSED,
    Refused(
        "s3.object.tagging*", "Remove it; an object's name has its first offset.", unless=["false"]
    ),
    Refused("hive.integration format.json.schema.enable append.late.data", unless=["false"]),
    Refused(
        "s3.schema.partition.affix.type",
        "Put the schema's name in the topic with a transform.",
        unless=["NONE"],
    ),
    Refused("directory.delim", unless=["/"]),
)


def part_formats(config: Config) -> dict[str, str]:
    """Return the format of each stored part of a record: "value", and maybe "key" and "header"."""
    kinds = {"value": _format(config["format.class"])}
    for part in ("key", "header"):
        default = "Json" if (part, kinds["value"]) == ("header", "ByteArray") else kinds["value"]
        if config[f"store.kafka.{part}s"]:
            kinds[part] = _format(config[f"{part}s.format.class"] or default)
    return kinds
