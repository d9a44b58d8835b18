"""The status that a broker reports to `barnabas doctor`: its active controller and its problems.

Kafka's protocol has no request for this. The status is sent as a tagged field of DescribeLogDirs,
which needs the Describe permission on the cluster. Apache Kafka ignores the tag and so reports
nothing.
"""

from enum import StrEnum
from typing import Final

import msgspec

from barnabas import __version__
from barnabas.client.connection import Connection
from barnabas.wire.messages.api_versions_request import ApiVersionsRequest
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse
from barnabas.wire.messages.describe_log_dirs_request import DescribeLogDirsRequest
from barnabas.wire.messages.describe_log_dirs_response import DescribeLogDirsResponse
from barnabas.wire.private_tags import CLOCK, CLOCK_READING, encode_tag, find_tag

NODE_STATUS: Final = 16_300
"""The tag of the field. It is empty in the request, and a JSON `NodeStatus` in the response."""


class Trouble(StrEnum):
    """The kinds of problem that a broker reports. Causes are listed before their effects."""

    LOGIN_FAILS = "login fails"
    LOGIN_REFUSED = "login refused"
    NO_ZOOKEEPER = "no zookeeper"
    REMOTE_OFF = "remote off"
    REMOTE_NOT_OURS = "remote not ours"
    REMOTE_SHARED = "remote shared"
    REMOTE_FORKED = "remote forked"
    REMOTE_STORE = "remote store"
    REMOTE_UNREADABLE = "remote unreadable"
    COPY = "copy"
    EXHAUSTED = "exhausted"
    DISK_FULL = "disk full"
    DISK_STALLED = "disk stalled"
    DAMAGED = "damaged"
    NO_COPY = "no copy"
    GIVEN_UP = "given up"
    EMPTIED = "emptied"
    DIVERGED = "diverged"
    CLOCK = "clock"
    CANNOT_CONNECT = "cannot connect"
    NOT_REACHED = "not reached"
    CANNOT_REPLICATE = "cannot replicate"
    SLOW_DISK = "slow disk"
    SLOW_FOLLOWER = "slow follower"
    DEGRADED_FOLLOWER = "degraded follower"
    STORE_UNSERVED = "store unserved"
    STORE_FAILS = "store fails"
    STORE_INDEXING = "store indexing"
    STORE_STRAYS = "store strays"
    STRAY = "stray"
    REMOTE_STRAY = "remote stray"
    REMOTE_ABANDONED = "remote abandoned"


class Condition(msgspec.Struct, frozen=True):
    """One problem that a broker reports.

    `kind` is a `Trouble`, or an unknown string from a later release. `subject` is the partition,
    directory, address or node id concerned. `nbytes` is the space that it takes, where that matters.
    """

    kind: str
    subject: str
    detail: str
    nbytes: int = 0


class NodeStatus(msgspec.Struct, frozen=True):
    """One broker's status. `controller` is the active controller, or -1 if it reaches none."""

    node: int
    controller: int
    conditions: tuple[Condition, ...] = ()


def status_response(status: NodeStatus) -> DescribeLogDirsResponse:
    """The response to a request with the tag `NODE_STATUS`."""
    response = DescribeLogDirsResponse()
    response.unknown_tags = encode_tag(NODE_STATUS, msgspec.json.encode(status))
    return response


async def node_status(connection: Connection) -> NodeStatus | None:
    """Request a broker's status. Raises `ClientError` or `KafkaError`.

    Returns None if the broker is Apache Kafka, or if the user lacks the permission.
    """
    request = DescribeLogDirsRequest([])
    request.unknown_tags = encode_tag(NODE_STATUS)
    response = await connection.request(request, DescribeLogDirsResponse)
    payload = find_tag(response.unknown_tags, NODE_STATUS)
    try:
        return None if payload is None else msgspec.json.decode(payload, type=NodeStatus)
    except ValueError:
        return None


def clock_request() -> ApiVersionsRequest:
    """Build the request for a broker's time. It needs no permission."""
    request = ApiVersionsRequest("barnabas", __version__)
    request.unknown_tags = encode_tag(CLOCK)
    return request


def clock_reading(response: ApiVersionsResponse) -> tuple[int, int] | None:
    """Return the broker's wall-clock time and steady time in ms, or None if it is Apache Kafka.

    Steady time is wall-clock time that ignores a recent jump ahead (see
    `server/log/checked_clock.py`).
    """
    payload = find_tag(response.unknown_tags, CLOCK)
    if payload is None or len(payload) < CLOCK_READING.size:
        return None
    return CLOCK_READING.unpack_from(payload)
