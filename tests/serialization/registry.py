"""Our registry, set up for tests of its clients."""

import json
from contextlib import nullcontext

from barnabas.registry.errors import Code
from barnabas.registry.records import Key
from barnabas.registry.server import RegistryThread
from barnabas.registry.store import MemoryStore
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.requests import schema_body
from barnabas.serialization.registry.schemas import Registered, RegistryError, Schema


def unchecked_registry() -> RegistryThread:
    """With the level NONE, so that tests can share a subject for unrelated schemas."""
    return RegistryThread(lambda: nullcontext(MemoryStore("NONE")))


def _store_invalid(registry: RegistryThread, subject: str, schema: Schema) -> int:
    """Add what only a laxer registry would have written to `_schemas`, and return its id."""
    state = registry.store.state
    number, schema_id = len(state.versions(subject)) + 1, state.contexts["."].max_id + 1
    value = {"subject": subject, "version": number, "id": schema_id, "deleted": False}
    value |= schema_body(schema)
    state.apply(Key("SCHEMA", subject, number).encode(), json.dumps(value).encode())
    return schema_id


class LaxClient(RegistryClient):
    """Stands for a client of somebody else's registry, which takes schemas that ours refuses."""

    def __init__(self, registry: RegistryThread) -> None:
        super().__init__(registry.url, retries=0)
        self._registry = registry

    def registered(self, subject: str, schema: Schema, *, normalize: bool = False) -> Registered:
        try:
            return super().registered(subject, schema, normalize=normalize)
        except RegistryError as error:
            if error.code != Code.INVALID_SCHEMA:
                raise
            return Registered(_store_invalid(self._registry, subject, schema), schema, subject)
