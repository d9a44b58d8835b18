"""AlterReplicaLogDirs (key 34), versions 1-2; broker listeners (KIP-113).

A successful response means that the move has begun. DescribeLogDirs shows its progress. v2 is
flexible.

Errors for each partition: CLUSTER_AUTHORIZATION_FAILED, LOG_DIR_NOT_FOUND, KAFKA_STORAGE_ERROR,
INVALID_REPLICA_ASSIGNMENT (the directory is cordoned), UNKNOWN_TOPIC_OR_PARTITION,
INVALID_TOPIC_EXCEPTION (the name is too long), REPLICA_NOT_AVAILABLE. The last means that this
broker has no replica of the partition. If it gets one later, the replica is created in the
requested directory.
"""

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
    """Begin or cancel moves. If a partition is named twice, its last directory counts."""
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
