"""AlterUserScramCredentials (key 51), version 0; broker and controller listeners (KIP-554).

Errors for each user: CLUSTER_AUTHORIZATION_FAILED, UNACCEPTABLE_CREDENTIAL,
UNSUPPORTED_SASL_MECHANISM, DUPLICATE_RESOURCE, RESOURCE_NOT_FOUND, POLICY_VIOLATION.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.config.own import RESERVED_USERS
from barnabas.server.controller.forwarding import refusal
from barnabas.server.metadata.controller.scram import alter_scram_credentials
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequest,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: AlterUserScramCredentialsRequest
) -> Message:
    """Set and remove the credentials of users."""
    if not broker.allowed.cluster(request, Operation.ALTER):
        return refusal(
            message, 0, KafkaError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "Authorization failed.")
        )
    reserved = {name.strip() for name in broker.config.get_str(RESERVED_USERS).split(";")}
    try:
        return await broker.submit(lambda image: alter_scram_credentials(image, message, reserved))
    except KafkaError as error:
        return refusal(message, 0, error)
