"""The settings and clients that MirrorMaker 2's three connectors share."""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from typing import Any, Final

from barnabas import AdminError
from barnabas.client.admin.settings import connection_settings
from barnabas.connect import forms
from barnabas.connect.config import Config, Refused, Setting, Unused
from barnabas.connect.connector import Context, Source, SourceContext
from barnabas.connect.connectors.mirror_formats import ReplicationPolicy
from barnabas.connect.connectors.partitioners import class_choice
from barnabas.connect.errors import ConfigError, ConnectError
from barnabas.connect.patterns import compile_pattern
from barnabas.connect.runtime.java_clients import Translated, client_problem, translated
from barnabas.connect.runtime.topics import create_topic
from barnabas.connect.runtime.worker_config import ROLES
from barnabas.security.layers import merged
from barnabas.sync import Admin

_NOT_OF_CLIENTS: Final = (
    "alias",
    "consumer.",
    "producer.",
    "admin.",
    "override.",
    "poll.timeout.ms",
    "timeout.ms",
)
_SECRETS: Final = ("sasl.jaas.config", "sasl.password", "ssl.key.password", "ssl.keystore.password")


def _policy(text: str) -> str:
    try:
        return class_choice(text, "ReplicationPolicy", ("Default", "Identity"))
    except ValueError as error:
        raise ValueError(
            f"{error} Java classes can't run here; Identity keeps the topics' names."
        ) from None


def matcher(included: Sequence[str], excluded: Sequence[str] = ()) -> Callable[[str], bool]:
    """Return a test for names that match a pattern in `included` and none in `excluded`."""
    wanted, unwanted = list(map(compile_pattern, included)), list(map(compile_pattern, excluded))
    return lambda name: (
        any(each.fullmatch(name) for each in wanted)
        and not any(each.fullmatch(name) for each in unwanted)
    )


def patterns(name: str, default: Sequence[str], doc: str) -> Setting:
    """Declare a setting that lists regular expressions. `X.exclude` has the alias `X.blacklist`."""
    older = [name.replace(".exclude", ".blacklist")] if name.endswith(".exclude") else []
    return Setting(name, "list", default, doc, check=matcher, aliases=older)


def factor(name: str) -> Setting:
    """Declare a setting for a replication factor."""
    return Setting(
        name,
        "short",
        None,
        "The replication factor at topic creation. If unset it is up to 3, and -1 means "
        "the brokers' default.",
    )


_MIRROR: Final = "org.apache.kafka.connect.mirror."
_OF_ANY_CONNECTOR: Final = (
    *("topics", "groups", "offset.lag.max", "offset-syncs.topic.location"),
    *(
        f"{a}.{b}"
        for a in ("topics", "groups", "config.properties")
        for b in ("exclude", "blacklist")
    ),
    *(
        f"{work}.{how}"
        for work in (
            "refresh.topics",
            "sync.topic.configs",
            "sync.topic.acls",
            "sync.group.offsets",
            "emit.checkpoints",
            "emit.heartbeats",
        )
        for how in ("enabled", "interval.seconds")
    ),
    *("emit.offset-syncs.enabled", "heartbeats.replication.enabled", "use.defaults.from"),
    *("replication.factor", "*.topic.replication.factor"),
)
"""Settings that all three connectors accept, because they commonly share one config."""
_TUNING: Final = (
    *("metric.*", "metrics.*", "task.assigned.*"),
    *("add.source.alias.to.metrics", "auto.include.jmx.reporter", "use.incremental.alter.configs"),
    *("config.providers", "config.providers.*", "clusters", "refresh.groups.*"),
)
_REFUSED: Final = (
    *(
        Refused(
            f"{setting}.filter.class",
            "Use the lists of patterns.",
            unless=[f"{_MIRROR}Default{name}Filter"],
        )
        for setting, name in (
            ("topic", "Topic"),
            ("group", "Group"),
            ("config.property", "ConfigProperty"),
        )
    ),
    Refused("forwarding.admin.class", unless=["org.apache.kafka.clients.admin.ForwardingAdmin"]),
    Refused("security.protocol", "Put source.cluster. before it.", unless=["PLAINTEXT"]),
)
COMMON: Final = forms.Mirror.settings(
    Setting("enabled", "boolean", True, "If false, only the heartbeat connector runs a task."),
    Setting(
        "replication.policy.internal.topic.separator.enabled",
        "boolean",
        True,
        "Whether replication.policy.separator is also used in the names of MirrorMaker's "
        "internal topics.",
    ),
    Setting("source.cluster.alias", default="source", doc="The name of the cluster to copy from."),
    Setting("target.cluster.alias", default="target", doc="The name of the worker's cluster."),
    Setting(
        "replication.policy.class",
        default="Default",
        doc="How copied topics are named. Default puts the source's alias before the name, "
        "and Identity keeps the name.",
        check=_policy,
    ),
    Setting(
        "replication.policy.separator",
        default=".",
        doc="The text between the source's alias and the topic in a copy's name.",
    ),
    *(
        Setting(
            f"{side}.cluster.{key}",
            "password",
            None,
            "The Kafka client setting of this name, for that cluster.",
        )
        for side in ("source", "target")
        for key in _SECRETS
    ),
)
REPLICATING: Final = (
    *COMMON,
    Setting("source.cluster.bootstrap.servers", doc="The cluster to copy from."),
    patterns("topics", (".*",), "Regular expressions of the topics to copy."),
    patterns(
        "topics.exclude",
        (r"mm2.*\.internal", r".*\.replica", "__.*"),
        "Regular expressions of the topics to leave out.",
    ),
    Setting(
        "offset-syncs.topic.location",
        default="source",
        doc="The cluster that holds the offset syncs.",
        choices=("source", "target"),
    ),
)


