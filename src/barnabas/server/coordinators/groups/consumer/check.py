"""The checks of a ConsumerGroupHeartbeat that do not depend on the group's state."""

from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.groups.consumer.member import JOINING, LEFT, LEFT_TEMPORARILY
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.settings import ConsumerGroupSettings
    from barnabas.wire.messages.consumer_group_heartbeat_request import (
        ConsumerGroupHeartbeatRequest,
    )

OWN_MEMBER_ID_FROM: Final = 1
"""From this version on members choose their ids themselves (KIP-1082)."""


def check_heartbeat(
    request: ConsumerGroupHeartbeatRequest, version: int, settings: ConsumerGroupSettings
) -> None:
    """Raise `KafkaError` INVALID_REQUEST or UNSUPPORTED_ASSIGNOR if the request is invalid."""
    epoch = request.member_epoch
    if not request.member_id and (
        version >= OWN_MEMBER_ID_FROM or epoch > JOINING or epoch == LEFT
    ):
        raise _invalid("MemberId can't be empty.")
    if not request.group_id:
        raise _invalid("GroupId can't be empty.")
    if request.instance_id == "":
        raise _invalid("InstanceId can't be empty.")
    if request.rack_id == "":
        raise _invalid("RackId can't be empty.")
    if epoch == JOINING:
        _check_join(request)
    elif epoch == LEFT_TEMPORARILY and request.instance_id is None:
        raise _invalid("InstanceId can't be null.")
    elif epoch < LEFT_TEMPORARILY:
        raise _invalid("MemberEpoch is invalid.")
    assignor = request.server_assignor
    if assignor is not None and assignor not in settings.assignors:
        known = ", ".join(settings.assignors)
        raise KafkaError(
            ErrorCode.UNSUPPORTED_ASSIGNOR,
            f"ServerAssignor {assignor} is not supported. Supported assignors: {known}.",
        )


def _check_join(request: ConsumerGroupHeartbeatRequest) -> None:
    if request.rebalance_timeout_ms == -1:
        raise _invalid("RebalanceTimeoutMs must be provided in first request.")
    if request.topic_partitions is None or request.topic_partitions:
        raise _invalid("TopicPartitions must be empty when (re-)joining.")
    if request.subscribed_topic_names is None and request.subscribed_topic_regex is None:
        raise _invalid("SubscribedTopicNames or SubscribedTopicRegex must be given when joining.")


def _invalid(text: str) -> KafkaError:
    return KafkaError(ErrorCode.INVALID_REQUEST, text)
