"""DescribeShareGroupOffsets (key 90), versions 0-1; broker listeners. Share groups (KIP-932).

v1 adds the lag (KIP-1226). That is the number of offsets still in the log that the group has not
finished, or -1 if it is unknown. A partition that does not exist has the start offset -1.
A broker, which has ClusterAction, may ask only for a group's topics (`TOPIC_IDS`).
With `JOBS`, the partitions' leader counts their jobs instead, and can give NOT_LEADER_OR_FOLLOWER.

Errors for each group: UNSUPPORTED_VERSION, GROUP_AUTHORIZATION_FAILED, INVALID_GROUP_ID, and
coordinator errors such as NOT_COORDINATOR. Errors for each partition: TOPIC_AUTHORIZATION_FAILED,
and the share coordinator's errors.
"""

from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation
from barnabas.server.coordinators.groups.share.group import NOTHING, Assignment, ShareGroup
from barnabas.server.coordinators.share.ranges import NO_OFFSET
from barnabas.server.coordinators.share.shard import ShareKey
from barnabas.server.handlers.common.share_groups import check_named_group
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.describe_share_group_offsets_request import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
)
from barnabas.wire.messages.describe_share_group_offsets_response import (
    DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponseGroup,
    DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
)
from barnabas.wire.private_tags import encode_tag, find_tag
from barnabas.wire.share_tags import JOB_COUNTS, JOBS, TOPIC_IDS, encode_given_up, find_given_up

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.coordinators.groups.state import GroupsState
    from barnabas.server.datapath.network.request import Request
    from barnabas.wire.partitions import TopicIdPartition

LAG_FROM: Final = 1


async def handle(
    broker: Broker, request: Request, message: DescribeShareGroupOffsetsRequest
) -> DescribeShareGroupOffsetsResponse:
    """Return each group's start offsets and lag, for the named partitions or for all of them."""
    groups = []
    async for wanted in broker.slices.each(message.groups):
        group = DescribeShareGroupOffsetsResponseGroup(wanted.group_id)
        try:
            is_tagged = find_tag(wanted.unknown_tags, TOPIC_IDS) is not None
            if is_tagged and broker.allowed.cluster(request, Operation.CLUSTER_ACTION):
                ids = await broker.shares.offsets.topic_ids(wanted.group_id)
                group.unknown_tags = encode_tag(TOPIC_IDS, b"".join(ids))
            else:
                group.topics = await _describe(broker, request, wanted)
        except KafkaError as error:
            group.error_code, group.error_message = error.code, error.message
        groups.append(group)
    return DescribeShareGroupOffsetsResponse(groups=groups)


async def _describe(
    broker: Broker, request: Request, wanted: DescribeShareGroupOffsetsRequestGroup
) -> list[DescribeShareGroupOffsetsResponseTopic]:
    group_id = wanted.group_id
    check_named_group(broker, request, Operation.DESCRIBE, group_id)
    if wanted.topics is None:
        known = await broker.shares.offsets.decide(
            group_id, lambda state, *_: _initialized(state, group_id)
        )
        existing = filter(None, map(broker.image.topics.by_id.get, known))
        named = [
            (t.name, sorted(known[t.id]))
            for t in existing
            if broker.allowed.visible(request, t.name)
        ]
    else:
        named = [(each.topic_name, each.partitions) for each in wanted.topics]
    topics = []
    results: dict[TopicIdPartition, DescribeShareGroupOffsetsResponsePartition] = {}
    async for name, indexes in broker.slices.each(named):
        allowed = broker.allowed.topic(request, Operation.DESCRIBE, name)
        error = ErrorCode.NONE if allowed else ErrorCode.TOPIC_AUTHORIZATION_FAILED
        topic = broker.image.topics.by_name.get(name) if allowed else None
        topics.append(DescribeShareGroupOffsetsResponseTopic(name))
        async for index in broker.slices.each(indexes):
            result = DescribeShareGroupOffsetsResponsePartition(index, NO_OFFSET, error_code=error)
            if topic is not None:
                topics[-1].topic_id = topic.id
                if index in topic.partitions:
                    result = results.setdefault((topic.id, index), result)
            topics[-1].partitions.append(result)
    if find_tag(wanted.unknown_tags, JOBS) is None:
        await _fill(broker, group_id, results, with_lag=request.api_version >= LAG_FROM)
        return topics
    async for key, result in broker.slices.each(list(results.items())):
        try:
            counts = await broker.shares.backlog.count(ShareKey(group_id, *key), len(results))
            result.unknown_tags = encode_tag(JOBS, JOB_COUNTS.pack(*counts))
        except KafkaError as error:
            result.error_code = error.code
    return topics


def _initialized(state: GroupsState, group_id: str) -> Assignment:
    group = state.groups.get(group_id)
    return group.partitions.initialized if isinstance(group, ShareGroup) else NOTHING


async def _fill(
    broker: Broker,
    group_id: str,
    results: dict[TopicIdPartition, DescribeShareGroupOffsetsResponsePartition],
    *,
    with_lag: bool,
) -> None:
    offsets = broker.shares.offsets
    summaries = await offsets.summaries(group_id, results)
    started = {}
    for name, summary in summaries.items():
        result = results[name]
        result.error_code, result.error_message = summary.error_code, summary.error_message
        if not summary.error_code:
            result.start_offset, result.leader_epoch = summary.start_offset, summary.leader_epoch
            result.unknown_tags = encode_given_up(find_given_up(summary.unknown_tags))
            if with_lag and min(summary.start_offset, summary.delivery_complete_count) >= 0:
                started[name] = summary
    for name, lag in (await offsets.lags(group_id, started)).items():
        results[name].lag = lag
