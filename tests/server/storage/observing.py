"""What a simulated node serves and logs."""

import pytest

from tests.server.calm import Session

ROLLING = {"internal_segment_bytes": "1000"}


async def everything(s: Session, topic: str) -> list[bytes]:
    found: list[bytes] = []
    while more := await s.values(topic, len(found)):
        found += more
    return found


def said(caplog: pytest.LogCaptureFixture, text: str) -> list[str]:
    return [each.getMessage() for each in caplog.records if text in each.getMessage()]
