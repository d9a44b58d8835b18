"""Plain requests about groups and their configs."""

from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from barnabas.wire.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from barnabas.wire.messages.incremental_alter_configs_response import (
    IncrementalAlterConfigsResponse,
)
from barnabas.wire.messages.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from barnabas.wire.messages.join_group_response import JoinGroupResponse
from barnabas.wire.messages.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from barnabas.wire.messages.offset_commit_response import OffsetCommitResponse
from barnabas.wire.messages.offset_fetch_request import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from barnabas.wire.messages.offset_fetch_response import OffsetFetchResponse
from tests.server.calm import Session

GROUP = 32


async def configure(s: Session, name: str, value: str) -> ErrorCode:
    """Set a config of the group."""
    resource = AlterConfigsResource(GROUP, "g", [AlterableConfig(name, 0, value)])
    request = IncrementalAlterConfigsRequest([resource])
    answer = await s.ask(request, IncrementalAlterConfigsResponse)
    return ErrorCode(answer.responses[0].error_code)


async def find(s: Session, group: str = "g") -> None:
    """FindCoordinator."""
    request = FindCoordinatorRequest(key_type=0, coordinator_keys=[group])
    answer = await s.ask(request, FindCoordinatorResponse)
    assert answer.coordinators[0].error_code == ErrorCode.NONE
    assert answer.coordinators[0].node_id == 1


async def join(s: Session, member: str = "", *, session_ms: int = 10_000) -> JoinGroupResponse:
    """JoinGroup, as before version 4: the member is taken at once."""
    protocol = JoinGroupRequestProtocol("range", b"")
    request = JoinGroupRequest("g", session_ms, 60_000, member, None, "consumer", [protocol])
    return await s.ask(request, JoinGroupResponse, 3)


async def commit(s: Session, offset: int, metadata: str = "") -> ErrorCode:
    """OffsetCommit of t-0."""
    part = OffsetCommitRequestPartition(0, offset, -1, metadata)
    topic = OffsetCommitRequestTopic("t", s.ids["t"], [part])
    answer = await s.ask(OffsetCommitRequest("g", topics=[topic]), OffsetCommitResponse)
    return ErrorCode(answer.topics[0].partitions[0].error_code)


async def committed(s: Session) -> int:
    """OffsetFetch of t-0."""
    topic = OffsetFetchRequestTopics("t", s.ids["t"], [0])
    request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup("g", topics=[topic])])
    answer = await s.ask(request, OffsetFetchResponse)
    return answer.groups[0].topics[0].partitions[0].committed_offset
