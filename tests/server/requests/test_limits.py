"""Requests that name more than anybody needs are not carried out: the connection is closed."""

import pytest

from barnabas.client.errors import ConnectionLost
from barnabas.wire.message import Message
from barnabas.wire.messages.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from barnabas.wire.messages.join_group_response import JoinGroupResponse
from barnabas.wire.messages.write_txn_markers_request import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)
from barnabas.wire.messages.write_txn_markers_response import WriteTxnMarkersResponse
from tests.server.calm import Session, calm

pytestmark = pytest.mark.simulated


def refused(message: Message, response: type[Message], version: int) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        with pytest.raises(ConnectionLost):
            await s.ask(message, response, version)

    calm(scenario)


def test_a_join_with_too_many_protocols_is_refused() -> None:
    """Each takes a quarter of a kilobyte for as long as the member is there."""
    protocols = [JoinGroupRequestProtocol(str(each)) for each in range(51)]
    joins = JoinGroupRequest("g", 10_000, 10_000, "", None, "consumer", protocols)
    refused(joins, JoinGroupResponse, 3)


def test_a_request_with_too_many_transaction_markers_is_refused() -> None:
    """Each takes time, and an unknown producer is remembered."""
    topics = [WritableTxnMarkerTopic("t", [0])]
    markers = [WritableTxnMarker(each, 0, False, topics) for each in range(7_000)]
    refused(WriteTxnMarkersRequest(markers), WriteTxnMarkersResponse, 1)
