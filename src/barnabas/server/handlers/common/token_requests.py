"""Helpers shared by the handlers of the delegation token APIs.

Only the node that a client is connected to knows how the client logged in. These handlers therefore
check the login themselves, before they forward a request to the controller.
"""

from typing import TYPE_CHECKING

from barnabas.server.authorization.principal import ANONYMOUS
from barnabas.server.controller.forwarding import forward
from barnabas.server.metadata.controller.tokens import TokenSettings
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.datapath.network.request import Request
    from barnabas.wire.message import Message


def token_settings(config: BrokerConfig) -> TokenSettings:
    """The node's configs for tokens."""
    return TokenSettings(
        config.get_str_or_none("delegation.token.secret.key") or "",
        config.get_int("delegation.token.max.lifetime.ms"),
        config.get_int("delegation.token.expiry.time.ms"),
    )


def check_login(request: Request) -> None:
    """Raise `KafkaError` if the client has not logged in, or has logged in with a delegation token."""
    principal, session = request.principal, request.connection.session
    logged_in = request.origin is not None or (
        session is not None and (bool(session.mechanisms) or principal != ANONYMOUS)
    )
    if principal.token_authenticated or not logged_in:
        raise KafkaError(ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED)


async def forwarded(broker: Broker, request: Request, message: Message) -> Message | None:
    """Forward a request to the active controller, and return its response.

    Returns None if this node must handle the request itself. Raises `KafkaError`.
    """
    if broker.metadata.active or request.origin is not None or request.connection.on_controller:
        return None
    response: Message | None = await forward(broker.context, broker.controller, request, message)
    return response
