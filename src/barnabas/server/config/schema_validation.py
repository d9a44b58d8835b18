"""The topic configs that make a leader check records against the schema registry."""

from collections.abc import Callable, Mapping
from typing import Final, Literal, NamedTuple

from barnabas.server.config.keys import ConfigKey

PAYLOAD: Final = "barnabas.value.schema.validation"
CONTEXT: Final = "confluent.schema.validation.context.name"
_PACKAGE: Final = "io.confluent.kafka.serializers.subject."
_SUBJECTS: Final = {
    "TopicNameStrategy": "{topic}-{part}",
    "RecordNameStrategy": "{name}",
    "TopicRecordNameStrategy": "{topic}-{name}",
}
_STRATEGIES: Final = ("in", (*_SUBJECTS, *(_PACKAGE + name for name in _SUBJECTS)))
_PARTS: Final[tuple[Literal["key", "value"], ...]] = ("key", "value")

KEYS: Final[Mapping[str, ConfigKey]] = {
    name: ConfigKey(name, "boolean" if valid is None else "string", default, valid, hidden=True)
    for name, default, valid in (
        (PAYLOAD, "none", ("in", ("none", "payload"))),
        ("confluent.key.schema.validation", "false", None),
        ("confluent.key.subject.name.strategy", "TopicNameStrategy", _STRATEGIES),
        (CONTEXT, "default", ("non-empty",)),
        ("confluent.value.schema.validation", "false", None),
        ("confluent.value.subject.name.strategy", "TopicNameStrategy", _STRATEGIES),
    )
}


class SchemaRule(NamedTuple):
    """The schema check that a topic requires for its keys or for its values."""

    part: Literal["key", "value"]
    subject: str
    """A template for the subject's name, with `{topic}`, `{part}` and the record type's `{name}`.
    """
    context: str
    payload: bool
    """Whether the data must also decode with the schema, in addition to having a valid schema id.
    """


def schema_rules(value_of: Callable[[str], object]) -> tuple[SchemaRule, ...]:
    """Return a topic's rules, or none if it checks nothing. `value_of` returns a config's value."""
    name = str(value_of(CONTEXT)).strip(":")
    context = "." if name == "default" else "." + name.removeprefix(".")
    rules = []
    for part in _PARTS:
        payload = part == "value" and value_of(PAYLOAD) == "payload"
        if payload or value_of(f"confluent.{part}.schema.validation"):
            strategy = str(value_of(f"confluent.{part}.subject.name.strategy"))
            subject = _SUBJECTS[strategy.removeprefix(_PACKAGE)]
            rules.append(SchemaRule(part, subject, context, payload))
    return tuple(rules)
