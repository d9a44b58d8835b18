"""DescribeDelegationToken (key 41), versions 1-3; broker and controller listeners (KIP-48).

v2 is flexible, and v3 adds the requester of each token (KIP-373).

Errors: DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, DELEGATION_TOKEN_AUTH_DISABLED. As in Kafka, a
controller listener advertises this API but responds with UNKNOWN_SERVER_ERROR.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.handlers.common.token_requests import check_login, token_settings
from barnabas.server.metadata.image.tokens import DelegationToken, token_secret
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.describe_delegation_token_request import DescribeDelegationTokenRequest
from barnabas.wire.messages.describe_delegation_token_response import (
    DescribedDelegationToken,
    DescribedDelegationTokenRenewer,
    DescribeDelegationTokenResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: DescribeDelegationTokenRequest
) -> DescribeDelegationTokenResponse:
    """List tokens with their secrets.

    A client sees the tokens of which it is the owner, the requester or a renewer, and those that
    ACLs let it describe.
    """
    if request.connection.on_controller:
        return DescribeDelegationTokenResponse(ErrorCode.UNKNOWN_SERVER_ERROR)
    try:
        check_login(request)
    except KafkaError as error:
        return DescribeDelegationTokenResponse(error.code)
    key = token_settings(broker.config).key
    if not key:
        return DescribeDelegationTokenResponse(ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED)
    wanted = {f"{each.principal_type}:{each.principal_name}" for each in message.owners or ()}
    allowed, response = broker.allowed.quietly, DescribeDelegationTokenResponse()
    async for token_id, token in broker.slices.each(broker.image.delegation_tokens.tokens.items()):
        involved = (token.owner, token.requester, *token.renewers)
        if (message.owners is None or not wanted.isdisjoint(involved)) and (
            str(request.principal) in involved
            or allowed(request, Operation.DESCRIBE, ResourceType.DELEGATION_TOKEN, token_id)
            or allowed(request, Operation.DESCRIBE_TOKENS, ResourceType.USER, token.owner)
        ):
            response.tokens.append(_described(key, token_id, token, request.api_version))
    return response


def _described(
    key: str, token_id: str, token: DelegationToken, version: int
) -> DescribedDelegationToken:
    return DescribedDelegationToken(
        *_type_and_name(token.owner),
        *_type_and_name(token.requester if version >= 3 else ""),
        token.issue_timestamp,
        token.expiration_timestamp,
        token.max_timestamp,
        token_id,
        token_secret(key, token_id),
        [DescribedDelegationTokenRenewer(*_type_and_name(each)) for each in token.renewers],
    )


def _type_and_name(principal: str) -> tuple[str, str]:
    kind, _, name = principal.partition(":")
    return kind, name
