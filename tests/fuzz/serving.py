"""What the node does with a client's bytes before any decoder sees them: cutting frames, and the short
ways of requests that look as usual."""

import contextlib
import logging
import struct
from collections.abc import Iterator
from functools import cache
from itertools import takewhile
from unittest import mock

from barnabas.client.errors import ConnectionLost
from barnabas.records import batch as layout
from barnabas.records.builder import build_batch
from barnabas.server.coordinators.fast_path import KnownRequests
from barnabas.server.handlers import fetch, produce
from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest, FetchTopic
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from tests.fuzz.targets import Target
from tests.server.calm import Session, calm
from tests.server.coordinators.repeating import BEAT, COMMIT, SETTINGS, RequestDriver
from tests.server.network.harness import MAX_REQUEST, METADATA, Server
from tests.server.network.harness import frame as frame_of
from tests.server.raw_requests import Wire, request
from tests.sim.forms import plain_process

logging.getLogger("barnabas").setLevel(logging.CRITICAL)

PLAN = struct.Struct(">HHH")
"""Sizes of the pieces in which a stream arrives, in turn."""

PIECES = 200
"""What is left behind so many arrives at once."""

PART = struct.Struct(">HBb")
"""Length of a body, how often it is there, and by how much its frame lies."""

STEP = struct.Struct(">BHB")
"""Which request, where a byte of it is another one, and which."""

HEAD = struct.Struct(">ihhih")
"""Size, API key, version, correlation id, length of the client id."""

BATCH = bytes(
    build_batch([(b"k", b"value", 1_000, ())], producer_id=5, producer_epoch=0, base_sequence=0)
)
USUAL = 10
"""How many requests `_usual` has."""

STEPS = 12
ANSWER_MS = 40
"""Virtual time in which a request is answered, if it ever is."""


def framing(data: bytes) -> None:
    """A stream in pieces: all frames up to the first that makes no sense, and no memory kept."""
    if len(data) <= PLAN.size:
        return
    pieces = [size + 1 for size in PLAN.unpack_from(data)]
    stream = _stream(data[PLAN.size :])
    server = Server()
    pos = turn = 0
    while pos < len(stream) and not server.transport.closed:
        size = pieces[turn % len(pieces)] if turn < PIECES else len(stream)
        piece = stream[pos : pos + size]
        server.feed(piece)
        server.settle()
        pos, turn = pos + len(piece), turn + 1
    expected = _expected(stream[:pos])
    usual = list(takewhile(lambda seen: seen[0] == METADATA, server.seen))
    assert usual == expected[: len(usual)]
    assert server.transport.closed or len(usual) == len(expected)
    server.connection.connection_lost(None)
    server.settle()
    assert server.memory.used == 0


def _stream(plan: bytes) -> bytes:
    """Frames as `plan` says; a rest that is no plan is sent as it is."""
    whole = len(plan) // PART.size * PART.size
    stream = bytearray()
    for number, (length, times, lie) in enumerate(PART.iter_unpack(plan[:whole])):
        framed = frame_of(METADATA, number, bytes([number & 255]) * (length * (times & 3)))
        size = max(0, len(framed) - 4 + lie) if times & 128 else len(framed) - 4
        stream += size.to_bytes(4, "big") + framed[4:]
    return bytes(stream) + plan[whole:]


def _expected(stream: bytes) -> list[tuple[int, int, bytes]]:
    """The requests in a stream, as far as it is one."""
    found: list[tuple[int, int, bytes]] = []
    pos = 0
    while len(stream) - pos >= HEAD.size:
        size, key, version, number, name = HEAD.unpack_from(stream, pos)
        end = pos + 4 + size
        if not 8 <= size <= MAX_REQUEST or end > len(stream):
            break
        if (key, version, name) != (METADATA, 5, 3):
            break
        found.append((key, number, stream[pos + HEAD.size + name : end]))
        pos = end
    return found


def framing_seeds() -> Iterator[bytes]:
    """Small and large bodies, in small and large pieces, with and without a lie."""
    for pieces in ((0, 0, 0), (6, 99, 3), (4_000, 1, 60_000), (65_535, 65_535, 65_535)):
        plan = PLAN.pack(*pieces)
        yield plan + PART.pack(5, 1, 0) * 5 + b"\0\0"
        yield plan + PART.pack(20_000, 1, 0) + PART.pack(40_000, 3, 0) + PART.pack(0, 0, 0)
        yield plan + PART.pack(300, 1, 0) + PART.pack(300, 129, -3) + PART.pack(300, 1, 0)


