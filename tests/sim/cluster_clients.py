"""The single node's clients, taught to find leaders and coordinators, and an operator.

A route is kept until its node returns an error, so clients do talk to deposed leaders.
"""

from dataclasses import dataclass, field

from barnabas.client.errors import ClientError, ConnectionLost
from barnabas.records.batch import crc_valid, iter_batches
from barnabas.records.builder import build_batch
from barnabas.records.errors import CorruptRecord
from barnabas.testing.checkers import Violation
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import alter_client_quotas_request as quotas
from barnabas.wire.messages import alter_partition_reassignments_request as moves
from barnabas.wire.messages.add_raft_voter_request import AddRaftVoterRequest, Listener
from barnabas.wire.messages.add_raft_voter_response import AddRaftVoterResponse
from barnabas.wire.messages.alter_client_quotas_response import AlterClientQuotasResponse
from barnabas.wire.messages.alter_partition_reassignments_response import (
    AlterPartitionReassignmentsResponse,
)
from barnabas.wire.messages.create_topics_request import (
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from barnabas.wire.messages.elect_leaders_request import ElectLeadersRequest
from barnabas.wire.messages.elect_leaders_response import ElectLeadersResponse
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from barnabas.wire.messages.list_offsets_request import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsTopic,
)
from barnabas.wire.messages.list_offsets_response import ListOffsetsResponse
from barnabas.wire.messages.metadata_request import MetadataRequest, MetadataRequestTopic
from barnabas.wire.messages.metadata_response import MetadataResponse
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from barnabas.wire.messages.produce_response import ProduceResponse
from barnabas.wire.messages.remove_raft_voter_request import RemoveRaftVoterRequest
from barnabas.wire.messages.remove_raft_voter_response import RemoveRaftVoterResponse
from tests.sim import cluster_hosts
from tests.sim.cluster_invariants import UNCLEAN
from tests.sim.node_clients import LATEST, Client, RawProducer, RawReader, Run, pinned_version
from tests.sim.node_group_run import Feeder, LastReader
from tests.sim.node_host import CONTROLLER_PORT, PORT, connect
from tests.sim.node_members import ClassicMember, ConsumerMember

GROUP, TRANSACTION = 0, 1
TIMEOUT_MS = 2_500
ELSEWHERE = {
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.UNKNOWN_TOPIC_ID,
    ErrorCode.KAFKA_STORAGE_ERROR,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.OFFSET_NOT_AVAILABLE,
}


@dataclass
class ClusterRun(Run):
    brokers: list[str] = field(default_factory=list)
    """Their addresses."""
    restarts: int = 0
    """When it grows, producers begin anew, and ask for another producer id."""


class Routed(Client):
    """Sends each request to the node that it is for."""

    def __init__(self, *args, **kwargs) -> None:
        super().__init__(*args, **kwargs)
        self._routes = {}
        self._connections = {}

    async def ask(self, request, response):
        key = _route_key(request)
        try:
            address = self._routes.get(key) or await self._find(key)
            self._routes[key] = address
            answer = await self.ask_at(address, PORT, request, response)
        except ClientError:
            self._routes.pop(key, None)
            raise
        if key is None or not ELSEWHERE.isdisjoint(_codes(answer)):
            self._routes.pop(key, None)
        if key is not None and key not in self._routes:
            await self.pause(100)
        if answer.NAME == "FetchResponse":
            _check_crcs(answer)
        return answer

    async def ask_at(self, address, port, request, response):
        connection = self._connections.get((address, port))
        if connection is None or connection.closed:
            connection = await connect(self.ports, address, port, timeout_ms=TIMEOUT_MS)
            self._connections[address, port] = connection
        return await connection.request(request, response, version=pinned_version(request))

    def hang_up(self) -> None:
        for connection in self._connections.values():
            connection.close()

    async def _find(self, key) -> str:
        anybody = self.random.choice(self.run.brokers)
        if key is None:
            return anybody
        if key[0] in (GROUP, TRANSACTION):
            request = FindCoordinatorRequest("", key[0], [key[1]])
            found = (
                await self.ask_at(anybody, PORT, request, FindCoordinatorResponse)
            ).coordinators
            hosts = [each.host for each in found if not each.error_code]
        else:
            request = MetadataRequest([MetadataRequestTopic(name=key[0])], False)
            told = await self.ask_at(anybody, PORT, request, MetadataResponse)
            leaders = [
                p.leader_id for p in told.topics[0].partitions if p.partition_index == key[1]
            ]
            hosts = [each.host for each in told.brokers if each.node_id in leaders]
        if not hosts:
            raise ConnectionLost(f"nobody is in charge of {key}")
        return hosts[0]


