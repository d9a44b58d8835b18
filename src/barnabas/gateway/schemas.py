"""The encoders for the schemas that requests name. Clients send the same schema every time.

Calls to the registry have their own threads, and a known schema needs none. A registry that hangs
therefore delays only the requests that name a new schema.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from cachetools import LRUCache

from barnabas.gateway import limits
from barnabas.gateway.errors import PASSING, Refusal
from barnabas.gateway.messages import Request
from barnabas.host.clock import monotonic_ms
from barnabas.serialization.base import Context
from barnabas.serialization.registry.admin import RegistryAdmin
from barnabas.serialization.registry.from_json import SchemaEncoder
from barnabas.serialization.registry.schemas import (
    AVRO,
    JSON,
    PROTOBUF,
    Registered,
    RegistryError,
    RegistryUnavailable,
    Schema,
)
from barnabas.web.threads import in_threads_of

KINDS: Final = {"avro": AVRO, "jsonschema": JSON, "protobuf": PROTOBUF}
_MAX_SCHEMA_CHARS: Final = 1 << 20
_MAX_ENCODERS: Final = 64
_Encoder = tuple[int, Callable[[bytes], bytes]]


class Encoders:
    """The encoders of one login."""

    def __init__(self, registry: RegistryAdmin | None) -> None:
        self._registry = registry
        self._known: LRUCache[tuple[Context, str, str | int], _Encoder] = LRUCache(_MAX_ENCODERS)

    async def encoder(
        self, request: Request, context: Context, form: str, schema: str | int
    ) -> _Encoder:
        """Return a schema's id and its encoder. A text is registered. Raises `Refusal`."""
        if (found := self._known.get(name := (context, form, schema))) is None:
            began_ms = monotonic_ms()
            try:
                async with asyncio.timeout((limits.STORE_MS - request.waited_ms) / 1000):
                    found = await in_threads_of("schemas", partial(self._fetch, *name))
            except TimeoutError:
                raise Refusal(PASSING, "The schema registry did not answer in time.") from None
            request.waited_ms += monotonic_ms() - began_ms
            self._known[name] = found
        return found

    def _fetch(self, context: Context, form: str, schema: str | int) -> _Encoder:
        if (registry := self._registry) is None:
            raise Refusal(422, f"The format {form} needs a gateway with --schema-registry URL.")
        kind, subject = KINDS[form], f"{context.topic}-{context.part}"
        try:
            if isinstance(schema, str):
                if len(schema) > _MAX_SCHEMA_CHARS:
                    raise Refusal(413, f"A schema may have {_MAX_SCHEMA_CHARS >> 20} MiB.")
                schema = registry.register(subject, Schema(schema, kind))
            found = registry.schema(schema, "serialized" if kind == PROTOBUF else "")
            if found.kind != kind:
                raise ValueError(f"schema {schema} is {found.kind}, not {kind}")
            encoder = SchemaEncoder(registry, context, Registered(schema, found), as_proxy=True)
        except RegistryUnavailable as error:
            raise Refusal(PASSING, f"The schema registry is unavailable: {error}") from None
        except RegistryError as error:
            text = f"The registry refused the {context.part}'s schema: {error}"
            if error.status in (401, 403, 409):
                raise Refusal(max(error.status, 403), text, error.code) from None
            is_passing = error.status >= 500 or error.status in (408, 429)
            raise (Refusal(PASSING, text) if is_passing else Refusal(422, text, 42205)) from None
        except (ValueError, ImportError) as error:
            raise Refusal(
                422, f"The {context.part}'s schema can't be used: {error}", 42205
            ) from None
        return schema, encoder.encode
