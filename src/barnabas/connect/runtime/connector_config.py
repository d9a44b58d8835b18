"""Parses and validates a connector's config, and creates its converters and transforms.

The module also defines the settings that all connectors have. The entry point is `load`. It
collects every problem instead of raising the first, so that the REST API can report them all.

A *form* is a value of the setting `output.form`, which `output_forms` explains.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, TypeVar, overload

from barnabas.connect import microseconds
from barnabas.connect.config import (
    BARNABAS,
    JAVA,
    OUTPUT_FORM,
    Config,
    Setting,
    guards_data,
    matches,
    overridden,
    parse,
    prefixed,
    refusals,
    suggestion,
    unknown_keys,
)
from barnabas.connect.connector import Connector, Context, Sink, SinkContext, Source, SourceContext
from barnabas.connect.converters.base import Converter
from barnabas.connect.converters.detecting import DetectingConverter
from barnabas.connect.converters.registry import RegistryConverter
from barnabas.connect.errors import ConfigError, ConnectError, Problem, raise_problems
from barnabas.connect.forms import IMPLIED, is_lossy
from barnabas.connect.patterns import compile_pattern
from barnabas.connect.plugin import Plugin
from barnabas.connect.plugins import CONNECTORS, Plugins
from barnabas.connect.runtime.calls import Caller
from barnabas.connect.runtime.java_clients import client_problem, translated
from barnabas.connect.runtime.pipeline import Step
from barnabas.connect.runtime.worker_config import ROLES, WorkerConfig
from barnabas.connect.transforms.base import Predicate, Transform
from barnabas.security.errors import SecurityConfigError
from barnabas.security.jaas import parse_jaas
from barnabas.security.layers import merged
from barnabas.security.registry_settings import URL
from barnabas.security.scram import MECHANISMS
from barnabas.security.target import file_of
from barnabas.security.unused import unused_login

Made = TypeVar("Made", Converter, Transform, Predicate)
PARTS: Final = ("key", "value", "header")
DEAD_LETTER_TOPIC: Final = "errors.deadletterqueue.topic.name"
ON_LOSS: Final = "on.records.lost"
TASK_CLASS: Final = "task.class"
OUR_TASKS: Final = "barnabas:"
"""The prefix of `task.class` in the task configs that Barnabas writes.

Task configs without it were written by a Java worker, and are regenerated before they run.
"""
_TOPIC: Final = re.compile(r"[A-Za-z0-9._-]{1,249}")
_PRINCIPAL: Final = ("security.protocol", "sasl.jaas.config", "sasl.mechanism")
_PUBLIC: Final = ("bootstrap.servers", "security.protocol", "sasl.mechanism")
"""Under any override policy, a connector may repeat the worker's values for these settings."""
_TUNING: Final = (
    *("acks", "auto.offset.reset", "batch.size", "buffer.memory", "client.id", "client.rack"),
    *("compression.*", "enable.idempotence", "fetch.*", "group.*", "isolation.level", "max.*"),
    *("partition.assignment.strategy", "partitioner*", "prefetch.bytes", "retries", "*.ms"),
    *("*.buffer.bytes", "allow.auto.create.topics", "check.crcs", "client.dns.lookup"),
    *("enable.auto.commit", "enable.metrics.push", "exclude.internal.topics", "metadata.*"),
    *("metrics.num.samples", "metrics.recording.level"),
)
"""The client settings that a connector may override by default.

None of them names a server, a file, a class or credentials.
"""
_LOGIN: Final = ("sasl.jaas.config", "sasl.mechanism")


def _is_scram_login(overrides: Mapping[str, str]) -> bool:
    """Whether the overrides have a SCRAM user and password, and no other option of a login.

    Such a login names no server or file, and borrows nothing from the worker's. So by default, a
    connector may have one.
    """
    try:
        entry = parse_jaas(overrides.get("sasl.jaas.config", ""))
    except SecurityConfigError:
        return False
    is_scram = entry.module == "ScramLoginModule" and overrides.get("sasl.mechanism") in MECHANISMS
    has_only_login = entry.options.keys() == {"username", "password"}
    return is_scram and has_only_login and all(entry.options.values())


