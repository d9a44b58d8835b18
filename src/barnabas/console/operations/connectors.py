"""The console's operations on connectors. They call the REST API of a Connect worker."""

import re
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final, Literal
from urllib.parse import quote

import msgspec

from barnabas.client.admin.lag import Lag, partition_lag
from barnabas.connect.errors import ConnectError
from barnabas.connect.runtime import shown_configs as secrets
from barnabas.console import overview, services
from barnabas.console.errors import ConsoleError
from barnabas.console.monitor import Monitor
from barnabas.console.requests import Index, Named, Operation, Search
from barnabas.metrics import names, prometheus
from barnabas.operations.connector_health import condition, trouble
from barnabas.security.operations import Operation as Right

_NO_TRACE: Final = "Not allowed: an error can quote records, so it needs Alter on the cluster."
#: The worker's metrics that the page shows for a task, each with its name in the response.
_COUNTS: Final = {
    f"{names.SOURCE_TASK.prefix}source_record_write_total": "records",
    f"{names.SINK_TASK.prefix}sink_record_send_total": "records",
    f"{names.TASK_ERROR.prefix}total_record_errors": "bad",
    f"{names.TASK_ERROR.prefix}total_records_skipped": "skipped",
    f"{names.TASK_ERROR.prefix}deadletterqueue_produce_requests": "dead_letters",
}


class ConnectorConfig(Named):
    """A request with a connector's complete config. Numbers and booleans are converted to text."""

    config: dict[str, msgspec.Raw]

    def texts(self) -> dict[str, str]:
        """Return the config as the strings that Connect stores.

        A number keeps its exact digits, and a null value is left out.
        """
        given = {name: bytes(raw) for name, raw in self.config.items()}
        return {
            name: msgspec.json.decode(raw) if raw.startswith(b'"') else raw.decode()
            for name, raw in given.items()
            if raw != b"null"
        } | {"name": self.name}

    def unmasked(self, stored: dict[str, str], passwords: set[str]) -> dict[str, str]:
        """Return the config with its hidden secrets restored from `stored`."""
        try:
            return secrets.unmasked(self.texts(), stored, passwords)
        except ConnectError as error:
            raise ConsoleError(str(error)) from None


class ValidateConnector(ConnectorConfig):
    """A request to validate a config.

    The page shows each secret as `[hidden]`. If `exists` is true, such values are filled in from
    the existing connector of this name.
    """

    exists: bool = False


class ControlConnector(Named):
    """A request to act on a connector. With `task`, "restart" restarts only that task."""

    action: Literal["pause", "resume", "stop", "restart", "delete"]
    task: Index | None = None


