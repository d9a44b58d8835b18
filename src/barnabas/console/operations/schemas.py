"""The console's operations on the subjects of the schema registry."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeVar

from msgspec import Struct

from barnabas.console.config import ConsoleConfig
from barnabas.console.errors import ConsoleError
from barnabas.console.monitor import Monitor
from barnabas.console.requests import Index, Name, Named, Operation, Search
from barnabas.registry.cluster_logins import right_on_topic
from barnabas.registry.compatibility import LEVELS
from barnabas.registry.logins import Right
from barnabas.security import operations
from barnabas.serialization.base import Context
from barnabas.serialization.registry.admin import Content, RegistryAdmin, difference
from barnabas.serialization.registry.from_json import SchemaEncoder
from barnabas.serialization.registry.schemas import (
    RegistryError,
    RegistryUnavailable,
    SchemaNotFound,
)
from barnabas.serialization.registry.settings import registry_of
from barnabas.web.threads import in_threads_of
from barnabas.wire.errors import KafkaError

T = TypeVar("T")
_CONTEXT_LINES: Final = 12
_TOPIC: Final = "_schemas"


class ShowSubject(Named):
    """A request for one version of a subject, compared with the version `against`.

    By default it is the latest version, compared with the one before it.
    """

    version: Index | None = None
    against: Index | None = None


class SetLevel(Struct):
    """A request to set the compatibility level of the subject `name`.

    Without a name, it sets the registry's default level. With a `level` of None, the subject goes
    back to using that default.
    """

    level: str | None
    name: Name | None = None


class NewSchema(Named):
    """A request to check or register a schema under the subject `name`."""

    content: Content


class DeleteSchema(Named):
    """A request to delete one version of a subject, or all versions if `version` is None."""

    version: Index | None = None


class SchemaChoice(Struct):
    """Selects the schema for encoding a key or a value.

    The fields take the same values as `--value-schema` and `--value-message` of `barnabas produce`.
    """

    schema: Name
    message: Name | None = None


class Schemas:
    """Operations on the registry that `--schema-registry` or `schema.registry.url` names."""

    def __init__(self, config: ConsoleConfig, monitor: Monitor) -> None:
        self._config, self._monitor = config, monitor
        self.has_registry = self._registry() is not None
        self.operations = [
            Operation(self.subjects, Search),
            Operation(self.subject, ShowSubject),
            Operation(self.topic_schemas, Named),
            Operation(self.set_level, SetLevel, writes=True),
            Operation(self.check_schema, NewSchema),
            Operation(self.register_schema, NewSchema, writes=True),
            Operation(self.delete_schema, DeleteSchema, writes=True),
        ]

    def _registry(self) -> RegistryAdmin | None:
        """Create a registry client, or return None if no registry is configured.

        A client is never reused, because it caches versions by number, and the registry can give
        the number of a deleted version to another schema.
        """
        return registry_of(self._config.consumer, self._config.schema_registry, retries=0)

    async def _call(self, work: Callable[[RegistryAdmin], T]) -> T:
        registry = self._registry()
        if registry is None:
            raise ConsoleError("Start the console with --schema-registry URL.", 404)
        try:
            return await in_threads_of(
                f"the registry of {self._config.name}", lambda: work(registry)
            )
        except (RegistryError, ImportError) as error:
            status = 502 if isinstance(error, RegistryUnavailable) else 400
            text = str(error)
            if isinstance(error, RegistryError) and error.status in (401, 403):
                status, text = (
                    403 if self._config.cluster_logins else status,
                    f"Not allowed: {text}",
                )
            elif "CERTIFICATE_VERIFY_FAILED" in text:
                text += " Name its CA with --ca-file, or with schema.registry.ssl.ca.location."
            raise ConsoleError(text[:1].upper() + text[1:], status) from None

    async def _change(self, work: Callable[[RegistryAdmin], T]) -> T:
        """Like `_call`, but check the person's right first, since the registry may know no ACLs."""
        await self.require_write()
        return await self._call(work)

    async def require_write(self) -> None:
        """Raise `ConsoleError` if the person who logged in may not change schemas."""
        if self._config.user is not None:
            try:
                if await right_on_topic(self._monitor.admin, _TOPIC) is not Right.WRITE:
                    text = f"Not allowed: changing schemas needs Write on the topic {_TOPIC}."
                    raise ConsoleError(text, 403)
            except KafkaError:  # this registry keeps its schemas elsewhere
                await self._monitor.require(operations.Operation.ALTER)

    async def subjects(self, _: Search) -> object:
        """List each subject's latest version, and the default compatibility level."""

        def work(registry: RegistryAdmin) -> object:
            rows = [
                {"name": v.subject, "version": v.version, "id": v.id, "type": v.schema_type}
                for v in registry.latest_versions()
            ]
            return {"subjects": rows, "level": registry.level(), "levels": LEVELS}

        return await self._call(work)

    async def subject(self, request: ShowSubject) -> object:
        """Return one version of a subject, with a unified diff against another version."""

        def work(registry: RegistryAdmin) -> object:
            name = request.name
            found, numbers = registry.stored(name, request.version), registry.numbers(name)
            against = request.against or max((n for n in numbers if n < found.version), default=0)
            old = registry.stored(name, against) if against else None
            return {
                "versions": numbers,
                "version": found.version,
                "id": found.id,
                "type": found.schema_type,
                "text": found.text(),
                "references": found.references,
                "against": against or None,
                "diff": old and difference(old, found, _CONTEXT_LINES),
                "level": registry.level(name),
                "inherited": "compatibilityLevel" not in (registry.config(name) or {}),
                "levels": LEVELS,
            }

        return await self._call(work)

    async def topic_schemas(self, request: Named) -> object:
        """Return the latest SUBJECT:VERSION of a topic's keys and values; None without a registry."""

        def work(registry: RegistryAdmin) -> object:
            found = {}
            for part in ("key", "value"):
                with suppress(SchemaNotFound):
                    latest = registry.stored(f"{request.name}-{part}")
                    found[part] = f"{latest.subject}:{latest.version}"
            return found

        return await self._call(work) if self.has_registry else None

    async def set_level(self, request: SetLevel) -> None:
        """Set a compatibility level."""
        await self._change(lambda registry: registry.set_level(request.name or "", request.level))

    async def check_schema(self, request: NewSchema) -> object:
        """Return the reasons, if any, why the schema is incompatible with the subject."""

        def work(registry: RegistryAdmin) -> list[str]:
            name, content = request.name, request.content
            try:
                return [] if registry.find(name, content) else registry.problems(name, content)
            except SchemaNotFound:
                # Some registries respond with "not found" for a subject that does not exist yet.
                # Any schema is compatible with such a subject.
                if registry.numbers(name):
                    raise
                return []

        return await self._call(work)

    async def register_schema(self, request: NewSchema) -> int:
        """Register a schema, and return its id."""
        return await self._change(lambda registry: registry.add(request.name, request.content))

    async def delete_schema(self, request: DeleteSchema) -> None:
        """Soft-delete a version or a subject. Records that refer to the schema's id stay readable."""
        await self._change(lambda registry: registry.delete(request.name, request.version))

    async def encode(
        self, text: str | None, context: Context, choice: SchemaChoice | None
    ) -> bytes | None:
        """Encode a key or value for producing.

        With a schema `choice`, `text` is JSON and is serialised with that schema. Otherwise it is
        encoded as UTF-8.
        """
        if text is None or choice is None:
            return None if text is None else text.encode()

        def work(registry: RegistryAdmin) -> bytes:
            encoder = SchemaEncoder(registry, context, choice.schema, choice.message)
            try:
                return encoder.encode(text.encode())
            except ValueError as error:
                reason = f"The {context.part} does not fit {encoder.title}: {error}."
                raise ConsoleError(f"{reason} Nothing was sent.") from None

        return await self._call(work)
