"""DeleteGroups (key 42), versions 0-3; broker listeners.

v2 is flexible. v3 adds an error message for each group, which is used only with
GROUP_DELETION_FAILED.

Errors for each group: GROUP_AUTHORIZATION_FAILED, NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND,
UNKNOWN_SERVER_ERROR (the group's tombstones exceed `max.message.bytes`), and coordinator errors
such as NOT_COORDINATOR.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation, ResourceType
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.delete_groups_request import DeleteGroupsRequest
from barnabas.wire.messages.delete_groups_response import DeletableGroupResult, DeleteGroupsResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: DeleteGroupsRequest
) -> DeleteGroupsResponse:
    """Delete empty groups, together with their offsets."""
    results = []
    async for group_id in broker.slices.each(await broker.slices.distinct(message.groups_names)):
        error = ErrorCode.NONE
        if not broker.allowed.resource(request, Operation.DELETE, ResourceType.GROUP, group_id):
            error = ErrorCode.GROUP_AUTHORIZATION_FAILED
        else:
            error = await _delete(broker, group_id)
        results.append(DeletableGroupResult(group_id, error))
    return DeleteGroupsResponse(results=results)


async def _delete(broker: Broker, group_id: str) -> ErrorCode:
    try:
        code = await broker.coordinators.groups.delete_group(group_id)
        if code is ErrorCode.GROUP_DELETION_FAILED:  # a share group that still has state
            errors = await broker.shares.offsets.delete(group_id, None)
            code = max(errors.values(), default=ErrorCode.NONE)
            code = code or await broker.coordinators.groups.delete_group(group_id)
        return code
    except KafkaError as error:
        return error.code
