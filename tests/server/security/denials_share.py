"""Requests about share groups, from a principal without rights (see `denials`)."""

from collections.abc import Iterator
from typing import Any, Final

from barnabas.server.coordinators.share import apis
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import alter_share_group_offsets_request as altering
from barnabas.wire.messages import delete_share_group_offsets_request as deleting
from barnabas.wire.messages import describe_share_group_offsets_request as describing
from barnabas.wire.messages import share_acknowledge_request as acknowledging
from barnabas.wire.messages import share_fetch_request as fetching
from barnabas.wire.messages.share_group_describe_request import ShareGroupDescribeRequest
from barnabas.wire.messages.share_group_heartbeat_request import ShareGroupHeartbeatRequest
from tests.server.security.denials_kinds import Build, Denial, World

GROUP_DENIED: Final = (ErrorCode.GROUP_AUTHORIZATION_FAILED,)
MEMBER: Final = "AAAAAAAAAAAAAAAAAAAAAQ"


def _heartbeat(_world: World, _version: int, _listener: str) -> Iterator[Denial]:
    yield Denial(ShareGroupHeartbeatRequest("g", MEMBER, 0, None, ["t"]), GROUP_DENIED)


def _describe(_world: World, _version: int, _listener: str) -> Iterator[Denial]:
    yield Denial(ShareGroupDescribeRequest(["g"]), GROUP_DENIED)


def _fetch(world: World, _version: int, _listener: str) -> Iterator[Denial]:
    topic = fetching.FetchTopic(world.topic_id, [fetching.FetchPartition(0)])
    yield Denial(
        fetching.ShareFetchRequest("g", MEMBER, 0, 0, max_records=1, topics=[topic]), GROUP_DENIED
    )


def _acknowledge(world: World, _version: int, _listener: str) -> Iterator[Denial]:
    part = acknowledging.AcknowledgePartition(0, [acknowledging.AcknowledgementBatch(0, 0, [1])])
    topics = [acknowledging.AcknowledgeTopic(world.topic_id, [part])]
    yield Denial(acknowledging.ShareAcknowledgeRequest("g", MEMBER, 1, topics=topics), GROUP_DENIED)


def _state(api: apis.StateApi[Any], part: Any) -> Build:
    def build(world: World, _version: int, _listener: str) -> Iterator[Denial]:
        request = api.request("g", [api.request_topic(world.topic_id, [part])])
        yield Denial(request, (ErrorCode.CLUSTER_AUTHORIZATION_FAILED,))

    return build


def _describe_offsets(_world: World, _version: int, _listener: str) -> Iterator[Denial]:
    topic = describing.DescribeShareGroupOffsetsRequestTopic("t", [0])
    group = describing.DescribeShareGroupOffsetsRequestGroup("g", [topic])
    yield Denial(describing.DescribeShareGroupOffsetsRequest([group]), GROUP_DENIED)


def _alter_offsets(_world: World, _version: int, _listener: str) -> Iterator[Denial]:
    part = altering.AlterShareGroupOffsetsRequestPartition(0, 0)
    topic = altering.AlterShareGroupOffsetsRequestTopic("t", [part])
    yield Denial(altering.AlterShareGroupOffsetsRequest("g", [topic]), GROUP_DENIED)


def _delete_offsets(_world: World, _version: int, _listener: str) -> Iterator[Denial]:
    topic = deleting.DeleteShareGroupOffsetsRequestTopic("t")
    yield Denial(deleting.DeleteShareGroupOffsetsRequest("g", [topic]), GROUP_DENIED)


SHARE_DENIALS: Final[dict[int, Build]] = {
    76: _heartbeat,
    77: _describe,
    78: _fetch,
    79: _acknowledge,
    83: _state(apis.INITIALIZE, apis.initialize_request.PartitionData(0)),
    84: _state(apis.READ, apis.read_request.PartitionData(0)),
    85: _state(apis.WRITE, apis.write_request.PartitionData(0)),
    86: _state(apis.DELETE, apis.delete_request.PartitionData(0)),
    87: _state(apis.SUMMARY, apis.summary_request.PartitionData(0)),
    90: _describe_offsets,
    91: _alter_offsets,
    92: _delete_offsets,
}
