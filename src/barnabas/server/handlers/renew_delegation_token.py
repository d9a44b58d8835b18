"""RenewDelegationToken (key 39), versions 1-2; broker and controller listeners (KIP-48).

v2 is flexible.

Errors: DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, DELEGATION_TOKEN_AUTH_DISABLED,
DELEGATION_TOKEN_NOT_FOUND, DELEGATION_TOKEN_OWNER_MISMATCH, DELEGATION_TOKEN_EXPIRED.
"""

from typing import TYPE_CHECKING

from barnabas.server.handlers.common.token_requests import check_login, forwarded, token_settings
from barnabas.server.metadata.controller.tokens import renew_token
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.renew_delegation_token_request import RenewDelegationTokenRequest
from barnabas.wire.messages.renew_delegation_token_response import RenewDelegationTokenResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request
    from barnabas.wire.message import Message


async def handle(broker: Broker, request: Request, message: RenewDelegationTokenRequest) -> Message:
    """Extend a token's life. Only its owner and its renewers may."""
    try:
        check_login(request)
    except KafkaError as error:
        return RenewDelegationTokenResponse(error.code, -1)
    settings, principal = token_settings(broker.config), str(request.principal)
    period_ms, clock = message.renew_period_ms, broker.checked_clock
    try:
        if (response := await forwarded(broker, request, message)) is not None:
            return response
        expiry_ms = await broker.submit(
            lambda image: renew_token(
                image, settings, message.hmac, principal, period_ms, clock.wall_ms()
            )
        )
    except KafkaError as error:
        return RenewDelegationTokenResponse(error.code)
    return RenewDelegationTokenResponse(expiry_timestamp_ms=expiry_ms)
