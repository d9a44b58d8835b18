"""AlterReplicaLogDirs (key 34), versions 1-2; broker listeners (KIP-113).

v2 flexible. A response means that the move has begun; DescribeLogDirs shows its progress. Per
partition: CLUSTER_AUTHORIZATION_FAILED, LOG_DIR_NOT_FOUND, KAFKA_STORAGE_ERROR,
INVALID_REPLICA_ASSIGNMENT (cordoned), UNKNOWN_TOPIC_OR_PARTITION, INVALID_TOPIC_EXCEPTION (name too
long), REPLICA_NOT_AVAILABLE (not on this broker; if it comes here, it is put in that directory).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.alter_replica_log_dirs_request import AlterReplicaLogDirsRequest
from barnabas.wire.messages.alter_replica_log_dirs_response import (
    AlterReplicaLogDirPartitionResult,
    AlterReplicaLogDirsResponse,
    AlterReplicaLogDirTopicResult,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: AlterReplicaLogDirsRequest
) -> AlterReplicaLogDirsResponse:
    """Begin or cancel moves. A partition that is named twice goes where it was named last."""
    allowed = broker.allowed.cluster(request, Operation.ALTER)
    slices = broker.slices
    wanted: dict[str, dict[int, str]] = {}
    async for directory in slices.each(message.dirs):
        async for topic in slices.each(directory.topics):
            async for index in slices.each(topic.partitions):
                wanted.setdefault(topic.name, {})[index] = directory.path
    results = []
    async for name, paths in slices.each(wanted.items()):
        partitions = []
        async for index, path in slices.each(paths.items()):
            error = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
            if allowed:
                error = await broker.replication.moves.request((name, index), path)
            partitions.append(AlterReplicaLogDirPartitionResult(index, error))
        results.append(AlterReplicaLogDirTopicResult(name, partitions))
    return AlterReplicaLogDirsResponse(results=results)
