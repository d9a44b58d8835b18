"""Debezium's ByLogicalTableRouter, which routes the shards of one logical table to one topic."""

from collections.abc import Sequence
from functools import lru_cache

from barnabas.connect.change_events import avro_name, is_change_event
from barnabas.connect.config import Setting, Unused
from barnabas.connect.errors import ConfigError, DataError
from barnabas.connect.patterns import topic_name
from barnabas.connect.records import Record
from barnabas.connect.schema import Schema
from barnabas.connect.transforms.base import Transform
from barnabas.connect.transforms.routing import Rewrite


@lru_cache(maxsize=1024)
def _key_schema(schema: Schema, name: str, field: str | None) -> Schema:
    added = [(field, Schema.STRING)] if field else []
    return schema.with_fields([*schema.fields, *added]).replace(name=f"{name}.Key")


@lru_cache(maxsize=1024)
def _envelope_schema(schema: Schema, name: str) -> Schema:
    fields = [
        (field, kind.replace(name=f"{name}.Value") if field in ("before", "after") else kind)
        for field, kind in schema.fields
    ]
    return schema.with_fields(fields).replace(name=f"{name}.Envelope")


class ByLogicalTableRouter(Transform):
    """Routes the records of several tables, such as the shards of one table, to one topic.

    It renames the schemas to match the new topic. It also adds the original topic to the key, so
    that keys stay unique. A TRUNCATE of one shard is a bad record.
    """

    settings = (
        Setting(
            "topic.regex",
            "regex",
            doc="The regular expression that the whole topic name must match.",
        ),
        Setting(
            "topic.replacement",
            doc="The new topic name. $1 and ${name} stand for the expression's groups.",
        ),
        Setting(
            "key.enforce.uniqueness",
            "boolean",
            True,
            "Add a field to the key that identifies the original table.",
        ),
        Setting(
            "key.field.name",
            "string",
            "__dbz__physicalTableIdentifier",
            "The name of the field that is added to the key.",
        ),
        Setting(
            "key.field.regex",
            "regex",
            None,
            "A regular expression that is matched against the original topic name, to derive "
            "the added field's value.",
        ),
        Setting(
            "key.field.replacement",
            "string",
            None,
            "The added field's value. It may refer to the groups of key.field.regex.",
        ),
        Setting(
            "schema.name.adjustment.mode",
            "string",
            "none",
            "avro makes schema names valid for Avro.",
            choices=("none", "avro"),
        ),
    )
    unused = (Unused("logical.*.cache.size"),)

    def configure(self) -> None:
        """Check that the replacements refer only to groups that their regular expressions have."""
        config = self.config
        self._topic = Rewrite(config, "topic.regex", "topic.replacement")
        self._field = config["key.field.name"] if config["key.enforce.uniqueness"] else None
        self._identifier = None
        if (config["key.field.regex"] is None) != (config["key.field.replacement"] is None):
            raise ConfigError("key.field.replacement", "set both this and key.field.regex")
        if config["key.field.regex"] is not None:
            self._identifier = Rewrite(config, "key.field.regex", "key.field.replacement")

    def topics_written(self, topic: str) -> Sequence[str]:
        """See `Transform`."""
        return ["*" if topic.endswith("*") else topic_name(self._topic(topic) or topic)]

    def __call__(self, record: Record) -> Record:
        """See `Transform`."""
        old = record.topic
        if (topic := self._topic(old)) is None:
            return record
        if is_change_event(record) and record.value["op"] == "t":
            raise DataError(
                f"the table of {old} was truncated, but in {topic} that would empty all its shards; "
                "delete its rows from the copies, and set skipped.operations=t"
            )
        record.topic = name = topic_name(topic)
        if self.config["schema.name.adjustment.mode"] == "avro":
            name = avro_name(name)
        if isinstance(record.key, dict):
            if self._field in record.key:
                raise DataError(f"the key has a field {self._field} already; set key.field.name")
            if self._field:
                identifier = self._identifier and self._identifier(old)
                record.key = {**record.key, self._field: identifier or old}
            if record.key_schema is not None:
                record.key_schema = _key_schema(record.key_schema, name, self._field)
        elif record.key is not None and self._field:
            raise DataError("ByLogicalTableRouter needs a struct or a JSON object as key")
        if record.value_schema is not None and is_change_event(record):
            record.value_schema = _envelope_schema(record.value_schema, name)
        return record
