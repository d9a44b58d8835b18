"""Kafka's predicates, and its transforms that route or drop records or change their headers."""

import re
from collections.abc import Sequence
from typing import Final

from barnabas.connect import logical
from barnabas.connect.config import Config, Setting
from barnabas.connect.converters.headers import guess
from barnabas.connect.dates import DatePattern
from barnabas.connect.errors import ConfigError, DataError
from barnabas.connect.patterns import topic_pattern
from barnabas.connect.records import Record
from barnabas.connect.transforms.base import KeepsTopic, Predicate, Transform

_REFERENCE: Final = re.compile(r"\\(.)|\$(\d)|\$\{(\w+)\}")


class Rewrite:
    """Rewrites text by a regular expression and a replacement in Java's syntax, such as `$1`."""

    def __init__(self, config: Config, regex: str, replacement: str) -> None:
        """Read the settings named `regex` and `replacement` from `config`.

        Raises `ConfigError` if the replacement refers to a group that the expression lacks.
        """
        self._pattern, self._replacement = config[regex], config[replacement]
        self._results: dict[str, str | None] = {}
        for found in _REFERENCE.finditer(self._replacement):
            if int(found[2] or 0) > self._pattern.groups or (
                found[3] and found[3] not in self._pattern.groupindex
            ):
                raise ConfigError(replacement, f"{regex} has no group {found[0]}")

    def __call__(self, text: str) -> str | None:
        """Return the rewritten text, or None if the expression does not match the whole text."""
        if text not in self._results:
            if len(self._results) > 10_000:
                self._results.clear()
            match = self._pattern.fullmatch(text)
            self._results[text] = match and _REFERENCE.sub(
                lambda found: found[1] or match.group(found[3] or int(found[2])) or "",
                self._replacement,
            )
        return self._results[text]


class RegexRouter(Transform):
    """Renames a record's topic if the whole name matches a regular expression."""

    settings = (
        Setting(
            "regex", "regex", doc="The regular expression that the whole topic name must match."
        ),
        Setting(
            "replacement",
            doc="The new topic name. $1 and ${name} stand for the expression's groups.",
        ),
    )

    def configure(self) -> None:
        """Check that the replacement refers only to groups that the expression has."""
        self._rewrite = Rewrite(self.config, "regex", "replacement")

    def __call__(self, record: Record) -> Record:
        """See `Transform`."""
        if (topic := self._rewrite(record.topic)) is not None:
            record.topic = topic
        return record

    def topics_written(self, topic: str) -> Sequence[str]:
        """See `Transform`."""
        return ["*" if topic.endswith("*") else self._rewrite(topic) or topic]


class TimestampRouter(Transform):
    """Adds the record's timestamp, formatted as a date, to the name of its topic."""

    settings = (
        Setting(
            "topic.format",
            "string",
            "${topic}-${timestamp}",
            "The new topic name, in which ${topic} and ${timestamp} are replaced.",
        ),
        Setting(
            "timestamp.format",
            "string",
            "yyyyMMdd",
            "The Java date pattern for ${timestamp}.",
            check=DatePattern,
        ),
    )

    def configure(self) -> None:
        """Compile the date pattern."""
        self._pattern = DatePattern(self.config["timestamp.format"])

    def __call__(self, record: Record) -> Record:
        """See `Transform`."""
        if record.timestamp is None:
            raise DataError("TimestampRouter needs a record with a timestamp")
        stamp = self._pattern.format(logical.from_epoch_ms(record.timestamp))
        name = self.config["topic.format"].replace("${topic}", record.topic)
        record.topic = name.replace("${timestamp}", stamp)
        return record

    def topics_written(self, topic: str) -> Sequence[str]:
        """See `Transform`."""
        name = self.config["topic.format"].replace("${topic}", topic)
        return [topic_pattern(name, "${timestamp}")]


class InsertHeader(KeepsTopic):
    """Adds a constant header."""

    settings = (
        Setting("header", doc="The header's name."),
        Setting("value.literal", doc="The header's value."),
    )

    def configure(self) -> None:
        """Infer the header's type from `value.literal`: a boolean, a number or a string."""
        self._header = (self.config["header"], guess(self.config["value.literal"])[1])

    def __call__(self, record: Record) -> Record:
        """See `Transform`."""
        record.headers = [*record.headers, self._header]
        return record


class DropHeaders(KeepsTopic):
    """Removes the headers with the given names."""

    settings = (Setting("headers", "list", doc="The names of the headers to remove."),)

    def __call__(self, record: Record) -> Record:
        """See `Transform`."""
        record.headers = [each for each in record.headers if each[0] not in self.config["headers"]]
        return record


class Filter(KeepsTopic):
    """Drops every record that it gets; use it with a predicate."""

    def __call__(self, record: Record) -> None:
        """See `Transform`."""


class TopicNameMatches(Predicate):
    """True if the record's whole topic name matches a regular expression."""

    settings = (
        Setting(
            "pattern", "regex", doc="The regular expression that the whole topic name must match."
        ),
    )

    def __call__(self, record: Record) -> bool:
        """See `Predicate`."""
        return self.config["pattern"].fullmatch(record.topic) is not None


class HasHeaderKey(Predicate):
    """True if the record has a header with the given name."""

    settings = (Setting("name", doc="The header's name."),)

    def __call__(self, record: Record) -> bool:
        """See `Predicate`."""
        return any(name == self.config["name"] for name, _ in record.headers)


class RecordIsTombstone(Predicate):
    """True if the record's value is null."""

    def __call__(self, record: Record) -> bool:
        """See `Predicate`."""
        return record.value is None
