"""Broker 2 beside the node of a `calm` scenario, played by the test: as a follower or as a leader."""

import asyncio

from barnabas.records.batch import assign
from barnabas.server.metadata.features import supported_features
from barnabas.wire.apis import API
from barnabas.wire.codec import decode
from barnabas.wire.frames import FrameReader
from barnabas.wire.headers import parse_request_header, response_frame
from barnabas.wire.messages import broker_registration_request as registration
from barnabas.wire.messages import create_topics_request as creation
from barnabas.wire.messages import incremental_alter_configs_request as alteration
from barnabas.wire.messages.api_versions_request import ApiVersionsRequest
from barnabas.wire.messages.api_versions_response import ApiVersion, ApiVersionsResponse
from barnabas.wire.messages.broker_heartbeat_request import BrokerHeartbeatRequest
from barnabas.wire.messages.broker_heartbeat_response import BrokerHeartbeatResponse
from barnabas.wire.messages.broker_registration_response import BrokerRegistrationResponse
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from barnabas.wire.messages.fetch_request import (
    FetchPartition,
    FetchRequest,
    FetchTopic,
    ReplicaState,
)
from barnabas.wire.messages.fetch_response import (
    FetchableTopicResponse,
    FetchResponse,
    PartitionData,
)
from barnabas.wire.messages.incremental_alter_configs_response import (
    IncrementalAlterConfigsResponse,
)
from tests.server.calm import BIG, CONTROLLER_PORT, calm
from tests.sim.node_host import PORT, connect

ID = 2
SESSION = 77
TOPIC, BROKER = 2, 4
"""Kinds of config resources."""


def beside(scenario, overrides=None):
    """Run `scenario(session, other)`. Broker 2 never misses a heartbeat, and is gone at the end."""

    async def both(s):
        other = OtherBroker(s)
        await other.join()
        await scenario(s, other)
        await other.heartbeat(want_fence=True)
        await s.sleep(100)
        other.close()

    calm(both, {"broker.session.timeout.ms": "3600000", **(overrides or {})})


async def configure(s, kind, name, configs):
    changes = [alteration.AlterableConfig(key, 0, str(value)) for key, value in configs.items()]
    request = alteration.IncrementalAlterConfigsRequest(
        [alteration.AlterConfigsResource(kind, name, changes)]
    )
    answer = await s.ask(request, IncrementalAlterConfigsResponse)
    assert not answer.responses[0].error_code, answer.responses[0].error_message


class Asked:
    """A request of the node to broker 2."""

    def __init__(self, transport, header, message, at_ms):
        self.transport, self._header, self.message, self.at_ms = transport, header, message, at_ms

    def answer(self, response):
        header = self._header
        self.transport.write(response_frame(response, header.api_version, header.correlation_id))

    @property
    def offsets(self):
        """Of a Fetch, by partition."""
        return {p.partition: p.fetch_offset for t in self.message.topics for p in t.partitions}


class _Served:
    def __init__(self, other):
        self._other, self._frames = other, FrameReader(1 << 24)
        self._buffer = memoryview(bytearray(1 << 16))

    def connection_made(self, transport):
        self._transport = transport
        self._other.transports.append(transport)

    def get_buffer(self, _):
        return self._buffer

    def buffer_updated(self, nbytes):
        for frame in self._frames.feed(bytes(self._buffer[:nbytes])):
            header = parse_request_header(frame)
            message = decode(API[header.api_key].request, header.api_version, frame, header.end)
            asked = Asked(self._transport, header, message, self._other.s.now)
            if "follower-probe" in (header.client_id or ""):
                continue  # while it does not fetch it looks frozen, so the node keeps its lead
            if isinstance(message, ApiVersionsRequest):
                keys = [ApiVersion(k, api.min_version, api.max_version) for k, api in API.items()]
                asked.answer(ApiVersionsResponse(api_keys=keys))
            else:
                self._other.requests.put_nowait(asked)

    def eof_received(self): ...
    def connection_lost(self, error): ...
    def pause_writing(self): ...
    def resume_writing(self): ...


