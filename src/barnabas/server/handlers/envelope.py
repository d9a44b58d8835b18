"""Envelope (key 58), version 0; controller listeners (KIP-590).

An envelope wraps a client's request that a broker has forwarded. The wrapped request is authorised
with the client's principal.

Errors: CLUSTER_AUTHORIZATION_FAILED, NOT_CONTROLLER, PRINCIPAL_DESERIALIZATION_FAILURE,
INVALID_REQUEST, UNSUPPORTED_VERSION.
"""

import ipaddress
from importlib import import_module
from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.controller.forwarding import decode_principal
from barnabas.server.datapath.network.request import Origin, Request
from barnabas.server.handlers import DECODED
from barnabas.server.requests.responses import response_header
from barnabas.wire import codec
from barnabas.wire.apis import API
from barnabas.wire.errors import ErrorCode, KafkaError, ProtocolError
from barnabas.wire.headers import parse_request_header
from barnabas.wire.message import Message
from barnabas.wire.messages.envelope_request import EnvelopeRequest
from barnabas.wire.messages.envelope_response import EnvelopeResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker


async def handle(broker: Broker, request: Request, message: EnvelopeRequest) -> EnvelopeResponse:
    """Handle the wrapped request and wrap its response."""
    if not broker.allowed.cluster(request, Operation.CLUSTER_ACTION):
        return EnvelopeResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    if not broker.metadata.active:
        return EnvelopeResponse(error_code=ErrorCode.NOT_CONTROLLER)
    try:
        inner = _unwrap(request, message)
        asked = await broker.slices.run(inner.decode_in_slices(API[inner.api_key].request))
    except ProtocolError:
        return EnvelopeResponse(error_code=ErrorCode.INVALID_REQUEST)
    except KafkaError as error:
        return EnvelopeResponse(error_code=error.code)
    try:
        result = import_module(DECODED[inner.api_key]).handle(broker, inner, asked)
        response = result if result is None or isinstance(result, Message) else await result
        if response is None:
            return EnvelopeResponse(error_code=ErrorCode.REQUEST_TIMED_OUT)
        out = response_header(inner, inner.api_version >= API[inner.api_key].flexible)
        await broker.slices.run(codec.write_in_slices(response, inner.api_version, out))
        return EnvelopeResponse(out)
    finally:
        broker.response_limiter(inner).end(inner)


def _unwrap(request: Request, envelope: EnvelopeRequest) -> Request:
    """Build the inner request. Raises `ProtocolError` or `KafkaError`."""
    try:
        principal = decode_principal(envelope.request_principal)
    except ProtocolError:
        raise KafkaError(ErrorCode.PRINCIPAL_DESERIALIZATION_FAILURE) from None
    try:
        host = str(ipaddress.ip_address(bytes(envelope.client_host_address)))
    except ValueError:
        raise KafkaError(ErrorCode.INVALID_REQUEST) from None
    header = parse_request_header(envelope.request_data)
    api = API[header.api_key]
    if not api.forwarded or api.key not in DECODED:
        raise KafkaError(ErrorCode.INVALID_REQUEST)
    if not api.accepts(header.api_version):
        raise KafkaError(ErrorCode.UNSUPPORTED_VERSION)
    inner = Request(
        request.connection,
        bytes(envelope.request_data),
        api.key,
        header.api_version,
        header.correlation_id,
        header.end,
    )
    inner.origin = Origin(principal, host, header.client_id)
    return inner
