"""Decodes keys and values for `consume`, and defines the options that choose their formats."""

from collections.abc import Iterable, Mapping

import click

from barnabas.cli.common.options import Command
from barnabas.cli.common.output import note
from barnabas.cli.common.registry_option import registry_option
from barnabas.cli.records.formats import DecodedBytes, RecordWriter
from barnabas.client.record_formats import FORMATS, RecordDecoder
from barnabas.operations.exits import Exit, Failure, sentence
from barnabas.records.record import Record
from barnabas.serialization.base import Context, Part
from barnabas.serialization.registry.schemas import RegistryError


def format_options(command: Command) -> Command:
    """Add --key-format and --value-format, which default to None, and --schema-registry."""
    command = click.option(
        "--key-format",
        type=click.Choice(FORMATS, case_sensitive=False),
        metavar="FORMAT",
        help="How to decode keys; see --value-format.",
    )(registry_option(command))
    return value_format_option(command)


def value_format_option(command: Command) -> Command:
    """Add --value-format, which defaults to None."""
    return click.option(
        "--value-format",
        type=click.Choice(FORMATS, case_sensitive=False),
        metavar="FORMAT",
        help=f"How to decode values: {', '.join(FORMATS)}. auto guesses.",
    )(command)


class DecodingWriter:
    """A `RecordWriter` that decodes keys and values before it passes them to another writer.

    A key or value that fails to decode is printed as stored, and counted for `finish`.
    """

    def __init__(
        self,
        writer: RecordWriter,
        schema_registry: str | None,
        settings: Mapping[str, object],
        key_format: str | None,
        value_format: str | None,
    ) -> None:
        """Wrap `writer`. Raises `Failure` for an unusable format.

        If `key_format` or `value_format` is None, keys or values stay undecoded.
        """
        self._writer = writer
        self._formats = {"key": key_format, "value": value_format}
        self._failed = 0
        self._guessed: set[tuple[str, str]] = set()
        try:
            self._decoder = RecordDecoder(schema_registry, settings)
            for form in filter(None, self._formats.values()):
                self._decoder.check(form)
        except ValueError as error:
            raise Failure(sentence(error), Exit.USAGE) from None

    def __call__(
        self, topic: str, partition: int, time_type: str, records: Iterable[Record]
    ) -> bytes:
        """Decode the records, and return the text that the wrapped writer makes of them."""
        decoded = [
            Record(each.offset, each.timestamp, key, value, each.headers)
            for each in records
            for key in self._decoded(topic, partition, each, "key")
            for value in self._decoded(topic, partition, each, "value")
        ]
        return self._writer(topic, partition, time_type, decoded)

    def _decoded(
        self, topic: str, partition: int, record: Record, part: Part
    ) -> list[bytes | None]:
        """Return a key or a value once, or a Collector's value once for each of its logs."""
        data, form = record.key if part == "key" else record.value, self._formats[part]
        if data is None or form is None:
            return [data]
        try:
            found = self._decoder.decode(data, Context(topic, part, record.headers), form)
        except (RegistryError, ImportError) as error:
            raise Failure(f"Records cannot be decoded: {sentence(error)}") from None
        except ValueError as error:
            if not self._failed:
                note(f"warning: {topic}-{partition} at offset {record.offset}: {error}")
            self._failed += 1
            return [data]
        if form == "auto":
            if found.format in ("text", "hex"):
                return [data]
            if (
                found.format not in ("json", "registry")
                and (part, found.format) not in self._guessed
            ):
                self._guessed.add((part, found.format))
                note(f"binary {part}s are read as {found.format}; --{part}-format chooses another")
        return [
            DecodedBytes(each, len(data)) for each in (found.rows() if part == "value" else [found])
        ]

    def finish(self) -> None:
        """Raise `Failure` if any key or value has failed to decode."""
        if self._failed:
            raise Failure(
                f"Keys and values that did not decode, printed as stored: {self._failed}."
            )