def _check_name(name: str) -> None:
    # Allow the zero-width joiners that occur in Persian words and in emoji.
    joinerless = re.sub("[\u200c\u200d]", "", name)
    if not joinerless.isprintable() or len(name) > 200:
        raise ValueError("must have at most 200 characters, and no control or invisible ones")


def _check_topics(names: Sequence[str] | str) -> None:
    for name in [names] if isinstance(names, str) else names:
        if name and not _TOPIC.fullmatch(name):
            raise ValueError(f"{name!r} is not a topic name: use letters, digits, '.', '_' and '-'")


def _grouped(group: str, *settings: Setting) -> tuple[Setting, ...]:
    return tuple(replace(each, group=group) for each in settings)


COMMON: Final = (
    *_grouped(
        "Common",
        Setting("name", doc="A name that is unique in the cluster.", check=_check_name),
        Setting("connector.class", doc="The name or alias of an installed connector."),
        Setting(
            "tasks.max", "int", 1, "The maximum number of tasks to run.", minimum=1, maximum=10_000
        ),
        Setting(
            "tasks.max.enforce",
            "boolean",
            True,
            "Fail the connector if it generates more than tasks.max tasks.",
        ),
        *(Setting(f"{p}.converter", "class", None, f"The converter for {p}s.") for p in PARTS),
        Setting(
            "config.action.reload",
            "string",
            "restart",
            "Has no effect, because secrets do not expire.",
            choices=("none", "restart"),
        ),
    ),
    Setting("transforms", "list", (), "Aliases of the transforms, in order.", group="Transforms"),
    Setting("predicates", "list", (), "Aliases of the predicates.", group="Predicates"),
    *_grouped(
        "Error Handling",
        Setting(
            "errors.retry.timeout",
            "long",
            0,
            "How long to retry a conversion or transform after a retriable error, in "
            "milliseconds. -1 retries for ever.",
        ),
        Setting("errors.retry.delay.max.ms", "long", 60_000, "The longest wait between retries."),
        Setting(
            "errors.tolerance",
            "string",
            "none",
            "What a bad record causes. none fails the task, and all skips the record.",
            choices=("none", "all"),
        ),
        Setting("errors.log.enable", "boolean", False, "Log every bad record, not only a sample."),
        Setting("errors.log.include.messages", "boolean", False, "Log the content of bad records."),
        Setting(
            DEAD_LETTER_TOPIC,
            "string",
            "",
            "The topic to which bad records are written.",
            check=_check_topics,
        ),
        Setting(
            "errors.deadletterqueue.topic.replication.factor",
            "short",
            None,
            "The replication factor of the dead-letter topic. By default, the number of "
            "brokers, up to 3.",
        ),
        Setting(
            "errors.deadletterqueue.context.headers.enable",
            "boolean",
            True,
            "Add headers that describe the error to each record in the dead-letter topic.",
        ),
        Setting(
            "errors.restart.max.attempts",
            "int",
            -1,
            "How many times in a row a task is restarted after transient errors. -1 means no "
            "limit.",
        ),
        Setting(
            "errors.restart.backoff.ms",
            "long",
            1000,
            "The wait before the first restart.",
            minimum=1,
        ),
        Setting(
            "errors.restart.backoff.max.ms",
            "long",
            60_000,
            "The longest wait between restarts.",
            minimum=1,
        ),
    ),
)
BY_KIND: Final = {
    "sink": _grouped(
        "Common",
        Setting("topics", "list", (), "The topics to read.", check=_check_topics),
        Setting("topics.regex", "regex", None, "Read all topics whose whole name matches."),
        Setting(
            microseconds.SETTING,
            "string",
            "restore",
            "What to do with the header in which a source sends the microseconds of times. "
            "restore puts them back, and ignore leaves the times in milliseconds.",
            choices=("restore", "ignore"),
        ),
    ),
    "source": (
        Setting(
            ON_LOSS,
            "string",
            "fail",
            "What happens if the cluster has lost records that the stored offsets cover, as "
            "after a restore. fail stops the task, resend reads the source from its start, "
            "and ignore continues without those records.",
            choices=("fail", "resend", "ignore"),
            group="Error Handling",
        ),
        Setting(
            "topic.creation.groups",
            "list",
            (),
            "The names of the groups of topic.creation.* settings for new topics.",
            group="Topic Creation",
        ),
        *_grouped(
            "Exactly Once Support",
            Setting(
                "exactly.once.support",
                "string",
                "requested",
                "With required, the config is refused unless the worker and the connector "
                "support exactly-once delivery.",
                choices=("requested", "required"),
            ),
            Setting(
                "transaction.boundary",
                "string",
                "poll",
                "When a transaction is committed: after each poll, at an interval, or when "
                "the connector says so.",
                choices=("poll", "interval", "connector"),
            ),
            Setting(
                "transaction.boundary.interval.ms",
                "long",
                None,
                "The time between commits with transaction.boundary=interval. It defaults to "
                "the worker's offset.flush.interval.ms.",
                minimum=0,
            ),
        ),
        Setting(
            "offsets.storage.topic",
            "string",
            None,
            "A separate topic for this connector's offsets.",
            check=_check_topics,
            group="offsets.topic",
        ),
    ),
}
_ACCEPTED: Final = (
    *(f"{role}.override.*" for role in ROLES),
    *(f"{part}.converter.*" for part in PARTS),
    *("transforms.*", "predicates.*", "topic.creation.*", TASK_CLASS, "connector.plugin.version"),
    *(OUTPUT_FORM.name, IMPLIED),
    "barnabas.application",  # `barnabas apply` marks an application's connectors with it.
)
_KINDS: Final[dict[type, str]] = {
    Converter: "converter",
    Transform: "transformation",
    Predicate: "predicate",
}
_UNKNOWN_GUARD: Final = (
    "is not known, and its name says that it protects or selects data. Remove it to run without it."
)


