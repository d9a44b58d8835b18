"""The producers of `overload_run.py`. They pipeline as librdkafka does, and time every request."""

import asyncio
from collections import defaultdict
from functools import partial
from itertools import count
from random import Random

from barnabas.client.connection import Connection
from barnabas.client.errors import ClientError
from barnabas.records.builder import build_batch
from barnabas.testing.sim import SimHost
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from barnabas.wire.messages.produce_response import ProduceResponse
from tests.sim.cluster_invariants import Invariants
from tests.sim.node_host import connect

TOPIC = "load"
TIMEOUT_S = 8
"""The time-out in each Produce request."""


class Load:
    """What all writers of a run share."""

    def __init__(
        self, host: SimHost, invariants: Invariants, pick: Random, buffer_bytes: int
    ) -> None:
        self.buffer_bytes = buffer_bytes
        """What the heavy producers may have unanswered together."""
        self.heavy_stride = 1
        """Heavy producers write only to partitions whose index is a multiple of this."""
        self.avoided = -1
        """A broker whose partitions get no writes."""
        self.host = host
        self.invariants = invariants
        self.pick = pick
        self.tags = count()
        self.unanswered_bytes = self.acknowledged_bytes = 0
        self.acknowledged: dict[int, list[tuple[int, bytes]]] = defaultdict(list)
        """For each partition, the offsets and tags of the batches acknowledged with acks=all."""
        self.longest_s = 0.0
        self._excused_until = -1.0

    @property
    def excused(self) -> bool:
        """Whether an ISR has an ailing member, so that writes may wait or fail."""
        return self.now() <= self._excused_until

    @excused.setter
    def excused(self, value: bool) -> None:
        self._excused_until = float("inf") if value else self.now()

    def excuses(self, sent_at: float) -> bool:
        """Whether a write that was sent then has met such a time."""
        return sent_at <= self._excused_until

    def now(self) -> float:
        return self.invariants.cluster.world.loop.now_us / 1e6


class Writer:
    """One producer, with a connection to each leader.

    It sends `bytes_per_second`, or as much as `buffer_bytes` allows if that is 0. With `patience_s`
    it is a light writer, and a longer wait for a response is a violation.
    """

    def __init__(
        self, load: Load, acks: int, request_bytes: int, bytes_per_second: int, patience_s=0.0
    ) -> None:
        self._load = load
        self._acks = acks
        self._request_bytes = request_bytes
        self._bytes_per_second = bytes_per_second
        self._patience_s = patience_s
        self._spreads = load.pick.randrange(2) == 0
        self._connections: dict[int, Connection] = {}
        self._unanswered = 0
        self._answered = asyncio.Event()
        self.host, self.rule = load.host, "waited"
        self.always_judged = False
        self.over = False

    async def run(self) -> None:
        """Write until `over` is set, and then wait for the responses."""
        load = self._load
        while not (self.over or load.invariants.cluster.violations):
            if self._bytes_per_second:
                await asyncio.sleep(self._request_bytes / self._bytes_per_second)
            elif load.unanswered_bytes >= load.buffer_bytes and self._unanswered:
                await self._next_answer()
                continue
            if self._patience_s and self._unanswered >= 5:
                continue
            try:
                await self._send()
            except ClientError:
                await asyncio.sleep(0.1)
        while self._unanswered:
            await self._next_answer()
        for connection in self._connections.values():
            connection.close()

    async def _next_answer(self) -> None:
        self._answered.clear()
        await self._answered.wait()

    async def _send(self) -> None:
        load = self._load
        topic = load.invariants.newest.topics.by_name[TOPIC]
        stride = 1 if self._patience_s else load.heavy_stride
        idle = load.invariants.idle
        leaders = {
            index: each.leader
            for index, each in topic.partitions.items()
            if each.leader != load.avoided and index not in idle and index % stride == 0
        }
        indexes = [load.pick.choice(list(leaders))]
        leader = leaders[indexes[0]]
        if self._spreads:
            indexes = [index for index, each in leaders.items() if each == leader]
        connection = self._connections.get(leader)
        if connection is None or connection.closed:
            address = load.invariants.cluster[leader].host.address
            connection = await connect(self.host.ports, address, timeout_ms=600_000)
            self._connections[leader] = connection
        tag = b"<%d>" % next(load.tags)
        value = tag.ljust(self._request_bytes // len(indexes), b".")
        batch = bytes(build_batch([(None, value, load.host.ports.clock.wall_ms(), ())]))
        data = TopicProduceData(TOPIC, topic.id, [PartitionProduceData(i, batch) for i in indexes])
        self._unanswered += 1
        load.unanswered_bytes += self._request_bytes
        request = ProduceRequest(None, self._acks, TIMEOUT_S * 1000, [data])
        connection.send(request, ProduceResponse, partial(self._judge, tag, load.now()))

    def _judge(self, tag: bytes, sent_at: float, response, error) -> None:
        load = self._load
        self._unanswered -= 1
        load.unanswered_bytes -= self._request_bytes
        self._answered.set()
        results = [] if response is None else response.responses[0].partition_responses
        failure = error or next((ErrorCode(r.error_code) for r in results if r.error_code), None)
        if failure is None:
            load.acknowledged_bytes += self._request_bytes
            for result in results if self._acks == -1 else ():
                load.acknowledged[result.index].append((result.base_offset, tag))
        if load.excuses(sent_at) and not self.always_judged:
            return
        waited_s = load.now() - sent_at
        if failure is not None and not load.excuses(sent_at):
            load.invariants.violated("refused", f"a write failed with {failure!r}")
        elif self._patience_s:
            load.longest_s = max(load.longest_s, waited_s)
            if waited_s > self._patience_s:
                text = f"a write with acks={self._acks} waited {waited_s:.2f} s"
                load.invariants.violated(self.rule, text)
