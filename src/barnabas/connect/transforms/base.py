"""The base classes of transforms and predicates, and decorators that make them from functions."""

import inspect
from annotationlib import Format
from collections.abc import Callable, Sequence
from typing import Any, ClassVar, Final, TypeVar

from barnabas.connect.config import REQUIRED, Config, Setting, SettingType
from barnabas.connect.converters.quoted_keys import check_key
from barnabas.connect.errors import DataError
from barnabas.connect.forms import USE_DEFAULTS
from barnabas.connect.records import Record
from barnabas.connect.schema import Schema, replaces_null

F = TypeVar("F", bound=Callable[..., Any])
_CACHED_SCHEMAS: Final = 10_000
"""High enough for one schema per captured table, yet a bound if producers keep making new ones."""
_TYPES: Final[dict[str, SettingType]] = {
    "int": "long",
    "float": "double",
    "bool": "boolean",
    "list": "list",
}


class _Configured:
    settings: ClassVar[Sequence[Setting]] = ()
    accepted: ClassVar[Sequence[str]] = ()
    version: ClassVar[str | None] = None

    def __init__(self, config: Config) -> None:
        self.config = config
        self.configure()

    def configure(self) -> None:
        """Set up the instance from `self.config`. Raise `ConfigError` to refuse the config.

        The constructor calls it.
        """


class Transform(_Configured):
    """Changes one record at a time. `config` holds its parsed `settings`.

    It is called with each record, and returns a record, or None to drop it. Raise `DataError` for a
    bad record; `errors.tolerance` decides what happens to it.

    Example:
        class Archive(Transform):
            def __call__(self, record):
                return record.replace(topic=f"archive-{record.topic}")
    """

    connector: type | None = None
    """The class of the connector that uses this transform. It is set after `configure` has run."""

    def __call__(self, record: Record) -> Record | None:
        """Return the changed record, or None to drop it. Raises `DataError` for a bad record."""
        raise NotImplementedError

    def topics_written(self, topic: str) -> Sequence[str]:
        """Return the topics to which the records of `topic` may go. By default that is unknown.

        `topic` and the result are names or patterns, as in `Source.topics_written`.
        """
        del topic
        return ["*"]


class KeepsTopic(Transform):
    """A built-in transform that leaves each record in its topic."""

    def topics_written(self, topic: str) -> Sequence[str]:
        """See `Transform`."""
        return [topic]


class Predicate(_Configured):
    """Decides whether a transform applies to a record. `config` holds its parsed `settings`.

    Example:
        class HasKey(Predicate):
            def __call__(self, record):
                return record.key is not None
    """

    def __call__(self, record: Record) -> bool:
        """Return whether the transform should be applied to the record."""
        raise NotImplementedError


def transform(function: F) -> F:
    """Mark a function in `plugin.path` as a `Transform`.

    Args:
        function: Takes a record. Its other parameters become settings, with dots in place of
            underscores: `max_length` becomes `max.length`.

    Example:
        @transform
        def shorten(record, max_length: int = 80):
            return record.replace(value=record.value[:max_length])
    """
    function.connect_plugin = Transform  # type: ignore[attr-defined]
    return function


def predicate(function: F) -> F:
    """Mark a function in `plugin.path` as a `Predicate`.

    Args:
        function: Takes a record. Its other parameters are settings.

    Example:
        @predicate
        def longer_than(record, length: int = 80):
            return len(record.value) > length
    """
    function.connect_plugin = Predicate  # type: ignore[attr-defined]
    return function


def from_function(function: Callable[..., Any]) -> type:
    """Create a `Transform` or `Predicate` class that calls `function`.

    Each parameter after the record becomes a setting. For example, `max_length` becomes
    `max.length`.
    """
    # An annotation may name a class that is imported only for type checkers.
    signature = inspect.signature(function, annotation_format=Format.FORWARDREF)
    parameters = list(signature.parameters.values())[1:]
    settings = [_setting(parameter) for parameter in parameters]

    def configure(self: Any) -> None:
        self.arguments = {name.replace(".", "_"): value for name, value in self.config.items()}

    def call(self: Any, record: Record) -> Any:
        return function(record, **self.arguments)

    members = {"settings": settings, "configure": configure, "__call__": call}
    members["__module__"] = function.__module__
    return type(function.__name__, (getattr(function, "connect_plugin", Transform),), members)


def _setting(parameter: inspect.Parameter) -> Setting:
    default = REQUIRED if parameter.default is parameter.empty else parameter.default
    kind = type(default) if parameter.annotation is parameter.empty else parameter.annotation
    name = str(getattr(kind, "__name__", kind)).partition("[")[0].partition(" ")[0]
    return Setting(parameter.name.replace("_", "."), _TYPES.get(name, "string"), default)


class PartTransform(KeepsTopic):
    """A transform of either the key or the value, which a config selects by `$Key` or `$Value`."""

    on_key: ClassVar[bool] = False

    def __init__(self, config: Config) -> None:
        self._schemas: dict[Schema, Schema] = {}
        self._use_defaults = config.get(USE_DEFAULTS.name)
        super().__init__(config)

    def __call__(self, record: Record) -> Record | None:
        """See `Transform`."""
        if self.on_key:
            check_key(record.key_schema, record.key)
            record.key_schema, record.key = self.apply(record.key_schema, record.key, record)
        else:
            record.value_schema, record.value = self.apply(
                record.value_schema, record.value, record
            )
        return record

    def apply(self, schema: Schema | None, value: Any, record: Record) -> tuple[Schema | None, Any]:
        """Return the new schema and the new key or value. It must not modify `value` in place."""
        raise NotImplementedError

    def make_schema(self, schema: Schema) -> Schema:
        """Return the schema of the result, for an input with this `schema`."""
        raise NotImplementedError

    def updated(self, schema: Schema) -> Schema:
        """Return the result of `make_schema`, from a cache if possible."""
        # Store the entry again with this object as its key. The next lookup then matches by
        # identity, which is much faster than comparing equal schemas.
        made = self._schemas.pop(schema, None)
        if made is None:
            if len(self._schemas) >= _CACHED_SCHEMAS:
                self._schemas.clear()
            try:
                made = self.make_schema(schema)
            except ValueError as error:
                raise DataError(str(error)) from None
        self._schemas[schema] = made
        return made

    def fields(self, schema: Schema | None, value: Any) -> dict[str, Any]:
        """Return a copy of the fields of a struct, or of a dict that has no schema.

        Null and absent fields get their defaults as `replace.null.with.default` says. Raises
        `DataError` for any other kind of value.
        """
        if not isinstance(value, dict) or (schema is not None and schema.type != "struct"):
            found = "null" if value is None else schema.type if schema else type(value).__name__
            raise DataError(
                f"{type(self).__name__.removesuffix('Key')} needs a struct or a JSON object as "
                f"{'key' if self.on_key else 'value'}, found {found}"
            )
        if schema is None:
            return dict(value)
        get, wanted = value.get, self._use_defaults
        if wanted is False:
            return {name: get(name) for name in schema.by_name}
        return {
            name: kind.default
            if (item := get(name)) is None and (name not in value or replaces_null(kind, wanted))
            else item
            for name, kind in schema.fields
        }


def for_keys(kind: type[PartTransform]) -> type[PartTransform]:
    """Create the `$Key` variant of a transform class."""
    return type(f"{kind.__name__}Key", (kind,), {"on_key": True, "__module__": kind.__module__})
