"""The operations behind the page. Each is `POST /api/NAME` with a JSON body."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Annotated, Any, Final, Literal, NamedTuple
from urllib.parse import quote

from msgspec import Meta, Struct, field

from barnabas import __version__
from barnabas.admin import AlterOp, ConfigChange, ConfigResource, NewTopic, OffsetSpec, ResourceType
from barnabas.client.processing import redrive
from barnabas.client.processing.dead_letter_topic import Letter, Shelf
from barnabas.client.producer.api import Producer
from barnabas.console import overview, services
from barnabas.console.config import ConsoleConfig
from barnabas.console.errors import ConsoleError
from barnabas.console.monitor import Monitor, partial_results
from barnabas.console.records import Browse, Browser, shown
from barnabas.console.sql_pool import Query, SqlPool

Name = Annotated[str, Meta(min_length=1, max_length=10_000)]
Index = Annotated[int, Meta(ge=0, le=2**31 - 1)]
_LETTERS: Final = 200
_REDRIVEN_AT_ONCE: Final = 10_000
_LETTER_BYTES: Final = 8_192


class Search(Struct):
    """An optional filter."""

    search: str = ""


class Named(Struct):
    """A topic or a group."""

    name: Name


class CreateTopic(Named):
    """Without a count, the cluster's default applies."""

    partitions: Index | None = None
    replicas: Annotated[int, Meta(ge=1, le=2**15 - 1)] | None = None
    configs: dict[str, str] = field(default_factory=dict)


class Configure(Named):
    """A value of None restores the default."""

    configs: dict[str, str | None]


class Produce(Named):
    """One record. A value of None is a tombstone."""

    value: str | None
    key: str | None = None
    partition: Index | None = None
    headers: list[tuple[str, str]] = field(default_factory=list)


class PreviewReset(Named):
    """`to` is a position. Without `topic`, all topics that the group has offsets for."""

    to: str
    topic: str = ""


class Reset(Named):
    """The (topic, partition, offset) rows of a preview."""

    offsets: list[tuple[str, Index, Annotated[int, Meta(ge=0, le=2**63 - 1)]]]


class Redrive(Named):
    """The (partition, offset) of each dead letter to send back; None for all."""

    records: set[tuple[int, int]] | None


class CreateConnector(Named):
    """A connector's config."""

    config: dict[str, Any]


class ControlConnector(Named):
    """With `task`, that task is restarted."""

    action: Literal["pause", "resume", "restart", "delete"]
    task: Index | None = None


class Operation(NamedTuple):
    """A handler, the type of its request, and whether `--read-only` refuses it."""

    run: Callable[[Any], Awaitable[Any]]
    request: type[Struct]
    writes: bool


