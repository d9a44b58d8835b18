"""DescribeAcls (key 29), versions 1-3; broker and controller listeners (KIP-140).

v2 is flexible, and v3 adds user resources.

Errors: CLUSTER_AUTHORIZATION_FAILED, SECURITY_DISABLED, INVALID_REQUEST.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.handlers.common.acl_access import check_access, check_filter, filter_of
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.describe_acls_request import DescribeAclsRequest
from barnabas.wire.messages.describe_acls_response import (
    AclDescription,
    DescribeAclsResource,
    DescribeAclsResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: DescribeAclsRequest
) -> DescribeAclsResponse:
    """List the ACLs that match a filter, grouped by resource pattern."""
    check_filter(message)
    try:
        check_access(broker, request, Operation.DESCRIBE)
        wanted = filter_of(message)
    except KafkaError as error:
        return DescribeAclsResponse(error_code=error.code, error_message=error.message)
    resources: dict[tuple[int, str, int], DescribeAclsResource] = {}
    async for acl in broker.slices.each(broker.image.acls.acls.values()):
        if wanted.matches(acl):
            if acl[:3] not in resources:
                resources[acl[:3]] = DescribeAclsResource(*acl[:3], [])
            resources[acl[:3]].acls.append(AclDescription(*acl[3:]))
    return DescribeAclsResponse(resources=list(resources.values()))
