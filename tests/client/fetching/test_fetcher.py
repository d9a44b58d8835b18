"""Which node is read from: a leader and a follower in the simulator."""

from collections.abc import Awaitable, Callable

import pytest

from barnabas.client.cluster import Cluster
from barnabas.client.config import FetchConfig
from barnabas.client.fetching.fetcher import SPARES_MS, Fetcher
from barnabas.records.builder import build_batch
from barnabas.testing.sim import SimWorld
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.messages.fetch_request import FetchRequest
from barnabas.wire.messages.fetch_response import (
    FetchableTopicResponse,
    FetchResponse,
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionData,
)
from barnabas.wire.messages.metadata_request import MetadataRequest
from barnabas.wire.messages.metadata_response import (
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from tests.client.fake_node import PORT, TOPIC_ID, FakeNode
from tests.server.calm import Session, calm
from tests.sim.node_host import PORT as NODE_PORT

pytestmark = pytest.mark.simulated

T0 = ("t", 0)


class Two:
    """What both nodes know. Node 1 leads as far as Metadata says."""

    def __init__(self) -> None:
        self.hosts: dict[int, str] = {}
        self.listed = [1, 2]
        self.leader = 1
        self.log = [bytes(build_batch([(None, b"0", 1, ())], base_offset=0))]
        self.racks: dict[str, int] = {}
        """The node that a reader of a rack is sent to."""
        self.asked: list[int | str] = []
        """Nodes that had a Fetch, and "metadata"."""
        self.empty: list[int] = []
        """For how long (ms) to throttle, in each of the next answers to Fetch; they say no more."""

    def append(self) -> None:
        number = len(self.log)
        self.log.append(bytes(build_batch([(None, b"%d" % number, 1, ())], base_offset=number)))


class OneOfTwo(FakeNode):
    """A node that reads out its log to those who are right here."""

    def __init__(self, two: Two, number: int, host: str) -> None:
        super().__init__(host, 1)
        self.two = two
        self.number = number

    def answer(self, request: Message) -> Message:
        if isinstance(request, MetadataRequest):
            self.two.asked.append("metadata")
            return self._picture()
        assert isinstance(request, FetchRequest)
        self.two.asked.append(self.number)
        ((asked,),) = (topic.partitions for topic in request.topics)
        if self.two.empty:
            return FetchResponse(throttle_time_ms=self.two.empty.pop())
        two, data, nodes = self.two, PartitionData(high_watermark=len(self.two.log)), []
        closer = two.racks.get(request.rack_id, -1)
        if self.number != two.leader and self.number != closer:
            data.error_code = ErrorCode.NOT_LEADER_OR_FOLLOWER
            data.current_leader = LeaderIdAndEpoch(leader_id=two.leader, leader_epoch=7)
            nodes = [NodeEndpoint(node_id=two.leader, host=two.hosts[two.leader], port=PORT)]
        elif self.number == two.leader and closer not in (-1, two.leader):
            data.preferred_read_replica = closer
        else:
            data.records = memoryview(b"".join(two.log[asked.fetch_offset :]))
        topic = FetchableTopicResponse(topic="t", topic_id=TOPIC_ID, partitions=[data])
        return FetchResponse(responses=[topic], node_endpoints=nodes)

    def _picture(self) -> MetadataResponse:
        brokers = [
            MetadataResponseBroker(node_id=node, host=self.two.hosts[node], port=PORT)
            for node in self.two.listed
        ]
        partition = MetadataResponsePartition(partition_index=0, leader_id=1, leader_epoch=0)
        topic = MetadataResponseTopic(name="t", topic_id=TOPIC_ID, partitions=[partition])
        return MetadataResponse(brokers=brokers, cluster_id="c", topics=[topic])


def play(work: Callable[[Two, Fetcher, dict[int, OneOfTwo]], Awaitable[None]], rack: str) -> None:
    """A reader at the beginning of `t`, and both nodes."""
    world, two = SimWorld(1), Two()
    client = world.host("client")
    servers = {number: world.host(f"node{number}") for number in (1, 2)}
    two.hosts.update((number, server.address) for number, server in servers.items())
    nodes = {number: OneOfTwo(two, number, server.address) for number, server in servers.items()}

    async def on_client() -> None:
        config = FetchConfig(client_rack=rack)
        async with (
            Cluster(client.ports, [(two.hosts[1], PORT)]) as cluster,
            Fetcher(cluster, config) as fetcher,
        ):
            await fetcher.assign({T0: 0})
            two.asked.clear()
            await work(two, fetcher, nodes)

    async def main() -> None:
        for number, server in servers.items():
            await server.spawn(nodes[number].start(server.ports))
        await client.spawn(on_client())
        for node in nodes.values():
            node.stop()

    world.run(main())


async def value(fetcher: Fetcher) -> bytes | None:
    """That of the next record."""
    while True:
        taken = await fetcher.poll(60_000)
        if taken is not None:
            return taken.records[0].value


def test_a_leader_named_in_an_error_response_is_used_without_backoff_or_metadata() -> None:
    async def work(two: Two, fetcher: Fetcher, _nodes: dict[int, OneOfTwo]) -> None:
        two.leader = 2
        fetcher._cluster.metadata.nodes.pop(2)  # a node that is new to us, too
        before = fetcher._clock.monotonic_ms()
        assert await value(fetcher) == b"0"
        assert fetcher._clock.monotonic_ms() - before < 100  # virtual: less than a pause
        assert two.asked[:2] == [1, 2]
        assert "metadata" not in two.asked

    play(work, "")


def test_a_reader_is_sent_to_the_closest_replica_and_returns_when_that_is_gone() -> None:
    async def work(two: Two, fetcher: Fetcher, nodes: dict[int, OneOfTwo]) -> None:
        two.racks["b"] = 2
        assert await value(fetcher) == b"0"
        assert two.asked[:2] == [1, 2]
        two.asked.clear()
        two.append()
        assert await value(fetcher) == b"1"
        assert 1 not in two.asked
        nodes[2].stop()
        two.racks.clear()
        two.append()
        assert await value(fetcher) == b"2"
        assert two.asked[-1] == 1

    play(work, "b")


def test_a_replica_that_is_not_known_yet_is_looked_up() -> None:
    async def work(two: Two, fetcher: Fetcher, _nodes: dict[int, OneOfTwo]) -> None:
        fetcher._cluster.metadata.nodes.pop(2)
        two.racks["b"] = 2
        assert await value(fetcher) == b"0"
        assert "metadata" in two.asked
        assert two.asked[-1] == 2

    play(work, "b")


def test_a_partition_missing_from_a_response_is_reported_and_fetched_again(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def work(two: Two, fetcher: Fetcher, _nodes: dict[int, OneOfTwo]) -> None:
        two.empty = [0, 0]
        before = fetcher._clock.monotonic_ms()
        assert await value(fetcher) == b"0"
        assert fetcher._clock.monotonic_ms() - before > 100  # virtual: with pauses

    play(work, "")
    (told,) = caplog.messages
    assert "the response omits some partitions" in told


def test_a_reader_over_its_quota_gets_an_empty_response_and_no_warning(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def work(two: Two, fetcher: Fetcher, _nodes: dict[int, OneOfTwo]) -> None:
        two.empty = [500, 500]
        assert await value(fetcher) == b"0"

    play(work, "")
    assert caplog.messages == []


def test_a_partition_at_its_end_does_not_hold_up_others() -> None:
    """A node answers one request at a time: one that waits there for events of the first partition keeps
    the reader from the rest of the second."""
    events = 40

    async def scenario(s: Session) -> None:
        await s.create("t", 2)
        for index, count in ((0, 1), (1, events)):
            for _ in range(count):
                await s.produce("t", s.batch(b"x"), index=index)
        config = FetchConfig(max_partition_fetch_bytes=300, fetch_max_wait_ms=60_000)  # a few
        async with (
            Cluster(s.host.ports, [(s.node.host.address, NODE_PORT)]) as cluster,
            Fetcher(cluster, config) as fetcher,
        ):
            await fetcher.assign({("t", 0): 0, ("t", 1): 0})
            before = s.now
            while sum(fetcher.positions().values()) < 1 + events:
                assert await value(fetcher) == b"x"
            assert s.now - before < 60_000  # virtual

    calm(scenario)


def test_large_responses_reuse_buffers_that_are_freed_later() -> None:
    """Each is smaller than the one before, and the last is small: nobody waits for more of it."""
    values = [bytes([size]) * size * 100_000 for size in (8, 6, 4, 2)] + [b"small"]

    async def scenario(s: Session) -> None:
        await s.create("t", 1)
        async with (
            Cluster(s.host.ports, [(s.node.host.address, NODE_PORT)]) as cluster,
            Fetcher(cluster) as fetcher,
        ):
            await fetcher.assign({T0: 0})
            for sent in values:
                await s.produce("t", s.batch(sent))
                assert await value(fetcher) == sent
                assert len(fetcher._spares) == 1
            await s.host.ports.clock.sleep(SPARES_MS)
            assert not fetcher._spares

    calm(scenario)


def test_a_single_partition_is_fetched_with_all_of_shared_fetch_bytes() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", 1)
        for _ in range(10):
            await s.produce("t", s.batch(bytes(200)))
        config = FetchConfig(max_partition_fetch_bytes=300, shared_fetch_bytes=10_000)
        async with (
            Cluster(s.host.ports, [(s.node.host.address, NODE_PORT)]) as cluster,
            Fetcher(cluster, config) as fetcher,
        ):
            await fetcher.assign({T0: 0})
            assert len((await fetcher.poll(60_000)).records) == 10

    calm(scenario)
