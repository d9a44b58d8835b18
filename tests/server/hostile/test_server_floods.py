"""Too much of everything against the real process: half frames, arrays, answers that nobody reads."""

import os
import signal
import struct
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from barnabas.records.builder import build_batch
from barnabas.server.requests.limits import ELEMENTS_OF
from barnabas.wire import codec
from barnabas.wire.apis import API
from barnabas.wire.messages.create_topics_request import CreatableTopic, CreateTopicsRequest
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from barnabas.wire.messages.fetch_response import FetchResponse
from barnabas.wire.messages.metadata_request import MetadataRequest, MetadataRequestTopic
from tests.server.hostile.elements import element_floods
from tests.server.hostile.floods import HALF_FRAMES, PROMISED, fetch, try_send
from tests.server.hostile.served import served
from tests.server.hostile.target import (
    CONNECTION_BYTES,
    GROWTH_MAX,
    MEBIBYTE,
    NAMED_VERSION,
    PROBE,
    Target,
    frame,
    now_ms,
    produce,
    request,
)

pytestmark = [pytest.mark.processes, pytest.mark.slow]

DEAF = 60
WIDE = ("wide0", "wide1")
SERVED = sorted({key for key, _ in served()})


@pytest.mark.parametrize("sent", [4, 4_000, 400_000])
def test_partial_frames_with_large_declared_sizes_use_bounded_memory(
    target: Target, sent: int
) -> None:
    start = struct.pack(">ihhih", PROMISED, 0, 9, 1, -1) + bytes(sent)
    growth = GROWTH_MAX + HALF_FRAMES * CONNECTION_BYTES
    with target.attack(growth=growth), ExitStack() as stack:
        for _ in range(HALF_FRAMES):
            client = stack.enter_context(target.connect())
            try_send(client, start[: 4 + sent])
        time.sleep(0.3)
        target.honest()
        with target.connect() as client:
            big = bytes(build_batch([(b"k", bytes(900_000), now_ms(), ())]))
            assert produce(client, "honest", big).error_code == 0
    assert len(target.new_log()) <= HALF_FRAMES


def test_frames_that_queue_behind_a_parked_fetch(target: Target) -> None:
    park = request(fetch("honest", 0, max_wait_ms=2**31 - 1, min_bytes=2**31 - 1), NAMED_VERSION)
    noise = frame(3, 4, b"\0\0\0\1" + struct.pack(">h", 30_000) + b"x" * 30_000 + b"\1")
    with target.attack(), ExitStack() as stack:
        for _ in range(100):
            try_send(stack.enter_context(target.connect()), park + noise * 50)
        target.honest()


@pytest.mark.in_ci("Produce", "Fetch", "Metadata", "JoinGroup")
@pytest.mark.parametrize("key", SERVED, ids=lambda key: API[key].name)
def test_floods_of_array_elements(target: Target, key: int) -> None:
    api, most = API[key], ELEMENTS_OF[key]
    with target.attack():
        for count in (most - 10, most + 1):
            for path, flood in element_floods(api.request, api.max_version, count).items():
                with target.connect() as client:
                    assert (client.outcome(flood) is None) == (count > most), (path, count)


@pytest.mark.release
@pytest.mark.parametrize("api", ["OffsetFetch", "AddPartitionsToTxn"])
def test_floods_of_requests_for_unavailable_coordinators(tmp_path: Path, api: str) -> None:
    """Each of 90,000 questions fails, and nothing of a failure stays."""
    (key,) = (key for key in SERVED if API[key].name == api)
    node = Target(tmp_path, {"barnabas.slow.request.ms": "-1"})
    with node:
        node.make_topic("honest")
        node.honest()
        floods = element_floods(API[key].request, API[key].max_version, ELEMENTS_OF[key] - 10)
        with node.attack(lines=0):
            for flood in floods.values():
                with node.connect() as client:
                    assert client.outcome(flood)


@pytest.mark.release
def test_floods_of_elements_in_old_versions(target: Target) -> None:
    with target.attack():
        for key in SERVED:
            api = API[key]
            for flood in element_floods(api.request, api.min_version, 150_000).values():
                with target.connect() as client:
                    assert client.outcome(flood) is None


def test_a_long_request_without_records(target: Target) -> None:
    flood = frame(3, 4, struct.pack(">i", 20_000_000) + b"\0\0" * 20_000_000 + b"\1")
    with target.attack(lines=1), target.connect() as client:
        assert client.outcome(flood) is None


@pytest.fixture(scope="module")
def large_topic(target: Target) -> str:
    """A topic of 12 MiB."""
    target.make_topic("large")
    batch = bytes(build_batch([(b"k", bytes(1_000_000), now_ms(), ())]))
    with target.connect() as client:
        for _ in range(12):
            assert produce(client, "large", batch).error_code == 0
    return "large"


def test_clients_that_never_read_their_responses(target: Target, large_topic: str) -> None:
    """Cached pages are sent from the file, and take none of the node's memory."""
    for path in (target.data / f"{large_topic}-0").iterdir():
        path.read_bytes()
    ask = request(fetch(large_topic, 0), NAMED_VERSION)
    growth = GROWTH_MAX + DEAF * CONNECTION_BYTES
    with target.attack(lines=DEAF, growth=growth), ExitStack() as stack:
        for _ in range(DEAF):
            client = stack.enter_context(target.connect(receive_buffer=4096))
            client.send(ask * 3)
        time.sleep(0.3)
        target.honest()


