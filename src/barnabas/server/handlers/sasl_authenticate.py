"""SaslAuthenticate (key 36), versions 0-2; broker and controller listeners (KIP-152).

v1 adds the session lifetime (KIP-368), and v2 is flexible.

Errors: SASL_AUTHENTICATION_FAILED (which closes the connection), ILLEGAL_SASL_STATE.
"""

import re
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, Final

from barnabas.client.node_status import Trouble
from barnabas.security.errors import LoginFailed
from barnabas.server.requests.responses import encode_response
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.sasl_authenticate_request import SaslAuthenticateRequest
from barnabas.wire.messages.sasl_authenticate_response import SaslAuthenticateResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request
    from barnabas.server.security.session import Session

#: Matches the client id that a node uses on its connections to other nodes.
_NODE: Final = re.compile(r"broker-([0-9]{1,10})-")


def handle(
    broker: Broker, request: Request, message: SaslAuthenticateRequest
) -> SaslAuthenticateResponse | Coroutine[Any, Any, SaslAuthenticateResponse | None] | None:
    """Run one step of the SASL exchange.

    If an OAuth token is signed with an unknown key, as after a key rotation, the step first waits
    for the provider's current keys.
    """
    session = request.connection.session
    if session and session.authenticating and session.lacks_key(bytes(message.auth_bytes)):
        return _step_with_new_keys(broker, session, request, message)
    return _step(broker, request, message)


async def _step_with_new_keys(
    broker: Broker, session: Session, request: Request, message: SaslAuthenticateRequest
) -> SaslAuthenticateResponse | None:
    return _step(broker, request, message) if await session.refresh_keys() else None


def _step(
    broker: Broker, request: Request, message: SaslAuthenticateRequest
) -> SaslAuthenticateResponse | None:
    session = request.connection.session
    begun = session is not None and session.authenticating
    if session is None or not begun:
        return SaslAuthenticateResponse(
            ErrorCode.ILLEGAL_SASL_STATE, "No SASL handshake has begun a login."
        )
    node = _NODE.match(request.client_id or "")
    subject = node and f"node {node[1]} on listener {request.connection.listener_name}"
    try:
        token, lifetime_ms = session.step(bytes(message.auth_bytes))
    except LoginFailed as failure:
        if subject:
            detail = f"from {request.connection.peer[0]}"
            broker.connector.failures.failed(Trouble.LOGIN_REFUSED, subject, detail)
        refusal = SaslAuthenticateResponse(
            ErrorCode.SASL_AUTHENTICATION_FAILED, f"Authentication failed: {failure}"
        )
        session.fail_later(str(failure), encode_response(request, refusal, request.entry.flexible))
        return None
    if subject and not session.authenticating:
        broker.connector.failures.worked(subject)
    return SaslAuthenticateResponse(
        ErrorCode.NONE, None, token, lifetime_ms if request.api_version else 0
    )
