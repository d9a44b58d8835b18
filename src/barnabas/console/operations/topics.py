"""The console's operations on topics and their records."""

import asyncio
from typing import Annotated

from msgspec import Meta, field, structs

from barnabas.admin import ConfigResource, NewTopic, ResourceType, TopicDescription
from barnabas.client.admin.data_loss import count_records, deletion_loss, partial_results
from barnabas.client.producer.api import Producer
from barnabas.console import overview, units
from barnabas.console.config import ConsoleConfig
from barnabas.console.errors import ConsoleError
from barnabas.console.monitor import Monitor
from barnabas.console.operations.schemas import SchemaChoice, Schemas
from barnabas.console.records import Browse, Browser, Locate
from barnabas.console.requests import Index, Named, Offset, Operation, Search
from barnabas.security.operations import Operation as Right
from barnabas.serialization.base import Context
from barnabas.wire import events


class CreateTopic(Named):
    """A request to create a topic. If `partitions` or `replicas` is None, the default applies."""

    partitions: Index | None = None
    replicas: Annotated[int, Meta(ge=1, le=2**15 - 1)] | None = None
    configs: dict[str, str] = field(default_factory=dict)


class AddPartitions(Named):
    """A request to add partitions. `partitions` is the new total."""

    partitions: Index


class Previewed(Named):
    """A request to delete data that the user has seen a preview of.

    `topic_id` comes from the preview. The request is refused if the topic has been deleted and
    created again since then.
    """

    topic_id: str | None = None


class Purge(Previewed, kw_only=True):
    """A request to empty a topic, up to the (partition, end offset) rows of a preview.

    Records written after the preview are kept.
    """

    ends: list[tuple[Index, Offset]]


class Produce(Named):
    """A request to produce one record. A value of None is a tombstone."""

    value: str | None
    key: str | None = None
    partition: Index | None = None
    headers: list[tuple[str, str]] = field(default_factory=list)
    key_schema: SchemaChoice | None = None
    value_schema: SchemaChoice | None = None
    key_bytes: bytes | None = None
    """The key as raw bytes, for producing an existing record again. If set, `key` is ignored.

    Likewise `value_bytes` replaces `value`, and `header_bytes` has headers as raw bytes.
    """
    value_bytes: bytes | None = None
    header_bytes: list[tuple[str, bytes | None]] = field(default_factory=list)


