"""Whatever error a coordinator keeps returning, a member does not flood it with requests."""

import pytest

from barnabas.client.membership.consumer import ConsumerMember
from barnabas.client.membership.events import (
    CoordinatorFound,
    FindCoordinator,
    GroupConfig,
    Send,
    Subscribed,
)
from barnabas.client.membership.join_sync import Phase
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.heartbeat_response import HeartbeatResponse
from barnabas.wire.messages.join_group_request import JoinGroupRequest
from barnabas.wire.messages.join_group_response import JoinGroupResponse
from tests.client.membership.harness import Harness, classic, join_error, joined, synced

SECONDS = 5
MOST_REQUESTS = 40 * SECONDS
"""With the default backoff of 100 ms: a join, a sync, a heartbeat and a lookup for each attempt."""


def consumer():
    harness = Harness(ConsumerMember(GroupConfig("g", None), "m"))
    harness(Subscribed(frozenset({"t"})))
    return harness


def requests_in_all(harness, code, *, joins_succeed):
    """Answer every request at once, until the time is over or there were too many."""
    end, count, waiting = harness.now + SECONDS * 1_000, 0, list(harness.effects)
    while harness.now < end and count <= MOST_REQUESTS and harness.core.phase is not Phase.LEFT:
        match waiting.pop(0) if waiting else None:
            case None:
                waiting += harness.wait()
            case FindCoordinator(after_ms):
                count += 1
                waiting += harness(CoordinatorFound(), after_ms=after_ms)
            case Send() as send:
                count += 1
                response = send.response(error_code=code)
                if send.response is HeartbeatResponse:
                    response = HeartbeatResponse()
                elif send.response is JoinGroupResponse and joins_succeed:
                    response = JoinGroupResponse(
                        generation_id=count, protocol_name="range", leader="x", member_id="m"
                    )
                waiting += harness.answer(send.token, response)
    return count


@pytest.mark.parametrize("refused", ["JoinGroup", "SyncGroup", "ConsumerGroupHeartbeat"])
def test_no_error_makes_a_member_repeat_its_request_without_a_pause(refused):
    flooding = []
    for code in set(ErrorCode) - {ErrorCode.NONE}:
        harness = consumer() if refused == "ConsumerGroupHeartbeat" else classic("range")
        if requests_in_all(harness, code, joins_succeed=refused == "SyncGroup") > MOST_REQUESTS:
            flooding.append(code.name)
    assert flooding == []


def test_a_member_whose_id_has_expired_joins_without_a_pause():
    harness = classic("range")
    join_error(harness, ErrorCode.UNKNOWN_MEMBER_ID)
    join_error(harness, ErrorCode.MEMBER_ID_REQUIRED, "m")
    assert harness.sent(JoinGroupRequest)[1].member_id == "m"
    joined(harness)
    synced(harness, 0)
    assert harness.core.phase is Phase.STABLE
