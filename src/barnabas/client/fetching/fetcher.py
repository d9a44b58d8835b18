"""Sends the Fetch requests that `FetchCore` needs, and passes the responses back to it.

The fetcher also connects to nodes and refreshes stale metadata. Requests are sent by `pump`, which
the fetcher's user must call again after each change notification. `poll` does that itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from functools import partial
from types import TracebackType

from barnabas.client.background_tasks import BackgroundTasks
from barnabas.client.cluster import Cluster
from barnabas.client.config import FetchConfig
from barnabas.client.connection import Connection
from barnabas.client.errors import BrokeProtocol, ClientError, error_code
from barnabas.client.fetching.core import NO_EPOCH, FetchCore, FetchedRecords
from barnabas.client.fetching.session import FetchSession
from barnabas.ports import Timer
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages.fetch_request import (
    FetchPartition,
    FetchRequest,
    FetchTopic,
    ForgottenTopic,
)
from barnabas.wire.messages.fetch_response import FetchResponse, PartitionData
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.spares import Spares
from barnabas.wire.uuids import ZERO

_SESSION_ERRORS = frozenset(
    {
        ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
        ErrorCode.INVALID_FETCH_SESSION_EPOCH,
        ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
    }
)
"""Errors after which a new fetch session is started, without a backoff."""
WAIT_WITH_DATA_MS = 10
"""The longest `max_wait_ms` of a request that is sent while other partitions have buffered data.

Those partitions will soon need another fetch. Each node gets one request at a time, so a long poll
on an idle partition would delay that fetch.
"""
SMALL_RESPONSE_BYTES = 16 * 1024
"""A response up to this size is given to the application before the next request is built.

The application and the fetcher compete for the GIL, so building the request first would add
latency.
"""
NEXT_FETCH_DELAY_MS = 1
"""The longest that the next request is delayed after a small response.

It is sent immediately if the application requests more records.
"""
QUIET_MS = 2
"""The next request is delayed only if no records had arrived for this long before the response.

