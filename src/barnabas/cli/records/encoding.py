"""Encodes keys and values with schemas from the registry for `produce`, and defines the options."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

import click

from barnabas.cli.common.options import Command, non_empty
from barnabas.cli.common.registry_option import registry_option, using_registry
from barnabas.cli.records.formats import NewRecord
from barnabas.cli.records.inputs import Input
from barnabas.operations.exits import Exit, Failure, sentence
from barnabas.serialization.base import Context, Part
from barnabas.serialization.text import TextError

if TYPE_CHECKING:
    from barnabas.serialization.registry.from_json import SchemaEncoder


def schema_options(command: Command) -> Command:
    """Add one option for each field of `SchemaOptions`."""
    for option in (
        registry_option,
        click.option("--key-message", metavar="NAME", help="Like --value-message, for keys."),
        click.option(
            "--value-message",
            metavar="NAME",
            help="The Protobuf message type of values. Default: the schema's first.",
        ),
        click.option(
            "--key-schema", type=non_empty, metavar="SCHEMA", help="Like --value-schema, for keys."
        ),
        click.option(
            "--value-schema",
            type=non_empty,
            metavar="SCHEMA",
            help="Read values as JSON, and encode them with a registered schema. SCHEMA is latest, a "
            "version of TOPIC-value, or SUBJECT[:VERSION].",
        ),
    ):
        command = option(command)
    return command


@dataclass(frozen=True)
class SchemaOptions:
    """The options that choose the schemas with which `produce` encodes keys and values."""

    value_schema: str | None
    key_schema: str | None
    value_message: str | None
    key_message: str | None
    schema_registry: str | None

    def encoder(self, topic: str, part: Part, bootstrap: str, csv: bool) -> SchemaEncoder | None:
        """Return the encoder for keys or for values, or None if no schema is given. Raises
        `Failure`.
        """
        choice, message = getattr(self, f"{part}_schema"), getattr(self, f"{part}_message")
        if choice is None:
            if message is not None:
                raise Failure(f"--{part}-message needs --{part}-schema.", Exit.USAGE)
            return None
        from barnabas.serialization.registry.from_json import SchemaEncoder

        with using_registry(bootstrap, self.schema_registry) as registry:
            try:
                cells = csv and part == "value"
                return SchemaEncoder(registry, Context(topic, part), choice, message, cells=cells)
            except (ValueError, ImportError) as error:
                raise Failure(f"--{part}-schema: {sentence(error)}", Exit.USAGE) from None


def encoded(encoder: SchemaEncoder | None, data: bytes | None, what: str) -> bytes | None:
    """Encode `data`, unless it or the encoder is None.

    Raises `TextError` if the data does not fit the schema. `what` names the data in that message.
    """
    if encoder is None or data is None:
        return data
    try:
        return encoder.encode(data)
    except ValueError as error:
        raise TextError(f"{what} does not fit {encoder.title}: {error}") from None


class EncodingInput:
    """An `Input` that encodes the keys and values of another input with schemas."""

    def __init__(
        self, source: Input, keys: SchemaEncoder | None, values: SchemaEncoder | None
    ) -> None:
        self._source, self._keys, self._values = source, keys, values
        self.warnings = source.warnings
        self._count = 0

    def feed(self, data: bytes, final: bool) -> list[NewRecord]:
        """Return the records that `data` completes, with their keys and values encoded."""
        records = []
        for each in self._source.feed(data, final):
            self._count += 1
            key = encoded(self._keys, each.key, f"the key of record {self._count}")
            value = encoded(self._values, each.value, f"record {self._count}")
            records.append(each._replace(key=key, value=value))
        return records

    def summary(self) -> list[str]:
        """Return the summary of the wrapped input."""
        return self._source.summary()