def test_clients_that_never_read_responses_served_from_disk(tmp_path: Path) -> None:
    with Target(tmp_path, {"socket.listen.backlog.size": "1000"}) as node, ExitStack() as stack:
        node.make_topic("cold")
        clients = [stack.enter_context(node.connect(receive_buffer=4096)) for _ in range(250)]
        batch = bytes(build_batch([(b"k", bytes(1_000_000), now_ms(), ())]))
        for _ in range(3):
            assert produce(clients[0], "cold", batch).error_code == 0
        for path in (node.data / "cold-0").glob("*.log"):
            with path.open() as file:
                os.fsync(file)
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        node.forget_peak()
        before = node.peak_bytes()
        node.process.send_signal(signal.SIGSTOP)  # so that it finds all requests at once
        for client in clients:
            client.send(request(fetch("cold", 0), NAMED_VERSION))
        node.process.send_signal(signal.SIGCONT)
        for client in clients:
            with suppress(ConnectionResetError):
                client.socket.recv(1)
        assert node.peak_bytes() - before <= 3 * GROWTH_MAX


@pytest.mark.release
def test_small_requests_with_large_responses(tmp_path: Path) -> None:
    """Twenty bytes ask for 10,000 partitions; whether others ask the same or not, and read or not."""
    # The first retention check would open all partitions, in the middle of the measurement.
    node = Target(tmp_path, {"log.initial.task.delay.ms": "3600000"})
    with node:
        node.make_topic("honest")
        node.honest()
        with node.connect() as client:
            for name in WIDE:
                made = client.ask(CreateTopicsRequest([CreatableTopic(name, 5_000, 1)]), 5)
                assert isinstance(made, CreateTopicsResponse)
                assert made.topics[0].error_code == 0
            same = request(MetadataRequest(None), NAMED_VERSION)
            client.send(same)
            assert client.receive()
        growth = GROWTH_MAX + 2 * DEAF * CONNECTION_BYTES
        with node.attack(growth=growth), ExitStack() as stack:
            for number in range(DEAF):
                topics = [MetadataRequestTopic(name=name) for name in (*WIDE, f"no{number}")]
                other = MetadataRequest(topics, allow_auto_topic_creation=False)
                for ask in (request(other, NAMED_VERSION), same):
                    stack.enter_context(node.connect(receive_buffer=4096)).send(ask)
            time.sleep(3)
            node.honest()
            with node.connect() as client:
                client.send(same)
                assert client.receive(), "who asks what others did gets what they got"


def test_a_connection_closed_in_the_middle_of_a_response(target: Target, large_topic: str) -> None:
    with target.attack(lines=0):
        for _ in range(20):
            with target.connect(receive_buffer=4096) as client:
                client.send(request(fetch(large_topic, 0), NAMED_VERSION))
                assert client.socket.recv(100)


def test_responses_arrive_whole_at_a_slow_reader(target: Target, large_topic: str) -> None:
    with target.attack(lines=0), target.connect(receive_buffer=4096) as client:
        asked = request(fetch(large_topic, 0), NAMED_VERSION)
        client.send(asked)
        first = client.receive()
        assert first is not None
        client.send(asked + PROBE)
        answer = client.receive()
        assert answer is not None
        assert min(len(first), len(answer)) > 1_000_000
        response = codec.decode(FetchResponse, NAMED_VERSION, memoryview(answer), 5)
        assert response.error_code == 0
        probe = client.receive()
        assert probe is not None
        assert probe[:4] == PROBE[8:12]


def test_idle_connections_cost_little(target: Target) -> None:
    with target.attack(lines=0, growth=8 * MEBIBYTE + 400 * CONNECTION_BYTES), ExitStack() as stack:
        for _ in range(400):
            stack.enter_context(target.connect())
        target.honest()


def test_a_storm_of_connections(target: Target) -> None:
    with target.attack(lines=0):
        for _ in range(1000):
            with target.connect():
                pass


@pytest.fixture
def strict(tmp_path: Path) -> Iterator[Target]:
    """A node with tight limits."""
    settings = {
        "connections.max.idle.ms": "10000",
        "max.connections": "20",
        "connection.failed.authentication.delay.ms": "10",
    }
    node = Target(tmp_path, settings)
    with node:
        node.settle()
        yield node


@pytest.mark.effect_of("connections.max.idle.ms")
def test_max_connections_and_the_idle_timeout_are_enforced(strict: Target) -> None:
    with ExitStack() as stack:
        clients = [stack.enter_context(strict.connect()) for _ in range(20)]
        with strict.connect() as one_too_many:
            assert one_too_many.closed_by_node()
        assert clients[0].outcome(request(MetadataRequest(topics=[]), 4)) is not None
        half = clients[1]
        half.send(b"\0\0\1\0half")
        for client in clients:
            assert client.closed_by_node()  # idle, within WAIT_SECONDS
    with strict.connect() as client:
        assert client.outcome(request(MetadataRequest(topics=[]), 4)) is not None
    assert len([line for line in strict.new_log() if "max.connections" in line]) == 1
