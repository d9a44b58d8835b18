"""Forwarding (KIP-590): a broker sends a client's request to the active controller in an Envelope."""

import asyncio
import ipaddress
from contextlib import suppress
from struct import Struct
from typing import TYPE_CHECKING, Any, Final

from barnabas.server.authorization.principal import Principal
from barnabas.server.controller.channel import is_not_controller
from barnabas.server.datapath.network.request import Origin
from barnabas.server.metadata_store.raft.types import METADATA_PARTITION, METADATA_TOPIC
from barnabas.wire import codec
from barnabas.wire.apis import API
from barnabas.wire.errors import ErrorCode, KafkaError, ProtocolError
from barnabas.wire.headers import parse_response_header, write_request_header
from barnabas.wire.message import Message
from barnabas.wire.messages import describe_quorum_request as quorum_messages
from barnabas.wire.messages.default_principal_data import DefaultPrincipalData
from barnabas.wire.messages.describe_quorum_response import DescribeQuorumResponse
from barnabas.wire.messages.envelope_request import EnvelopeRequest
from barnabas.wire.messages.envelope_response import EnvelopeResponse

if TYPE_CHECKING:
    from barnabas.ports import Buffer
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.channel import ControllerChannel
    from barnabas.server.datapath.network.request import Request

_VERSION: Final = Struct(">h")
#: How long a forwarded request waits for a controller. It is below a client's default timeout, so
#: that the client receives the error.
TIMEOUT_MS: Final = 25_000
#: The longest that a response is delayed for this broker's metadata to show the change.
CATCH_UP_MS: Final = 1_000
#: The most bytes of forwarded requests that may be waiting for the controller.
MAX_PENDING_BYTES: Final = 8 * 1024 * 1024


def encode_principal(principal: Principal) -> bytes:
    """Encode a principal as Kafka's default principal builder does."""
    return _VERSION.pack(0) + codec.encode(DefaultPrincipalData(*principal), 0)


def decode_principal(data: Buffer | None) -> Principal:
    """Decode the output of `encode_principal`. Raises `ProtocolError`."""
    if data is None or bytes(data[: _VERSION.size]) != _VERSION.pack(0):
        raise ProtocolError("the principal is missing or of an unknown version")
    found = codec.decode(DefaultPrincipalData, 0, data, _VERSION.size)
    return Principal(found.type, found.name, found.token_authenticated)


def _packed(host: str) -> bytes:
    try:
        return ipaddress.ip_address(host).packed
    except ValueError:
        return bytes(4)


async def forward(
    node: NodeContext, channel: ControllerChannel, request: Request, message: Message
) -> Any:
    """Call `forward_as` with the client and the API version of `request`."""
    origin = Origin(request.principal, request.client_host, request.client_id)
    return await forward_as(node, channel, origin, message, request.api_version)


async def forward_as(
    node: NodeContext, channel: ControllerChannel, origin: Origin, message: Message, version: int
) -> Any:
    """Send `message` to the active controller on behalf of a client, and return the response.

    Returns None if this node has become the active controller, and must handle the request itself.
    Raises `KafkaError` if no controller responds, or if the controller refuses the envelope.
    """
    api, store = API[message.API_KEY], node.metadata
    if channel.forwarding_bytes > MAX_PENDING_BYTES:
        raise KafkaError(ErrorCode.REQUEST_TIMED_OUT, "Too many requests wait for the controller.")
    frame = bytearray()
    write_request_header(frame, api.key, version, 0, origin.client_id)
    await node.slices.run(codec.write_in_slices(message, version, frame))
    envelope = EnvelopeRequest(frame, encode_principal(origin.principal), _packed(origin.host))

    async def attempt() -> Message | None:
        if store.active:
            return envelope
        answer = await channel.send_remote(envelope, EnvelopeResponse)
        if answer is None or answer.error_code == ErrorCode.NOT_CONTROLLER:
            return None
        if answer.error_code or answer.response_data is None:
            raise KafkaError(
                ErrorCode.UNKNOWN_SERVER_ERROR,
                f"The controller refused a request that broker {node.node_id} forwarded (error "
                f"{answer.error_code}); brokers need the ClusterAction permission.",
            )
        _, start = parse_response_header(answer.response_data, api.key, version)
        response = await node.slices.run(
            codec.decode_in_slices(api.response, version, answer.response_data, start)
        )
        return None if is_not_controller(response) else response

    channel.forwarding_bytes += len(frame)
    try:
        response = await channel.retry(attempt, TIMEOUT_MS)
    finally:
        channel.forwarding_bytes -= len(frame)
    if response is envelope:
        return None
    if api.name != "DescribeQuorum":
        await catch_up(node, channel)
    return response