def _check_crcs(answer) -> None:
    """As every consumer does: a broker sends what is on its disk without looking at it."""
    for data in (each.records or b"" for topic in answer.responses for each in topic.partitions):
        try:
            sound = all(crc_valid(data, at, header.size) for at, header in iter_batches(data))
        except CorruptRecord:
            sound = False
        if not sound:
            raise ConnectionLost("a batch is damaged")


def _route_key(request):
    match request.NAME.removesuffix("Request"):
        case "Produce":
            return request.topic_data[0].name, request.topic_data[0].partition_data[0].index
        case "Fetch":
            return request.topics[0].topic, request.topics[0].partitions[0].partition
        case "ListOffsets":
            return request.topics[0].name, request.topics[0].partitions[0].partition_index
        case "OffsetFetch":
            return GROUP, request.groups[0].group_id
    if hasattr(request, "group_id"):
        return GROUP, request.group_id
    name = getattr(request, "transactional_id", None)
    return None if name is None else (TRANSACTION, name)


def _codes(message):
    if isinstance(message, ProduceResponse):  # it was routed by its first partition
        message = message.responses[0].partition_responses[0]
    yield getattr(message, "error_code", 0)
    for each in message.FIELDS:
        if each.kind == "array" and each.struct is not None:
            for element in getattr(message, each.name) or ():
                yield from _codes(element)


class Producer(Routed, RawProducer):
    _restarts = 0

    async def work(self) -> None:
        if self._restarts != self.run.restarts:
            self._restarts, self._identity = self.run.restarts, (-1, -1)
        await super().work()

    def _refused(self, partition, code) -> None:
        """A broker that does not know a topic yet does not mean that it was deleted."""
        if code != ErrorCode.UNKNOWN_TOPIC_ID:
            super()._refused(partition, code)
        self._identity = (-1, -1)


class Reader(Routed, RawReader):
    pass


class Classic(Routed, ClassicMember):
    pass


class Modern(Routed, ConsumerMember):
    pass


class RoutedFeeder(Routed, Feeder):
    pass


class RoutedLastReader(Routed, LastReader):
    pass


class EndWatcher(Routed):
    """P7: the end offset that ListOffsets gives never falls, unless a deposed leader is asked."""

    def __init__(self, *args) -> None:
        super().__init__(*args)
        self._ends = {}

    async def work(self) -> None:
        topic = self.random.choice(sorted(self.run.topics))
        index = self.random.randrange(self.run.topics[topic])
        wanted = ListOffsetsTopic(topic, [ListOffsetsPartition(index, timestamp=LATEST)])
        answer = await self.ask(ListOffsetsRequest(-1, 0, [wanted], 1_000), ListOffsetsResponse)
        found = answer.topics[0].partitions[0]
        epoch, end = self._ends.get((topic, index), (-1, 0))
        if found.error_code == ErrorCode.NONE and found.leader_epoch >= epoch:
            self._ends[topic, index] = (found.leader_epoch, found.offset)
            if found.offset < end:
                text = f"{topic}-{index} ends at {found.offset}, it ended at {end}"
                self.run.violations.append(Violation("P7", text))
        await self.pause(300)


