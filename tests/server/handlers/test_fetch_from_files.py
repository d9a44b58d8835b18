"""A Fetch of much leaves from the log's files, and arrives as it was produced."""

from pathlib import Path

import pytest

from barnabas.host.files.file_region import HostFileRegion
from barnabas.server.log.read import SPAN_BYTES
from barnabas.sync import Consumer, Producer
from barnabas.testing import Broker

pytestmark = pytest.mark.slow


def test_large_fetches_are_sent_directly_from_the_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sizes: list[int] = []
    send = HostFileRegion.send

    def noted(span: HostFileRegion, descriptor: int) -> int:
        sizes.append(len(span))
        return send(span, descriptor)

    monkeypatch.setattr(HostFileRegion, "send", noted)
    values = [b"%06d" % number + bytes(994) for number in range(5_000)]
    with Broker({"log.segment.bytes": "1048576"}, directory=tmp_path) as broker:
        for compression in ("none", "lz4"):
            broker.create_topic(compression)
            with Producer(
                bootstrap_servers=broker.bootstrap_servers, compression_type=compression
            ) as producer:
                producer.send_many(compression, values)
            with Consumer(
                compression,
                group_id="readers",
                bootstrap_servers=broker.bootstrap_servers,
                auto_offset_reset="earliest",
            ) as consumer:
                found: list[bytes | None] = []
                while len(found) < len(values):
                    found += [event.value for event in consumer.get_many(1_000)]
            assert found == values
    assert sizes
    assert min(sizes) >= SPAN_BYTES