class OtherBroker:
    def __init__(self, session):
        self.s = session
        self.requests = asyncio.Queue()
        self.transports = []
        self.epoch = -1

    async def join(self):
        s = self.s
        network, address = s.host.ports.network, s.host.address
        self._listener = await network.listen(address, PORT, lambda: _Served(self))
        self._connection = await connect(s.host.ports, s.node.host.address, timeout_ms=60_000)
        request = registration.BrokerRegistrationRequest(
            ID,
            s.broker.cluster_id,
            b"\2" * 16,
            [registration.Listener("PLAINTEXT", address, PORT, 0)],
            [registration.Feature(n, r.min, r.max) for n, r in supported_features().items()],
            "far",
            False,
            [b"\7" * 16],
        )
        answer = await s.ask(request, BrokerRegistrationResponse, port=CONTROLLER_PORT)
        self.epoch = answer.broker_epoch
        assert not (await self.heartbeat()).is_fenced

    async def heartbeat(self, *, want_fence=False):
        offset = self.s.broker.image.provenance.offset
        request = BrokerHeartbeatRequest(ID, self.epoch, offset, want_fence)
        return await self.s.ask(request, BrokerHeartbeatResponse, port=CONTROLLER_PORT)

    def close(self):
        self._listener.close()
        self._connection.close()
        for transport in self.transports:
            transport.abort()

    async def create(self, replicas, partitions=1, name="t", **configs):
        """A topic whose partitions all have these replicas; returns when the node has opened them."""
        topic = creation.CreatableTopic(
            name,
            -1,
            -1,
            [creation.CreatableReplicaAssignment(n, replicas) for n in range(partitions)],
            [
                creation.CreatableTopicConfig(k.replace("_", "."), str(v))
                for k, v in configs.items()
            ],
        )
        answer = await self.s.ask(creation.CreateTopicsRequest([topic], 5000), CreateTopicsResponse)
        assert not answer.topics[0].error_code, answer.topics[0].error_message
        self.s.ids[name] = answer.topics[0].topic_id
        while not all(self.s.broker.partitions.opened(name, n) for n in range(partitions)):
            await self.s.sleep(1)

    def isr(self, name="t"):
        return sorted(self.s.broker.image.topics.partition(name, 0).isr)

    # -- as a follower --

    async def ask(self, offsets, *, broker_epoch=None, log_start=0, **options):
        """A Fetch of topic t; `offsets` by partition."""
        wanted = [
            FetchPartition(n, -1, offset, -1, log_start, BIG) for n, offset in offsets.items()
        ]
        request = FetchRequest(
            replica_state=ReplicaState(ID, self.epoch if broker_epoch is None else broker_epoch),
            topics=[FetchTopic("t", self.s.ids["t"], wanted)] if wanted else [],
            **{"min_bytes": 1, **options},
        )
        return await self._connection.request(request, FetchResponse)

    async def fetch(self, offset, **options):
        """Partition 0, without a session."""
        return (await self.ask({0: offset}, **options)).responses[0].partitions[0]

    # -- as a leader --

    async def next(self):
        """The node's next request."""
        async with asyncio.timeout(120):
            return await self.requests.get()

    def batch(self, base_offset, *values, epoch=0, **options):
        data = bytearray(self.s.batch(*values, **options))
        assign(data, 0, base_offset, epoch)
        return bytes(data)

    def send(self, asked, records=b"", high_watermark=0, **fields):
        """Answer a Fetch with news of partition 0 of topic t."""
        fields = {"log_start_offset": 0, **fields}
        data = PartitionData(high_watermark=high_watermark, records=records, **fields)
        topics = [FetchableTopicResponse("t", self.s.ids["t"], [data])]
        asked.answer(FetchResponse(session_id=SESSION, responses=topics))

    async def next_about(self, partition=0):
        """The next Fetch that names a partition; those before get an empty answer."""
        while partition not in (asked := await self.next()).offsets:
            asked.answer(FetchResponse(session_id=SESSION))
        return asked
