"""CreateAcls (key 30), versions 1-3; broker and controller listeners (KIP-140).

v2 is flexible, and v3 adds user resources.

Errors for each entry: CLUSTER_AUTHORIZATION_FAILED, SECURITY_DISABLED, INVALID_REQUEST,
POLICY_VIOLATION, UNSUPPORTED_VERSION for a CIDR range below metadata.version 4.4-IV1.
"""

from typing import TYPE_CHECKING

from barnabas.security.acls import Acl
from barnabas.security.operations import Operation
from barnabas.server.handlers.common.acl_access import check_access, refuse_unknown
from barnabas.server.metadata.controller.acls import create_acls
from barnabas.server.metadata.features import MV_CIDR_ACLS
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.create_acls_request import AclCreation, CreateAclsRequest
from barnabas.wire.messages.create_acls_response import AclCreationResult, CreateAclsResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: CreateAclsRequest
) -> CreateAclsResponse:
    """Store the valid ACLs of the request, and return an error for each invalid one."""
    slices, done = broker.slices, AclCreationResult(ErrorCode.NONE, None)
    # Below this metadata.version, a node may compare hosts as text, and would ignore a DENY rule
    # for a CIDR range. The version is never lowered, so stored ranges stay safe.
    has_ranges = broker.image.features.version >= MV_CIDR_ACLS

    def result(acl: Acl) -> AclCreationResult:
        if (problem := acl.problem()) is not None:
            return AclCreationResult(ErrorCode.INVALID_REQUEST, problem)
        if "/" in acl.host and not has_ranges:
            return AclCreationResult(
                ErrorCode.UNSUPPORTED_VERSION,
                "A CIDR range as host needs metadata.version 4.4-IV1. Run `barnabas cluster "
                "features upgrade --release-version 4.4`.",
            )
        return done

    async for new in slices.each(message.creations):
        refuse_unknown(
            new.resource_type, new.resource_pattern_type, new.operation, new.permission_type
        )
    try:
        check_access(broker, request, Operation.ALTER)
        acls = await slices.map(_acl, message.creations)
        valid, _ = await slices.split(lambda acl: result(acl) is done, acls)
        await broker.submit(lambda image: create_acls(image, valid, broker.settings.new_uuid))
    except KafkaError as error:
        return CreateAclsResponse(
            results=[AclCreationResult(error.code, error.message)] * len(message.creations)
        )

    return CreateAclsResponse(results=await slices.map(result, acls))


def _acl(new: AclCreation) -> Acl:
    return Acl(
        new.resource_type,
        new.resource_name,
        new.resource_pattern_type,
        new.principal,
        new.host,
        new.operation,
        new.permission_type,
    )
