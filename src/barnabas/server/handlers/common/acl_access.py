"""The checks that CreateAcls, DescribeAcls and DeleteAcls begin with."""

from typing import TYPE_CHECKING

from barnabas.security.acls import AclFilter
from barnabas.security.operations import Operation
from barnabas.wire.errors import ErrorCode, KafkaError, ProtocolError

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request
    from barnabas.wire.messages.delete_acls_request import DeleteAclsFilter
    from barnabas.wire.messages.describe_acls_request import DescribeAclsRequest


def refuse_unknown(*codes: int) -> None:
    """Raise `ProtocolError` if any of these enum codes is UNKNOWN (0).

    Kafka also treats such a request as unparsable.
    """
    if 0 in codes:
        raise ProtocolError("an ACL has the type, operation or permission UNKNOWN")


def check_filter(asked: DescribeAclsRequest | DeleteAclsFilter) -> None:
    """Raise `ProtocolError` if a type, the operation or the permission of a filter is UNKNOWN."""
    refuse_unknown(
        asked.resource_type_filter,
        asked.pattern_type_filter,
        asked.operation,
        asked.permission_type,
    )


def check_access(broker: Broker, request: Request, operation: Operation) -> None:
    """Raise `KafkaError` unless ACLs are enabled and the principal may do `operation` on the
    cluster.
    """
    if not broker.allowed.cluster(request, operation):
        raise KafkaError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "Authorization failed.")
    if not broker.allowed.enabled:
        raise KafkaError(
            ErrorCode.SECURITY_DISABLED, "No authorizer is configured: set authorizer.class.name."
        )


def filter_of(asked: DescribeAclsRequest | DeleteAclsFilter) -> AclFilter:
    """Convert a request's filter to an `AclFilter`.

    Raises `KafkaError` INVALID_REQUEST if a type, the operation or the permission has an undefined
    code.
    """
    found = AclFilter(
        asked.resource_type_filter,
        asked.resource_name_filter,
        asked.pattern_type_filter,
        asked.principal_filter,
        asked.host_filter,
        asked.operation,
        asked.permission_type,
    )
    if not found.known:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST, "A filter has an unknown type, operation or permission."
        )
    return found