async def catch_up(node: NodeContext, channel: ControllerChannel) -> None:
    """Wait briefly until this node's metadata has everything that the controller has committed.

    A client that has just created a topic through this broker then finds the topic here.
    """
    if node.metadata.active:
        return
    if node.config.zookeeper is not None:
        with suppress(TimeoutError):
            async with asyncio.timeout(CATCH_UP_MS / 1000):
                await node.metadata.caught_up()
        return
    asked = quorum_messages.TopicData(
        METADATA_TOPIC, [quorum_messages.PartitionData(METADATA_PARTITION)]
    )
    request = quorum_messages.DescribeQuorumRequest([asked])
    with suppress(KafkaError):
        found = await channel.retry(
            lambda: channel.send_remote(request, DescribeQuorumResponse), CATCH_UP_MS
        )
        end = max((p.high_watermark for t in found.topics for p in t.partitions), default=0)
        await node.published.until(lambda: node.image.provenance.offset >= end - 1, CATCH_UP_MS)


def refusal(message: Any, version: int, error: KafkaError) -> Message:
    """Build a response that reports `error` for a forwarded request and for each of its items."""
    api = API[message.API_KEY]
    response: Any = api.response()
    if api.name == "ElectLeaders" and version == 0:  # v0 has no top-level error
        return _refuse_elections(message, error)
    _set_error(response, error)
    if api.name == "AlterUserScramCredentials":
        users = dict.fromkeys(each.name for each in (*message.deletions, *message.upsertions))
        result = next(each.struct for each in response.FIELDS if each.name == "results")
        response.results = [result(user, error.code, error.message) for user in users]
    elif api.name in _ITEMS:
        asked_in, answered_in, copied = _ITEMS[api.name]
        make = next(each.struct for each in response.FIELDS if each.name == answered_in)
        results = [make(name) for name in getattr(message, "topic_names", ())]
        for item in getattr(message, asked_in):
            results.append(make(**{name: getattr(item, name) for name in copied}))
        for result in results:
            _set_error(result, error)
        setattr(response, answered_in, results)
    return response  # type: ignore[no-any-return]


def _refuse_elections(message: Any, error: KafkaError) -> Message:
    from barnabas.wire.messages import elect_leaders_response as election_messages

    results = [
        election_messages.ReplicaElectionResult(
            topic.topic,
            [
                election_messages.PartitionResult(n, error.code, error.message)
                for n in topic.partitions
            ],
        )
        for topic in message.topic_partitions or ()
    ]
    return election_messages.ElectLeadersResponse(replica_election_results=results)


def _set_error(message: Any, error: KafkaError) -> None:
    if hasattr(message, "error_code"):
        message.error_code = error.code
    if hasattr(message, "error_message"):
        message.error_message = error.message


#: The APIs whose responses have no top-level error. Each entry names the request's list of items,
#: the response's list of results, and the fields that identify an item.
_ITEMS: Final[dict[str, tuple[str, str, tuple[str, ...]]]] = {
    "CreateTopics": ("topics", "topics", ("name",)),
    "DeleteTopics": ("topics", "responses", ("name", "topic_id")),
    "CreatePartitions": ("topics", "results", ("name",)),
    "AlterConfigs": ("resources", "responses", ("resource_type", "resource_name")),
    "IncrementalAlterConfigs": ("resources", "responses", ("resource_type", "resource_name")),
    "AlterClientQuotas": ("entries", "entries", ("entity",)),
    "CreateAcls": ("creations", "results", ()),
    "DeleteAcls": ("filters", "filter_results", ()),
}
