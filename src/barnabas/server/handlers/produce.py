"""Produce (key 0), versions 3-13; broker listeners.

Every request takes the same steps: find the partitions, verify the transaction if there is one,
append the batches, and wait for the acks. Usually `handle` runs the steps up to the append without
yielding. If a step has to wait, or the request is very large, a task runs them in time slices. With
acks=0 there is no response, and an error closes the connection.

v5 adds the log start offset, v7 zstd, and v8 errors for single records. v9 is flexible. v10 adds
leader hints (KIP-951), and v13 topic ids (KIP-516).

Errors for each partition: UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID, NOT_LEADER_OR_FOLLOWER,
TOPIC_AUTHORIZATION_FAILED, TRANSACTIONAL_ID_AUTHORIZATION_FAILED, INVALID_TOPIC_EXCEPTION (internal
topics), INVALID_REQUIRED_ACKS, NOT_ENOUGH_REPLICAS, REQUEST_TIMED_OUT, KAFKA_STORAGE_ERROR,
INVALID_RECORD (schema validation, or an event store), and the errors that `append` finds when it
checks the batch.
"""

import asyncio
from collections.abc import Generator
from typing import TYPE_CHECKING, Final

from barnabas.server.datapath.handlers.delayed_produce import DelayedProduce
from barnabas.server.datapath.handlers.produce_codec import read_produce
from barnabas.server.datapath.handlers.produce_request import IDS_FROM, Produced, ProducedTopic
from barnabas.server.datapath.replicas.produced_batch import ProducedBatch
from barnabas.server.handlers.common.dispatch import read_large
from barnabas.server.handlers.common.verification import verify_transaction
from barnabas.server.replicas.append import Appended
from barnabas.server.replicas.batch_checks import check_off_loop
from barnabas.server.scheduling.time_slicing import pieces
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.produce_request import ProduceRequest

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Payload, Request
    from barnabas.server.datapath.replicas.partition import HostedPartition

#: How many batches, or chunks of a topic's partitions, are handled between checks of the time
#: slice.
AT_ONCE: Final = 4
#: The batches of a larger request are checked in time slices.
AT_ONCE_BYTES: Final = 4 << 20
IS_STORE: Final = "The topic %s is an event store, to which only barnabas.events.EventStore writes."


def handle(broker: Broker, request: Request) -> Payload | None:
    """Append the batches, and respond once the requested acks are reached."""
    frame = request.frame
    whole = len(frame) == request.size
    produced = read_produce(frame, request.body, request.api_version) if whole else None
    if produced is None:
        work = _decode(broker, request, request.decode_in_slices(ProduceRequest))
    elif request.size > AT_ONCE_BYTES:
        produced.ordinary = False
        work = _prepare(broker, DelayedProduce(broker, request, produced))
    elif not (produce := DelayedProduce(broker, request, produced)).prepare():
        work = _prepare(broker, produce)
    elif left := produce.append():
        work = _append_slowly(broker, produce, left)
    else:
        return produce.complete()
    # Later requests on this connection wait, so that the producer's sequence numbers stay in order.
    request.exclusive = True
    broker.spawn(work, request)
    return None


async def _decode(
    broker: Broker, request: Request, reading: Generator[None, None, ProduceRequest]
) -> None:
    """Decode a request with the general codec, and run it.

    This is for requests that the faster `read_produce` could not parse.
    """
    message = await read_large(broker, request, reading)
    if message is None:
        return
    produced = Produced(message.transactional_id, message.acks, message.timeout_ms, [])
    async for topic in broker.slices.each(message.topic_data):
        key = topic.topic_id if request.api_version >= IDS_FROM else topic.name
        async for some in broker.slices.each(pieces(topic.partition_data), at_once=1):
            produced.topics.append(piece := ProducedTopic(key, []))
            for part in some:
                piece.batches.append(batch := ProducedBatch(part.index, b"", 0, 0))
                batch.replace(part.records or b"")
    del message
    await _prepare(broker, DelayedProduce(broker, request, produced))


async def _prepare(broker: Broker, produce: DelayedProduce) -> None:
    """Run the steps before the append, waiting where necessary, and then append.

    This may wait for logs to open, for the replicas and the log writer to catch up, and for the
    transaction coordinator.
    """
    async for topic in broker.slices.each(produce.produced.topics, at_once=AT_ONCE):
        while unopened := produce.find(broker.image.topics, topic):
            async for place in broker.slices.each(unopened):
                await broker.partitions.open(*place)
    await wait_for_capacity(broker, produce)
    await verify_transaction(broker, produce)
    left = produce.batches
    if produce.produced.ordinary and not any(each.hosted and each.hosted.error() for each in left):
        left = produce.append()
    await _append_slowly(broker, produce, left)


async def wait_for_capacity(broker: Broker, produce: DelayedProduce) -> None:
    """Wait until the replicas and the log writer can take the request, or it has timed out."""
    if produce.waits_for_replicas():
        await broker.replication.pacing.wait(produce)
    while produce.waits_for_disk():
        caught_up = asyncio.Event()
        broker.writer.when_capacity(caught_up.set)
        await caught_up.wait()


async def _append_slowly(
    broker: Broker, produce: DelayedProduce, left: list[ProducedBatch]
) -> None:
    """Append the batches in time slices, and complete the request.

    Batches that are expensive to check are checked on the executor.
    """
    appending, request = broker.appending, produce.request
    version, acks = request.api_version, produce.acks
    async for batch in broker.slices.each(left, at_once=AT_ONCE):
        hosted = batch.hosted
        if hosted is None:
            continue
        if hosted.log.config.schema_rules and not (
            _as_store(hosted) or broker.schemas.passes(hosted, batch.view(), version)
        ):
            batch.refusal = await broker.schemas.refusal(hosted, batch.view(), version)
        batch.refusal = _as_store(hosted) or batch.refusal
        if error := hosted.error():
            batch.refusal = Appended(error, early=True)
        now_ms = broker.checked_clock.wall_ms()
        if batch.refusal is None and not appending.append(
            hosted, batch, version, acks, now_ms, True
        ):
            await check_off_loop(appending, hosted, batch, now_ms, request.connection)
            if error := hosted.error():
                batch.refusal = Appended(error)
            elif refusal := _as_store(hosted):
                batch.refusal = refusal
            elif not appending.refuses_for_replicas(hosted, batch, acks):
                appending.append_checked(hosted, batch, now_ms)
        produce.settle(hosted, batch)
    payload = produce.complete()
    if payload is not None:
        request.respond(payload)
    elif produce.waiting:
        request.connection.release(request)


def _as_store(hosted: HostedPartition) -> Appended | None:
    """The refusal for a store, or for a topic that may become one (`store_conversion.py`)."""
    if (count := hosted.config.events_partitions) < 0:
        return Appended(ErrorCode.LEADER_NOT_AVAILABLE)
    return Appended(ErrorCode.INVALID_RECORD, message=IS_STORE % hosted.topic) if count else None