@dataclass
class ConnectorSpec:
    """A loaded connector config, with its secrets resolved and its plugins instantiated.

    Each task loads its own, so tasks share no converters or transforms.
    """

    worker: WorkerConfig
    raw: Mapping[str, str]
    """The config as the user wrote it, with its placeholders unresolved."""
    problems: list[Problem] = field(default_factory=list)
    unknown: list[str] = field(default_factory=list)
    """Keys that no plugin knows."""
    unused: dict[str, str] = field(default_factory=dict)
    """Known keys that have no effect here, with the reason."""
    form: str = BARNABAS
    """The value of `output.form`."""
    lossy: bool = False
    """Whether the user has set `output.form=java`, which allows the Java plugins' losses."""
    has_forms: bool = False
    """Whether the connector or one of its converters has the setting `output.form`."""
    definitions: list[Setting] = field(default_factory=list)
    plugin: Plugin | None = None
    cls: type[Connector] = Connector
    """The connector's class, or the base class if `connector.class` could not be loaded."""
    config: Config = field(default_factory=lambda: Config({}, {}))
    converters: dict[str, Converter] = field(default_factory=dict)
    steps: list[Step] = field(default_factory=list)

    @property
    def name(self) -> str:
        """The connector's name."""
        return str(self.config["name"])

    @property
    def kind(self) -> str:
        """The connector's type: "source", "sink" or "unknown"."""
        return self.plugin.kind if self.plugin else "unknown"

    @property
    def java_name(self) -> bool:
        """Whether `connector.class` is a name that Java's worker would accept."""
        return self.plugin is not None and self.plugin.is_java_name(self.config["connector.class"])

    @property
    def form_is_open(self) -> bool:
        """Whether the config leaves `form` undecided, so that `output_forms` must choose it."""
        chosen = self.cls.only_form or self.raw.get(OUTPUT_FORM.name, "").strip()
        return self.has_forms and self.java_name and not chosen

    def without_effect(self) -> dict[str, str]:
        """Map each key that has no effect to an explanation, worded to follow the key's name."""
        unused = {key: f"is not used. {reason}" for key, reason in self.unused.items()}
        return dict.fromkeys(self.unknown, "is not known and has no effect.") | unused

    def client_settings(self, role: str) -> dict[str, str]:
        """Return the worker's client settings for `role`, with the connector's overrides."""
        overrides = translated(role, self.config.prefixed(f"{role}.override."))
        settings = merged(self.worker.client(role), overrides.settings)
        # Some libraries refuse a subclass of `str`. Only a followed file's values need their mark.
        return {name: text if file_of(text) else str(text) for name, text in settings.items()}

    @property
    def sink_group(self) -> str:
        """The id of a sink's consumer group."""
        return self.client_settings("consumer").get("group.id", f"connect-{self.name}")

    def context(self) -> Context:
        """Return a context that belongs to no task, for calls to the connector's class methods."""
        return Context(self.name, access=self.worker.access, client_settings=self.client_settings)

    @overload
    def new_task(self, context: SourceContext) -> Source: ...

    @overload
    def new_task(self, context: SinkContext) -> Sink: ...

    def new_task(self, context: SourceContext | SinkContext) -> Source | Sink:
        """Create an instance of the connector's class, to run one task."""
        cls = self.cls
        if isinstance(context, SourceContext):
            assert issubclass(cls, Source)
            return cls(self.config, context)
        assert issubclass(cls, Sink)
        return cls(self.config, context)

    def checked(self) -> ConnectorSpec:
        """Return `self`, or raise `ConfigError` if the config has problems."""
        raise_problems(self.problems)
        return self