class Connectors:
    """Operations on connectors. The secrets in a config are never sent to the page."""

    def __init__(
        self,
        monitor: Monitor,
        url: str | None,
        trust: ssl.SSLContext | None,
        may_alter: Callable[[], Awaitable[bool]],
    ) -> None:
        self._monitor, self._url, self._trust, self._may_alter = monitor, url, trust, may_alter
        # A connector runs with its worker's rights. So changes need Alter on the cluster, whose
        # holders can grant themselves any right anyway.
        self.operations = [
            Operation(self.connectors, Search, needs=Right.DESCRIBE),
            Operation(self.connector, Named, needs=Right.DESCRIBE),
            Operation(self.connector_plugins, Search, needs=Right.DESCRIBE),
            Operation(self.connector_config, Named, needs=Right.DESCRIBE_CONFIGS),
            # Validation counts as a write, because it can connect to any address in the config.
            Operation(self.validate_connector, ValidateConnector, writes=True, needs=Right.ALTER),
            Operation(self.create_connector, ConnectorConfig, writes=True, needs=Right.ALTER),
            Operation(self.configure_connector, ConnectorConfig, writes=True, needs=Right.ALTER),
            Operation(self.control_connector, ControlConnector, writes=True, needs=Right.ALTER),
        ]

    async def _call(
        self, method: str, target: str, body: object = None, *, as_text: bool = False
    ) -> Any:
        if self._url is None:
            raise ConsoleError("Start the console with --connect URL.", 404)
        return await services.call(
            self._url, method, target, body, trust=self._trust, as_text=as_text
        )

    async def connectors(self, _: Search) -> object:
        """List the status of each connector and its tasks."""
        found = await self._call("GET", "/connectors?expand=status&expand=info&secrets=true")
        found = {name: each for name, each in found.items() if "status" in each and "info" in each}
        may_alter = await self._may_alter()
        return [
            _shown(each["status"], each["info"]["config"], may_alter)
            for _, each in sorted(found.items())
        ]

    async def connector(self, request: Named) -> object:
        """Describe a connector: its status, its tasks' counts, its topics, and a sink's lag."""
        name, monitor = request.name, self._monitor
        target = f"/connectors/{_segment(name)}"
        config = await self._call("GET", f"{target}/config?secrets=true")
        found = _shown(await self._call("GET", f"{target}/status"), config, await self._may_alter())
        counts, topics, lags = await self._counts(name), set[str](), dict[str, list[Lag]]()
        with suppress(ConsoleError):  # topic.tracking.enable may be false
            topics.update((await self._call("GET", f"{target}/topics"))[name]["topics"])
        if found["type"] == "sink":
            group = config.get("consumer.override.group.id") or f"connect-{name}"
            # The worker also lists topics that the sink no longer reads, so the config comes first.
            listed = {each.strip() for each in (config.get("topics") or "").split(",")} - {""}
            topics = listed or topics | {topic for topic, _ in monitor.group_lags.get(group, ())}
            lags = {topic: _sink_lags(monitor, group, topic) for topic in topics}
            found["group"] = group if group in monitor.group_lags else None
        rows = {each["name"]: each for each in overview.topics(monitor)}
        return found | {
            "tasks": [task | {"counts": counts.get(task["id"])} for task in found["tasks"]],
            "topics": [
                rows.get(topic, {"name": topic}) | Lag.total(lags.get(topic, ()))._asdict()
                for topic in sorted(topics)
            ],
            **Lag.total(lag for own in lags.values() for lag in own)._asdict(),
        }

    async def _counts(self, name: str) -> dict[int, dict[str, int]]:
        """Fetch the counts of those tasks of a connector that run on the worker, by task."""
        try:
            text = await self._call("GET", "/metrics", as_text=True)
        except ConsoleError:  # Apache Kafka's worker has no such route
            return {}
        sample = rf'^(\w+){{connector={re.escape(prometheus.text(name))},task="(\d+)"}} (\d+)$'
        counts: dict[int, dict[str, int]] = {}
        for metric, task, value in re.findall(sample, text, re.MULTILINE):
            if metric in _COUNTS:
                own = counts.setdefault(int(task), dict.fromkeys(_COUNTS.values(), 0))
                own[_COUNTS[metric]] = int(value)
        return counts

    async def connector_plugins(self, request: Search) -> object:
        """List the installed connector plugins, or the settings of the plugin that `search` names."""
        settings = f"/{_segment(request.search)}/config" if request.search else ""
        return await self._call("GET", f"/connector-plugins{settings}")

    async def _stored(self, name: str) -> tuple[dict[str, str], set[str]]:
        """Fetch a connector's config, and the names of its settings of type PASSWORD."""
        config = await self._call("GET", f"/connectors/{_segment(name)}/config?secrets=true")
        try:
            settings = await self._call("GET", f"{_plugin(config)}/config")
        except ConsoleError:
            # The plugin's settings are unknown, so assume that almost any setting may be a
            # password.
            return config, set(config) - {"name", "connector.class", "topics", "tasks.max"}
        return config, {each["name"] for each in settings if each["type"] == "PASSWORD"}

    async def connector_config(self, request: Named) -> object:
        """Return a connector's config, with `[hidden]` in place of each secret."""
        return secrets.masked(*await self._stored(request.name))

    async def validate_connector(self, request: ValidateConnector) -> object:
        """Validate a config, and return each error with the name of its setting."""
        stored, passwords = await self._stored(request.name) if request.exists else ({}, set())
        config = request.unmasked(stored, passwords)
        found = await self._put(f"{_plugin(config)}/config/validate", config, passwords)
        return [
            {"name": value["name"], "error": secrets.redacted(error, config, passwords)}
            for value in (each["value"] for each in found["configs"] if each["value"])
            for error in value["errors"]
        ]

    async def _put(self, target: str, config: dict[str, str], passwords: set[str]) -> Any:
        try:
            return await self._call("PUT", target, config)
        except ConsoleError as error:
            text = secrets.redacted(str(error), config, passwords)
            raise ConsoleError(text, error.status) from None

    async def create_connector(self, request: ConnectorConfig) -> None:
        """Create a connector."""
        config = request.unmasked({}, set())
        await self._call("POST", "/connectors", {"name": request.name, "config": config})

    async def configure_connector(self, request: ConnectorConfig) -> None:
        """Replace a connector's config. A setting that is still `[hidden]` keeps its stored value."""
        stored, passwords = await self._stored(request.name)
        config = request.unmasked(stored, passwords)
        await self._put(f"/connectors/{_segment(request.name)}/config", config, passwords)

    async def control_connector(self, request: ControlConnector) -> None:
        """Pause, resume, stop, restart or delete a connector."""
        target = f"/connectors/{_segment(request.name)}"
        if request.action == "delete":
            await self._call("DELETE", target)
        elif request.action != "restart":
            await self._call("PUT", f"{target}/{request.action}")
        elif request.task is None:
            await self._call("POST", f"{target}/restart?includeTasks=true")
        else:
            await self._call("POST", f"{target}/tasks/{request.task}/restart")


def _shown(status: dict[str, Any], config: dict[str, str], may_alter: bool) -> dict[str, Any]:
    """Add the class and the health to a status, and hide what the user may not see of its errors."""
    for part in (status["connector"], *status["tasks"]):
        part["condition"] = condition(part)
        if part.get("trace"):
            part["trace"] = secrets.redacted(part["trace"], config, ()) if may_alter else _NO_TRACE
    return status | {"class": config.get("connector.class"), "trouble": trouble(status)}


def _sink_lags(monitor: Monitor, group: str, topic: str) -> list[Lag]:
    """A sink's lag in each partition of a topic, from the monitor's samples.

    It includes partitions that the group has never held, as when a task failed before its first commit.
    """
    if group in monitor.denied_groups or topic not in monitor.topics:
        return [Lag(None)]
    sampled = monitor.group_lags.get(group, {})
    return [
        sampled.get(n) or partition_lag(None, monitor.firsts.get(n), monitor.ends.get(n))
        for n in ((topic, each.partition) for each in monitor.topics[topic].partitions)
    ]


def _plugin(config: dict[str, str]) -> str:
    if not config.get("connector.class"):
        raise ConsoleError("The config needs connector.class.")
    return f"/connector-plugins/{_segment(config['connector.class'])}"


def _segment(name: str) -> str:
    if not name.strip("."):
        raise ConsoleError(f"{name!r} is not a name.")
    return quote(name, safe="")
