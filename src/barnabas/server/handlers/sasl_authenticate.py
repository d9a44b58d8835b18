"""SaslAuthenticate (key 36), versions 0-2; broker and controller listeners (KIP-152).

v1 session lifetime (KIP-368); v2 flexible. Errors: SASL_AUTHENTICATION_FAILED, which ends the
connection; ILLEGAL_SASL_STATE.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from barnabas.security.errors import LoginFailed
from barnabas.server.requests.dispatch import encode_response
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.sasl_authenticate_request import SaslAuthenticateRequest
from barnabas.wire.messages.sasl_authenticate_response import SaslAuthenticateResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.requests.request import Request


def handle(
    broker: Broker, request: Request, message: SaslAuthenticateRequest
) -> SaslAuthenticateResponse | None:
    """One step of the mechanism."""
    del broker
    session = request.connection.session
    if session is None or not session.authenticating:
        return SaslAuthenticateResponse(
            ErrorCode.ILLEGAL_SASL_STATE, "No SASL handshake has begun a login."
        )
    try:
        token, lifetime_ms = session.step(bytes(message.auth_bytes))
    except LoginFailed as failure:
        refusal = SaslAuthenticateResponse(
            ErrorCode.SASL_AUTHENTICATION_FAILED, f"Authentication failed: {failure}"
        )
        session.fail_later(str(failure), encode_response(request, refusal, request.entry.flexible))
        return None
    return SaslAuthenticateResponse(
        ErrorCode.NONE, None, token, lifetime_ms if request.api_version else 0
    )