In a steady stream of records, the delay would hold up the records that follow.
"""
SPARES_MS = 1_000
"""How long the buffers of large responses are kept for reuse."""
EPOCHS_FROM = 12
"""The first Fetch version with `last_fetched_epoch`, by which a leader detects truncation."""
FetchOffsets = dict[TopicPartition, int]
"""The partitions of one request, each with its fetch offset."""


class Fetcher:
    """Long-polls the leaders of its partitions, one request at a time per node.

    The next request is sent while the application works on the records of the previous one.
    """

    def __init__(
        self,
        cluster: Cluster,
        config: FetchConfig | None = None,
        on_change: Callable[[], None] | None = None,
    ) -> None:
        self._cluster = cluster
        self._config = config or FetchConfig()
        self._clock = cluster.ports.clock
        self.core = FetchCore(self._config)
        self._busy: set[int] = set()
        self._tasks = BackgroundTasks(self._task_ended)
        self._on_change = asyncio.Event()
        self._notify = self._on_change.set if on_change is None else on_change
        self._sessions: dict[int, FetchSession] = {}
        self._last_records_ms: dict[int, int] = {}
        self._spares = Spares()
        self._spares_end: Timer | None = None
        self._next: Timer | None = None
        self._quiet_from_ms = 0
        self._closed = False

    async def __aenter__(self) -> Fetcher:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Stop fetching. Requests in flight are not cancelled, and their connections stay open."""
        self._closed = True
        if self._next is not None:
            self._next.cancel()
        self.core.assign({})
        self._free_spares()
        await self._tasks.cancel()

    async def assign(self, positions: dict[TopicPartition, int]) -> None:
        """Read these partitions from these offsets. Raises `KafkaError` for an unknown topic."""
        for topic in sorted({name[0] for name in positions}):
            await self._cluster.topic(topic)
        self.core.assign(positions)

    def drop(self, topic: str, partition: int) -> None:
        """Stop reading this partition."""
        self.core.drop((topic, partition))

    def positions(self) -> dict[TopicPartition, int]:
        """The next offset of every assigned partition."""
        return self.core.positions()

    async def poll(self, timeout_ms: int) -> FetchedRecords | None:
        """The next batch of records, or None after the timeout.

        It also returns None when a position moved past markers or aborted records, so a caller that
        waits for an end offset should check `positions`. Raises `KafkaError` for an unreadable
        partition, `ClientError` for damaged data.
        """
        deadline = self._clock.monotonic_ms() + timeout_ms
        while True:
            taken = self.core.take()
            self.pump()
            if taken is not None:
                return taken
            left = deadline - self._clock.monotonic_ms()
            if left <= 0 or self.core.skipped:
                self.core.skipped = False
                return None
            self._on_change.clear()
            # Wake up periodically, because no response signals the end of a partition's backoff.
            await self._wait(min(left, self._config.fetch_max_wait_ms))

    async def _wait(self, timeout_ms: int) -> None:
        timer = self._clock.call_later(timeout_ms, self._on_change.set)
        try:
            await self._on_change.wait()
        finally:
            timer.cancel()

    def pump_soon(self, nbytes: int) -> None:
        """Call `pump`, after the application's thread was given `nbytes` of records.

        After a small response that follows a quiet period, the call is delayed by
        `NEXT_FETCH_DELAY_MS`, so that the application gets the GIL first.
        """
        now = self._clock.monotonic_ms()
        lone = 0 < nbytes <= SMALL_RESPONSE_BYTES and now >= self._quiet_from_ms
        if nbytes:
            self._quiet_from_ms = now + QUIET_MS + 1
        if not lone:
            self.pump()
        elif self._next is None:
            self._next = self._clock.call_later(NEXT_FETCH_DELAY_MS, self.pump)

    def pump(self) -> None:
        """Send a Fetch to every node that has none in flight, for the partitions that need data."""
        by_node: dict[int, FetchOffsets] = {}
        if self._next is not None:
            self._next.cancel()
            self._next = None
        if self._closed:
            return
        now = self._clock.monotonic_ms()
        recreated = False
        for name, offset in self.core.wanted(now):
            if not self.core.same_topic(name, self._cluster.metadata.topic_id(name[0]), now):
                recreated = True
                continue
            node = self.core.replica(name, now)
            if node not in self._cluster.metadata.nodes:
                if node >= 0:  # the preferred replica is missing from our metadata
                    self.core.stale_topics.add(name[0])
                node = self._cluster.metadata.leader(*name)
            if node < 0:
                self.core.stale_topics.add(name[0])
            elif node not in self._busy:
                by_node.setdefault(node, {})[name] = offset
        for node, asked in by_node.items():
            self._busy.add(node)
            connection = self._cluster.open_connection(node)
            if connection is None:
                self._tasks.start(f"connect {node}", partial(self._connect, node, asked))
            else:
                self._send(connection, node, asked)
        if self.core.stale_topics:
            self._tasks.start("metadata", self._refresh)
        if recreated:
            self._notify()

    def _task_ended(self, error: BaseException | None) -> None:
        if isinstance(error, Exception):
            self.core.fails(error)
        self._notify()

    async def _refresh(self) -> None:
        topics = sorted(self.core.stale_topics)
        self.core.stale_topics.clear()
        try:
            await self._cluster.refresh(topics)
        except (ClientError, KafkaError) as error:
            self._cluster.retry_log.failed("Metadata", error)
            self.core.stale_topics.update(topics)
        else:
            self._cluster.retry_log.succeeded("Metadata")
        await self._clock.sleep(self._cluster.pause_ms(0))

    async def _connect(self, node: int, asked: FetchOffsets) -> None:
        """Connect to a node, then call `pump` to build the request."""
        try:
            await self._cluster.connection(node)
        except ClientError as error:
            # End the task first, so that the next `pump` can start another attempt.
            self._tasks.over(f"connect {node}")
            self._unreachable(node, asked, error)
            return
        self._tasks.over(f"connect {node}")
        if self._cluster.open_connection(node) is None:
            self._unreachable(node, asked, "the connection was closed at once")
        else:
            self._busy.discard(node)
            self.pump()

    def _unreachable(self, node: int, asked: FetchOffsets, why: object) -> None:
        self._cluster.retry_log.failed(_fetch_from(node), why)
        self._postpone(node, asked)

    def _postpone(self, node: int, asked: FetchOffsets) -> None:
        self._busy.discard(node)
        pause = self._cluster.pause_ms(3)
        self.core.postpone(asked, self._clock.monotonic_ms() + pause)
        self.core.stale_topics.update(name[0] for name in asked)
        self._notify()

    def _send(self, connection: Connection, node: int, asked: FetchOffsets) -> None:
        wait = self._config.fetch_max_wait_ms
        if self.core.has_data:
            wait = min(wait, WAIT_WITH_DATA_MS)
        connection.use_spares(self._spares)
        try:
            connection.send(
                self._request(connection, node, asked, wait),
                FetchResponse,
                lambda response, error: self._answered(node, asked, response, error),
                timeout_ms=wait + self._cluster.config.request_timeout_ms,
            )
        except KafkaError as error:  # the node supports no usable version of Fetch
            self._sessions[node].reset()
            self.core.fails(error)
            self._unreachable(node, asked, error)

    def _request(
        self, connection: Connection, node: int, asked: FetchOffsets, max_wait_ms: int
    ) -> FetchRequest:
        config, metadata = self._config, self._cluster.metadata
        ids = {topic: metadata.topics[topic].id for topic, _ in asked if topic in metadata.topics}
        session = self._sessions.get(node)
        if session is None:
            session = self._sessions[node] = FetchSession(enabled=config.sessions)
        leader_epochs = {name: metadata.leader_epoch(*name) for name in asked}
        mentioned = session.request(asked, ids, leader_epochs)
        epochs = connection.version(FetchRequest) >= EPOCHS_FROM
        partition_bytes = self.core.partition_bytes
        topics: dict[str, FetchTopic] = {}
        for name in mentioned.partitions:
            topic, partition = name
            entry = topics.get(topic)
            if entry is None:
                entry = topics[topic] = FetchTopic(topic=topic, topic_id=ids.get(topic, ZERO))
            entry.partitions.append(
                FetchPartition(
                    partition=partition,
                    current_leader_epoch=leader_epochs[name],
                    fetch_offset=asked[name],
                    last_fetched_epoch=self.core.epoch(name) if epochs else NO_EPOCH,
                    partition_max_bytes=partition_bytes,
                )
            )
        return FetchRequest(
            max_wait_ms=max_wait_ms,
            min_bytes=config.fetch_min_bytes,
            max_bytes=config.fetch_max_bytes,
            isolation_level=1 if config.read_committed else 0,
            session_id=mentioned.session_id,
            session_epoch=mentioned.epoch,
            topics=list(topics.values()),
            forgotten_topics_data=[
                ForgottenTopic(topic, topic_id or ZERO, [partition])
                for (topic, partition), topic_id in mentioned.forgotten
            ],
            rack_id=config.client_rack,
        )

    def _answered(
        self, node: int, asked: FetchOffsets, response: Message | None, error: Exception | None
    ) -> None:
        if self._spares and self._spares_end is None:
            self._spares_end = self._clock.call_later(SPARES_MS, self._free_spares)
        session = self._sessions[node]
        if not isinstance(response, FetchResponse):
            if isinstance(error, BrokeProtocol):  # not a transient error
                self.core.fails(error)
            session.reset()
            self._unreachable(node, asked, error)
            return
        code, full = error_code(response.error_code), session.full
        session.answered(code, response.session_id)
        if code != ErrorCode.NONE and code not in _SESSION_ERRORS:
            self._unreachable(node, asked, code.name)
            return
        results = self._results(response)
        if full and code == ErrorCode.NONE and not asked.keys() <= results.keys():
            session.reset()
            # An empty, throttled response means that the client is over its quota (KIP-219).
            if not results and response.throttle_time_ms > 0:
                self._postpone(node, asked)
            else:
                self._unreachable(node, asked, "the response omits some partitions")
            return
        self._busy.discard(node)
        self._check_leader(node, asked, any(data.records for data in results.values()))
        problem = self._take(asked, results)
        if problem:
            self._cluster.retry_log.failed(_fetch_from(node), problem)
        else:
            self._cluster.retry_log.succeeded(_fetch_from(node))
        self._notify()

    def _check_leader(self, node: int, asked: FetchOffsets, had_records: bool) -> None:
        """Refresh the metadata from another node if this one has long returned no records.

        A leader that is cut off from its cluster looks idle, and may not know that it was replaced.
        The check is made once per `request.timeout.ms`.
        """
        cluster, now = self._cluster, self._clock.monotonic_ms()
        idle_ms = now - self._last_records_ms.setdefault(node, now)
        if had_records:
            self._last_records_ms[node] = now
        elif idle_ms >= cluster.config.request_timeout_ms and len(cluster.metadata.nodes) > 1:
            self._last_records_ms[node] = now
            cluster.suspect(node)
            self.core.stale_topics.update(name[0] for name in asked)

    def _free_spares(self) -> None:
        if self._spares_end is not None:
            self._spares_end.cancel()
            self._spares_end = None
        self._spares.clear()

    def _results(self, response: FetchResponse) -> dict[TopicPartition, PartitionData]:
        """The response's results by partition. Also records the node addresses in it."""
        metadata = self._cluster.metadata
        for other in response.node_endpoints:
            metadata.met(other.node_id, other.host, other.port, other.rack)
        return {
            (topic.topic or metadata.names.get(topic.topic_id, ""), data.partition_index): data
            for topic in response.responses
            for data in topic.partitions
        }

    def _take(self, asked: FetchOffsets, results: Mapping[TopicPartition, PartitionData]) -> str:
        """Pass each partition's result to the core. Returns a problem to log, or "" if none."""
        now, metadata = self._clock.monotonic_ms(), self._cluster.metadata
        problem = ""
        for name, data in results.items():
            offset = asked.get(name)
            if offset is None:
                problem = "the response has a partition that was not requested"
                continue
            if data.error_code:
                problem = f"{error_code(data.error_code).name} for {name[0]}-{name[1]}"
            leader = data.current_leader
            moved = metadata.moved(*name, leader.leader_id, leader.leader_epoch)
            self.core.received(name, offset, data, now, moved=moved)
        return problem


def _fetch_from(node: int) -> str:
    return f"Fetch from node {node}"
