"""A real node in each form of the kernels says which it is, checks accordingly, and serves records."""

from pathlib import Path
from random import Random

import pytest

from barnabas.records.builder import build_batch
from barnabas.records.compression import Codec
from barnabas.records.kernels import COMPILED
from barnabas.sync import Consumer
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from tests.records.malformed_records import malformed_batches
from tests.server.hostile.target import Target, now_ms, produce, request

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("form", ["compiled", "plain"])
def test_a_node_serves_records_in_each_kernel_form(
    form: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if form == "compiled" and not COMPILED:
        pytest.skip("the kernels are not compiled: make kernels")
    monkeypatch.setenv("BARNABAS_KERNELS", form)
    values = [Random(n).randbytes(20_000 if n % 2 else 9) for n in range(10)]
    with Target(tmp_path) as node:
        node.make_topic("good")
        node.make_topic("bad")
        with node.connect() as client:
            three = bytes(build_batch([(b"k", b"v", now_ms(), ())] * 3))
            codes = {
                produce(client, "bad", b).error_code for b in malformed_batches(three).values()
            }
            assert codes == {ErrorCode.INVALID_RECORD}
        with node.connect() as client:  # it hangs up while batches wait for their check
            for number, value in enumerate(values):
                batch = build_batch([(None, value, now_ms(), ())], codec=Codec(number % 5))
                data = TopicProduceData("good", partition_data=[PartitionProduceData(0, batch)])
                client.send(request(ProduceRequest(acks=0, topic_data=[data]), 9))
        with Consumer(bootstrap_servers=node.address, auto_offset_reset="earliest") as reader:
            reader.assign([("good", 0)])
            assert [record.value for _, record in zip(values, reader, strict=False)] == values
        assert f"kernels     {form}" in node.log_text()
        assert "checks      every produced record" in node.log_text()
