"""Parses and checks the worker's config.

It has Kafka Connect's worker settings, and additional ones that limit what connectors may do.
"""

import shlex
import site
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from barnabas.client.admin.settings import ADMIN, connection_settings
from barnabas.client.properties_file import load_logins
from barnabas.connect.access import FileAccess, real_path
from barnabas.connect.config import Setting, parse, prefixed, unknown_keys
from barnabas.connect.errors import ConfigError, Problem, raise_problems
from barnabas.connect.runtime.java_clients import client_problem, translated
from barnabas.connect.runtime.secrets import Secrets
from barnabas.security.layers import merged
from barnabas.security.named_files import named_files
from barnabas.security.registry_settings import REGISTRY_NAMES
from barnabas.security.settings import CLIENT_NAMES
from barnabas.telemetry import get_logger
from barnabas.wire.addresses import is_loopback

ROLES: Final = ("producer", "consumer", "admin")
STORES: Final = ("config", "offset", "status")
DEFAULT_LISTENER: Final = "http://127.0.0.1:8083"
_SECURITY: Final = ("security.", "ssl.", "sasl.")
_log = get_logger("barnabas.connect")

SETTINGS: Final = (
    Setting("bootstrap.servers", default="localhost:9092"),
    Setting("group.id", default=None),
    *(Setting(f"{store}.storage.topic", default=None) for store in STORES),
    *(Setting(f"{store}.storage.replication.factor", "short", None) for store in STORES),
    Setting("offset.storage.partitions", "int", 25),
    Setting("status.storage.partitions", "int", 5),
    Setting("offset.storage.file.filename", default="connect.offsets"),
    Setting("offset.flush.interval.ms", "long", 10_000, minimum=0),
    Setting("offset.flush.timeout.ms", "long", 5_000, minimum=0),
    Setting("task.shutdown.graceful.timeout.ms", "long", 15_000, minimum=0),
    Setting("session.timeout.ms", "int", 10_000, minimum=1),
    Setting("heartbeat.interval.ms", "int", 3_000, minimum=1),
    Setting("rebalance.timeout.ms", "int", 60_000, minimum=1),
    Setting("scheduled.rebalance.max.delay.ms", "int", 10_000, minimum=0),
    Setting("inter.worker.key.ttl.ms", "long", 3_600_000, minimum=0),
    Setting(
        "exactly.once.source.support",
        default="disabled",
        choices=("disabled", "preparing", "enabled"),
    ),
    *(Setting(f"{part}.converter", "class", None) for part in ("key", "value", "header")),
    Setting("plugin.path", "list", ()),
    Setting("topic.creation.enable", "boolean", True),
    Setting("topic.tracking.enable", "boolean", True),
    Setting("topic.tracking.allow.reset", "boolean", True),
    Setting("listeners", "list", None),
    Setting("rest.port", "int", None),
    Setting("rest.advertised.host.name", default=None),
    Setting("rest.advertised.port", "int", None),
    Setting("rest.advertised.listener", default=None, choices=("http", "https")),
    Setting("rest.auth.file", default=None),
    Setting("rest.auth.required", "boolean", True),
    Setting("rest.extension.classes", "list", ()),
    Setting("listeners.https.ssl.keystore.location", default=None),
    Setting("listeners.https.ssl.key.password", "password", None),
    Setting("listeners.https.ssl.truststore.location", default=None),
    Setting("listeners.https.ssl.client.auth", default="none", choices=("none", "required")),
    Setting("access.control.allow.origin", "list", ()),
    Setting("access.control.allow.methods", "list", ("GET", "POST", "HEAD")),
    Setting("connector.allowed.paths", "list", None),
    Setting(
        "connector.client.config.override.policy",
        default="Allowlist",
        choices=("All", "None", "Principal", "Allowlist"),
    ),
    Setting("connector.client.config.override.allowlist", "list", None),
)
_ACCEPTED: Final = (
    *(f"{role}.*" for role in ROLES),
    *(f"{prefix}*" for prefix in _SECURITY),
    *(f"{store}.storage.*" for store in STORES),
    *("*.converter.*", "commands.*", "config.providers*", "plugin.discovery", "connect.protocol"),
    "listeners.https.ssl.*store.type",
    *ADMIN,
    *CLIENT_NAMES,
    *sorted(REGISTRY_NAMES),
)


class Listener(NamedTuple):
    """An address at which the REST API listens."""

    scheme: str
    host: str
    port: int


