"""Events (key 16000), versions 0-1; broker listeners.

Barnabas's own API, for event stores. `wire/events.py` has its meaning and its errors. An append
meets the limits of a Produce with acks=all, and a read counts against `consumer_byte_rate`.
"""

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from barnabas.records.builder import build_batch
from barnabas.security.operations import Operation
from barnabas.server.datapath.handlers.delayed_produce import DelayedProduce
from barnabas.server.datapath.handlers.produce_request import Produced, ProducedTopic
from barnabas.server.datapath.replicas.appending import ACKS_ALL
from barnabas.server.datapath.replicas.produced_batch import ProducedBatch
from barnabas.server.events.decision import records_of
from barnabas.server.events.serving import Serving, pack_for_version_0
from barnabas.server.handlers.common import store_conversion as conversion
from barnabas.server.handlers.produce import wait_for_capacity
from barnabas.server.replicas.batch_checks import check_off_loop, check_on_loop
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.events import (
    OPERATIONS,
    Append,
    AppendResult,
    EventsRequest,
    EventsResponse,
    Read,
)
from barnabas.wire.messages.produce_request import ProduceRequest

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.events.partition import EventPartition

#: The longest wait for a leader's index. A client that hears how far it is can wait on, or give up.
TERM_WAIT_MS: Final = 2_000
#: A batch is checked as in the newest version of Produce.
_PRODUCE_VERSION: Final = ProduceRequest.VERSIONS[1]


async def handle(broker: Broker, request: Request, message: EventsRequest) -> EventsResponse:
    """Run the request's operations, and respond when their results are committed."""
    memory = request.connection.memory
    memory.park(request.size)
    try:
        response = await _respond(broker, request, message)
    except KafkaError as error:
        response = EventsResponse(error.code, error.message)
    except OSError as error:
        response = EventsResponse(ErrorCode.KAFKA_STORAGE_ERROR, str(error))
    finally:
        memory.unpark(request.size)
    if broker.quotas.active:
        written = request.size if message.appends else 0
        read = sum(len(each.records) for each in response.reads)
        response.throttle_time_ms = broker.quotas.transferred(request, written, read)
    return response


async def _respond(broker: Broker, request: Request, message: EventsRequest) -> EventsResponse:
    deadline_ms = broker.context.coarse_ms + message.timeout_ms
    hosted, response = await _find(broker, request, message), EventsResponse()
    if message.check:
        conversion.check_partition(broker, hosted, message.check)
        return response
    if hosted.config.events_partitions <= 0:
        raise _no_store(hosted.topic, conversion.ADVICE)
    partition = broker.events.of(hosted)
    wait_ms = min(message.timeout_ms, TERM_WAIT_MS)
    if message.appends or message.reads:
        await _validate(broker, partition, message)
        if message.appends:
            await _wait_for_capacity(broker, request, hosted, message.timeout_ms)
        term = await partition.await_term(wait_ms, to_append=bool(message.appends))
        await _serve(broker, request, message, Serving(partition, term, deadline_ms), response)
    else:
        with suppress(KafkaError):  # The wait only makes the figures current.
            await partition.await_term(wait_ms, to_append=False)
    response.partitions, response.index_lag = partition.keys.partitions, partition.lag
    response.strays = partition.stamp.strays
    return response


