"""SaslHandshake (key 17), versions 0-1; broker and controller listeners (KIP-43).

After a v0 handshake the client sends its SASL messages as bare frames. After v1 it wraps them in
SaslAuthenticate requests.

Errors: UNSUPPORTED_SASL_MECHANISM (which closes the connection), ILLEGAL_SASL_STATE.
"""

from typing import TYPE_CHECKING

from barnabas.server.requests.responses import encode_response
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.sasl_handshake_request import SaslHandshakeRequest
from barnabas.wire.messages.sasl_handshake_response import SaslHandshakeResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


def handle(
    broker: Broker, request: Request, message: SaslHandshakeRequest
) -> SaslHandshakeResponse | None:
    """Agree on a SASL mechanism."""
    del broker
    session = request.connection.session
    error = (
        ErrorCode.ILLEGAL_SASL_STATE
        if session is None
        else session.handshake(message.mechanism, request.api_version)
    )
    if session is None or error == ErrorCode.ILLEGAL_SASL_STATE:
        return SaslHandshakeResponse(error)
    response = SaslHandshakeResponse(error, session.mechanisms)
    if not error:
        return response
    reason = f"mechanism {message.mechanism[:40]!r} is not among {', '.join(session.mechanisms)}"
    # An empty mechanism is not logged. Barnabas's client sends one to find out whether a login is
    # needed, after its first request was refused. That refusal has been logged already.
    session.fail_later(
        reason if message.mechanism else None, encode_response(request, response, flexible=False)
    )
    return None