class TopicOperations:
    """Operations on topics."""

    def __init__(
        self, config: ConsoleConfig, monitor: Monitor, browser: Browser, schemas: Schemas
    ) -> None:
        self._schemas = schemas
        self._config, self._monitor, self._browser = config, monitor, browser
        self.operations = [
            Operation(self.topics, Search),
            Operation(self.stores, Search),
            Operation(self.topic, Named),
            Operation(self.topic_summary, Named),
            Operation(self.records, Browse),
            Operation(self.record, Locate),
            Operation(self.count_records, Named),
            Operation(self.preview_purge, Named),
            Operation(self.create_topic, CreateTopic, writes=True),
            Operation(self.add_partitions, AddPartitions, writes=True),
            Operation(self.purge_topic, Purge, writes=True),
            Operation(self.delete_topic, Previewed, writes=True),
            Operation(self.produce, Produce, writes=True),
        ]

    async def _described(self, name: str) -> TopicDescription:
        return (await self._monitor.admin.describe_topics([name]))[name]

    async def _check_same(self, request: Previewed) -> None:
        if request.topic_id not in (None, (await self._described(request.name)).id.hex()):
            raise ConsoleError(
                f"{request.name} was deleted and created again after its records were counted. "
                "Nothing was deleted. Close this dialog and count again.",
                409,
            )

    async def topics(self, _: Search) -> object:
        """List all topics, with their sizes and write rates."""
        return overview.topics(self._monitor)

    async def stores(self, _: Search) -> object:
        """List the event stores among the topics whose configs the user may see."""
        admin = self._monitor.admin
        call = admin.describe_topics(await admin.list_topics(), include_authorized_operations=True)
        topics = [
            ConfigResource(ResourceType.TOPIC, name)
            for name, each in (await partial_results(call)).items()
            if Right.DESCRIBE_CONFIGS in (each.operations or ())
        ]
        found = await partial_results(admin.describe_configs(topics, [events.CONFIG]))
        return sorted(
            topic.name
            for topic, configs in found.items()
            if events.CONFIG in configs and configs[events.CONFIG].value not in (None, "0")
        )

    async def topic(self, request: Named) -> object:
        """Describe a topic: its partitions, its rate history, and the groups that read it."""
        monitor, name = self._monitor, request.name
        found = monitor.topics.get(name) or await self._described(name)
        return {
            "partitions": [
                overview.partition_row(monitor, name, each)
                | {"first": monitor.firsts.get((name, each.partition))}
                | {"end": monitor.ends.get((name, each.partition))}
                for each in found.partitions
            ],
            "throughput": overview.rate_history(monitor, name),
            "groups": overview.groups(monitor, name),
        }

    async def topic_summary(self, request: Named) -> object:
        """Return the topic's row of the topic list, with its retention, and whether it is a store."""
        topic = ConfigResource(ResourceType.TOPIC, request.name)
        names = ["cleanup.policy", "retention.ms", "retention.bytes", events.CONFIG]
        admin, found = self._monitor.admin, {}
        call = admin.describe_topics([request.name], include_authorized_operations=True)
        described = await (call if self._config.cluster_logins else partial_results(call))
        if any(Right.DESCRIBE_CONFIGS in (each.operations or ()) for each in described.values()):
            found = await partial_results(admin.describe_configs([topic], names))
        rows = (row for row in overview.topics(self._monitor) if row["name"] == request.name)
        configs = {name: each.value for name, each in found.get(topic, {}).items()}
        is_store = configs.pop(events.CONFIG, None) not in (None, "0")
        return next(rows, {}) | configs | ({"is_store": True} if is_store else {})

    async def records(self, request: Browse) -> object:
        """Return a page of records (`Browser.page`). `offline` lists the unreadable partitions."""
        found = await self._monitor.readable(request.topic, request.partition)
        if request.topic_id not in (None, found.topic_id):
            request = structs.replace(request, cursor=None, after=None)
        page = await asyncio.to_thread(self._browser.page, request, found.firsts, found.ends)
        return page | {"offline": found.offline, "topic_id": found.topic_id}

    async def record(self, request: Locate) -> object:
        """Return one complete record (`Browser.record`)."""
        found = await self._monitor.readable(request.topic, request.partition)
        return await asyncio.to_thread(self._browser.record, request, found.firsts, found.ends)

    async def count_records(self, request: Named) -> object:
        """Count the records that would be lost if the topic were deleted."""
        topic_id = (await self._described(request.name)).id.hex()
        count = await count_records(self._monitor.admin, request.name)
        text = deletion_loss(request.name, count)
        return {**count._asdict(), "text": text, "topic_id": topic_id}

    async def preview_purge(self, request: Named) -> object:
        """Count the records that `purge_topic` would delete, and return their end offsets."""
        topic = ConfigResource(ResourceType.TOPIC, request.name)
        configs = await self._monitor.admin.describe_configs([topic], ["cleanup.policy"])
        if "delete" not in (configs[topic]["cleanup.policy"].value or ""):
            raise ConsoleError(
                "Only topics whose cleanup.policy includes delete can be emptied. Change that "
                "config, or send a tombstone for each key."
            )
        found = await self._monitor.readable(request.name, committed=False)
        return {
            "records": sum(found.ends.values()) - sum(found.firsts.values()),
            "ends": [(partition, end) for (_, partition), end in found.ends.items()],
            "offline": found.offline,
            "topic_id": found.topic_id,
        }

    async def purge_topic(self, request: Purge) -> None:
        """Delete the records that `preview_purge` counted."""
        await self._check_same(request)
        ends = {(request.name, partition): end for partition, end in request.ends}
        self._monitor.firsts |= await self._monitor.admin.delete_records(ends)

    async def create_topic(self, request: CreateTopic) -> None:
        """Create a topic."""
        partitions = -1 if request.partitions is None else request.partitions
        configs = {name: units.stored(name, value) for name, value in request.configs.items()}
        topic = NewTopic(request.name, partitions, request.replicas or -1, configs)
        await self._monitor.admin.create_topics([topic])

    async def add_partitions(self, request: AddPartitions) -> None:
        """Give a topic more partitions."""
        await self._monitor.admin.create_partitions({request.name: request.partitions})

    async def delete_topic(self, request: Previewed) -> None:
        """Delete a topic."""
        await self._check_same(request)
        await self._monitor.admin.delete_topics([request.name])

    async def produce(self, request: Produce) -> object:
        """Produce one record to an existing topic."""
        partitions = (await self._described(request.name)).partitions
        if any(each.partition == request.partition and each.leader < 0 for each in partitions):
            raise ConsoleError("The partition is offline. Nothing was sent.", 503)
        name, encode = request.name, self._schemas.encode
        key = await encode(request.key, Context(name, "key"), request.key_schema)
        value = await encode(request.value, Context(name, "value"), request.value_schema)
        async with Producer(self._config.producer) as producer:
            sent = await producer.send(
                request.name,
                value if request.value_bytes is None else request.value_bytes,
                key=key if request.key_bytes is None else request.key_bytes,
                partition=request.partition,
                headers=[*request.header_bytes, *((n, v.encode()) for n, v in request.headers)],
            )
        return {"partition": sent.partition, "offset": sent.offset}
