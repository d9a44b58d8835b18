"""Fills partitions and builds Fetch requests."""

from typing import Any

from barnabas.wire.messages.fetch_request import (
    FetchPartition,
    FetchRequest,
    FetchTopic,
)
from barnabas.wire.messages.fetch_response import FetchResponse
from tests.server.calm import BIG, Session


async def fill(s: Session, topic: str, count: int, size: int = 100, index: int = 0) -> None:
    """Batches of one record each."""
    for number in range(count):
        answer = await s.produce(topic, s.batch(b"%03d" % number + b"x" * size), index=index)
        assert answer.error_code == 0


async def full(s: Session, **options: Any) -> FetchResponse:
    """A fetch of any shape."""
    settings: dict[str, Any] = {"max_wait_ms": 0, "min_bytes": 0, "max_bytes": BIG}
    return await s.ask(FetchRequest(**settings | options), FetchResponse)


def wanted(s: Session, topic: str, *indexes: int, offset: int = 0, size: int = BIG) -> FetchTopic:
    parts = [FetchPartition(i, fetch_offset=offset, partition_max_bytes=size) for i in indexes]
    return FetchTopic(topic, s.ids[topic], parts)
