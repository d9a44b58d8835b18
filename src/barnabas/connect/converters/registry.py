"""The base class of the converters that use a schema registry: Avro, Protobuf and JSON Schema.

It implements Confluent's settings and wire format, in which the schema id precedes the payload. The
*Java form* is the output with `output.form=java`, which matches that of Confluent's converters.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, ClassVar, Final, TypeAlias, TypeVar

from barnabas.connect import forms
from barnabas.connect.config import Config, Refused, Setting, Unused, refusals
from barnabas.connect.converters.base import Converter
from barnabas.connect.converters.mapping import remember
from barnabas.connect.converters.names import renamed, scrubbed_schema
from barnabas.connect.errors import (
    ConfigError,
    ConnectError,
    DataError,
    MismatchError,
    RetriableError,
    raise_problems,
)
from barnabas.connect.schema import Schema
from barnabas.security.registry_settings import LOGIN_NAMES, PREFIX, URL
from barnabas.serialization import wire
from barnabas.serialization.registry import schemas
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.settings import registry_of
from barnabas.telemetry import get_logger

_log = get_logger("barnabas.connect")
T = TypeVar("T")
Encode: TypeAlias = Callable[[Any], bytes]
Decode: TypeAlias = Callable[[bytes], tuple[Schema | None, Any]]
_STRATEGIES: Final = {
    "TopicNameStrategy": "{topic}-{part}",
    "RecordNameStrategy": "{name}",
    "TopicRecordNameStrategy": "{topic}-{name}",
}


SCRUB: Final = Setting(
    "scrub.invalid.names", "boolean", False, "Rename fields whose names the format forbids."
)
_TLS: Final = (
    *(
        Setting(
            f"{PREFIX}ssl.{name}.location",
            "path",
            None,
            "TLS for the registry, as in a Kafka client.",
        )
        for name in ("truststore", "keystore")
    ),
    *(
        Setting(
            f"{PREFIX}ssl.{name}", "password", None, "TLS for the registry, as in a Kafka client."
        )
        for name in ("truststore.password", "keystore.password", "key.password", "keystore.key")
    ),
)
_PLAIN_TLS: Final = ("*.type", "*protocol*", "endpoint.*", "*.certificates", "*.certificate.chain")


def _subject_format(strategy: str) -> str:
    found = _STRATEGIES.get(strategy.rpartition(".")[2])
    if found is None:
        raise ValueError(f"{strategy!r} is not one of {', '.join(_STRATEGIES)}")
    return found


class RegistryConverter(Converter):
    """A converter that registers schemas when it writes, and looks them up by id when it reads."""

    settings: ClassVar[Sequence[Setting]] = forms.RegistryConverter.settings(
        Setting("schema.registry.url", "list", doc="The URLs of the schema registry."),
        Setting(
            "basic.auth.user.info",
            "password",
            None,
            "USER:PASSWORD for the registry.",
            aliases=("schema.registry.basic.auth.user.info",),
        ),
        Setting("bearer.auth.token", "password", None, "A bearer token for the registry."),
        Setting(
            "auto.register.schemas",
            "boolean",
            True,
            "Register a schema if the registry does not have it yet.",
        ),
        Setting(
            "use.latest.version",
            "boolean",
            False,
            "Write records with the latest schema of the subject.",
        ),
        Setting(
            "use.schema.id",
            "int",
            -1,
            "Write records with the schema that has this id. Only with output.form=java.",
        ),
        *_TLS,
        Setting(
            "normalize.schemas",
            "boolean",
            False,
            "Have the registry normalise schemas before it compares them.",
        ),
        Setting(
            "ignore.default.for.nullables",
            "boolean",
            None,
            "With false, null is replaced by the field's default. If unset, an optional field "
            "stays null.",
            lossy_default=False,
        ),
        *(
            Setting(
                f"{part}.subject.name.strategy",
                "class",
                "TopicNameStrategy",
                f"How the subject of a {part} is named: {', '.join(_STRATEGIES)}.",
                check=_subject_format,
            )
            for part in ("key", "value")
        ),
    )
    accepted: ClassVar[Sequence[str]] = (
        "*.auth.credentials.source",
        *(f"{PREFIX}ssl.{name}" for name in _PLAIN_TLS),
    )
    unused: ClassVar[Sequence[Unused]] = (
        Unused("schemas.* *.cache.* max.schemas.per.subject http.*.timeout.ms *retries*"),
        Unused("*.compatibility.strict", "Each record is checked against the schema."),
    )
    refused: ClassVar[Sequence[Refused]] = (
        Refused(
            "*basic.auth.credentials.source",
            "Set basic.auth.user.info, or remove it to use the worker's login.",
            unless=["URL", "USER_INFO"],
        ),
        Refused(
            "*bearer.auth.credentials.source", "Set bearer.auth.token.", unless=["STATIC_TOKEN"]
        ),
        Refused(
            "use.latest.with.metadata",
            "Set use.latest.version, or use.schema.id and output.form=java.",
        ),
        Refused("context.name.strategy", "End schema.registry.url in /contexts/NAME."),
        Refused("rule.*", "Rules are not run; use a transform."),
        Refused(
            "*schema.id.serializer",
            "The id goes before the value.",
            unless=["io.confluent.kafka.serializers.schema.id.PrefixSchemaIdSerializer"],
        ),
        Refused(
            "proxy.* schema.registry.proxy.*", "Give the worker a direct route to the registry."
        ),
    )
    bad_start: ClassVar[str] = "0123456789"
    """The characters that a field name may not begin with; see `scrub.invalid.names`."""
    kind: ClassVar[str]
    form: ClassVar[str] = ""
    """The format in which the registry should return schemas."""
    reads_versions: bool = False
    """If true, a decoded schema without a version is given the registry's version number."""

    def __init__(self, config: Config, part: str = "value") -> None:
        super().__init__(config, part)
        raise_problems(refusals(self.settings, config.raw, self.refused)[0])
        follows = forms.RegistryConverter(config).confluent_settings
        self._fixed_id: int = config["use.schema.id"] if follows else -1
        self.has_fixed_schema: bool = config["use.latest.version"] or self._fixed_id >= 0
        self._tls = {k: v for k, v in config.raw.items() if k.startswith(f"{PREFIX}ssl.") and v}
        try:
            self.registry: RegistryClient = RegistryClient(
                config["schema.registry.url"],
                basic_auth=config["basic.auth.user.info"],
                bearer_token=config["bearer.auth.token"],
            )
            if self._tls:
                self.use_settings({URL: ",".join(config[URL])})
        except ValueError as error:
            raise ConfigError("schema.registry.url", str(error)) from None
        side = "key" if part == "key" else "value"
        self._subject = _subject_format(config[f"{side}.subject.name.strategy"])
        keeps_null = config["ignore.default.for.nullables"]
        self.use_defaults: bool | None = None if keeps_null is None else not keeps_null
        self._encoders: dict[tuple[str, Schema | None], tuple[bytes, Encode]] = {}
        self._last_used: dict[str, tuple[Schema | None, bytes, Encode]] = {}
        self._decoders: dict[int, Decode] = {}
        self._versioned: dict[tuple[str, int, Schema], Schema] = {}

    def use_settings(self, settings: Mapping[str, str]) -> None:
        """Connect to the registry with a worker's `settings`.

        If the converter's config has a login or TLS settings, they take precedence.
        """
        own = {name: self.config[name] for name in ("basic.auth.user.info", "bearer.auth.token")}
        if any(own.values()):
            settings = {k: v for k, v in settings.items() if k not in LOGIN_NAMES} | own
        self.registry = registry_of({**settings, **self._tls}) or self.registry

    def describe(self, schema: Schema) -> str:
        """Return `schema` as the text to register, in this converter's schema language."""
        raise NotImplementedError

    def encoder(self, registered: schemas.Schema, *, cuts: bool) -> Encode:
        """Return a function that encodes a value as the payload that follows the schema id.

        `cuts` says that a header carries the microseconds of times. A type that holds only
        milliseconds may then drop them instead of refusing the value.
        """
        raise NotImplementedError

    def decoder(self, registered: schemas.Schema) -> Decode:
        """Return a function that decodes the payload that follows the schema id."""
        raise NotImplementedError

    def encode(self, topic: str, schema: Schema | None, value: Any) -> bytes | None:
        """See `Converter`."""
        if value is None:
            return None
        # Equal schemas are often separate objects, and comparing them costs more than encoding.
        last = self._last_used.get(topic)
        if last is None or last[0] is not schema:
            found = self._encoders.get((topic, schema))
            if found is None:
                found = remember(self._encoders, (topic, schema), self._encoder(topic, schema))
            last = remember(self._last_used, topic, (schema, *found))
        return last[1] + last[2](value)

    def _encoder(self, topic: str, schema: Schema | None) -> tuple[bytes, Encode]:
        valid = schema
        if schema is not None and self.config.get(SCRUB.name):
            valid = scrubbed_schema(schema, self.bad_start)
        registered = self._ask(lambda: self._register(topic, valid), self.subject(topic, valid))
        encode = self.encoder(registered.schema, cuts=self.micros_in_header and schema is not None)
        if schema is None or valid is None or valid == schema:
            return wire.header(registered.id), encode
        return wire.header(registered.id), lambda value: encode(renamed(schema, valid, value))

    def decode(self, topic: str, data: bytes) -> tuple[Schema | None, Any]:
        """See `Converter`."""
        try:
            number = wire.schema_id_of(data)
        except ValueError as error:
            raise DataError(str(error)) from None
        decode = self._decoders.get(number)
        if decode is None:
            decode = self._ask(lambda: self._decoder(number))
            remember(self._decoders, number, decode)
        if not self.reads_versions:
            return decode(data[wire.HEADER_BYTES :])
        schema, value = decode(data[wire.HEADER_BYTES :])
        if schema is None or schema.version is not None:
            return schema, value
        if (key := (topic, number, schema)) not in self._versioned:
            version = self._ask(lambda: self._version(self.subject(topic, schema), number))
            remember(self._versioned, key, schema.replace(version=version))
        return self._versioned[key], value

    def _version(self, subject: str, number: int) -> int | None:
        try:
            return self.registry.lookup(subject, self.registry.schema(number, self.form)).version
        except schemas.RegistryUnavailable:
            raise
        except schemas.RegistryError as error:
            _log.warning("The version of schema %d in %s is not known: %s", number, subject, error)
            return None

    def _decoder(self, number: int) -> Decode:
        registered = self.registry.schema(number, self.form)
        if registered.kind != self.kind:
            raise DataError(f"schema {number} is {registered.kind}, not {self.kind}")
        return self.decoder(registered)

    def subject(self, topic: str, schema: Schema | None) -> str:
        """The subject under which a topic's schema is registered."""
        name = (schema and schema.name) or "ConnectDefault"
        return self._subject.format(topic=topic, part=self.part, name=name)

    def _register(self, topic: str, schema: Schema | None) -> schemas.Registered:
        subject = self.subject(topic, schema)
        if self._fixed_id >= 0:
            return schemas.Registered(
                self._fixed_id, self.registry.schema(self._fixed_id, self.form)
            )
        if self.config["use.latest.version"]:
            return self.registry.latest(subject, self.form)
        if schema is None:
            raise DataError(
                f"the {self.part} has no schema, which {type(self).__name__} needs; register one "
                "and set use.latest.version=true, or use JsonConverter"
            )
        text = schemas.Schema(self.describe(schema), self.kind)
        normalize = self.config["normalize.schemas"]
        if self.config["auto.register.schemas"]:
            number = self.registry.register(subject, text, normalize=normalize)
        else:
            number = self.registry.lookup(subject, text, normalize=normalize).id
        return schemas.Registered(number, text)

    def _ask(self, question: Callable[[], T], subject: str = "") -> T:
        """Make a call to the registry, and translate its errors to Connect's.

        An outage or a refused login is not the record's fault, so neither becomes a `DataError`.
        `subject` is given for writing. A refusal then holds for all records with this schema.
        """
        try:
            return question()
        except schemas.RegistryUnavailable as error:
            raise RetriableError(f"the schema registry does not answer: {error}") from None
        except schemas.RegistryError as error:
            text, kind = str(error), MismatchError if subject else DataError
            if subject and error.status == 409:
                text += (
                    ". If the topic's readers can take the new schema, run `barnabas schemas level "
                    f"{subject} --set none`, restart the task, and then set the level back"
                )
            raise (ConnectError if error.status in (401, 403) else kind)(text) from None
