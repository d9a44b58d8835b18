"""Chooses the subject of a schema, and the version that a serializer writes with."""

from collections.abc import Callable
from typing import Final, Literal, NamedTuple, TypeAlias, TypedDict

from barnabas.host.clock import monotonic_ms
from barnabas.serialization.base import Context
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.schemas import (
    Registered,
    RegistryUnavailable,
    Schema,
)
from barnabas.telemetry import get_logger

_log = get_logger("barnabas.serialization")
Strategy: TypeAlias = Callable[[Context, str], str]
"""A subject name strategy, which returns the subject for a context and a name.

The name is that of the Avro record or the Protobuf message, or the title of the JSON Schema.
"""
SubjectName: TypeAlias = Literal["topic", "record", "topic-record"] | Strategy

_STRATEGIES: Final[dict[str, Strategy]] = {
    "topic": lambda context, _name: f"{context.topic}-{context.part}",
    "record": lambda _context, name: name,
    "topic-record": lambda context, name: f"{context.topic}-{name}",
}
MAX_SUBJECTS: Final = 10_000
"""The most subjects for which one serializer caches its registered schema."""


class WriterOptions(TypedDict, total=False):
    """How a serializer finds its schema's id. These are Confluent's settings, with underscores."""

    subject_name_strategy: SubjectName
    """The subject: "topic" (`orders-value`), "record", "topic-record", or a `Strategy` function."""
    auto_register_schemas: bool
    """Register the schema if the subject lacks it. If False, it must be registered already."""
    use_latest_version: bool
    """Write with the newest version that the registry has, and register nothing."""
    normalize_schemas: bool


class _Found(NamedTuple):
    registered: Registered
    asked_ms: int


class Writer:
    """Registers or looks up one serializer's schema. Thread-safe."""

    def __init__(
        self,
        registry: RegistryClient,
        schema: Schema | Callable[[], Schema] | None,
        name: str,
        *,
        subject_name_strategy: SubjectName = "topic",
        auto_register_schemas: bool = True,
        use_latest_version: bool = False,
        normalize_schemas: bool = False,
    ) -> None:
        """Set up the writer without calling the registry. Raises `ValueError` for a bad strategy.

        `schema` may be a function that returns the schema, and that function may call the registry.
        `name` is the record name that the subject name strategy receives.
        """
        strategy = subject_name_strategy
        if isinstance(strategy, str) and strategy not in _STRATEGIES:
            raise ValueError(
                f"subject_name_strategy: {strategy!r} is none of {', '.join(_STRATEGIES)}"
            )
        if not name and strategy in ("record", "topic-record"):
            raise ValueError(f"subject_name_strategy={strategy!r} needs a schema with a name")
        self._registry = registry
        self._schema = schema
        self._name = name
        self._strategy = strategy
        self._register = auto_register_schemas
        self._latest = use_latest_version
        self._normalize = normalize_schemas
        self._found: dict[str, _Found] = {}

    def subject(self, context: Context) -> str:
        """Return the subject for the topic and the part (key or value) in `context`."""
        strategy = self._strategy
        if isinstance(strategy, str):
            strategy = _STRATEGIES[strategy]
        return strategy(context, self._name)

    def _known(self, subject: str) -> Registered | None:
        found = self._found.get(subject)
        if found is None:
            return None
        ttl = self._registry.latest_ttl_ms
        if self._latest and ttl is not None and monotonic_ms() - found.asked_ms >= ttl:
            return None
        return found.registered

    def waits(self, context: Context) -> bool:
        """Whether `registered` would call the registry for this `context`."""
        return self._known(self.subject(context)) is None

    def registered(self, context: Context) -> Registered:
        """Return the schema to write with, and its id. Blocks unless the result is cached.

        If the latest version can't be refreshed because the registry is unavailable, the cached one
        stays in use. Raises `RegistryError` or `ValueError`.
        """
        subject = self.subject(context)
        known = self._known(subject)
        if known is not None:
            return known
        try:
            found = self._ask(subject)
            found.schema.refuse_rules("WRITE")
        except RegistryUnavailable as error:
            if subject not in self._found:
                raise
            _log.warning(
                "can't refresh the latest schema of %s, keeping the old one: %s", subject, error
            )
            found = self._found[subject].registered
        while len(self._found) >= MAX_SUBJECTS:
            self._found.pop(next(iter(self._found)), None)
        self._found[subject] = _Found(found, monotonic_ms())
        return found

    def _ask(self, subject: str) -> Registered:
        if self._latest:
            return self._registry.latest(subject)
        if self._schema is None:
            raise ValueError("to serialize, give a schema or set use_latest_version")
        schema = self._schema if isinstance(self._schema, Schema) else self._schema()
        if not self._register:
            return self._registry.lookup(subject, schema, normalize=self._normalize)
        return self._registry.registered(subject, schema, normalize=self._normalize)
