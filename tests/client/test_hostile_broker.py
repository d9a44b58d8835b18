"""Producer, consumer, transactions and Admin against a broker that means harm.

Whatever it answers, every call comes back with a result or an error of ours, what a consumer tries
again and again is told in the log, and the process stays small.
"""

import asyncio
import itertools
import logging
import sys
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import pytest

from barnabas import Admin, Consumer, Producer, sync
from barnabas.admin import AdminError, NewTopic, OffsetSpec
from barnabas.client.errors import ClientError
from barnabas.records.compression import Codec
from barnabas.testing import Broker
from barnabas.wire.errors import KafkaError
from tests.client.lies import ALWAYS_FIT, LIES, NOISES, bomb, everywhere, explode, flood
from tests.client.lying_proxy import Lie, LyingProxy, Noise, whole

pytestmark = pytest.mark.slow

STORED = [b"%d" % n for n in range(20)]
TIMES: dict[str, Any] = {"request_timeout_ms": 700, "socket_connection_setup_timeout_ms": 700}
LIMITS = {"call_ms": 1500}
HANGS_SECONDS = 60.0
"""A call that takes longer has no end."""


class Told(str):
    """A warning of the client."""

    __slots__ = ()


class Ear(logging.Handler):
    """Hears the warnings of the client."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.heard: list[Told] = []

    def emit(self, record: logging.LogRecord) -> None:
        """Keep it."""
        self.heard.append(Told(record.getMessage()))


EAR = Ear()
TROUBLE = (AdminError, ClientError, KafkaError, Told)


@pytest.fixture(autouse=True)
def listening() -> Iterator[None]:
    """Each test hears its own."""
    EAR.heard.clear()
    log = logging.getLogger("barnabas.client")
    log.addHandler(EAR)
    yield
    log.removeHandler(EAR)


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """For tests in which no time limit may run out."""
    monkeypatch.setitem(LIMITS, "call_ms", 50_000)
    for name in TIMES:
        monkeypatch.setitem(TIMES, name, 40_000)


@pytest.fixture(scope="module")
def node() -> Iterator[Broker]:
    """An honest broker with some records."""
    with Broker({"group.initial.rebalance.delay.ms": "0"}) as broker:
        broker.create_topic("t", 2)
        broker.create_topic("written", 2)
        with sync.Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
            producer.send_many("t", STORED, partition=0).result()
        yield broker


# -- what is done --

Work = Callable[[str], Awaitable[object]]
_numbers = itertools.count()


def producing(address: str) -> dict[str, Any]:
    return {
        "bootstrap_servers": address,
        "max_block_ms": LIMITS["call_ms"],
        "delivery_timeout_ms": LIMITS["call_ms"],
        "linger_ms": 0,
        **TIMES,
    }


def consuming(address: str, group: str | None) -> dict[str, Any]:
    more = {} if group is None else {"group_id": group, "session_timeout_ms": 6000}
    return {
        "bootstrap_servers": address,
        "auto_offset_reset": "earliest",
        "default_api_timeout_ms": LIMITS["call_ms"],
        **TIMES,
        **more,
    }


async def produce(address: str) -> object:
    async with Producer(**producing(address)) as producer:
        return await producer.send("written", b"value", partition=1)


async def produce_blocking(address: str) -> object:
    def work() -> object:
        with sync.Producer(**producing(address)) as producer:
            return producer.send("written", b"value", partition=1).result(HANGS_SECONDS)

    return await asyncio.to_thread(work)


async def first(consumer: Consumer) -> object:
    """The first values; while there are none, until the log tells why."""
    while not EAR.heard:
        if events := await consumer.get_many(timeout_ms=100):
            return [event.value for event in events]
    return EAR.heard[0]


async def consume(address: str) -> object:
    async with Consumer(**consuming(address, None)) as consumer:
        await consumer.assign([("t", 0)])
        return await first(consumer)


async def consume_blocking(address: str) -> object:
    def work() -> object:
        with sync.Consumer(**consuming(address, None)) as consumer:
            consumer.assign([("t", 0)])
            while not EAR.heard:
                if events := consumer.get_many(timeout_ms=100):
                    return [event.value for event in events]
            return EAR.heard[0]

    return await asyncio.to_thread(work)


async def join(address: str) -> object:
    async with Consumer("t", **consuming(address, f"hostile-{next(_numbers)}")) as consumer:
        return await first(consumer)


async def transact(address: str) -> object:
    name = f"hostile-{next(_numbers)}"
    async with Producer(transactional_id=name, **producing(address)) as producer:
        await producer.init_transactions()
        async with producer.transaction():
            await producer.send("written", b"value", partition=1)
            await producer.send_offsets_to_transaction({("t", 0): 1}, name)
    return "committed"


async def administer(address: str) -> object:
    name = f"hostile-{next(_numbers)}"
    async with Admin(bootstrap_servers=address, default_api_timeout_ms=1500, **TIMES) as admin:
        await admin.describe_cluster()
        await admin.create_topics([NewTopic(name, 1, 1)])
        await admin.describe_topics([name])
        await admin.list_offsets({("t", 0): OffsetSpec.LATEST})
        await admin.list_consumer_group_offsets([name])
        await admin.alter_consumer_group_offsets(name, {("t", 0): 1})
        await admin.list_groups()
        await admin.delete_consumer_groups([name])
        await admin.delete_topics([name])
    return "administered"


WORKS: dict[str, Work] = {
    "produce": produce,
    "sync produce": produce_blocking,
    "consume": consume,
    "sync consume": consume_blocking,
    "join": join,
}


TOUCHES = {
    "Fetch": {"consume", "sync consume", "join"},
    "Produce": {"produce", "sync produce"},
    "InitProducerId": {"produce", "sync produce"},
    "ListOffsets": {"consume", "sync consume", "join"},
    "FindCoordinator": {"join"},
}
"""Who asks for what; all ask the rest."""


async def met(node: Broker, work: Work, lies: dict[str, Lie], noise: Noise) -> object:
    """What comes of some work: its result, or an error that a user can do something with."""
    proxy = LyingProxy(node.port, lies, noise)
    async with proxy.serving() as address:
        try:
            found = await asyncio.wait_for(work(address), HANGS_SECONDS)
        except (AdminError, ClientError, KafkaError) as error:
            found = error
        except ValueError as error:  # it was told that there are not so many
            found = ClientError(str(error)) if "has partitions" in str(error) else error
    assert type(found) is not ValueError, found
    assert str(found), "an error that says nothing"
    asked = [name for name in proxy.seen if name != "Fetch"]  # that one paces itself by its answers
    assert len(asked) < 5_000, "it asked again and again without a pause"
    return found


HARMLESS = {
    "a hundred thousand topics",
    "byte by byte",
    "not asked",
    "the same partition twice",
    "throttled for weeks",
    "odd producer ids",
}
"""Lies that may do no harm: then the outcome is the right one."""


def check_outcome(work: str, name: str, found: object) -> None:
    """Trouble is told; what is no trouble is right."""
    if not isinstance(found, TROUBLE):
        assert name in HARMLESS, found
        assert "produce" in work or found == STORED
    if name == "trickle":
        assert "did not answer" in str(found), found


@pytest.mark.in_ci("produce-*", "consume-*")
@pytest.mark.parametrize("name", NOISES)
@pytest.mark.parametrize("work", WORKS)
def test_garbled_frames_raise_errors(node: Broker, work: str, name: str) -> None:
    check_outcome(work, name, asyncio.run(met(node, WORKS[work], {}, NOISES[name])))


@pytest.mark.in_ci("produce-*", "consume-*")
@pytest.mark.parametrize(
    ("work", "name"),
    [
        (work, name)
        for name, lies in LIES.items()
        for work in WORKS
        if any(work in TOUCHES.get(api, WORKS) for api in lies)
    ],
)
def test_responses_with_false_values_raise_errors(node: Broker, work: str, name: str) -> None:
    check_outcome(work, name, asyncio.run(met(node, WORKS[work], LIES[name], whole)))


IN_TURN: dict[str, tuple[Work, str]] = {
    "administer": (
        administer,
        "DescribeCluster CreateTopics DescribeTopicPartitions ListOffsets OffsetFetch OffsetCommit"
        " ListGroups DeleteGroups DeleteTopics Metadata",
    ),
    "transact": (
        transact,
        "FindCoordinator InitProducerId AddPartitionsToTxn AddOffsetsToTxn Produce TxnOffsetCommit"
        " EndTxn Metadata",
    ),
    "join": (join, "JoinGroup SyncGroup Heartbeat OffsetFetch ListOffsets Fetch"),
}
"""Some work, and what it asks for."""


@pytest.mark.in_ci("*-emptied")
@pytest.mark.parametrize("name", ALWAYS_FIT)
@pytest.mark.parametrize("work", IN_TURN)
def test_false_values_in_each_apis_response_are_handled(node: Broker, work: str, name: str) -> None:
    """One after the other, each time another answer."""
    doing, apis = IN_TURN[work]

    async def main() -> None:
        for api in apis.split():
            EAR.heard.clear()
            await met(node, doing, {api: ALWAYS_FIT[name]}, whole)

    asyncio.run(main())


@pytest.mark.usefixtures("patient")
def test_a_transactional_producer_refuses_a_negative_id(node: Broker) -> None:
    async def begin(address: str) -> None:
        settings = producing(address) | {"max_block_ms": 5_000}  # it retries for so long
        async with Producer(transactional_id="negative", **settings) as producer:
            await producer.init_transactions()

    asyncio.run(transact(node.bootstrap_servers))  # loads the coordinator
    found = asyncio.run(met(node, begin, LIES["odd producer ids"], whole))
    assert "negative producer id" in str(found)


@pytest.mark.parametrize("name", NOISES)
@pytest.mark.parametrize("work", ["administer", "transact"])
def test_garbled_frames_raise_errors_in_the_other_clients(
    node: Broker, work: str, name: str
) -> None:
    found = asyncio.run(met(node, IN_TURN[work][0], {}, NOISES[name]))
    assert isinstance(found, TROUBLE) or name in HARMLESS, found


READER = """
import sys
from barnabas.client.errors import ClientError
from barnabas.sync import Consumer

