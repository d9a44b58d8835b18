"""What one node answers to Events requests."""

import asyncio

import pytest

from barnabas.records.batch import read_header
from barnabas.records.kernels.hashing import murmur2
from barnabas.wire.errors import ErrorCode
from barnabas.wire.events import (
    CONFIG,
    ID_HEADER,
    OPERATIONS,
    VERSION_HEADER,
    Append,
    Change,
    EventsRequest,
    Header,
    NewEvent,
    Read,
)
from barnabas.wire.messages.api_versions_request import ApiVersionsRequest
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse
from tests.server.calm import Session, calm, records
from tests.server.events.stores import (
    STORE,
    Model,
    append,
    ask,
    change,
    create,
    get,
    put,
    run_files,
    served,
)

pytestmark = pytest.mark.simulated


@pytest.mark.effect_of("topic:barnabas.events.partitions")
def test_an_append_is_stored_only_at_the_expected_version():
    async def scenario(s):
        await create(s)
        assert (await put(s, b"ann", 0, b"a", b"b")).offset == 0
        for expected in (0, 1, 3):
            lost = await put(s, b"ann", expected, b"loser")
            assert (lost.error_code, lost.offset, lost.versions) == (0, -1, [2])
        assert (await put(s, b"an", 0, b"other")).offset == 2
        assert (await put(s, b"ann", 2, b"c")).offset == 3
        assert await get(s, b"ann") == [b"a", b"b", b"c"]
        assert await s.values("t") == [b"a", b"b", b"other", b"c"]

    calm(scenario)


def test_an_append_to_several_keys_is_one_batch_or_nothing():
    async def scenario(s):
        await create(s)
        await put(s, b"b", 0, b"first")
        event = NewEvent(None, [Header("type", b"closed"), Header("empty", None)])
        lost = Append(b"1", [change(b"a", 0, b"x"), change(b"b", 0, b"y")])
        won = Append(b"2", [change(b"a", 0, b"x"), Change(b"b", 1, [event])])
        results = (await served(s, lost, won)).appends
        assert [(r.offset, r.versions) for r in results] == [(-1, [0, 1]), (1, [])]
        data = (await s.fetch("t", 1)).records
        assert read_header(data).size == len(data)
        own = [("type", b"closed"), ("empty", None)]
        assert [(r.key, r.value, list(r.headers)) for r in records(data)] == [
            (b"a", b"x", [(VERSION_HEADER, b"1"), (ID_HEADER, b"2")]),
            (b"b", None, [*own, (VERSION_HEADER, b"2"), (ID_HEADER, b"2")]),
        ]

    calm(scenario)


def test_a_write_in_flight_is_unseen_and_its_losers_and_repeats_wait_for_its_commit():
    async def scenario(s):
        await create(s)
        await served(s, Read(b"k", 1, 0))
        s.node.host.disk.faults.stall_us = 1_000_000
        began = s.now

        async def later(delay_ms, operation):
            other = Session(s.world, s.node)
            other.ids = s.ids
            await s.sleep(delay_ms)
            response = await ask(other, operation)
            other.hang_up()
            assert (s.now - began >= 1_000) == isinstance(operation, Append)
            return response

        winner, loser, repeat, reader = await asyncio.gather(
            later(0, append(b"k", 0, b"won")),
            later(100, append(b"k", 0, b"lost")),
            later(100, append(b"k", 0, b"won")),
            later(100, Read(b"k", 1, 9)),
        )
        s.node.host.disk.faults.stall_us = 0
        assert (winner.appends[0].offset, loser.appends[0].versions) == (0, [1])
        assert (repeat.appends[0].offsets, reader.reads[0].version) == ([0], 0)

    calm(scenario)


@pytest.mark.usefixtures("small_runs")
def test_reads_give_any_range_from_files_memory_and_the_term():
    async def scenario(s):
        await create(s, STORE | {"segment.bytes": "1048576", "segment.ms": "200"})
        model = Model()
        await model.fill(s, 330, keys=5, at_once=7)
        assert run_files(s.node.host.disk)
        for key, values in model.values.items():
            for first, count in [(1, 1000), (1, 0), (2, 1), (17, 30), (len(values), 5), (999, 5)]:
                assert await get(s, key, first, count) == values[first - 1 :][:count]
            for last in (1, 20, 999):
                assert await get(s, key, -last, 1000) == values[-last:]
        assert await get(s, b"key-") == await get(s, b"key-00") == await get(s, b"z" * 255) == []

    calm(scenario)


def test_a_response_ends_at_its_size_limit_but_always_makes_progress():
    async def scenario(s):
        await create(s)
        for version in range(4):
            await put(s, b"k", version, bytes(600_000))
        reads = [Read(b"k", 1, 9), Read(b"k", 3, 9)]
        assert [(r.version, r.offsets) for r in (await served(s, *reads)).reads] == [(4, [0, 1])]
        first, second = (await ask(s, *reads, version=0)).reads
        assert (first.version, first.offsets, second.version, second.offsets) == (4, [0, 1], 4, [])
        assert [(r.offset, r.value) for r in records(first.records)] == [
            (0, bytes(600_000)),
            (1, bytes(600_000)),
        ]

    calm(scenario)


