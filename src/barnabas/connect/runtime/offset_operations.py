"""Reads, alters and resets a connector's offsets for the REST API (KIP-875)."""

import asyncio
from contextlib import suppress
from typing import Any

from barnabas import Admin, AdminError
from barnabas.connect.rest.client import RestError
from barnabas.connect.runtime import output_forms
from barnabas.connect.runtime.calls import Caller, in_thread
from barnabas.connect.runtime.connector_config import ConnectorSpec
from barnabas.connect.runtime.offset_store import ends_of
from barnabas.connect.runtime.operations import Operations
from barnabas.wire.errors import ErrorCode
from barnabas.wire.partitions import TopicPartition

Pairs = list[tuple[Any, Any]]


async def _spec(operations: Operations, name: str) -> ConnectorSpec:
    config = operations.stored(name).config or {}
    return (await output_forms.load(operations.worker, config)).checked()


async def _current(operations: Operations, spec: ConnectorSpec) -> Pairs:
    """Return a source's stored offsets, or the committed offsets of a sink's consumer group."""
    if spec.kind == "source":
        store = operations.worker.offsets
        return list(await store.read(spec.name, spec.config["offsets.storage.topic"]))
    async with Admin(spec.client_settings("admin")) as admin:
        found = (await admin.list_consumer_group_offsets([spec.sink_group]))[spec.sink_group]
    return sorted((name, at.offset) for name, at in found.items() if at is not None)


async def _partitions(spec: ConnectorSpec) -> list[TopicPartition]:
    """Return all partitions of a sink's topics.

    A reset must cover every partition. Some sinks also store offsets in the system that they write
    to, and may have one there for a partition whose committed offset has expired or was deleted.
    """
    listed, pattern = spec.config["topics"], spec.config["topics.regex"]
    async with Admin(spec.client_settings("admin")) as admin:
        names = [
            name
            for name in await admin.list_topics()
            if name in listed or (pattern is not None and pattern.fullmatch(name))
        ]
        topics = (await admin.describe_topics(names)).values() if names else ()
    return [(topic.name, each.partition) for topic in topics for each in topic.partitions]


async def read_offsets(operations: Operations, name: str) -> dict[str, Any]:
    """Return the response body of `GET /connectors/{name}/offsets`."""
    spec = await _spec(operations, name)
    pairs = await _current(operations, spec)
    if spec.kind == "sink":
        pairs = [
            ({"kafka_topic": topic, "kafka_partition": number}, {"kafka_offset": offset})
            for (topic, number), offset in pairs
        ]
    return {"offsets": [{"partition": partition, "offset": offset} for partition, offset in pairs]}


def _source_pair(partition: Any, offset: Any) -> tuple[Any, Any]:
    for part in (partition, offset):
        if part is not None and (
            not isinstance(part, dict) or any(isinstance(v, dict | list) for v in part.values())
        ):
            raise RestError(400, "Partitions and offsets must be flat objects of primitive values")
    return partition, offset


def _sink_pair(partition: Any, offset: Any) -> tuple[Any, Any]:
    try:
        name = str(partition["kafka_topic"]), int(str(partition["kafka_partition"]))
        number = None if offset is None else int(str(offset["kafka_offset"]))
        if name[1] < 0 or (number or 0) < 0:
            raise ValueError
    except KeyError, TypeError, ValueError:
        raise RestError(
            400,
            "A sink's partition needs 'kafka_topic' and a number 'kafka_partition'; "
            "its offset is null or has a number 'kafka_offset'",
        ) from None
    return name, number


async def change_offsets(operations: Operations, name: str, given: Pairs | None) -> dict[str, str]:
    """Alter the `given` offsets of a stopped connector.

    If `given` is None, reset all its offsets.
    """
    worker = operations.worker
    await operations.require_leader()
    await worker.configs.read_to_end()
    stored = operations.stored(name)
    if stored.target != "STOPPED" or stored.tasks:
        raise RestError(
            400,
            "Connectors must be in the STOPPED state before their offsets can be modified. "
            f"Use PUT /connectors/{name}/stop, or `barnabas connect stop`.",
        )
    spec = await _spec(operations, name)
    await _tasks_ended(operations, name)
    if spec.kind == "source" and worker.config.exactly_once:
        await worker.fence(name)
    if given is None:
        pairs = [(partition, None) for partition, _ in await _current(operations, spec)]
        if spec.kind == "sink":
            pairs = [(name, None) for name in sorted({*dict(pairs), *await _partitions(spec)})]
    else:
        pairs = [(_sink_pair if spec.kind == "sink" else _source_pair)(*pair) for pair in given]

    def ask_connector() -> bool:
        with Caller() as call:
            return bool(call(spec.cls.alter_offsets, spec.config, spec.context(), pairs))

    complete = await in_thread(ask_connector)
    if spec.kind == "sink":
        await _change_group(spec, None if given is None else pairs)
    else:
        await worker.offsets.write(name, spec.config["offsets.storage.topic"], pairs)
        # Tasks also store the Kafka offsets up to which they have written, by which `written.py`
        # detects that the cluster has lost records. The user has chosen where to resume, so delete
        # those Kafka offsets, which skips that check.
        if ends := await worker.offsets.read(ends_of(name), None):
            await worker.offsets.write(ends_of(name), None, [(key, None) for key, _ in ends])
    done = "reset" if given is None else "altered"
    if complete:
        return {"message": f"The offsets for this connector have been {done} successfully"}
    return {
        "message": f"The Connect framework-managed offsets for this connector have been {done} "
        "successfully. Offsets that the connector keeps in another system are unchanged."
    }


async def _tasks_ended(operations: Operations, name: str) -> None:
    """Wait until the connector's tasks have stopped, or the graceful shutdown timeout has passed.

    A task stores its offsets while it stops, and that write must not overwrite the user's change.
    """
    worker = operations.worker
    await worker.supervisor.reconcile()
    with suppress(TimeoutError):
        async with asyncio.timeout(worker.config["task.shutdown.graceful.timeout.ms"] / 1000):
            while any(each.state != "UNASSIGNED" for each in worker.statuses.of(name).values()):
                await asyncio.sleep(0.05)


async def _change_group(spec: ConnectorSpec, pairs: Pairs | None) -> None:
    """Alter or delete offsets of a sink's consumer group. If `pairs` is None, delete the group."""
    group = spec.sink_group
    async with Admin(spec.client_settings("admin")) as admin:
        try:
            if pairs is None:
                await admin.delete_consumer_groups([group])
                return
            if moved := {name: offset for name, offset in pairs if offset is not None}:
                await admin.alter_consumer_group_offsets(group, moved)
            if dropped := [name for name, offset in pairs if offset is None]:
                await admin.delete_consumer_group_offsets(group, dropped)
        except AdminError as error:
            codes = {getattr(cause, "code", None) for cause in error.failures.values()}
            if codes != {ErrorCode.GROUP_ID_NOT_FOUND}:
                raise RestError(500, f"The group {group} can't be changed: {error}") from None
