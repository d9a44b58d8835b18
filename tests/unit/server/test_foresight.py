"""What a client that reads on will be told next is made ahead, and is what it would be told anyway."""

from __future__ import annotations

import pytest

from barnabas.server.replicas import foresight
from barnabas.server.replicas.foresight import FRESH_MS, REST, Foresight
from barnabas.server.replicas.repeated_fetch import KnownFetch
from barnabas.server.requests.request import Payload, Request
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.fetch_response import PartitionData
from tests.unit.server.calm import Session, calm, records
from tests.unit.server.test_node_authorization import Switch
from tests.unit.server.test_node_fetch import fill

EVENTS = 60
SIZE = 20_000
AT_ONCE = 5
"""Events that fit into an answer."""
UNKNOWN = 2
"""Requests before a client is known to repeat itself."""
STRANGE = [False, False]
"""Of the next two it is found out whether it leaves time."""


@pytest.fixture
def foreseen(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """Of each answer to a client that repeats itself, whether it was there before the request."""
    seen: list[bool] = []
    answer = Foresight.answer

    def noted(self: Foresight, request: Request, known: KnownFetch, offset: int) -> Payload | None:
        payload = answer(self, request, known, offset)
        seen.append(payload is not None)
        return payload

    monkeypatch.setattr(Foresight, "answer", noted)
    monkeypatch.setattr(foresight, "ROOM", 2 * AT_ONCE * SIZE - 1)
    monkeypatch.setattr(foresight, "PAUSE_LEAST_NS", 1)
    monkeypatch.setattr(foresight, "PAUSE_MOST_NS", 10**9)
    return seen


async def read_on(s: Session, offset: int) -> PartitionData:
    return await s.fetch("t", offset, partition_max_bytes=AT_ONCE * (SIZE + 100))


async def begin(s: Session) -> int:
    """Read until answers are foreseen; the offset to go on at."""
    await s.create("t")
    await fill(s, "t", EVENTS, SIZE)
    offset = 0
    for _ in range(UNKNOWN + len(STRANGE) + 1):
        offset += len(records((await read_on(s, offset)).records))
    return offset


def test_who_reads_on_is_told_what_was_foreseen(foreseen: list[bool]) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await fill(s, "t", EVENTS, SIZE)
        values: list[bytes] = []
        while len(values) < EVENTS:
            found = await read_on(s, len(values))
            assert found.high_watermark == EVENTS
            for record in records(found.records):
                assert record.offset == len(values)
                values.append(record.value or b"")
        assert values == [b"%03d" % number + b"x" * SIZE for number in range(EVENTS)]
        counters = s.hosted("t").counters
        assert counters.fetches == UNKNOWN + len(foreseen)
        assert EVENTS * SIZE < counters.bytes_out < (EVENTS + 1) * SIZE

    calm(scenario)
    ahead = EVENTS // AT_ONCE - UNKNOWN - len(STRANGE)
    assert foreseen == [*STRANGE, *[True] * ahead, False], "little is left at the end"


def test_news_are_told_at_once(foreseen: list[bool]) -> None:
    async def scenario(s: Session) -> None:
        offset = await begin(s)
        await s.produce("t", s.batch(b"news"))
        found = await read_on(s, offset)
        assert found.high_watermark == EVENTS + 1

    calm(scenario)
    assert foreseen == [*STRANGE, True, False]


def test_who_goes_elsewhere_is_answered_from_there(foreseen: list[bool]) -> None:
    async def scenario(s: Session) -> None:
        await begin(s)
        found = await read_on(s, 3)
        assert records(found.records)[0].offset == 3

    calm(scenario)
    assert foreseen == [*STRANGE, True, False]


def test_another_client_is_told_what_it_asks_for(foreseen: list[bool]) -> None:
    async def scenario(s: Session) -> None:
        offset = await begin(s)
        other = Session(s.world, s.node)
        other.ids = s.ids
        for number in range(AT_ONCE, 2 * EVENTS // 3):
            found = records((await read_on(other, number)).records)
            assert found[0].offset == number
            if offset < EVENTS:
                found = records((await read_on(s, offset)).records)
                assert found[0].offset == offset
                offset += len(found)
        other.hang_up()

    calm(scenario)
    assert True in foreseen[len(STRANGE) + 1 :]


def test_who_stops_leaves_nothing_behind(foreseen: list[bool]) -> None:
    async def scenario(s: Session) -> None:
        offset = await begin(s)
        assert s.hosted("t")._watchers
        await s.sleep(2 * FRESH_MS)
        assert not s.hosted("t")._watchers
        for _ in range(REST):
            await read_on(s, offset)
            assert not s.hosted("t")._watchers
        await read_on(s, offset)
        assert s.hosted("t")._watchers

    calm(scenario)
    assert foreseen == [*STRANGE, True] + [False] * (REST + 1)


def test_who_leaves_no_time_is_not_foreseen(
    foreseen: list[bool], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(foresight, "PAUSE_LEAST_NS", 10**9)

    async def scenario(s: Session) -> None:
        await begin(s)

    calm(scenario)
    assert foreseen == [*STRANGE, False]


def test_who_may_not_read_any_more_gets_nothing(foreseen: list[bool]) -> None:
    switch = Switch()

    async def scenario(s: Session) -> None:
        offset = await begin(s)
        switch.on = False
        found = await read_on(s, offset)
        assert found.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED

    calm(scenario, authorizer=switch)
    assert foreseen == [*STRANGE, True, False]


def test_a_buffer_is_left_to_who_has_not_taken_it(foreseen: list[bool]) -> None:
    async def scenario(s: Session) -> None:
        offset = await begin(s)
        found = s.broker.foresight
        assert found is not None
        first = found._buffer
        with memoryview(first):  # as a transport has one until everything is written
            await read_on(s, offset)
            assert found._buffer is not first
        first = found._buffer
        await read_on(s, offset + AT_ONCE)
        assert found._buffer is first

    calm(scenario)
    assert foreseen == [*STRANGE, True, True, True]


def test_who_waits_for_more_waits_all_the_same(foreseen: list[bool]) -> None:
    """The last answer is as long as the others; but nothing is behind it that would count, too."""

    async def scenario(s: Session) -> None:
        await s.create("t")
        count = 3 + 10 * AT_ONCE
        await fill(s, "t", count, SIZE)
        offset, most = 0, AT_ONCE * (SIZE + 100)
        while offset < count:
            begun = s.now
            found = await s.fetch(
                "t", offset, partition_max_bytes=most, min_bytes=most, max_wait_ms=100
            )
            offset += len(records(found.records))
        assert s.now - begun >= 100

    calm(scenario)
    assert foreseen[len(STRANGE) :] == [*[True] * (len(foreseen) - len(STRANGE) - 1), False]


def test_what_retention_took_away_is_not_told(foreseen: list[bool]) -> None:
    async def scenario(s: Session) -> None:
        offset = await begin(s)
        s.hosted("t").log.log_start_offset = offset + 1
        found = await read_on(s, offset)
        assert found.error_code == ErrorCode.OFFSET_OUT_OF_RANGE

    calm(scenario)
    assert foreseen == [*STRANGE, True, False]
