"""Decodes keys, values and headers for the record browser.

Data has up to three *forms*. The *readable* one has values in place of the encodings of logical
types, such as 12.50 for "BOI=", and is what the page shows. The *stored* one has the encodings. The
*newest* one is what SQL reads with the schema's latest version. The filter takes them in that order.
"""

import re
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cache
from typing import Any, Final, NamedTuple

from msgspec import Raw

from barnabas.client.record_formats import Decoded, RecordDecoder, names_a_schema, to_json
from barnabas.console import fields
from barnabas.records.record import Headers
from barnabas.rows.envelope import unwrap
from barnabas.rows.objects import as_row, exact_times
from barnabas.rows.registry_types import plan_for
from barnabas.rows.typed_values import planned_json
from barnabas.serialization.base import Context
from barnabas.serialization.registry.any_format import Description
from barnabas.serialization.registry.schemas import RegistryError

#: How long the schema registry is not used after it has failed.
_REGISTRY_PAUSE_S: Final = 10
_VERSIONS_PAUSE_S: Final = 60
LOGICAL_NAME: Final = re.compile(rb"\.(?:connect\.data|debezium)\.")


class Part(NamedTuple):
    """A key, a value or a header, and the format that it is to be read in."""

    data: bytes | None
    context: Context
    form: str = "auto"


def readable(schema: Description | None, part: str, value: Any, headers: Headers) -> bytes | None:
    """Convert a decoded value, or without `schema` an envelope's bytes. None if that fails."""
    times = None
    with suppress(ValueError):
        if exact := headers and exact_times(headers):
            times = {("value", *at[1:]): n for at, n in exact.items() if at[0] == part}
    with suppress(ValueError, RecursionError):
        if schema is not None:
            return planned_json(value, plan_for(schema), times)[0]
        if value and LOGICAL_NAME.search(value) and (payload := unwrap(value, times)[0]) != value:
            return payload
    return None


class Contents:
    """Data that cannot be decoded is shown in a fallback format such as hex, with the reason."""

    def __init__(self, settings: Mapping[str, object], registry_url: str | None) -> None:
        self.decoder, self.plain = RecordDecoder(registry_url, settings), RecordDecoder()
        self.resolving = cache(self.decoder.resolving)
        self._registry_failure = (0.0, "")
        self._versions: dict[tuple[int | str, str], dict[str, int]] = {}
        self._no_versions_until = 0.0

    def shown(self, part: Part, limit: int | None) -> dict[str, Any] | None:
        """Decode data for the page: its text, its readable form if that differs, and its schema.

        `limit` is given for the rows of a list. The texts are then truncated to that many
        characters, and Connect's `JsonConverter` envelope is removed.
        """
        if part.data is None:
            return None
        found, problem = self.decoded(part)
        form, text = found.format, found.text()
        if limit is not None and form == "json" and (inner := fields.payload(text)) is not None:
            form, text = "payload", inner
        values = self.readable(part, found) or text
        return {
            "text": text[:limit],
            "format": form,
            "bytes": len(part.data),
            "cut": limit is not None and len(text) > limit,
            "problem": problem,
            "readable": None if text in (values, fields.unquoted(values)) else values[:limit],
            "schema": self._schema(part.data, part.context) if form == "registry" else None,
        }

    def decoded(self, part: Part) -> tuple[Decoded, str | None]:
        """Decode data that is not null. Also returns the reason if the requested format failed."""
        (data, context, form), problem = part, self._registry_failure[1]
        assert data is not None
        has_schema = form in ("auto", "registry") and names_a_schema(data, context)
        if not has_schema or self.uses_registry():
            try:
                found = self.decoder.decode(data, context, form)
                if has_schema and found.format == "hex":
                    # Decode again to raise the error that made "auto" fall back to hex.
                    found = self.decoder.decode(data, context, "registry")
                return found, None
            except ValueError as error:
                problem = str(error)
            except (RegistryError, ImportError) as error:
                problem = self.pause_registry(error)
        return self.plain.decode(data, context, "hex" if has_schema else "auto"), problem

    def readable(self, part: Part, found: Decoded) -> str | None:
        """Return the readable form of what `decoded` has found, or None if it has no schema."""
        data, context = part.data or b"", part.context
        if found.format == "registry":
            schema = self.decoder.describe(data, context)
            values = readable(schema, context.part, found.value, context.headers)
            return values.decode() if values else None
        if found.format != "json" or b'"payload"' not in data:
            return None
        values = readable(None, context.part, bytes(found.value), context.headers)
        return values.decode() if values else fields.payload(found.text())

    def value_forms(self, part: Part) -> Iterator[str]:
        """Yield the forms of a value as JSON. Each is computed only when it is needed."""
        data, context, form = part
        if data is None:
            return
        # The filter finds no field in invalid JSON, so it is not worth checking that here.
        is_json = form == "auto" and data[:1] == b"{" and data.isascii() and not context.headers
        found = Decoded("json", Raw(data)) if is_json else self.decoded(part)[0]
        if values := self.readable(part, found):
            yield values
        text = found.text()
        yield fields.payload(text) or text
        if (values or names_a_schema(data, context)) and self.uses_registry():
            try:
                row = as_row(self.resolving(context.topic), data, context, form)
                yield (row.json or b"").decode()
            except ValueError, RecursionError:
                return
            except (RegistryError, ImportError) as error:
                self.pause_registry(error)

    def field_forms(self, part: Part) -> list[str]:
        """Return the forms of a key or a header as JSON. One like 1.10 or null stays text."""
        if part.data is None:
            return ["null"]
        found, _ = self.decoded(part)
        text, values = found.text(), self.readable(part, found)
        if isinstance(found.value, str) or (found.format == "json" and text[0] not in '{["'):
            text = to_json(text).decode()
        return [values, fields.payload(text) or text] if values else [text]

    def _schema(self, data: bytes, context: Context) -> dict[str, object]:
        """Name the data's schema, with its version in the topic's subject or else in each subject."""
        schema, registry = self.decoder.describe(data, context), self.decoder.registry
        key = schema.id, (subject := f"{context.topic}-{context.part}")
        if registry and key not in self._versions and self._no_versions_until < time.monotonic():
            try:
                found = registry.versions_of(schema.id)
                self._versions[key] = {subject: found[subject]} if subject in found else found
            except RegistryError:  # The schemas that are cached still decode their records.
                self._no_versions_until = time.monotonic() + _VERSIONS_PAUSE_S
        return {"id": schema.id, "type": schema.kind, "versions": self._versions.get(key, {})}

    def uses_registry(self) -> bool:
        """Whether the registry may be asked, which it may not after `pause_registry`."""
        return self._registry_failure[0] < time.monotonic()

    def pause_registry(self, error: Exception) -> str:
        """Stop using the registry for a while, so that not each record waits for the same timeout."""
        problem = f"the schema registry cannot be used: {error}"
        self._registry_failure = time.monotonic() + _REGISTRY_PAUSE_S, problem
        return problem
