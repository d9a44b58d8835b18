"""Large requests hold the loop for a slice at a time: elements are counted, never time."""

from collections.abc import Generator
from typing import Any

import pytest

from barnabas.server.datapath.network.request import Request
from barnabas.server.handlers import DECODED
from barnabas.server.handlers.add_partitions_to_txn import AT_ONCE
from barnabas.server.requests.cpu_throttle import (
    BURST_NS,
    FREE_STEP_NS,
    MAX_ADDRESSES,
    MAX_DELAY_NS,
    SHARE,
)
from barnabas.server.requests.limits import ELEMENTS_OF
from barnabas.server.scheduling.scheduler import MAX_CHECKS
from barnabas.server.scheduling.time_slicing import (
    CALM_MS,
    LARGE_BYTES,
    TimeSlicer,
)
from barnabas.wire import codec
from barnabas.wire.apis import API
from barnabas.wire.layout import Where, place
from barnabas.wire.limits import PLAIN_SLICE, SLICE
from barnabas.wire.message import Field, Message
from barnabas.wire.messages.broker_heartbeat_request import BrokerHeartbeatRequest
from barnabas.wire.messages.create_acls_request import AclCreation
from barnabas.wire.messages.create_topics_request import CreatableTopic, CreateTopicsRequest
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from barnabas.wire.messages.delete_acls_request import DeleteAclsFilter
from barnabas.wire.messages.describe_configs_request import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
)
from barnabas.wire.messages.describe_producers_request import (
    DescribeProducersRequest,
    TopicRequest,
)
from barnabas.wire.messages.metadata_request import MetadataRequest
from barnabas.wire.messages.metadata_response import MetadataResponse
from tests.server.calm import Session, calm
from tests.server.scheduling.slices import MOST, Seen, client_at

pytestmark = pytest.mark.simulated

MANY = 2 * MOST

#: Whose handlers go through this array in slices.
HANDLED = {
    2: "topics",
    8: "topics",
    9: "groups",
    10: "coordinator_keys",
    15: "groups",
    19: "topics",
    20: "topics",
    21: "topics",
    23: "topics",
    24: "transactions",
    27: "markers",
    28: "topics",
    32: "resources",
    33: "resources",
    37: "topics",
    42: "groups_names",
    44: "resources",
    49: "entries",
    50: "users",
    61: "topics",
    65: "transactional_ids",
    69: "group_ids",
    75: "topics",
}


def element(field: Field, number: int) -> Any:
    """An element of an array that is not like the others."""
    if field.struct is None:
        return {"string": f"t{number}", "uuid": number.to_bytes(16, "big")}.get(
            field.element, number
        )
    made = field.struct()
    for each in field.struct.FIELDS:
        if each.kind == "string":
            setattr(made, each.name, f"t{number}")
            break
    if isinstance(made, DescribeConfigsResource):
        made.resource_type = 2  # one unknown type spoils the whole request
    if isinstance(made, AclCreation | DeleteAclsFilter):
        made = type(made)(2, f"t{number}", 3, "User:u", "*", 3, 3)  # and so does UNKNOWN here
    return made


def looped() -> list[tuple[int, str]]:
    """(API key, array) of all arrays of structs and strings that clients send."""
    return [
        (key, placed.field.name)
        for key in sorted(DECODED)
        if API[key].on_broker
        for placed in place(API[key].request, API[key].max_version)
        if placed.where is Where.PLAIN
        and placed.field.kind == "array"
        and (placed.field.struct is not None or placed.field.element == "string")
    ]


def flood(key: int, name: str, count: int) -> Message:
    """A request with so many elements."""
    message = API[key].request()
    field = next(f for f in message.FIELDS if f.name == name)
    setattr(message, name, [element(field, number) for number in range(count)])
    return message