async def _find(broker: Broker, request: Request, message: EventsRequest) -> HostedPartition:
    topic = broker.image.topics.by_id.get(message.topic_id)
    if topic is None:
        raise KafkaError(ErrorCode.UNKNOWN_TOPIC_ID)
    if message.check:
        if not broker.allowed.cluster(request, Operation.CLUSTER_ACTION):
            raise KafkaError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    elif broker.allowed.enabled:
        needed = [Operation.WRITE] * bool(message.appends) + [Operation.READ] * bool(message.reads)
        for operation in needed or [Operation.DESCRIBE]:
            if not broker.allowed.topic(request, operation, topic.name):
                raise KafkaError(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    if message.new_partitions > 0 and not conversion.is_store(broker, topic):
        try:
            await conversion.adopt(broker, request, topic, message)
        except KafkaError as error:
            if error.code.retriable:
                raise
            raise _no_store(topic.name, error.message or error.code.name) from None
    hosted = await broker.partitions.open(topic.name, message.partition)
    if isinstance(hosted, ErrorCode):
        raise KafkaError(hosted)
    if hosted.topic_id != topic.id:
        raise KafkaError(ErrorCode.UNKNOWN_TOPIC_ID)
    return hosted


def _no_store(topic: str, why: str) -> KafkaError:
    text = f"the topic {topic} is not an event store. {why}"
    return KafkaError(ErrorCode.INVALID_TOPIC_EXCEPTION, text)


async def _validate(broker: Broker, partition: EventPartition, message: EventsRequest) -> None:
    if len(message.appends) + len(message.reads) > OPERATIONS:
        text = f"A request may have at most {OPERATIONS} operations."
        raise KafkaError(ErrorCode.INVALID_REQUEST, text)
    operations: list[Append | Read] = [*message.appends, *message.reads]
    problems = await broker.slices.map(partition.keys.problem, operations)
    if any(problems):
        raise KafkaError(ErrorCode.INVALID_REQUEST, next(filter(None, problems)))


async def _wait_for_capacity(
    broker: Broker, request: Request, hosted: HostedPartition, timeout_ms: int
) -> None:
    """Wait for a slow disk or slow followers, in turn with the Produce requests."""
    batch = ProducedBatch(hosted.index, b"", 0, 0)
    batch.hosted = hosted
    produced = Produced(None, ACKS_ALL, timeout_ms, [ProducedTopic(hosted.topic, [batch])])
    await wait_for_capacity(broker, DelayedProduce(broker, request, produced))
    if batch.refusal is not None:
        raise KafkaError(batch.refusal.error)


async def _serve(
    broker: Broker,
    request: Request,
    message: EventsRequest,
    serving: Serving,
    response: EventsResponse,
) -> None:
    each, hosted, version = broker.slices.each, serving.hosted, request.api_version
    async for read in each(message.reads, at_once=4):
        if serving.is_full and version:
            break
        response.reads.append(result := await serving.read(read))
        if not version:
            pack_for_version_0(result)
        hosted.counters.bytes_out += len(result.records)
    hosted.counters.fetches += bool(message.reads)
    decided: list[tuple[Append, AppendResult | None]] = []
    async for append in each(message.appends, at_once=4):
        now_ms = broker.checked_clock.wall_ms()
        batch = await _checked_batch(broker, request, hosted, append, now_ms)
        outcome = await serving.append(append, batch, broker.appending, now_ms, version)
        decided.append((append, outcome))
    await serving.commit()
    async for append, outcome in each(decided):
        response.appends.append(outcome or await serving.repeat(append))


async def _checked_batch(
    broker: Broker, request: Request, hosted: HostedPartition, append: Append, now_ms: int
) -> ProducedBatch:
    """Build an append's batch, and check it as a produced one. These checks may wait."""
    data = bytes(build_batch(records_of(append, now_ms)))
    batch = ProducedBatch(hosted.index, data, 0, len(data))
    view, version = batch.view(), _PRODUCE_VERSION
    if hosted.config.schema_rules and not broker.schemas.passes(hosted, view, version):
        batch.refusal = await broker.schemas.refusal(hosted, view, version)
    appending = broker.appending
    if not (batch.refusal or check_on_loop(appending, hosted, batch, version, now_ms, True, False)):
        await check_off_loop(appending, hosted, batch, now_ms, request.connection)
    if batch.refusal and batch.refusal.error is ErrorCode.MESSAGE_TOO_LARGE:
        text = (
            f"The append has {len(data)} bytes, and max.message.bytes is {hosted.rules.max_bytes}."
        )
        batch.refusal = batch.refusal._replace(message=batch.refusal.message or text)
    return batch