class Careless(Routed):
    """Writes with acks=1 to the topic that elects uncleanly. Nothing is promised to it."""

    async def work(self) -> None:
        topic_id = await self.topic_id(UNCLEAN)
        if topic_id is not None:
            value = self.random.randbytes(self.random.randrange(1, 60))
            data = bytes(build_batch([(None, value, self.ports.clock.wall_ms(), ())]))
            topic = TopicProduceData(UNCLEAN, topic_id, [PartitionProduceData(0, data)])
            await self.ask(ProduceRequest(None, 1, 1_000, [topic]), ProduceResponse)
        await self.pause(200)


class Operator(Routed):
    """Changes metadata all the time. `acknowledged`: users whose quota change was acknowledged."""

    def __init__(self, run, host, name, cluster, *, pause_ms: int) -> None:
        super().__init__(run, host, name)
        self.cluster = cluster
        self.acknowledged: list[str] = []
        self._pause_ms = pause_ms
        self._count = 0

    async def work(self) -> None:
        self._count += 1
        user = f"{self.name}/{self._count}"
        entry = quotas.EntryData(
            [quotas.EntityData("user", user)], [quotas.OpData("producer_byte_rate", 1e9, False)]
        )
        request = quotas.AlterClientQuotasRequest([entry])
        if self.random.randrange(2):
            answer = await self.ask(request, AlterClientQuotasResponse)
        else:
            answer = await self._ask_controller(request, AlterClientQuotasResponse)
        if answer.entries[0].error_code == ErrorCode.NONE:
            self.acknowledged.append(user)
        if self.random.randrange(12) == 0:
            await self._create("volatile", 1, {})
        elif self.random.randrange(12) == 0:
            request = DeleteTopicsRequest([DeleteTopicState("volatile")], timeout_ms=1_000)
            await self.ask(request, DeleteTopicsResponse)
        await self.pause(self._pause_ms)

    async def create(self, name: str, partitions: int, configs: dict[str, str]) -> None:
        """A topic with three replicas; returns when it is there."""
        while True:
            try:
                if await self._create(name, partitions, configs) and await self.topic_id(name):
                    return
            except ClientError:
                pass
            await self.pause(200)

    async def reassign(self, topic: str, index: int, replicas: list[int] | None) -> None:
        wanted = moves.ReassignableTopic(topic, [moves.ReassignablePartition(index, replicas)])
        request = moves.AlterPartitionReassignmentsRequest(1_000, True, [wanted])
        await self.ask(request, AlterPartitionReassignmentsResponse)

    async def elect_preferred(self) -> None:
        await self.ask(ElectLeadersRequest(0, None, 1_000), ElectLeadersResponse)

    async def add_voter(self, machine, directory_id: bytes) -> AddRaftVoterResponse:
        listener = Listener("CONTROLLER", machine.host.address, CONTROLLER_PORT)
        request = AddRaftVoterRequest(
            cluster_hosts.CLUSTER_ID, 1_000, machine.id, directory_id, [listener]
        )
        return await self.ask(request, AddRaftVoterResponse)

    async def remove_voter(self, key) -> RemoveRaftVoterResponse:
        return await self.ask(
            RemoveRaftVoterRequest(cluster_hosts.CLUSTER_ID, *key), RemoveRaftVoterResponse
        )

    async def _create(self, name: str, partitions: int, configs: dict[str, str]) -> bool:
        given = [CreatableTopicConfig(*each) for each in configs.items()]
        replicas = min(3, len(self.run.brokers))
        request = CreateTopicsRequest(
            [CreatableTopic(name, partitions, replicas, [], given)], 2_000
        )
        code = (await self.ask(request, CreateTopicsResponse)).topics[0].error_code
        return code in (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS)

    async def _ask_controller(self, request, response):
        """Any node that believes that it is active: a deposed one must not acknowledge."""
        controllers = self.cluster.controllers
        claiming = [m for m in controllers if m.store is not None and m.store.active]
        address = self.random.choice(claiming or controllers).host.address
        return await self.ask_at(address, CONTROLLER_PORT, request, response)
