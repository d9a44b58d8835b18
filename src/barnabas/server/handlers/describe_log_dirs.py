"""DescribeLogDirs (key 35), versions 1-5; broker listeners.

v2 is flexible, and v3 adds a top-level error. v4 adds the volume's total and usable space
(KIP-827), and v5 says whether a directory is cordoned (KIP-1066). A request with the tagged field
`NODE_STATUS` (`client/node_status.py`) gets the node's status instead of its directories, and one
with `CONNECTIONS` (`wire/activity.py`) gets its connections.

Errors: CLUSTER_AUTHORIZATION_FAILED, and KAFKA_STORAGE_ERROR for each directory that is offline.
"""

from typing import TYPE_CHECKING, Final

from barnabas.client.node_status import NODE_STATUS, status_response
from barnabas.security.operations import Operation
from barnabas.server.handlers.common.connections import connections_response
from barnabas.server.handlers.common.status import status_of
from barnabas.server.log.sizes import known_size
from barnabas.server.log.usage import measure
from barnabas.server.metadata.features import MV_CORDONED_LOG_DIRS
from barnabas.wire.activity import CONNECTIONS
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.describe_log_dirs_request import DescribeLogDirsRequest
from barnabas.wire.messages.describe_log_dirs_response import (
    DescribeLogDirsPartition,
    DescribeLogDirsResponse,
    DescribeLogDirsResult,
    DescribeLogDirsTopic,
)
from barnabas.wire.private_tags import REMOTE_SIZE, encode_tag, find_tag

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request
    from barnabas.server.log.directory import LogDirectory
    from barnabas.server.log.usage import DirectoryUsage
    from barnabas.server.replicas.directory_moves import Move
    from barnabas.wire.partitions import TopicPartition

#: Requests with many elements are served one at a time (`common/limited_request.py`). Each
#: partition counts as this many elements, because reading its file sizes is expensive, and occupies
#: a thread that the logs also need.
DISK_ELEMENTS: Final = 32


async def handle(
    broker: Broker, request: Request, message: DescribeLogDirsRequest
) -> DescribeLogDirsResponse:
    """Describe each log directory, with the sizes of the requested partitions (null means all)."""
    if not broker.allowed.cluster(request, Operation.DESCRIBE):
        return DescribeLogDirsResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    if find_tag(message.unknown_tags, NODE_STATUS) is not None:
        return status_response(await status_of(broker))
    if (wanted := find_tag(message.unknown_tags, CONNECTIONS)) is not None:
        return await connections_response(broker, wanted)
    asked: dict[TopicPartition, None] | None = None
    if message.topics is not None:
        asked = {}
        async for topic in broker.slices.each(message.topics):
            async for index in broker.slices.each(topic.partitions):
                asked[topic.topic, index] = None
    results = [await _directory(broker, home, asked) for home in broker.log_directories]
    return DescribeLogDirsResponse(results=results)


async def _directory(
    broker: Broker, home: LogDirectory, asked: dict[TopicPartition, None] | None
) -> DescribeLogDirsResult:
    failed = DescribeLogDirsResult(ErrorCode.KAFKA_STORAGE_ERROR, home.path)
    if home.offline is not None:
        return failed
    if asked is None:
        broker.slices.expect(len(home.partitions))
        partitions = dict(home.partitions)
    else:
        partitions = {
            key: home.partitions[key]
            async for key in broker.slices.each(asked)
            if key in home.partitions
        }
    broker.slices.expect(DISK_ELEMENTS * len(partitions))
    futures = {
        key: move
        for key, move in broker.replication.moves.moves.items()
        if move.target is home and key not in partitions and (asked is None or key in asked)
    }
    partitions.update({key: move.path for key, move in futures.items()})
    try:
        usage = await broker.executor.run(lambda: measure(home.disk, home.path, partitions))
    except OSError:
        return failed
    return DescribeLogDirsResult(
        ErrorCode.NONE,
        home.path,
        await _topics(broker, usage, futures),
        usage.total,
        usage.usable,
        broker.image.features.version >= MV_CORDONED_LOG_DIRS
        and home.path in broker.config.cordoned_log_dirs,
    )


async def _topics(
    broker: Broker, usage: DirectoryUsage, futures: dict[TopicPartition, Move]
) -> list[DescribeLogDirsTopic]:
    slices = broker.slices
    indexes: dict[str, list[int]] = {}
    async for name, index in slices.each(usage.sizes):
        indexes.setdefault(name, []).append(index)
    topics = []
    async for name in slices.each(await slices.sorted([*indexes])):
        partitions = [
            _partition(broker, (name, index), usage.sizes[name, index], futures.get((name, index)))
            async for index in slices.each(sorted(indexes[name]))
        ]
        topics.append(DescribeLogDirsTopic(name, partitions))
    return topics


def _partition(
    broker: Broker, key: TopicPartition, size: int, move: Move | None
) -> DescribeLogDirsPartition:
    """Describe one replica. Only a future replica can have a lag."""
    hosted, lag = broker.partitions.opened(*key), 0
    if move is not None and hosted is not None:
        copied = max(hosted.log.log_start_offset, move.copy.offset if move.copy else 0)
        lag = max(0, hosted.log.end_offset - copied)
    elif hosted is not None and hosted.log.access.serves:
        # Some records may be only in the write-ahead journal (`log/journal.py`), and not yet in the
        # segment files.
        size = max(size, known_size(hosted.log) or size + hosted.log.appender.pending_bytes)
    described = DescribeLogDirsPartition(key[1], size, lag, is_future_key=move is not None)
    if broker.tiers is not None and move is None and (remote := broker.tiers.remote_size(hosted)):
        described.unknown_tags = encode_tag(REMOTE_SIZE, remote.to_bytes(8))
    return described
