"""The checks that all APIs of share groups begin with."""

from typing import TYPE_CHECKING

from barnabas.server.metadata.features import SHARE_VERSION
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.security.operations import Operation
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


def check_group(broker: Broker, request: Request, operation: Operation, group_id: str) -> None:
    """Raise `KafkaError` unless share groups are on and the client may do `operation` on the group."""
    if broker.image.features.level(SHARE_VERSION) < 1:
        text = f"Share groups are off; turn them on by upgrading the feature {SHARE_VERSION}."
        raise KafkaError(ErrorCode.UNSUPPORTED_VERSION, text)
    if not broker.allowed.group(request, operation, group_id):
        raise KafkaError(ErrorCode.GROUP_AUTHORIZATION_FAILED)


def check_named_group(
    broker: Broker, request: Request, operation: Operation, group_id: str
) -> None:
    """Like `check_group`, but also raise INVALID_GROUP_ID for an empty group id."""
    check_group(broker, request, operation, group_id)
    if not group_id:
        raise KafkaError(ErrorCode.INVALID_GROUP_ID)
