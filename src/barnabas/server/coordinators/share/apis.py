"""The five APIs of the share coordinator.

Their messages all have the same structure, so each API is described by a `StateApi`, and the same
code handles all five.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, Generic, Protocol, TypeVar

from barnabas.server.coordinators.core.effects import Effects, Now
from barnabas.server.coordinators.share.shard import ShareKey, ShareShard
from barnabas.wire.message import Message
from barnabas.wire.messages import delete_share_group_state_request as delete_request
from barnabas.wire.messages import delete_share_group_state_response as delete_response
from barnabas.wire.messages import initialize_share_group_state_request as initialize_request
from barnabas.wire.messages import initialize_share_group_state_response as initialize_response
from barnabas.wire.messages import read_share_group_state_request as read_request
from barnabas.wire.messages import read_share_group_state_response as read_response
from barnabas.wire.messages import read_share_group_state_summary_request as summary_request
from barnabas.wire.messages import read_share_group_state_summary_response as summary_response
from barnabas.wire.messages import write_share_group_state_request as write_request
from barnabas.wire.messages import write_share_group_state_response as write_response


class PartitionResult(Protocol):
    """The fields that the per-partition results of all five APIs have in common."""

    partition: int
    error_code: int
    error_message: str | None


R = TypeVar("R", bound=PartitionResult)


@dataclass(frozen=True, eq=False)
class StateApi(Generic[R]):
    """One API's message classes, and the `ShareShard` method for one partition of a request."""

    request: Callable[[str, list[Any]], Message]
    request_topic: Callable[[bytes, list[Any]], Message]
    response: type[Any]
    response_topic: Callable[[bytes, list[R]], Message]
    result: Callable[[int, int, str | None], R]
    decide: Callable[[ShareShard, ShareKey, Any, Effects, Now], R]


INITIALIZE: Final = StateApi(
    initialize_request.InitializeShareGroupStateRequest,
    initialize_request.InitializeStateData,
    initialize_response.InitializeShareGroupStateResponse,
    initialize_response.InitializeStateResult,
    initialize_response.PartitionResult,
    ShareShard.initialize,
)
READ: Final = StateApi(
    read_request.ReadShareGroupStateRequest,
    read_request.ReadStateData,
    read_response.ReadShareGroupStateResponse,
    read_response.ReadStateResult,
    read_response.PartitionResult,
    ShareShard.read,
)
WRITE: Final = StateApi(
    write_request.WriteShareGroupStateRequest,
    write_request.WriteStateData,
    write_response.WriteShareGroupStateResponse,
    write_response.WriteStateResult,
    write_response.PartitionResult,
    ShareShard.write,
)
DELETE: Final = StateApi(
    delete_request.DeleteShareGroupStateRequest,
    delete_request.DeleteStateData,
    delete_response.DeleteShareGroupStateResponse,
    delete_response.DeleteStateResult,
    delete_response.PartitionResult,
    ShareShard.delete,
)
SUMMARY: Final = StateApi(
    summary_request.ReadShareGroupStateSummaryRequest,
    summary_request.ReadStateSummaryData,
    summary_response.ReadShareGroupStateSummaryResponse,
    summary_response.ReadStateSummaryResult,
    summary_response.PartitionResult,
    ShareShard.summary,
)