def _client(config: Config, side: str, role: str) -> Translated:
    """Merge the settings for one client, and list those that are not used.

    `side` is "source" or "target", and `role` is the kind of client. Later prefixes override
    earlier ones. Of the settings directly under `SIDE.cluster.`, only those for connecting are
    used.
    """
    layers, unused = [], dict[str, str]()
    for prefix in (f"{side}.cluster.", f"{side}.cluster.{role}.", f"{role}.", f"{side}.{role}."):
        given = {
            k: v for k, v in config.prefixed(prefix).items() if not k.startswith(_NOT_OF_CLIENTS)
        }
        layer = translated(role if role in prefix else "admin", given)
        if prefix == f"{role}." and not forms.Mirror(config).bare_client_prefixes:
            layer = Translated({}, dict.fromkeys(given, "Put source. before it."))
        if layer.settings.pop("group.id", None):
            layer.unused["group.id"] = "The mirror's position is in Connect's offsets."
        layers.append(layer.settings)
        unused |= {prefix + name: reason for name, reason in layer.unused.items()}
    return Translated(merged(*layers), unused)


def client_settings(config: Config, side: str, role: str) -> dict[str, str]:
    """Return a client's settings, taken only from the connector's config.

    The worker's settings are not mixed in, so its credentials are never sent to another cluster.
    """
    return _client(config, side, role).settings


def replication_policy(config: Config) -> ReplicationPolicy:
    """Build the policy that names the copied topics from the config."""
    separator = config["replication.policy.separator"] or (
        "" if forms.Mirror(config).allows_empty_separator else "."
    )
    return ReplicationPolicy(
        config["source.cluster.alias"],
        config["target.cluster.alias"],
        separator,
        _policy(config["replication.policy.class"]) == "Identity",
        separator if config["replication.policy.internal.topic.separator.enabled"] else ".",
    )


