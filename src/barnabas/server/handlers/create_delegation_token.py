"""CreateDelegationToken (key 38), versions 1-3; broker and controller listeners (KIP-48).

v2 is flexible, and v3 adds tokens for other users (KIP-373).

Errors: DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, DELEGATION_TOKEN_AUTHORIZATION_FAILED,
DELEGATION_TOKEN_AUTH_DISABLED, INVALID_PRINCIPAL_TYPE, POLICY_VIOLATION (too many tokens, or names
that are too long).
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.authorization.principal import Principal
from barnabas.server.config.own import RESERVED_USERS
from barnabas.server.handlers.common.token_requests import check_login, forwarded, token_settings
from barnabas.server.metadata.controller.tokens import create_token, new_token
from barnabas.server.metadata.image.tokens import token_secret
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.create_delegation_token_request import CreateDelegationTokenRequest
from barnabas.wire.messages.create_delegation_token_response import CreateDelegationTokenResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request
    from barnabas.wire.message import Message


async def handle(
    broker: Broker, request: Request, message: CreateDelegationTokenRequest
) -> Message:
    """Issue a token for the client, or for a user for whom it may create tokens."""
    requester = owner = request.principal
    if message.owner_principal_name:
        owner = Principal(message.owner_principal_type or "", message.owner_principal_name)
    response = CreateDelegationTokenResponse(ErrorCode.NONE, owner.type, owner.name)
    response.issue_timestamp_ms = response.expiry_timestamp_ms = response.max_timestamp_ms = -1
    if request.api_version >= 3:
        response.token_requester_principal_type = requester.type
        response.token_requester_principal_name = requester.name
    try:
        check_login(request)
        if owner != requester:
            _check_other_owner(broker, request, owner)
        if (answer := await forwarded(broker, request, message)) is not None:
            return answer
        settings, now_ms = token_settings(broker.config), broker.checked_clock.wall_ms()
        renewers = [f"{each.principal_type}:{each.principal_name}" for each in message.renewers]
        token = new_token(
            settings, str(owner), str(requester), renewers, message.max_lifetime_ms, now_ms
        )
        token_id = uuids.to_text(broker.settings.new_uuid())
        await broker.submit(lambda image: create_token(image, settings, token_id, token))
    except KafkaError as error:
        response.error_code = error.code
        return response
    response.issue_timestamp_ms = token.issue_timestamp
    response.expiry_timestamp_ms = token.expiration_timestamp
    response.max_timestamp_ms = token.max_timestamp
    response.token_id, response.hmac = token_id, token_secret(settings.key, token_id)
    return response


def _check_other_owner(broker: Broker, request: Request, owner: Principal) -> None:
    """Raise `KafkaError` unless the client may create a token that another user owns.

    An owner that is listed in `barnabas.reserved.users` is always refused. Clients may not set
    those users' passwords, and a token would get around that ban.
    """
    reserved = {name.strip() for name in broker.config.get_str(RESERVED_USERS).split(";")}
    if owner.name in reserved or not broker.allowed.resource(
        request, Operation.CREATE_TOKENS, ResourceType.USER, str(owner)
    ):
        raise KafkaError(ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED)
