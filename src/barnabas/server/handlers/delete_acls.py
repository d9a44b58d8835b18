"""DeleteAcls (key 31), versions 1-3; broker and controller listeners (KIP-140).

v2 is flexible, and v3 adds user resources.

Errors for each filter: CLUSTER_AUTHORIZATION_FAILED, SECURITY_DISABLED, INVALID_REQUEST,
POLICY_VIOLATION.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.handlers.common.acl_access import check_access, check_filter, filter_of
from barnabas.server.metadata.controller.acls import delete_acls
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.delete_acls_request import DeleteAclsRequest
from barnabas.wire.messages.delete_acls_response import (
    DeleteAclsFilterResult,
    DeleteAclsMatchingAcl,
    DeleteAclsResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: DeleteAclsRequest
) -> DeleteAclsResponse:
    """Remove the entries that the filters match, and list them."""
    slices = broker.slices
    async for acl_filter in slices.each(message.filters):
        check_filter(acl_filter)
    try:
        check_access(broker, request, Operation.ALTER)
        filters = await slices.map(filter_of, message.filters)
        matched = await broker.submit(lambda image: delete_acls(image, filters))
    except KafkaError as error:
        refusal = DeleteAclsFilterResult(error.code, error.message)
        return DeleteAclsResponse(filter_results=[refusal] * len(message.filters))
    return DeleteAclsResponse(
        filter_results=[
            DeleteAclsFilterResult(
                0, None, await slices.map(lambda acl: DeleteAclsMatchingAcl(0, None, *acl), acls)
            )
            async for acls in slices.each(matched)
        ]
    )
