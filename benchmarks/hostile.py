"""What clients that mean harm do to others, and to the node's memory: rows of `benchmarks.bounds`.

For each attack the p99 of produce → long-polling fetch of a quiet node, then the one beside the attack,
in alternating looks. The attackers are a process of their own and take a core of the machine.
"""

from __future__ import annotations

import contextlib
import multiprocessing
import multiprocessing.synchronize
import os
import random
import resource
import socket
import statistics
import struct
import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain

import cramjam

from barnabas.records.batch import HEADER, write_crc
from barnabas.records.builder import build_batch
from barnabas.records.compression import XERIAL_MAGIC, Codec, compress
from barnabas.server.requests.limits import ELEMENTS_OF, MEMBER_GONE_MS
from barnabas.wire.apis import API
from barnabas.wire.codec import decode, encode
from barnabas.wire.messages.produce_response import ProduceResponse
from barnabas.wire.primitives import write_uvarint
from benchmarks import frames, loaders, questions
from benchmarks.frames import Topic
from benchmarks.rows import Figure, Row
from benchmarks.targets import PAGE_CACHE, Target
from tests.hostile.elements import element_floods
from tests.hostile.served import first_requests, served
from tests.hostile.target import CONNECTION_BYTES, MEBIBYTE, frame
from tests.interop.kafka import HOST, ToolError

Address = tuple[str, int]
Attack = Callable[[Address, Topic], None]

HALF_FRAMES, PROMISED = 300, 90_000_000
SLOW, IDLE, DEAF, STORMS, FLOODERS = 1_000, 5_000, 60, 2, 4
INFLATED = 64 << 20
ROUNDS = 400
"""Of a look, 2 ms each."""
BURSTS_ROUNDS = 2_000
"""The same where an attack comes in a burst each second: a look sees four of them, not one or none."""
LOOKS = 5
FILES = 8_000
SEND_BYTES = 64 << 10
"""What the kernel takes of an attacker at one go. It copies megabytes without a pause, and for two
milliseconds the node gets no core that an attacker on another machine would not have."""
PROBE = struct.pack(">ihhih", 10, 18, 0, 7, -1)
RESPONSE_HEADER = 5
"""Bytes: the correlation id, and no tagged fields."""
READY_SECONDS = 60.0
NEWEST = dict(served())
"""The last version of each API that a broker listener serves."""
LONG = 2_000
"""Elements that are read in slices, of whatever kind."""
FLEXIBLE_TAGS = 64
"""The most that a message may have."""


# -- attacks: each goes on until its process is killed -------------------------------------------


def half_frames(address: Address, topic: Topic) -> None:
    """Requests that promise 90 MB and stop."""
    del topic
    start = struct.pack(">ihhih", PROMISED, 0, 9, 1, -1) + bytes(4_000)
    _hold([_open(address, start) for _ in range(HALF_FRAMES)])


def one_byte_a_second(address: Address, topic: Topic) -> None:
    """A thousand clients that need a quarter of an hour for one request."""
    del topic
    whole = struct.pack(">ihhih", 1_000, 3, 9, 1, -1) + bytes(990)
    clients = []
    for _ in range(SLOW):
        clients.append(_open(address, PROBE))
        clients[-1].recv(1 << 10)
    for at in range(len(whole)):
        began = time.monotonic()
        for client in clients:
            client.send(whole[at : at + 1])
        if at == 0:
            ready.set()
        time.sleep(max(0.0, 1 - (time.monotonic() - began)))


def idle_connections(address: Address, topic: Topic) -> None:
    """Five thousand, each of which has asked something once."""
    del topic
    clients = []
    for _ in range(IDLE):
        clients.append(_open(address, PROBE))
        clients[-1].recv(1 << 10)  # one after the other: the queue of the listener is short
    _hold(clients)


def never_reading(address: Address, topic: Topic) -> None:
    """Clients that ask for megabytes over and over and read nothing; who is closed comes again."""
    ask = frames.fetch_frame(topic)
    clients = []
    for _ in range(DEAF):
        client = _open(address)
        client.setblocking(False)
        clients.append(client)
    while True:
        for at, client in enumerate(clients):
            try:
                client.send(ask)
            except BlockingIOError:
                continue
            except OSError:
                clients[at] = _open(address)
                clients[at].setblocking(False)
        ready.set()
        time.sleep(0.05)


def connection_storm(address: Address, topic: Topic) -> None:
    """Connections that ask something and go."""
    del topic
    ready.set()
    while True:
        with contextlib.suppress(OSError), _open(address, PROBE):
            pass