def form_of_task(raw: Mapping[str, str]) -> str | None:
    """Return the `output.form` of a task config that Barnabas wrote, or None for other configs."""
    ours = raw.get(TASK_CLASS, "").startswith(OUR_TASKS)
    return raw.get(OUTPUT_FORM.name, BARNABAS) if ours else None


def load(
    raw: Mapping[str, str],
    worker: WorkerConfig,
    plugins: Plugins,
    *,
    validate: bool = False,
    form: str | None = None,
) -> ConnectorSpec:
    """Load a connector's config. Problems are collected in the result, not raised. May block.

    With `validate`, misspelled keys are problems too, and the connector's `validate` method runs.
    `form` is the `output.form` in which the connector has written so far.
    """
    spec = ConnectorSpec(worker, raw)
    _Loader(spec, plugins).load(validate, form)
    redact = worker.secrets.redact
    spec.problems = [Problem(name, redact(text)) for name, text in dict.fromkeys(spec.problems)]
    return spec


class _Loader:
    """Fills a `ConnectorSpec` from its raw config."""

    def __init__(self, spec: ConnectorSpec, plugins: Plugins) -> None:
        self._spec, self._plugins, self._worker = spec, plugins, spec.worker
        self._raw, spec.problems = spec.worker.secrets.resolve(spec.raw)
        self._strict = False

    def _problem(self, name: str, text: object) -> None:
        self._spec.problems.append(Problem(name, str(text)))

    def load(self, validate: bool, form: str | None) -> None:
        spec, self._strict = self._spec, validate
        spec.definitions += COMMON
        if self._raw.get("connector.class", "").strip():
            try:
                spec.plugin = self._plugins.find(self._raw["connector.class"], *CONNECTORS)
                cls = spec.plugin.load()
                assert issubclass(cls, Connector)
                spec.cls = cls
            except ConnectError as error:
                self._problem("connector.class", error)
        if spec.cls is Connector:
            spec.config, problems = parse(COMMON, self._raw)
            spec.problems += problems
            return
        assert spec.plugin is not None
        by_name = (
            (form or JAVA) if spec.plugin.is_java_name(self._raw["connector.class"]) else BARNABAS
        )
        chosen = self._raw.get(OUTPUT_FORM.name, "").strip().lower()
        spec.form = spec.cls.only_form or chosen or form_of_task(self._raw) or by_name
        spec.lossy = is_lossy(self._raw)
        own = {each.name for each in spec.cls.settings}
        shared = [each for each in (*COMMON, *BY_KIND[spec.kind]) if each.name not in own]
        in_form = (each.in_form(spec.form, lossy=spec.lossy) for each in spec.cls.settings)
        spec.definitions[:] = [*shared, *in_form]
        spec.config = self._config(spec.cls, spec.definitions, self._raw, "", _ACCEPTED)
        for part in PARTS:
            self._converter(part)
        self._transforms()
        self._overrides()
        if not spec.problems:
            (self._check_sink if spec.kind == "sink" else self._check_source)()
        if validate and not spec.problems:
            self._own_checks()

    def _config(
        self,
        cls: type,
        settings: Sequence[Setting],
        raw: Mapping[str, str],
        prefix: str,
        shared: Sequence[str],
    ) -> Config:
        """Parse the settings of the plugin `cls`, and record its problems and its ignored keys.

        `prefix` is what precedes the plugin's keys in the connector's config. `shared` has glob
        patterns of keys that are valid although the plugin does not list them.
        """
        lossy = is_lossy(raw) if raw.get(OUTPUT_FORM.name, "").strip() else self._spec.lossy
        if OUTPUT_FORM in settings:
            # A transform only follows its connector's form, so it does not count here.
            self._spec.has_forms |= not issubclass(cls, Transform)
            form = self._spec.form if self._spec.has_forms or self._spec.cls.only_form else BARNABAS
            raw = {**raw, OUTPUT_FORM.name: raw.get(OUTPUT_FORM.name, "").strip().lower() or form}
            raw = raw if lossy else {**raw, IMPLIED: "true"}
        form = raw.get(OUTPUT_FORM.name, BARNABAS)
        ignored = dict(getattr(cls, "ignored_settings", lambda _: {})(raw))
        raw = {key: text for key, text in raw.items() if key not in ignored}
        ignored |= overridden(settings, raw)
        self._spec.unused |= {prefix + key: reason for key, reason in ignored.items()}
        config, problems = parse((each.in_form(form, lossy=lossy) for each in settings), raw)
        refused, rest = refusals(settings, raw, getattr(cls, "refused", ()))
        accepted = (*shared, *getattr(cls, "accepted", ()))
        known = {name for each in settings for name in (each.name, *each.aliases)}
        for key in [key for key in rest if key not in known and not matches(key, accepted)]:
            if rule := next((r for r in getattr(cls, "unused", ()) if r.covers(key)), None):
                del rest[key]
                if prefix + key in self._raw:
                    self._spec.unused[prefix + key] = rule.reason
        misspelled, unknown = unknown_keys(settings, rest, accepted)
        problems += refused
        if self._strict:
            problems += misspelled
        else:
            unknown += [each.setting for each in misspelled]
        # A user's plugin may read undeclared keys from `config.raw`, so such keys can be refused
        # only for built-in plugins.
        built_in = cls.__module__.startswith("barnabas.")
        for key in (key for key in unknown if prefix + key in self._raw):
            if built_in and guards_data(key) and raw[key].strip():
                problems.append(Problem(key, _UNKNOWN_GUARD))
            else:
                self._spec.unknown.append(prefix + key)
        self._spec.problems += [Problem(prefix + name, text) for name, text in problems]
        for setting in settings:
            value = config[setting.name]
            try:
                if setting.type == "password":
                    self._worker.secrets.hide(value)
                elif value and setting.type in ("path", "command"):
                    getattr(self._worker.access, setting.type)(value)
            except ConnectError as error:
                self._problem(prefix + setting.name, error)
        return config

    def _make(
        self, base: type[Made], key: str, name: str, raw: Mapping[str, str], *arguments: str
    ) -> Made | None:
        """Create the plugin `name`, which the setting `key` names. Return None after a problem."""
        prefix, before = key.removesuffix(".type") + ".", len(self._spec.problems)
        try:
            cls = self._plugins.find(name, _KINDS[base]).load()
            assert issubclass(cls, base)
            accepted = ["type", "predicate", "negate", "plugin.version"]
            # Workers' configs commonly set `schemas.enable` for any converter.
            if base is Converter:
                accepted.append("schemas.enable")
            else:
                self._spec.definitions += [replace(s, name=prefix + s.name) for s in cls.settings]
            # The worker's login and TLS settings are used only with the worker's own registry URL.
            url = self._worker.raw.get(URL) if issubclass(cls, RegistryConverter) else None
            raw = {URL: url, **raw} if url else raw
            config = self._config(cls, cls.settings, raw, prefix, accepted)
            made = cls(config, *arguments) if len(self._spec.problems) == before else None
            if isinstance(made, RegistryConverter) and url and raw[URL] == url:
                made.use_settings(self._worker.raw)
            return made
        except ConfigError as error:
            self._spec.problems += [Problem(prefix + name, text) for name, text in error.problems]
        except Exception as error:
            self._problem(key, error)
        return None

    def _converter(self, part: str) -> None:
        key = f"{part}.converter"
        name, raw = self._spec.config[key], prefixed(self._raw, f"{key}.")
        if self._is_bytes(part):
            name = name or "ByteArrayConverter"
        if name is None and self._detects(part):
            config, _ = parse(DetectingConverter.settings, {})
            self._spec.converters[part] = DetectingConverter(config, part)
            return
        if name is None:
            default = "SimpleHeaderConverter" if part == "header" else None
            if part == "header" and self._spec.cls.default_converter == "ByteArrayConverter":
                default = None
            name = self._worker[key] or default or self._spec.cls.default_converter
            # If the connector names a URL, it inherits none of the worker's converter settings.
            # Otherwise the worker's credentials would be sent to a server that the connector chose.
            if not any(each.endswith("url") for each in raw):
                raw = prefixed(self._worker.raw, f"{key}.") | raw
        if (converter := self._make(Converter, key, name, raw, part)) is not None:
            self._spec.converters[part] = converter
            compares = getattr(self._spec.cls, "compares_versions", None)
            if compares and part == "value" and isinstance(converter, RegistryConverter):
                converter.reads_versions = compares(self._spec.config)

    def _detects(self, part: str) -> bool:
        """Whether this part of a record may be plain, although the default is JSON's envelope.

        That holds in a sink if neither it nor the worker has any setting for the part's converter.
        Under the name of a Java class, a sink keeps the envelope. A short name such as
        `OpenSearchSink` does not count as one, because some sinks have no other name of their own.
        """
        spec, key = self._spec, f"{part}.converter"
        if spec.kind != "sink" or part == "header" or spec.cls.default_converter != "JsonConverter":
            return False
        if self._worker[key] or prefixed({**self._worker.raw, **self._raw}, f"{key}."):
            return False
        name = self._raw["connector.class"].strip()
        assert spec.plugin is not None
        return not (name.endswith("Connector") and spec.plugin.is_java_name(name))

    def _is_bytes(self, part: str) -> bool:
        """Whether the connector takes this part of a record as raw bytes.

        The connector says so in `copies_bytes`, or for each config in its class method
        `byte_parts`.
        """
        cls, by_config = self._spec.cls, getattr(self._spec.cls, "byte_parts", None)
        if by_config is not None and not self._spec.problems:
            return part in by_config(self._spec.config)
        return bool(cls.copies_bytes)

    def _chain(self, what: str, base: type[Made]) -> dict[str, Made | None]:
        """Create the transforms or the predicates that the setting `what` lists, by alias."""
        aliases, kind = self._spec.config[what] or (), _KINDS[base]
        made: dict[str, Made | None] = {}
        if len(set(aliases)) < len(aliases):
            self._problem(what, "an alias appears twice")
        for alias in aliases:
            key, raw = f"{what}.{alias}.type", prefixed(self._raw, f"{what}.{alias}.")
            self._spec.definitions.append(Setting(key, "class", doc=f"The {kind}'s name."))
            if "type" not in raw:
                self._problem(key, f"is required.{suggestion(key, self._raw)}")
            made[alias] = self._make(base, key, raw["type"], raw) if "type" in raw else None
        listed = tuple(f"{what}.{alias}." for alias in aliases)
        self._spec.unknown += [
            key for key in self._raw if key.startswith(f"{what}.") and not key.startswith(listed)
        ]
        return made

    def _transforms(self) -> None:
        predicates = self._chain("predicates", Predicate)
        for alias, transform in self._chain("transforms", Transform).items():
            key, negate = f"transforms.{alias}.predicate", f"transforms.{alias}.negate"
            settings = [Setting(key, default=None), Setting(negate, "boolean", False)]
            self._spec.definitions += settings
            config, problems = parse(settings, self._raw)
            self._spec.problems += problems
            if config[key] is not None and config[key] not in predicates:
                hint = suggestion(config[key], predicates)
                self._problem(key, f"{config[key]!r} is not listed in `predicates`.{hint}")
            if config[key] is None and config[negate]:
                self._problem(negate, "needs a predicate")
            if transform is not None:
                transform.connector = self._spec.cls
                self._spec.steps.append(
                    Step(transform, predicates.get(config[key]), config[negate])
                )

    def _overrides(self) -> None:
        """Check the connector's client overrides against the worker's policy and allowed paths."""
        policy = self._worker["connector.client.config.override.policy"]
        listed = self._worker["connector.client.config.override.allowlist"]
        by_policy = {"All": ("*",), "None": (), "Principal": _PRINCIPAL, "Allowlist": listed}
        for role in ROLES:
            prefix = f"{role}.override."
            overrides, unused = translated(role, prefixed(self._raw, prefix))
            self._spec.unused |= {prefix + name: reason for name, reason in unused.items()}
            own = {"security.protocol": "PLAINTEXT"} | self._worker.client(role)
            allowed = by_policy[policy]
            if policy == "Allowlist" and not listed:
                has_logins = "SASL" in own["security.protocol"].upper()
                allowed = _TUNING + (_LOGIN if has_logins and _is_scram_login(overrides) else ())
            for name, value in overrides.items():
                if not matches(name, allowed) and not (name in _PUBLIC and value == own.get(name)):
                    self._problem(
                        prefix + name,
                        f"the worker's connector.client.config.override.policy ({policy}) does not "
                        f"allow this override.{suggestion(name, allowed)} Set the policy to All, as in "
                        "Java, or list the setting in connector.client.config.override.allowlist.",
                    )
                    return
            try:
                self._worker.access.check_client(overrides)
            except ConfigError as error:
                self._spec.problems += [Problem(prefix + key, text) for key, text in error.problems]
                return
            if overrides and (text := client_problem(role, self._spec.client_settings(role))):
                named = next((name for name in overrides if name in text), next(iter(overrides)))
                self._problem(prefix + named, text)
            elif ignored := unused_login(overrides, self._spec.client_settings(role)):
                text = f"the connector would run as the worker: set {prefix}security.protocol to SASL_SSL"
                self._problem(prefix + ignored, text)

    def _check_sink(self) -> None:
        config = self._spec.config
        topics, pattern, dead = config["topics"], config["topics.regex"], config[DEAD_LETTER_TOPIC]
        if bool(topics) == (pattern is not None):
            hint = " Did you mean it by 'topic'?" if "topic" in self._raw else ""
            self._problem("topics", f"set either topics or topics.regex.{hint}")
        elif dead and (dead in topics or (pattern is not None and pattern.fullmatch(dead))):
            self._problem(DEAD_LETTER_TOPIC, "the connector would read its own dead letters")

    def _check_source(self) -> None:
        config, cls = self._spec.config, self._spec.cls
        assert issubclass(cls, Source)
        if config["exactly.once.support"] == "required":
            if not self._worker.exactly_once:
                text = "the worker needs exactly.once.source.support=enabled"
                self._problem("exactly.once.support", text)
            elif not cls.exactly_once:
                self._problem("exactly.once.support", "this connector can't deliver exactly once")
        if config["transaction.boundary"] == "connector" and not cls.defines_transactions:
            self._problem("transaction.boundary", "this connector defines no transactions")
        for key, text in config.prefixed("topic.creation.").items():
            name = f"topic.creation.{key}"
            try:
                if key.endswith((".partitions", ".replication.factor")):
                    if (number := Setting(name, "int", minimum=-1).parse(text)) == 0:
                        raise ValueError(f"can't be {number}; -1 takes the broker's default")
                elif key.endswith((".include", ".exclude")):
                    list(map(compile_pattern, text.split(",")))
            except ValueError as error:
                self._problem(name, error)

    def _own_checks(self) -> None:
        """Run the connector's `validate` method."""
        spec = self._spec
        try:
            with Caller() as call:
                call(spec.cls.validate, spec.config, spec.context())
        except ConfigError as error:
            spec.problems += error.problems
        except Exception as error:
            self._problem("connector.class", f"the connector refuses the config: {error}")