def short_ways(data: bytes) -> None:
    """Requests that look as usual, but for a byte: the answers and the state of the long way."""
    steps = _steps(data)
    short = _answers(steps)
    with (
        mock.patch.object(produce, "read_produce", return_value=None),
        mock.patch.object(fetch, "read_fetch", return_value=None),
        mock.patch.object(KnownRequests, "remember", return_value=None),
    ):
        long = _answers(steps)
    assert short == long


def forms(data: bytes) -> None:
    """The same requests: the compiled data path and its sources give the same answers and state."""
    steps = _steps(data)
    plain = _plain_process().submit(_answers, steps)
    assert _answers(steps) == plain.result()


_plain_process = cache(plain_process)


def _steps(data: bytes) -> list[tuple[int, int, int]]:
    return list(STEP.iter_unpack(data[: len(data) // STEP.size * STEP.size]))[:STEPS]


def _answers(steps: list[tuple[int, int, int]]) -> list[object]:
    """What a node answers to requests, each with one byte changed, and what is there afterwards."""
    found: list[object] = []

    async def scenario(s: Session) -> None:
        await s.create("t", 2)
        driver = RequestDriver(s)
        while (await s.ask(FindCoordinatorRequest("g"), FindCoordinatorResponse, 3)).error_code:
            await s.sleep(50)
        await driver.join()
        usual = _usual(driver)
        assert s.node.node is not None
        for framed in usual:  # so that they are known
            await _answer(s, driver.wire, framed)
        for which, where, byte in steps:
            changed = bytearray(usual[which % len(usual)])
            changed[8 + where % (len(changed) - 8)] = byte
            _mend_checksum(changed)
            wire = Wire(s.node.node)
            found.append(await _answer(s, wire, bytes(changed)))
            wire.connection.connection_lost(None)
        found.append([bytes((await s.fetch("t", index=n)).records or b"") for n in (0, 1)])
        with contextlib.suppress(ConnectionLost):
            found.append([await driver.fetched(index) for index in (0, 1)])

    calm(scenario, SETTINGS)
    return found


def _mend_checksum(framed: bytearray) -> None:
    """A changed byte of a batch would get no further than its CRC."""
    start = framed.find(BATCH[: layout.CRC_OFFSET])
    if start >= 0 and framed.startswith(BATCH[: layout.ATTRIBUTES_OFFSET], start):
        layout.write_crc(framed, start, len(BATCH))


async def _answer(s: Session, wire: Wire, framed: bytes) -> tuple[bytes, bool]:
    """The answer, if one comes, and whether the connection is closed."""
    start = len(wire.transport.sent)
    wire.feed(framed)
    await s.sleep(ANSWER_MS)
    return bytes(wire.transport.sent[start:]), wire.transport.closed


def _usual(driver: RequestDriver) -> list[bytes]:
    """The requests that have a short way."""
    s = driver.s
    asked = [
        request(driver.beat(), BEAT),
        request(driver.commit(), COMMIT),
        request(driver.commit(), 8),
    ]
    for version in (9, 13):
        for acks in (1, -1):
            topic = TopicProduceData("t", s.ids["t"], [PartitionProduceData(0, BATCH)])
            asked.append(request(ProduceRequest(None, acks, 1_000, [topic]), version))
    wanted = [FetchPartition(index, 0, index ^ 1, 0, 0, 1 << 20) for index in (0, 1)]
    topics = [FetchTopic("t", s.ids["t"], wanted)]
    for version, epoch, isolation in ((4, -1, 0), (11, 0, 1), (18, -1, 1)):
        message = FetchRequest(max_wait_ms=5, min_bytes=1, isolation_level=isolation, topics=topics)
        message.session_epoch = epoch
        if version < 12:
            message.topics = [
                FetchTopic("t", partitions=[FetchPartition(0, partition_max_bytes=9)])
            ]
        asked.append(request(message, version))
    return asked


def short_way_seeds() -> Iterator[bytes]:
    """Each of them as it is, and with a byte changed near its beginning and its end."""
    for which in range(USUAL):
        yield STEP.pack(which, 4, ord("b")) * 2 + STEP.pack(which, 65_535, 0)
    yield b"".join(STEP.pack(which, 15 + which, which) for which in range(USUAL))


def form_seeds() -> Iterator[bytes]:
    """Each byte of each Produce and Fetch in turn, at the ends of what its number can hold."""
    for byte in (127, 128):
        steps = [STEP.pack(which, where, byte) for which in (6, 9) for where in range(9, 141)]
        for start in range(0, len(steps), STEPS):
            yield b"".join(steps[start : start + STEPS])


TARGETS = {
    "forms": Target(forms, form_seeds),
    "framing": Target(framing, framing_seeds),
    "short ways": Target(short_ways, short_way_seeds),
}
