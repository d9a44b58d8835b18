"""What a clean stop leaves is all that there is."""

import pytest

from barnabas.server.datapath.log.log import Log
from barnabas.server.log.flush import Flush
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from tests.server.calm import Session, calm
from tests.server.raw_requests import Wire, request

pytestmark = pytest.mark.simulated

VERSION = 12


def test_no_record_is_appended_after_the_final_flush_of_a_clean_stop(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A client may be accepted in the very turn in which the listener is closed. An event of its behind
    the last entries of the indexes would be in none of them, and the next start believes them."""
    begin = Flush.__init__
    settled: dict[str, int] = {}

    async def scenario(s: Session) -> None:
        await s.create("t")
        await s.produce("t", s.batch(b"first"))
        node, hosted = s.node.node, s.hosted("t")
        assert node is not None
        part = TopicProduceData("t", partition_data=[PartitionProduceData(0, s.batch(b"late"))])
        late = request(ProduceRequest(None, 1, 1_000, [part]), VERSION)

        def noted(settling: Flush, log: Log, *, closing: bool) -> None:
            begin(settling, log, closing=closing)
            if closing and log is hosted.log:
                settled[log.path] = log.end_offset
                Wire(node).feed(late)

        monkeypatch.setattr(Flush, "__init__", noted)
        await s.restart()
        assert settled == {hosted.log.path: 1}
        assert hosted.log.end_offset == 1
        assert len((await s.fetch("t")).records or b"") == len(s.batch(b"first"))

    calm(scenario)