@pytest.mark.parametrize(("key", "name"), looped())
@pytest.mark.slow
def test_a_long_list_is_read_in_time_slices(
    key: int, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    count = min(MANY, ELEMENTS_OF[key])
    api = API[key]
    message = flood(key, name, count)
    if len(codec.encode(message, api.max_version)) <= LARGE_BYTES:
        return  # read at once; so few elements
    seen = Seen(monkeypatch)
    monkeypatch.setattr(Request, "decode", forbidden)

    async def scenario(s: Session) -> None:
        connection = await s.connection()
        try:
            await connection.request(message, api.response, version=api.max_version)
        finally:
            assert seen.turns >= count // MOST
            if HANDLED.get(key) == name:
                # Brokers' transactions are handled in chunks, side by side.
                assert (count // AT_ONCE if key == 24 else count) in seen.lists

    calm(scenario)


def forbidden(request: Request, cls: type[Message]) -> Message:
    """Small requests are still read at once."""
    assert request.size <= LARGE_BYTES
    return codec.decode(cls, request.api_version, request.view, request.body)


def test_the_number_of_elements_per_loop_iteration_is_bounded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def scenario(s: Session) -> None:
        slices = TimeSlicer(s.host.ports.clock, s.broker.scheduler, s.host.ports.machine.relax_gc)
        seen = Seen(monkeypatch)
        steps = 0

        def work() -> Generator[None, None, str]:
            nonlocal steps
            for _ in range(MANY):
                steps += 1
                assert steps <= MAX_CHECKS * seen.turns
                yield
            return "done"

        assert await slices.run(work()) == "done"
        seen.turns = passed = 0
        async for number in slices.each(range(MANY)):
            assert number == passed
            passed += 1
            assert passed <= MOST * seen.turns + SLICE  # the first few need no turn
        assert passed == MANY

    calm(scenario)


def test_sliced_list_operations_give_the_same_results_as_unsliced_ones(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def scenario(s: Session) -> None:
        slices = TimeSlicer(s.host.ports.clock, s.broker.scheduler, s.host.ports.machine.relax_gc)
        seen = Seen(monkeypatch)
        names = [f"t{number * 7919 % MANY}" for number in range(2 * MANY)]
        assert await slices.distinct(names) == list(dict.fromkeys(names))
        assert await slices.sorted(names) == sorted(names)
        assert await slices.repeated([*names[:MANY], "t1", "t2", "t1"]) == {"t1", "t2"}
        long, short = await slices.split(lambda name: len(name) > 3, names)
        assert long == [name for name in names if len(name) > 3]
        assert short == [name for name in names if len(name) <= 3]
        assert await slices.join([names, [], long]) == names + long
        assert seen.turns > 0

    calm(scenario)


def test_sliced_encoding_and_decoding_match_the_unsliced_codec() -> None:
    resources = [DescribeConfigsResource(2, f"t{n}", ["a", "b"]) for n in range(MANY)]
    message = DescribeConfigsRequest(resources)
    out = bytearray()
    pauses = sum(1 for _ in codec.write_in_slices(message, 4, out))
    assert out == codec.encode(message, 4)
    reading = codec.decode_in_slices(DescribeConfigsRequest, 4, bytes(out))
    assert pauses == 3 * MANY // SLICE
    assert whole(reading) == message


@pytest.mark.parametrize("count", [0, 1, PLAIN_SLICE, PLAIN_SLICE + 1, 3 * PLAIN_SLICE])
def test_numbers_and_ids_are_read_in_larger_slices(count: int) -> None:
    numbers = DescribeProducersRequest([TopicRequest("t", list(range(count)))])
    ids = BrokerHeartbeatRequest(offline_log_dirs=[at.to_bytes(16) for at in range(count)])
    for message in (numbers, ids):
        version = message.VERSIONS[1]
        reading = codec.decode_in_slices(type(message), version, codec.encode(message, version))
        assert whole(reading) == message


def test_garbage_collection_returns_to_normal_after_large_requests() -> None:
    async def scenario(s: Session) -> None:
        made: list[bool] = []
        slices = TimeSlicer(s.host.ports.clock, s.broker.scheduler, made.append)
        for _ in range(5):
            await slices.map(str, range(2 * SLICE))
            await s.sleep(CALM_MS // 2)
        assert made == [True]
        await s.sleep(2 * CALM_MS)
        assert made == [True, False]
        await slices.map(str, range(2 * SLICE))
        assert made == [True, False, True]

    calm(scenario)


def whole(reading: Generator[None, None, Message]) -> Message:
    """What a reader returns in the end."""
    try:
        while True:
            next(reading)
    except StopIteration as done:
        message: Message = done.value
        return message


def test_a_client_over_its_cpu_share_is_delayed() -> None:
    async def scenario(s: Session) -> None:
        throttle = s.broker.cpu_throttle
        held = Held()

        async def waited_ms(address: str) -> int:
            before = s.now
            await throttle.wait(client_at(address))
            return s.now - before

        beyond_ns = held.longest_ns - FREE_STEP_NS
        for _ in range(BURST_NS // beyond_ns):
            throttle.charge_longest(client_at("1.2.3.4"), held)
        assert await waited_ms("1.2.3.4") == 0, "a large change now and then costs nothing"
        throttle.charge_longest(client_at("1.2.3.4"), held)
        assert await waited_ms("5.6.7.8") == 0
        assert await waited_ms("1.2.3.4") == SHARE * beyond_ns // 1_000_000
        assert await waited_ms("1.2.3.4") == 0
        for _ in range(1_000):
            throttle.charge_longest(client_at("1.2.3.4"), held)
        assert await waited_ms("1.2.3.4") == MAX_DELAY_NS // 1_000_000
        for number in range(MAX_ADDRESSES):
            throttle.charge_longest(client_at(f"many {number}"), held)
        assert await waited_ms("1.2.3.4") == 0

    calm(scenario)


class Held:
    """A step of 12 ms."""

    longest_ns = 12_000_000

    def begin(self) -> None:
        """It goes on."""

    def end(self) -> None:
        """It is over."""


@pytest.mark.slow
def test_a_large_response_to_a_small_request_is_built_in_time_slices(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def scenario(s: Session) -> None:
        topics = [CreatableTopic(f"t{number}", 1, 1) for number in range(MANY)]
        made = await s.ask(CreateTopicsRequest(topics), CreateTopicsResponse)
        assert {topic.error_code for topic in made.topics} == {0}
        seen = Seen(monkeypatch)
        found = await s.ask(MetadataRequest(None), MetadataResponse)
        assert [topic.name for topic in found.topics] == [topic.name for topic in topics]
        assert seen.turns >= 2 * MANY // MOST

    calm(scenario)
