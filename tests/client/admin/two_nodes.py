"""Two nodes in the simulator that say what they are told to, and an Admin that asks them."""

from collections.abc import Awaitable, Callable

from barnabas.client.admin.api import Admin
from barnabas.client.admin.calls import AdminConfig, Calls
from barnabas.client.cluster import Cluster
from barnabas.client.config import ClientConfig
from barnabas.testing.sim import SimWorld
from barnabas.wire.apis import API
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.messages.api_versions_response import ApiVersion, ApiVersionsResponse
from barnabas.wire.messages.create_topics_request import CreateTopicsRequest
from barnabas.wire.messages.create_topics_response import CreatableTopicResult, CreateTopicsResponse
from barnabas.wire.messages.delete_groups_request import DeleteGroupsRequest
from barnabas.wire.messages.delete_groups_response import (
    DeletableGroupResult,
    DeleteGroupsResponse,
)
from barnabas.wire.messages.describe_topic_partitions_request import DescribeTopicPartitionsRequest
from barnabas.wire.messages.describe_topic_partitions_response import (
    Cursor,
    DescribeTopicPartitionsResponse,
)
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import Coordinator, FindCoordinatorResponse
from barnabas.wire.messages.list_offsets_request import ListOffsetsRequest
from barnabas.wire.messages.list_offsets_response import (
    ListOffsetsPartitionResponse,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
)
from barnabas.wire.messages.metadata_request import MetadataRequest
from barnabas.wire.messages.metadata_response import (
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from tests.client.fake_node import PORT, TOPIC_ID, FakeNode


class Truth:
    """What both nodes know: who leads, coordinates, controls; and what was asked of whom."""

    def __init__(self) -> None:
        self.hosts: list[str] = []
        self.told_leaders = {0: 1, 1: 1}
        self.leaders = {0: 1, 1: 1}
        self.coordinator = 1
        self.controller = 2
        self.silent_about = ""
        self.pages = True
        self.mute = False
        self.asked: list[tuple[int, str, object]] = []


class TruthfulNode(FakeNode):
    """Node `number`. It refuses what is another's business."""

    def __init__(self, truth: Truth, number: int, host: str) -> None:
        self.truth = truth
        super().__init__(host, 2)
        self.number = number

    @property
    def mute(self) -> bool:
        return self.truth.mute

    @mute.setter
    def mute(self, value: bool) -> None:
        assert not value

    def api_versions(self, version: int) -> ApiVersionsResponse:
        assert version
        keys = [
            ApiVersion(key, api.min_version, api.max_version)
            for key, api in API.items()
            if key != DescribeTopicPartitionsRequest.API_KEY or self.truth.pages
        ]
        return ApiVersionsResponse(api_keys=keys)

    def answer(self, request: Message) -> Message:
        truth = self.truth
        match request:
            case MetadataRequest():
                return self._cluster(request)
            case CreateTopicsRequest():
                names = [each.name for each in request.topics]
                truth.asked.append((self.number, "create", names))
                code = 0 if self.number == truth.controller else ErrorCode.NOT_CONTROLLER
                told = [name for name in names if name != truth.silent_about]
                return CreateTopicsResponse(
                    topics=[CreatableTopicResult(name, error_code=code) for name in told]
                )
            case ListOffsetsRequest():
                return self._offsets(request)
            case FindCoordinatorRequest():
                truth.asked.append((self.number, "find", list(request.coordinator_keys)))
                found = [Coordinator(key, truth.coordinator) for key in request.coordinator_keys]
                return FindCoordinatorResponse(coordinators=found)
            case DeleteGroupsRequest():
                truth.asked.append((self.number, "delete", list(request.groups_names)))
                code = 0 if self.number == 2 else ErrorCode.NOT_COORDINATOR
                truth.coordinator = 2
                return DeleteGroupsResponse(
                    results=[DeletableGroupResult(name, code) for name in request.groups_names]
                )
            case DescribeTopicPartitionsRequest():
                truth.asked.append((self.number, "page", request.cursor is not None))
                return DescribeTopicPartitionsResponse(next_cursor=Cursor("t", 1))
        raise AssertionError(f"no answer to {request.NAME}")

    def _cluster(self, request: MetadataRequest) -> MetadataResponse:
        partitions = [
            MetadataResponsePartition(partition_index=number, leader_id=leader, leader_epoch=0)
            for number, leader in self.truth.told_leaders.items()
        ]
        self.truth.told_leaders = dict(self.truth.leaders)
        topics = [
            MetadataResponseTopic(name="t", topic_id=TOPIC_ID, partitions=partitions)
            if each.name == "t"
            else MetadataResponseTopic(3, each.name)
            for each in request.topics or ()
        ]
        brokers = [
            MetadataResponseBroker(node_id=number + 1, host=host, port=PORT)
            for number, host in enumerate(self.truth.hosts)
        ]
        self.truth.asked.append((self.number, "metadata", [each.name for each in topics]))
        return MetadataResponse(brokers=brokers, controller_id=self.truth.controller, topics=topics)

    def _offsets(self, request: ListOffsetsRequest) -> ListOffsetsResponse:
        wanted = [part.partition_index for part in request.topics[0].partitions]
        self.truth.asked.append((self.number, "offsets", wanted))
        answers = [
            ListOffsetsPartitionResponse(
                number,
                0 if self.truth.leaders[number] == self.number else 6,
                offset=100 + number,
            )
            for number in wanted
        ]
        return ListOffsetsResponse(topics=[ListOffsetsTopicResponse("t", answers)])


def play(
    work: Callable[[Admin, Truth], Awaitable[None]],
    *,
    prepare: Callable[[list[TruthfulNode]], None] = lambda _nodes: None,
    retries: int = 100,
) -> Truth:
    """Run `work` with an Admin on one host and two nodes on others; what was asked of them."""
    world = SimWorld(1)
    truth = Truth()
    servers, client = [world.host("one"), world.host("two")], world.host("client")
    truth.hosts = [server.address for server in servers]
    nodes = [TruthfulNode(truth, n + 1, server.address) for n, server in enumerate(servers)]
    prepare(nodes)

    async def on_client() -> None:
        config = ClientConfig(api_timeout_ms=10_000, request_timeout_ms=3_000)
        async with Cluster(client.ports, [(truth.hosts[0], PORT)], config) as cluster:
            admin = Admin.over(cluster)
            admin._made = Calls(cluster, AdminConfig(retries))
            await work(admin, truth)

    async def main() -> None:
        for node, server in zip(nodes, servers, strict=True):
            await server.spawn(node.start(server.ports))
        try:
            await client.spawn(on_client())
        finally:
            for node in nodes:
                node.stop()

    world.run(main())
    return truth