def long_arrays(address: Address, topic: Topic) -> None:
    """For each API and array a request that is as long as we take, and one that is longer."""
    del topic
    sent: list[bytes] = []
    for key, version in NEWEST.items():
        for count in (ELEMENTS_OF[key] - 10, 2 * ELEMENTS_OF[key]):
            sent += element_floods(API[key].request, version, count).values()
    _flood(address, sent)


def tag_floods(address: Address, topic: Topic) -> None:
    """For each API a request with very many tagged fields, some that are still allowed."""
    del topic
    sent = []
    for key, api in API.items():
        if api.on_broker and api.max_version >= api.flexible:
            body = encode(api.request(), api.max_version)[:-1]
            sent += [
                frame(key, api.max_version, body + _tags(count))
                for count in (FLEXIBLE_TAGS, 100_000)
            ]
    _flood(address, sent)


def compression_bombs(address: Address, topic: Topic) -> None:
    """Batches of few bytes that become 64 MB, in the four codecs."""
    zeros = bytes(INFLATED)
    block = bytes(cramjam.snappy.compress_raw(bytes(1 << 20)))
    snappy = XERIAL_MAGIC + bytes(8) + (struct.pack(">i", len(block)) + block) * (INFLATED >> 20)
    packed = [
        (Codec.GZIP, compress(Codec.GZIP, zeros)),
        (Codec.SNAPPY, snappy),
        (Codec.LZ4, compress(Codec.LZ4, zeros)),
        (Codec.ZSTD, compress(Codec.ZSTD, zeros)),
    ]
    bombs = [frames.produce_request(topic, 0, _bomb(*each)) for each in packed]
    for bomb in bombs:  # a node that takes one has not looked into it
        with _open(address, bomb) as client, client.makefile("rb") as stream:
            body = stream.read(int.from_bytes(stream.read(frames.SIZE_BYTES)))
        answer = decode(ProduceResponse, frames.PRODUCE_VERSION, body, RESPONSE_HEADER)
        assert answer.responses[0].partition_responses[0].error_code
    _flood(address, bombs)


def large_answers(address: Address, topic: Topic, *, read: bool) -> None:
    """Clients that ask for all groups, offsets, producers and so on of a node that has thousands."""
    del topic
    questions.keep_asking(address, [*questions.questions().values()], ready.set, read=read)


ON_MUCH_STATE: dict[str, Attack] = {
    "200 clients ask for large answers": partial(large_answers, read=True),
    "200 clients ask for large answers and never read": partial(large_answers, read=False),
}

ATTACKS: dict[str, Attack] = {
    "300 half frames of 90 MB": half_frames,
    "1,000 clients, one byte a second": one_byte_a_second,
    "5,000 idle connections": idle_connections,
    "60 clients that never read": never_reading,
    "a storm of connections": connection_storm,
    "floods of array elements, every API": long_arrays,
    "floods of tagged fields, every API": tag_floods,
    "compression bombs, four codecs": compression_bombs,
    **ON_MUCH_STATE,
}

CONNECTIONS = {
    "300 half frames of 90 MB": HALF_FRAMES,
    "1,000 clients, one byte a second": SLOW,
    "5,000 idle connections": IDLE,
    "60 clients that never read": DEAF,
    **dict.fromkeys(ON_MUCH_STATE, questions.CLIENTS),
}
"""How many an attack keeps open; others have a few."""

LONG_LOOKS = {"1,000 clients, one byte a second": BURSTS_ROUNDS}
"""Rounds of a look; others have `ROUNDS`."""

MORE_LOOKS = {"60 clients that never read": 3 * LOOKS}
"""The attack is over in the first tenth of a look, when the sockets are full: few events meet it."""

TOPIC_CONFIGS = {
    "compression bombs, four codecs": {"cleanup.policy": "compact", "max.message.bytes": "16777216"}
}
"""Of the topic that is attacked: records are inflated only where their keys count."""

ready: multiprocessing.synchronize.Event
"""Set by an attack that has begun; of its process alone."""


def _bomb(codec: Codec, payload: bytes) -> bytes:
    """A batch of one record whose records are this."""
    batch = bytearray(build_batch([(None, b"v", frames.TIMESTAMP, ())])[: HEADER.size])
    batch += payload
    struct.pack_into(">i", batch, 8, len(batch) - 12)
    struct.pack_into(">h", batch, 21, int(codec))
    write_crc(batch, 0, len(batch))
    return bytes(batch)


def _tags(count: int) -> bytes:
    out = bytearray()
    write_uvarint(out, count)
    for tag in range(1_000, 1_000 + count):
        write_uvarint(out, tag)
        out.append(0)
    return bytes(out)


