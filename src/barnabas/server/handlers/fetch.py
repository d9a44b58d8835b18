"""Fetch (key 1), versions 4-18; broker listeners, and the metadata log on controller listeners.

Changes by version:

- v5: the log start offset
- v7: fetch sessions (KIP-227)
- v9: leader epochs (KIP-320)
- v11: the client's rack
- v12: flexible, and diverging epochs (KIP-595)
- v13: topic ids (KIP-516)
- v15: the replica state
- v16: leader hints (KIP-951)
- v18: the follower's high watermark (KIP-1166)

Errors for each partition: OFFSET_OUT_OF_RANGE, UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID,
NOT_LEADER_OR_FOLLOWER, FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, KAFKA_STORAGE_ERROR,
TOPIC_AUTHORIZATION_FAILED. Top-level errors: FETCH_SESSION_ID_NOT_FOUND,
INVALID_FETCH_SESSION_EPOCH, FETCH_SESSION_TOPIC_ID_ERROR.
"""

from collections.abc import Generator
from typing import TYPE_CHECKING

from barnabas.server.datapath.handlers.fetch import serve_fetch
from barnabas.server.datapath.handlers.fetch_codec import read_fetch
from barnabas.server.datapath.handlers.fetch_request import (
    MAX_ELEMENTS,
    WantedFetch,
    WantedPartition,
)
from barnabas.server.datapath.replicas.fetch_response import IDS_FROM
from barnabas.server.datapath.replicas.fetch_sessions import REPLICA_STATE_FROM
from barnabas.server.handlers.common.dispatch import read_large
from barnabas.server.handlers.common.metadata_fetch import fetch_metadata
from barnabas.server.scheduling.meter import Longest
from barnabas.wire import codec
from barnabas.wire.errors import ProtocolError
from barnabas.wire.messages.fetch_request import FetchRequest
from barnabas.wire.private_tags import SAFE_OFFSET, find_tag

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Payload, Request

#: The most elements that the general codec decodes without yielding to the event loop.
DECODED_AT_ONCE = MAX_ELEMENTS // 4


def handle(broker: Broker, request: Request) -> Payload | None:
    """Parse the request, and pass it to `datapath/handlers/fetch.py`.

    The compiled `read_fetch` parses ordinary requests. The general codec decodes the rest. On a
    controller listener the request goes to `common/metadata_fetch.py` instead.
    """
    version = request.api_version
    if not request.connection.on_controller:
        wanted = read_fetch(request.frame, request.body, version)
        if wanted is not None:
            return serve_fetch(broker, request, wanted)
    try:
        message = codec.decode(
            FetchRequest, version, request.view, request.body, budget=DECODED_AT_ONCE
        )
    except ProtocolError:
        # Decoding fails if the request is malformed, or if it has more than `DECODED_AT_ONCE`
        # elements. A frame with no more bytes than that must be malformed.
        if request.size <= DECODED_AT_ONCE:
            raise
        # Create the decoder now: the request drops its frame before the task starts.
        reading = request.decode_in_slices(FetchRequest)
        broker.spawn(_large(broker, request, reading), request)
        return None
    return _handle_decoded(broker, request, message)


async def _large(
    broker: Broker, request: Request, reading: Generator[None, None, FetchRequest]
) -> None:
    """Decode a large request in slices, then handle it in one step."""
    message = await read_large(broker, request, reading)
    if message is None or request.connection.closed:
        return
    longest = Longest(broker.loop_cpu_ns)
    longest.begin()
    payload = _handle_decoded(broker, request, message)
    broker.cpu_throttle.charge_longest(request.connection, longest)
    if payload is not None:
        request.respond(payload)
    else:
        # The fetch is waiting for records. Let the connection decide again whether to read further
        # requests, or to end the wait early.
        request.connection.update_reading()


def _handle_decoded(broker: Broker, request: Request, message: FetchRequest) -> Payload | None:
    if not request.connection.on_controller:
        return serve_fetch(broker, request, as_wanted(message, request.api_version))
    replica_id = _replica_id(message, request.api_version)
    broker.spawn(fetch_metadata(broker, request, message, replica_id), request)
    return None


def _replica_id(message: FetchRequest, version: int) -> int:
    return message.replica_state.replica_id if version >= REPLICA_STATE_FROM else message.replica_id


def _safe_offset(tags: bytes) -> int:
    found = find_tag(tags, SAFE_OFFSET)
    return -1 if found is None else int.from_bytes(found[:8], "big", signed=True)


def as_wanted(message: FetchRequest, version: int) -> WantedFetch:
    """Convert a decoded `FetchRequest` to the `WantedFetch` that `read_fetch` would return."""
    by_id = version >= IDS_FROM
    partitions = [
        WantedPartition(
            topic=topic.topic_id if by_id else topic.topic,
            index=each.partition,
            offset=each.fetch_offset,
            max_bytes=each.partition_max_bytes,
            leader_epoch=each.current_leader_epoch,
            last_fetched_epoch=each.last_fetched_epoch,
            log_start_offset=each.log_start_offset,
            high_watermark=each.high_watermark,
            safe_offset=_safe_offset(each.unknown_tags),
        )
        for topic in message.topics
        for each in topic.partitions
    ]
    return WantedFetch(
        replica_id=_replica_id(message, version),
        replica_epoch=message.replica_state.replica_epoch,
        max_wait_ms=message.max_wait_ms,
        min_bytes=message.min_bytes,
        max_bytes=message.max_bytes,
        isolation_level=message.isolation_level,
        session_id=message.session_id,
        session_epoch=message.session_epoch,
        lists_topics=bool(message.topics),
        partitions=partitions,
        forgotten=[
            [(topic.topic_id if by_id else topic.topic, index) for index in topic.partitions]
            for topic in message.forgotten_topics_data
        ],
        rack=message.rack_id,
    )