class Api:
    """Handlers return plain values, or JSON as bytes."""

    def __init__(self, config: ConsoleConfig, monitor: Monitor, sql: SqlPool) -> None:
        self._config, self._monitor, self._sql = config, monitor, sql
        self._browser = Browser(config.consumer, config.schema_registry)
        self._redriving = asyncio.Lock()
        reads: list[tuple[Callable[[Any], Awaitable[Any]], type[Struct]]] = [
            (self.status, Search),
            (self.cluster, Search),
            (self.topics, Search),
            (self.topic, Named),
            (self.topic_configs, Named),
            (self.records, Browse),
            (self.groups, Search),
            (self.group, Named),
            (self.preview_reset, PreviewReset),
            (self.dead_letters, Named),
            (self.connectors, Search),
            (self.connector_plugins, Search),
            (self.streams, Search),
            (self.sql, Query),
        ]
        writes: list[tuple[Callable[[Any], Awaitable[Any]], type[Struct]]] = [
            (self.create_topic, CreateTopic),
            (self.configure_topic, Configure),
            (self.delete_topic, Named),
            (self.produce, Produce),
            (self.reset_offsets, Reset),
            (self.redrive, Redrive),
            (self.create_connector, CreateConnector),
            (self.control_connector, ControlConnector),
        ]
        self.operations = {
            run.__name__: Operation(run, request, table is writes)
            for table in (reads, writes)
            for run, request in table
        }

    async def status(self, _: Search) -> object:
        """What every page needs."""
        return {
            "version": __version__,
            "bootstrap": self._config.admin.get("bootstrap.servers"),
            "read_only": self._config.read_only,
            "connect": self._config.connect_url is not None,
            "error": self._monitor.error,
        }

    async def cluster(self, request: Search) -> object:
        """See `overview.cluster`."""
        return overview.cluster(self._monitor, request.search)

    async def topics(self, _: Search) -> object:
        """See `overview.topics`."""
        return overview.topics(self._monitor)

    async def topic(self, request: Named) -> object:
        """Partitions with their offsets, and the rate over time."""
        monitor, name = self._monitor, request.name
        found = monitor.topics.get(name) or (await monitor.admin.describe_topics([name]))[name]
        return {
            "partitions": [
                overview.partition_row(each)
                | {"first": monitor.firsts.get((name, each.partition))}
                | {"end": monitor.ends.get((name, each.partition))}
                for each in found.partitions
            ],
            "throughput": overview.rate_history(monitor, name),
        }

    async def topic_configs(self, request: Named) -> object:
        """All configs, those set on the topic first."""
        topic = ConfigResource(ResourceType.TOPIC, request.name)
        entries = (await self._monitor.admin.describe_configs([topic]))[topic].values()
        rows = sorted((e.source.name != "DYNAMIC_TOPIC_CONFIG", e.name, e.value) for e in entries)
        return [{"name": name, "value": value, "default": default} for default, name, value in rows]

    async def create_topic(self, request: CreateTopic) -> None:
        """Create a topic."""
        partitions = -1 if request.partitions is None else request.partitions
        topic = NewTopic(request.name, partitions, request.replicas or -1, request.configs)
        await self._monitor.admin.create_topics([topic])

    async def configure_topic(self, request: Configure) -> None:
        """Set or remove configs."""
        changes = [
            ConfigChange(name, AlterOp.DELETE if value is None else AlterOp.SET, value)
            for name, value in request.configs.items()
        ]
        topic = ConfigResource(ResourceType.TOPIC, request.name)
        await self._monitor.admin.incremental_alter_configs({topic: changes})

    async def delete_topic(self, request: Named) -> None:
        """Delete a topic."""
        await self._monitor.admin.delete_topics([request.name])

    async def records(self, request: Browse) -> object:
        """See `Browser.page`."""
        await self.topic(Named(request.topic))
        return await asyncio.to_thread(self._browser.page, request)

    async def produce(self, request: Produce) -> object:
        """Send one record to a topic that exists."""
        await self.topic(request)
        async with Producer(self._config.producer) as producer:
            sent = await producer.send(
                request.name,
                None if request.value is None else request.value.encode(),
                key=None if request.key is None else request.key.encode(),
                partition=request.partition,
                headers=[(name, value.encode()) for name, value in request.headers],
            )
        return {"partition": sent.partition, "offset": sent.offset}

    async def groups(self, _: Search) -> object:
        """See `overview.groups`."""
        return overview.groups(self._monitor)

    async def _committed(self, group: str) -> dict[tuple[str, int], int]:
        found = (await self._monitor.admin.list_consumer_group_offsets([group]))[group]
        return {name: at.offset for name, at in sorted(found.items()) if at is not None}

    async def group(self, request: Named) -> object:
        """Members, offsets, and lag over time."""
        monitor, name = self._monitor, request.name
        listing = monitor.groups.get(name)
        is_consumer = listing is None or listing.protocol_type in ("", "consumer")
        admin = monitor.admin
        describe = admin.describe_consumer_groups if is_consumer else admin.describe_classic_groups
        group = (await describe([name]))[name]
        committed = await self._committed(name)
        ends = await monitor.offsets([n for n in committed if n in monitor.ends], OffsetSpec.LATEST)
        return {
            "state": group.state,
            "coordinator": group.coordinator,
            "members": [
                {
                    "id": m.member_id,
                    "client": m.client_id,
                    "host": m.host,
                    "partitions": m.partitions,
                }
                for m in group.members
            ],
            "offsets": [
                {"topic": n[0], "partition": n[1], "offset": at, "end": ends.get(n)}
                for n, at in committed.items()
            ],
            "lag": overview.lag_history(monitor, name),
        }

    async def preview_reset(self, request: PreviewReset) -> object:
        """The offsets that a reset would commit."""
        committed = await self._committed(request.name)
        names = list(committed)
        if request.topic:
            found = await self._monitor.admin.describe_topics([request.topic])
            names = [(request.topic, each.partition) for each in found[request.topic].partitions]
        if not names:
            raise ConsoleError("The group has no offsets; name a topic.")
        new, ends = await asyncio.to_thread(self._browser.offsets, names, request.to)
        return [
            {
                "topic": n[0],
                "partition": n[1],
                "offset": committed.get(n),
                "new": new[n],
                "end": ends[n],
            }
            for n in names
        ]

    async def reset_offsets(self, request: Reset) -> None:
        """Commit the offsets of a preview."""
        admin, name = self._monitor.admin, request.name
        found = await partial_results(admin.describe_consumer_groups([name]))  # it may be new
        if name in found and found[name].members:
            raise ConsoleError("The group has members. Stop them, then reset its offsets.", 409)
        offsets = {(topic, partition): at for topic, partition, at in request.offsets}
        await admin.alter_consumer_group_offsets(name, offsets)

    async def _shelf(self, topic: str) -> Shelf:
        await self.topic(Named(topic))
        return await Shelf(self._monitor.client, topic).open()

    async def dead_letters(self, request: Named) -> object:
        """The oldest dead letters that were not sent back."""
        plan = redrive.Plan((), None, None, None, _LETTERS + 1, again=False, execute=False)
        with closing(await self._shelf(request.name)) as shelf:
            moves = (await redrive.redrive(self._monitor.client, shelf, plan)).moves
        letters = [
            {
                "partition": letter.partition,
                "offset": letter.record.offset,
                "timestamp": letter.record.timestamp,
                "key": shown(letter.record.key, _LETTER_BYTES),
                "value": shown(letter.record.value, _LETTER_BYTES),
                "reason": letter.reason._asdict(),
            }
            for letter, _ in moves[:_LETTERS]
        ]
        return {"letters": letters, "more": len(moves) > _LETTERS}

    async def redrive(self, request: Redrive) -> object:
        """Send dead letters back to the topics they came from."""

        def is_chosen(letter: Letter) -> bool:
            place = letter.partition, letter.record.offset
            has_origin = letter.reason.topic is not None
            return has_origin and (request.records is None or place in request.records)

        plan = redrive.Plan(
            [is_chosen], None, None, None, _REDRIVEN_AT_ONCE, again=False, execute=True
        )
        async with self._redriving:  # two at once would send the same records twice
            with closing(await self._shelf(request.name)) as shelf:
                outcome = await redrive.redrive(self._monitor.client, shelf, plan)
        return {"sent": outcome.sent}

    async def _connect(self, method: str, target: str, body: object = None) -> Any:
        if self._config.connect_url is None:
            raise ConsoleError("Start the console with --connect URL.", 404)
        return await services.call(self._config.connect_url, method, target, body)

    async def connectors(self, _: Search) -> object:
        """The status of each connector and task. Configs are left out: they hold passwords."""
        found = await self._connect("GET", "/connectors?expand=status&expand=info")
        return [
            {**each["status"], "class": each["info"]["config"].get("connector.class")}
            for _, each in sorted(found.items())
            if "status" in each and "info" in each
        ]

    async def connector_plugins(self, request: Search) -> object:
        """The installed connectors, or the settings of the one named by `search`."""
        settings = f"/{_segment(request.search)}/config" if request.search else ""
        return await self._connect("GET", f"/connector-plugins{settings}")

    async def create_connector(self, request: CreateConnector) -> None:
        """Create a connector."""
        await self._connect("POST", "/connectors", {"name": request.name, "config": request.config})

    async def control_connector(self, request: ControlConnector) -> None:
        """Pause, resume, restart or delete a connector."""
        restart = (
            "/restart?includeTasks=true"
            if request.task is None
            else f"/tasks/{request.task}/restart"
        )
        method, action = {
            "pause": ("PUT", "/pause"),
            "resume": ("PUT", "/resume"),
            "restart": ("POST", restart),
            "delete": ("DELETE", ""),
        }[request.action]
        await self._connect(method, f"/connectors/{_segment(request.name)}{action}")

    async def streams(self, _: Search) -> object:
        """Each Streams instance's topology and counters, and the rates of all topics."""

        async def instance(url: str) -> dict[str, Any]:
            try:
                found = await services.call(url, "GET", "/topology")
            except ConsoleError as error:
                found = {"error": str(error)}
            return {**found, "url": services.without_login(url)}

        instances = await asyncio.gather(*map(instance, self._config.streams_urls))
        return {"instances": instances, "rates": overview.current_rates(self._monitor)}

    async def sql(self, request: Query) -> bytes:
        """See `SqlPool.execute`."""
        return await self._sql.execute(request)


def _segment(name: str) -> str:
    if not name.strip("."):
        raise ConsoleError(f"{name!r} is not a name.")
    return quote(name, safe="")