def test_version_0_never_stores_an_id_twice_or_reports_a_wrong_version():
    async def scenario(s):
        async def old(expected, value):
            (got,) = (await ask(s, append(b"k", expected, value, id=b"id"), version=0)).appends
            return got.error_code, got.offset, got.versions

        await create(s)
        await put(s, b"k", 0, b"first")
        assert await old(1, b"x") == (0, 1, [])
        assert await old(1, b"x") == await old(1, b"y") == await old(0, b"x") == (0, -1, [2])
        assert await old(2, b"x") == (ErrorCode.DUPLICATE_RESOURCE, -1, [])
        assert await s.values("t") == [b"first", b"x"]

    calm(scenario)


def test_keys_go_where_javas_partitioner_puts_them():
    async def scenario(s):
        await create(s, STORE | {CONFIG: "3"}, partitions=4)
        for key in (b"ann", b"bob", b"eve", b"joe"):
            right = (murmur2(key) & 0x7FFFFFFF) % 3
            for partition in range(4):
                response = await ask(s, append(key, 0, b"x"), partition=partition)
                assert response.error_code == (partition != right) * ErrorCode.INVALID_REQUEST
        assert (await ask(s)).partitions == 3

    calm(scenario)


@pytest.mark.parametrize(
    ("operations", "reason"),
    [
        ([append(b"", 0, b"x")], "1 to 255 bytes"),
        ([append(b"k" * 256, 0, b"x")], "1 to 255 bytes"),
        ([Read(b"k" * 256, 1, 1)], "1 to 255 bytes"),
        ([append(b"k", 0)], "needs an event"),
        ([append(b"k", -1, b"x")], "0 or more"),
        ([Append(b"", [change(b"k", 0, b"x")])], "id must have"),
        ([Append(b"id", [])], "each of them once"),
        ([Append(b"id", [change(b"k", 0, b"x")] * 2)], "each of them once"),
        ([Append(b"id", [Change(b"k", 0, [NewEvent(b"", [Header(VERSION_HEADER)])])])], "Only the"),
        ([Read(b"k", 0, 1)], "version 0"),
        ([Read(b"k", 1, 1001)], "up to 1000"),
        ([Read(b"k", 1, -1)], "up to 1000"),
        ([Read(b"k", 1, 1)] * OPERATIONS, "at most 1000 operations"),
    ],
)
def test_an_invalid_request_is_refused_whole_with_the_reason(operations, reason):
    async def scenario(s):
        await create(s)
        response = await ask(s, append(b"fine", 0, b"x"), *operations)
        assert response.error_code == ErrorCode.INVALID_REQUEST
        assert reason in response.error_message
        assert await s.values("t") == []

    calm(scenario)


def test_extreme_numbers_get_ordinary_answers():
    async def scenario(s):
        await create(s)
        await put(s, b"k", 0, b"x")
        assert (await put(s, b"k", 2**63 - 1, b"y", b"z")).versions == [1]
        assert await get(s, b"k", 2**63 - 1) == []
        assert await get(s, b"k", -(2**63)) == [b"x"]
        assert (await ask(s, Read(b"k", 1, 1), timeout_ms=-5)).reads[0].version == 1
        assert (await ask(s, partition=-1)).error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    calm(scenario)


def test_a_topic_that_is_no_store_says_so():
    async def scenario(s):
        await create(s, {})
        response = await ask(s, append(b"k", 0, b"x"))
        assert response.error_code == ErrorCode.INVALID_TOPIC_EXCEPTION
        assert (
            "not an event store. Delete it, or list it under event_stores" in response.error_message
        )
        assert s.broker.used_events is None

    calm(scenario)


def test_only_our_client_is_told_of_the_api():
    async def scenario(s):
        for name, listed in [("barnabas", True), ("librdkafka", False)]:
            response = await s.ask(ApiVersionsRequest(name, "1"), ApiVersionsResponse, 3)
            assert (EventsRequest.API_KEY in [api.api_key for api in response.api_keys]) == listed

    calm(scenario)


@pytest.mark.parametrize("codec", ["gzip", "zstd"])
def test_the_topics_compression_and_timestamp_type_apply(codec):
    async def scenario(s):
        configs = {"compression.type": codec, "message.timestamp.type": "LogAppendTime"}
        await create(s, STORE | configs)
        await put(s, b"k", 0, bytes(50_000), b"b")
        header = read_header((await s.fetch("t")).records)
        assert header.log_append_time
        assert header.size < 1_000
        for _ in range(2):
            assert await get(s, b"k") == [bytes(50_000), b"b"]
            await s.restart()

    calm(scenario)


def test_a_refused_append_uses_no_version_and_spares_its_neighbours():
    async def scenario(s):
        await create(s, STORE | {"max.message.bytes": "2000"})
        large, small = (
            await served(s, append(b"k", 0, bytes(2000)), append(b"k", 0, b"x"))
        ).appends
        assert large.error_code == ErrorCode.MESSAGE_TOO_LARGE
        assert "max.message.bytes is 2000" in large.error_message
        assert small.offset == 0

    calm(scenario)