def _open(address: Address, first: bytes = b"") -> socket.socket:
    client = socket.create_connection(address, timeout=30)
    client.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BYTES)
    client.sendall(first)
    return client


def _hold(clients: list[socket.socket]) -> None:
    ready.set()
    while clients:
        time.sleep(1)


def _flood(address: Address, sent: list[bytes]) -> None:
    """A few connections that send one request after another, at once when the last is answered."""
    order = random.Random(1)
    clients: list[socket.socket | None] = [None] * FLOODERS
    while True:
        for at in range(FLOODERS):
            try:
                client = clients[at] or _open(address)
                clients[at] = client
                client.settimeout(2)
                client.sendall(order.choice(sent))
                if not client.recv(1 << 20):
                    clients[at] = None
            except TimeoutError:
                continue  # it waits; the next request queues up behind
            except OSError:
                clients[at] = None
        ready.set()


def _attacker(
    name: str, address: Address, topic: Topic, started: multiprocessing.synchronize.Event
) -> None:
    global ready
    ready = started
    os.nice(19)
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(FILES, hard), hard))
    ATTACKS[name](address, topic)


# -- what others see -----------------------------------------------------------------------------


@contextlib.contextmanager
def attacked(name: str, target: Target, topic: Topic) -> Iterator[None]:
    """While it goes on. Raises `ToolError` when it does not begin."""
    context = multiprocessing.get_context("spawn")
    started = context.Event()
    address = (HOST, target.node.port)
    process = context.Process(target=_attacker, args=(name, address, topic, started), daemon=True)
    process.start()
    try:
        if not started.wait(READY_SECONDS):
            raise ToolError(f"{name} does not begin")
        yield
        if not process.is_alive():
            raise ToolError(f"{name} has ended too soon")
    finally:
        process.kill()
        process.join()


def p99(target: Target, rounds: int) -> float:
    """Produce → long-polling fetch of a client that does nothing wrong every 2 ms, ms."""
    topic = target.topic(1, PAGE_CACHE)
    try:
        return loaders.wire_latency(target.node, topic, rounds).paced_p99_us / 1000
    finally:
        target.drop(topic)


def attack(name: str, connections: int, rounds: int) -> Callable[[Target], tuple[float, ...]]:
    """p99 beside the attack ÷ that of the quiet node, medians of a few looks each; by how many MB the
    node's memory grows at most, beyond what its connections may cost."""

    def measure(target: Target) -> tuple[float, ...]:
        topic = target.topic(1, PAGE_CACHE, TOPIC_CONFIGS.get(name))
        if name not in TOPIC_CONFIGS:
            megabyte = frames.produce_frame(topic, 0, 900, 1_000)
            loaders.wire_produce(target.node, [megabyte], 1, 5, 40)
        if name in ON_MUCH_STATE:
            questions.fill((HOST, target.node.port))
        else:
            _know_all(target)
        quiet, beside, grown = [], [], []
        for _ in range(MORE_LOOKS.get(name, LOOKS)):
            if name in ON_MUCH_STATE:
                time.sleep(MEMBER_GONE_MS / 1000)  # until the last attackers' questions are gone
            quiet.append(p99(target, rounds))
            target.node.forget_peak()
            before = target.node.peak_bytes()
            with attacked(name, target, topic):
                beside.append(p99(target, rounds))
            grown.append(target.node.peak_bytes() - before)
        target.drop(topic)
        growth = max(0, max(grown) - connections * CONNECTION_BYTES)
        return statistics.median(beside) / statistics.median(quiet), growth / MEBIBYTE

    return measure


def _know_all(target: Target) -> None:
    """Each API is asked for once, with few elements and with many: what it takes to learn to read that
    is not the attack's doing."""
    long = (
        element_floods(API[key].request, version, min(LONG, ELEMENTS_OF[key] - 10)).values()
        for key, version in NEWEST.items()
    )
    for request in chain(first_requests(), *long):
        with contextlib.suppress(OSError), _open((HOST, target.node.port)) as client:
            client.settimeout(5)
            client.sendall(request)
            client.recv(1)


def hostile_rows() -> list[Row]:
    """All attacks."""
    return [
        Row(
            name,
            (
                Figure(f"{name}: p99 of others ÷ that alone", "×", 5, smaller_is_better=True),
                Figure(f"{name}: memory grows by", "MiB", 32, smaller_is_better=True),
            ),
            attack(name, CONNECTIONS.get(name, 0), LONG_LOOKS.get(name, ROUNDS)),
        )
        for name in ATTACKS
    ]