def peak():
    status = open("/proc/self/status").read()
    return int(status.partition("VmHWM:")[2].split()[0]) << 10

options = {"max_inflated_batch_bytes": 16 << 20, "default_api_timeout_ms": int(sys.argv[2])}
before = peak()
try:
    with Consumer(bootstrap_servers=sys.argv[1], **options) as consumer:
        consumer.assign([("t", 0)])
        consumer.seek(("t", 0), 0)
        outcome = f"{len(consumer.get_many(timeout_ms=60_000))} events"
except ClientError as error:
    outcome = error
print(peak() - before, outcome)
"""
MOST_BYTES = 128 << 20
"""Half of what is in a bomb."""


def read_in_bounds(
    node: Broker, lies: dict[str, Lie], noise: Noise = whole, patience_ms: int = 60_000
) -> str:
    """What comes of reading in a process of its own, whose memory the system measures."""

    async def read(address: str) -> object:
        command = (sys.executable, "-c", READER, address, str(patience_ms))
        child = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        return (await child.communicate())[0].decode()

    grown, _, outcome = str(asyncio.run(met(node, read, lies, noise))).partition(" ")
    assert int(grown) < MOST_BYTES
    return outcome


@pytest.mark.in_ci("3")
@pytest.mark.parametrize("codec", [codec for codec in Codec if codec])
@pytest.mark.processes
def test_a_decompression_bomb_is_not_inflated(node: Broker, codec: Codec) -> None:
    bomb(codec)
    assert "damaged data at offset 0" in read_in_bounds(node, {"Fetch": explode(codec)})


HUGE = {
    "huge length": "frame of 2147483647 bytes",
    "two billion records": "damaged data at offset 0",
    "a hundred thousand topics": f"{len(STORED)} events",
}
"""Lies that ask for much memory, and what comes of them."""


@pytest.mark.in_ci("huge length", "two billion records")
@pytest.mark.parametrize("name", HUGE)
@pytest.mark.processes
def test_huge_numbers_take_little_memory(node: Broker, name: str) -> None:
    if name in LIES:
        outcome = read_in_bounds(node, LIES[name])
    else:
        outcome = read_in_bounds(node, {}, everywhere(flood), patience_ms=1500)
    assert HUGE[name] in outcome


@pytest.mark.usefixtures("patient")
def test_unaltered_responses_are_accepted(node: Broker) -> None:
    for work in ("consume", "sync consume", "join"):
        assert asyncio.run(met(node, WORKS[work], {}, whole)) == STORED
