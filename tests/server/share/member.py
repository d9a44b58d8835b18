"""A share group member that sends single requests to a simulated node."""

from typing import Any

from barnabas.wire.messages import share_acknowledge_request as acknowledging
from barnabas.wire.messages import share_fetch_request as fetching
from barnabas.wire.messages.alter_share_group_offsets_request import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
)
from barnabas.wire.messages.alter_share_group_offsets_response import AlterShareGroupOffsetsResponse
from barnabas.wire.messages.describe_share_group_offsets_request import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
)
from barnabas.wire.messages.describe_share_group_offsets_response import (
    DescribeShareGroupOffsetsResponse,
)
from barnabas.wire.messages.share_acknowledge_response import ShareAcknowledgeResponse
from barnabas.wire.messages.share_fetch_response import PartitionData, ShareFetchResponse
from barnabas.wire.messages.share_group_heartbeat_request import ShareGroupHeartbeatRequest
from barnabas.wire.messages.share_group_heartbeat_response import ShareGroupHeartbeatResponse
from tests.server.calm import Session
from tests.server.config.group_requests import configure, find

SMALL = {
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
}
DEAD_LETTERS = {
    "errors_deadletterqueue_topic_name": "dlq.t",
    "barnabas_share_dead_letter_whole_record": "true",
}


class Member:
    """Reads t-0 in group g, on a connection of its own to the node of `session`."""

    def __init__(self, session: Session, member_id: str = "a") -> None:
        self.session = Session(session.world, session.node)
        self.topic_id = session.ids["t"]
        self.member_id = member_id
        self.member_epoch = self.session_epoch = 0
        self.last = PartitionData()
        """The partition in the last ShareFetch response."""

    async def beat(self) -> ShareGroupHeartbeatResponse:
        names = None if self.member_epoch > 0 else ["t"]
        request = ShareGroupHeartbeatRequest("g", self.member_id, self.member_epoch, None, names)
        response = await self.session.ask(request, ShareGroupHeartbeatResponse)
        self.member_epoch = max(0, response.member_epoch)
        return response

    async def join(self) -> Member:
        """Send heartbeats until there is an assignment."""
        for _ in range(50):
            assignment = (await self.beat()).assignment
            if assignment is not None and assignment.topic_partitions:
                return self
            await self.session.sleep(200)
        raise AssertionError("no assignment")

    async def leave(self) -> None:
        self.member_epoch = -1
        await self.beat()
        self.session.hang_up()

    async def fetch(self, wait_ms: int = 500, **fields: Any) -> list[tuple[int, int, int]]:
        """(first, last, delivery count) of what was acquired. Errors are in `last`."""
        topics = [fetching.FetchTopic(self.topic_id, [fetching.FetchPartition(0)])]
        fields = {"min_bytes": 1, "max_records": 500, **fields}
        request = fetching.ShareFetchRequest(
            "g", self.member_id, self.session_epoch, wait_ms, topics=topics, **fields
        )
        response = await self.session.ask(request, ShareFetchResponse)
        self.session_epoch = 0 if response.error_code else self.session_epoch + 1
        self.last = (
            response.responses[0].partitions[0]
            if response.responses
            else PartitionData(0, response.error_code)
        )
        return [
            (r.first_offset, r.last_offset, r.delivery_count) for r in self.last.acquired_records
        ]

    async def ack(self, first: int, last: int, *types: int) -> int:
        """The error code."""
        part = acknowledging.AcknowledgePartition(
            0, [acknowledging.AcknowledgementBatch(first, last, list(types))]
        )
        topics = [acknowledging.AcknowledgeTopic(self.topic_id, [part])]
        request = acknowledging.ShareAcknowledgeRequest(
            "g", self.member_id, self.session_epoch, 4 in types, topics
        )
        response = await self.session.ask(request, ShareAcknowledgeResponse)
        self.session_epoch = 0 if response.error_code else self.session_epoch + 1
        return response.error_code or response.responses[0].partitions[0].error_code


async def group(s: Session, **configs: str) -> None:
    """Configure group g, by default to start at the beginning. Underscores stand for dots."""
    await find(s)
    for name, value in {"share_auto_offset_reset": "earliest", **configs}.items():
        assert not await configure(s, name.replace("_", "."), value)


async def queue(s: Session, count: int = 3, **configs: str) -> Member:
    """Topic t with one batch, and a member of group g."""
    await s.create("t")
    await group(s, **configs)
    await s.produce("t", s.batch(*(b"%d" % n for n in range(count))))
    return await Member(s).join()


async def progress(session: Session) -> list[tuple[int, int]]:
    """(start offset, lag) of each partition of group g."""
    request = DescribeShareGroupOffsetsRequest([DescribeShareGroupOffsetsRequestGroup("g", None)])
    (group,) = (await session.ask(request, DescribeShareGroupOffsetsResponse)).groups
    return [(p.start_offset, p.lag) for topic in group.topics for p in topic.partitions]


async def reset(session: Session, offset: int) -> int:
    """Set the start offset of t-0 in group g. Returns the error code."""
    topic = AlterShareGroupOffsetsRequestTopic(
        "t", [AlterShareGroupOffsetsRequestPartition(0, offset)]
    )
    response = await session.ask(
        AlterShareGroupOffsetsRequest("g", [topic]), AlterShareGroupOffsetsResponse
    )
    return response.error_code or response.responses[0].partitions[0].error_code