class WorkerConfig:
    """A checked worker config. `config[name]` gives a parsed setting."""

    def __init__(
        self,
        raw: Mapping[str, str],
        *,
        distributed: bool = False,
        files: Iterable[Path] = (),
        exclusive: Mapping[str, str] | None = None,
    ) -> None:
        """Parse and check `raw`. Raises `ConfigError`.

        `files` are files that belong to the worker, such as its config file. No connector may use
        them.
        """
        self.distributed = distributed
        self.exclusive = exclusive or {}
        """The connectors that only one standalone worker of a group may run.

        It maps each connector's name to the name by which the group knows the connector.
        `standby.py` chooses the worker.
        """
        self.owners: dict[str, str] = {}
        """For each connector that a file defines, that file."""
        self.application_file: str | None = None
        """The file that defines all of the worker's connectors, if one does."""
        self.secrets = Secrets(raw)
        self.raw, problems = self.secrets.resolve(raw)
        self._values, wrong = parse(SETTINGS, self.raw)
        misspelled, unknown = unknown_keys(SETTINGS, self.raw, _ACCEPTED)
        self._refuse(problems + wrong + misspelled)
        self._refuse(self._conflicts())
        for key in unknown:
            _log.warning("The worker setting %s is not known and has no effect.", key)
        for role in ROLES:
            for key, reason in translated(role, prefixed(self.raw, f"{role}.")).unused.items():
                _log.warning("The worker setting %s.%s is not used. %s", role, key, reason)
        self.logins = self._logins()
        self.listeners = [self._listener(url) for url in self._listener_urls()]
        self.exposed = not all(is_loopback(each.host) for each in self.listeners)
        if self.exposed:
            self.secrets = Secrets(raw, exposed=True)
            self.secrets.resolve(raw)
        self.plugin_paths = [real_path(each) for each in self["plugin.path"]]
        self.access = self._access(files)

    def __getitem__(self, name: str) -> Any:
        return self._values[name]

    @property
    def exactly_once(self) -> bool:
        """Whether source tasks write in transactions."""
        return bool(self["exactly.once.source.support"] == "enabled")

    @property
    def group_id(self) -> str:
        """The id of the workers' group, which also prefixes the tasks' transactional ids."""
        return str(self["group.id"] or "connect")

    def common_client(self) -> dict[str, str]:
        """Return the settings for all the worker's clients: the address, security and timeouts."""
        return {"bootstrap.servers": self["bootstrap.servers"], **connection_settings(self.raw)}

    def client(self, role: str) -> dict[str, str]:
        """Return the base settings for a connector's producer, consumer or admin client."""
        own = prefixed(self.raw, f"{role}.")
        if role == "admin":
            own.pop("listeners", None)
        return merged(self.common_client(), translated(role, own).settings)

    def _refuse(self, problems: list[Problem]) -> None:
        raise_problems([Problem(name, self.secrets.redact(text)) for name, text in problems])

    def _conflicts(self) -> list[Problem]:
        """Return the problems that parsing each setting on its own does not find."""
        problems = []
        needed = ["group.id", *(f"{store}.storage.topic" for store in STORES)]
        for name in needed if self.distributed else ():
            if self[name] is None:
                problems.append(Problem(name, "is required for a distributed worker"))
        topics = [self[name] for name in needed[1:] if self[name]]
        if len(set(topics)) < len(topics):
            problems.append(Problem("config.storage.topic", "the three topics must differ"))
        if self.exactly_once and not self["offset.storage.topic"]:
            problems.append(Problem("offset.storage.topic", "is required for exactly-once sources"))
        if self["rest.extension.classes"] and not self["rest.auth.file"]:
            text = "Java classes can't run here; for a login set rest.auth.file instead"
            problems.append(Problem("rest.extension.classes", text))
        if self.raw.get("admin.listeners", "").strip():
            problems.append(
                Problem("admin.listeners", "is not supported; `listeners` serve /admin")
            )
        if refusal := client_problem("admin", self.common_client()):
            return [*problems, Problem("client settings", refusal)]
        found = ((role, client_problem(role, self.client(role))) for role in ROLES)
        return problems + [Problem(f"{role}.*", text) for role, text in found if text]

    def _logins(self) -> dict[str, str] | None:
        if self["rest.auth.file"] is None:
            return None
        try:
            return load_logins(real_path(self["rest.auth.file"]))
        except ValueError as error:
            raise ConfigError("rest.auth.file", str(error)) from None

    def _listener_urls(self) -> list[str]:
        if self["listeners"]:
            return list(self["listeners"])
        port = self["rest.port"]
        return [DEFAULT_LISTENER if port is None else f"http://127.0.0.1:{port}"]

    def _listener(self, url: str) -> Listener:
        try:
            parts = urlsplit(url)
            scheme, host, port = parts.scheme, parts.hostname or "0.0.0.0", parts.port
        except ValueError:
            scheme, host, port = "", "", None
        if scheme not in ("http", "https") or port is None:
            raise ConfigError("listeners", f"{url!r} is not of the form http://HOST:PORT")
        if scheme == "https" and not self["listeners.https.ssl.keystore.location"]:
            text = "is required for https: a PEM file with the key and the certificate"
            raise ConfigError("listeners.https.ssl.keystore.location", text)
        if self.logins is None and self["rest.auth.required"] and not is_loopback(host):
            advice = "set rest.auth.file to a file with lines `user: password`"
            if host not in ("0.0.0.0", "::"):
                raise ConfigError("listeners", f"{url} needs a login: {advice}")
            _log.warning("REST listens on loopback only. To open %s, %s.", url, advice)
            host = "127.0.0.1"
        return Listener(scheme, host, port)

    def _access(self, files: Iterable[Path]) -> FileAccess:
        commands = {}
        for name, line in prefixed(self.raw, "commands.").items():
            try:
                commands[name] = shlex.split(line)
            except ValueError as error:
                raise ConfigError(f"commands.{name}", str(error)) from None
        allowed = self["connector.allowed.paths"]
        folders = [real_path(each) for each in allowed or ()]
        own = [self["rest.auth.file"], *files]
        own += [self["offset.storage.file.filename"], "/proc", *site.getsitepackages()]
        for key, text in self.raw.items():
            if key.startswith("config.providers.") and key.endswith(".allowed.paths"):
                own += map(str.strip, text.split(","))
        own += [each.path.strip() for each in named_files(self.raw) if each.secret]
        protected = [real_path(each) for each in own if each]
        protected += [real_path(Path(__file__).parents[2]), *self.plugin_paths]
        return FileAccess(folders if self.exposed or allowed else None, protected, commands)