class MirrorConnector(Source):
    """The base class of MirrorMaker's connectors. The target is always the worker's cluster."""

    accepted = (
        *(
            f"{side}.{kind}.*"
            for side in ("source", "target")
            for kind in ("cluster", "consumer", "producer", "admin")
        ),
        *_OF_ANY_CONNECTOR,
        *(f"{role}.*" for role in ROLES),
    )
    unused = (Unused(" ".join(_TUNING)),)
    refused = _REFUSED
    copies_bytes = True
    default_converter = "ByteArrayConverter"

    def __init__(self, config: Config, context: SourceContext) -> None:
        super().__init__(config, context)
        self.policy = replication_policy(config)
        self.clients = ExitStack()
        self._last: dict[str, float] = {}

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check the aliases, and that the clients' settings are valid and name only allowed files."""
        if config["source.cluster.alias"] == config["target.cluster.alias"] != "":
            raise ConfigError("target.cluster.alias", "must differ from source.cluster.alias")
        context.access.check_client(
            {k: v for k, v in config.raw.items() if k.startswith(("source.", "target.", *ROLES))}
        )
        for role in ("admin", "consumer", "producer") if "topics" in config else ():
            if problem := client_problem(role, client_settings(config, "source", role)):
                raise ConfigError(
                    "source.cluster.bootstrap.servers", f"source.cluster.*: {problem}"
                )

    @classmethod
    def task_configs(cls, config: Config, context: Context) -> Sequence[Mapping[str, str]]:
        """Warn about unused settings, and run one task.

        With `enabled=false`, only the heartbeat connector gets a task.
        """
        unused = dict.fromkeys(
            config.raw.keys() & {"consumer.poll.timeout.ms", "admin.timeout.ms"}, Unused("").reason
        )
        for role in ROLES:
            unused |= (
                _client(config, "source", role).unused | _client(config, "target", "admin").unused
            )
            for prefix in (f"target.{role}.", f"target.cluster.{role}."):
                reason = f"The worker's clients write the copies; use {role}.override.*."
                unused |= {prefix + name: reason for name in config.prefixed(prefix)}
        for key, reason in unused.items():
            context.log.warning("The setting %s is not used. %s", key, reason)
        return [{}] if config["enabled"] or "topics" not in config else []

    @classmethod
    def alter_offsets(
        cls, config: Config, context: Context, offsets: Sequence[tuple[Any, Any]]
    ) -> bool:
        """Accept offsets of the form `{"offset": n}`."""
        del config, context
        if any(offset and type(offset.get("offset")) is not int for _, offset in offsets):
            raise ConnectError("an offset must be null or have a whole number 'offset'")
        return True

    @classmethod
    def is_transient(cls, error: Exception) -> bool:
        """Also treat Kafka's retriable errors as transient, such as an unreachable cluster."""
        causes = error.failures.values() if isinstance(error, AdminError) else [error]
        passing = super().is_transient
        return all(passing(cause) or getattr(cause, "retriable", False) for cause in causes)

    def settings_of(self, side: str, role: str) -> dict[str, str]:
        """Return the settings for a client of the source or the target cluster.

        Clients of the target use the worker's settings. If `producer.override.bootstrap.servers`
        redirects the producer, they connect as the producer does.
        """
        if side == "source":
            return client_settings(self.config, side, role)
        own, producer = self.context.client_settings(role), self.context.client_settings("producer")
        redirected = "producer.override.bootstrap.servers" in self.config.raw
        if redirected and own["bootstrap.servers"] != producer["bootstrap.servers"]:
            return connection_settings(producer)
        return own

    def connect(self) -> tuple[Admin, Admin]:
        """Return admin clients for the source and the target. `stop` closes them.

        Raises `ConnectError` if the worker's cluster is not the configured target, or is the
        source.
        """
        source = self.clients.enter_context(Admin(self.settings_of("source", "admin")))
        target = self.clients.enter_context(Admin(self.settings_of("target", "admin")))
        asked = client_settings(self.config, "target", "producer").get("security.protocol", "")
        used = self.settings_of("target", "producer").get("security.protocol", "PLAINTEXT")
        if asked.upper().endswith("SSL") and not used.upper().endswith("SSL"):
            raise ConnectError(
                f"the config asks for {asked} to the target, but the worker writes the copies with "
                f"{used}; set security.protocol in the worker's config"
            )
        own = target.describe_cluster().cluster_id
        if "bootstrap.servers" in (named := client_settings(self.config, "target", "admin")):
            with Admin(connection_settings(named)) as other:
                if other.describe_cluster().cluster_id != own:
                    raise ConnectError(
                        "target.cluster.bootstrap.servers is not the worker's cluster; "
                        "start the worker with the target's bootstrap.servers"
                    )
        self.source_id = source.describe_cluster().cluster_id
        if self.source_id == own:
            raise ConnectError(
                "source.cluster.bootstrap.servers is the worker's own cluster; "
                "start the worker with the target's bootstrap.servers"
            )
        return source, target

    def create_internal_topic(self, side: str, name: str, factor_setting: str) -> None:
        """Create one of MirrorMaker's internal topics, compacted and with one partition."""
        settings, configs = self.settings_of(side, "admin"), {"cleanup.policy": "compact"}
        create_topic(settings, name, 1, self.config[factor_setting], configs)

    def is_due(self, work: str) -> bool:
        """Return whether a periodic job should run now, and if so restart its interval.

        The settings `{work}.enabled` and `{work}.interval.seconds` control the job.
        """
        seconds, now = self.config[f"{work}.interval.seconds"], time.monotonic()
        if not self.config[f"{work}.enabled"] or seconds < 0:
            return False
        if work in self._last and now - self._last[work] < seconds:
            return False
        self._last[work] = now
        return True

    def stop(self) -> None:
        """Close the clients."""
        self.clients.close()


def periodic(work: str, seconds: int, doc: str, *, enabled: bool = True) -> tuple[Setting, Setting]:
    """Declare the two settings of a periodic job, which `is_due` reads."""
    return (
        Setting(f"{work}.enabled", "boolean", enabled, doc),
        Setting(
            f"{work}.interval.seconds",
            "long",
            seconds,
            "The interval of this periodic job. A negative value turns the job off.",
        ),
    )
