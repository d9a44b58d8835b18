"""A Produce of very many partitions, which is carried out in slices, decides as a small one does."""

import pytest

from barnabas.records.builder import build_batch
from barnabas.wire.errors import ErrorCode
from barnabas.wire.limits import SLICE
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from barnabas.wire.messages.produce_response import ProduceResponse
from tests.server.calm import Session, calm

pytestmark = pytest.mark.simulated

MANY = 2 * SLICE


@pytest.mark.parametrize("partitions", [2, MANY])
@pytest.mark.parametrize("transactional", [False, True])
def test_an_unauthorized_transactional_producer_writes_nothing(
    partitions: int, transactional: bool
) -> None:
    """Without a transactional id nobody may; the partitions are not open yet."""

    async def scenario(s: Session) -> None:
        topic_id = await s.create("t", partitions)
        await s.restart()
        record = (None, b"v", s.now, ())
        batch = bytes(
            build_batch(
                [record], producer_id=7, producer_epoch=0, base_sequence=0, transactional=True
            )
            if transactional
            else build_batch([record])
        )
        parts = [PartitionProduceData(number, batch) for number in range(partitions)]
        asked = ProduceRequest(None, -1, 5_000, [TopicProduceData("t", topic_id, parts)])
        answer = await s.ask(asked, ProduceResponse)
        found = answer.responses[0].partition_responses
        refused = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        assert [each.index for each in found] == list(range(partitions))
        assert {each.error_code for each in found} == {refused if transactional else ErrorCode.NONE}
        for number in range(partitions):
            records = (await s.fetch("t", index=number)).records
            assert bool(records) is not transactional

    calm(scenario)
