"""Runs the rounds of Fetch requests, and handles their rare events: connections, metadata, errors.

Requests are sent by `pump`, which the fetcher's user must call again after each change notification.
`poll` does that itself.
"""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial
from types import TracebackType

from barnabas.client.background_tasks import BackgroundTasks
from barnabas.client.cluster import Cluster
from barnabas.client.config import FetchConfig
from barnabas.client.errors import BrokeProtocol, ClientError, error_code
from barnabas.client.fetching.core import FetchedRecords
from barnabas.client.fetching.rounds import NOT_REQUESTED, OMITS, Rounds, Source
from barnabas.client.watchdog import Awaited
from barnabas.ports import Timer
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.fetch_response import FetchResponse, PartitionData
from barnabas.wire.partitions import TopicPartition

_SESSION_ERRORS = frozenset(
    {
        ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
        ErrorCode.INVALID_FETCH_SESSION_EPOCH,
        ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
    }
)
"""Errors after which a new fetch session is started, without a backoff."""
SPARES_MS = 1_000
"""How long the buffers of large responses are kept for reuse."""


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
        self._tasks = BackgroundTasks(self._task_ended)
        self._on_change = asyncio.Event()
        self.rounds = Rounds(cluster, self._config, self, on_change or self._on_change.set)
        self.core, self.pump, self._spares = self.rounds.core, self.rounds.pump, self.rounds.spares
        self._spares_end: Timer | None = None
        cluster.users.append(self._awaited_from)

    def _awaited_from(self, node: int) -> Awaited:
        return Awaited(self.rounds.asked_of_leader(node))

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
        if not self.rounds.closed:
            self._cluster.users.remove(self._awaited_from)
        self.rounds.closed = True
        self.rounds.flow()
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
        """The next records of one partition, or None after the timeout.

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

    def _task_ended(self, error: BaseException | None) -> None:
        if isinstance(error, Exception):
            self.core.fails(error)
        self.rounds.notify()

    def refresh(self) -> None:
        """Start to refresh the metadata of the stale topics."""
        self._tasks.start("metadata", self._refresh)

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

    def connect(self, source: Source) -> None:
        """Connect to a node, then call `pump` to build the request."""
        self._tasks.start(source.title, partial(self._connect, source))

    async def _connect(self, source: Source) -> None:
        why = "the connection was closed at once"
        try:
            await self._cluster.connection(source.node)
        except ClientError as error:
            why = str(error)
        # End the task first, so that the next `pump` can start another attempt.
        self._tasks.over(source.title)
        if self._cluster.open_connection(source.node) is None:
            self.unreachable(source, why)
        else:
            source.busy = False
            self.pump()

    def unreachable(self, source: Source, why: object) -> None:
        """Log a failed round, and back off the node's partitions."""
        self._cluster.retry_log.failed(source.title, why)
        self._postpone(source)

    def _postpone(self, source: Source) -> None:
        source.busy = False
        source.session.reset()
        names = source.session.wanted
        # The partitions of a node that has left the cluster go to another, which needs no rest.
        pause_ms = self._cluster.pause_ms(3 if source.node in self._cluster.metadata.nodes else 0)
        self.core.postpone(names, self._clock.monotonic_ms() + pause_ms)
        self.core.stale_topics.update(name[0] for name in names)
        self.rounds.notify()

    def answered(self, source: Source, response: object, error: Exception | None) -> None:
        """Take a failure, or a response that is large or unusual."""
        if self._spares and self._spares_end is None:
            self._spares_end = self._clock.call_later(SPARES_MS, self._free_spares)
        if not isinstance(response, FetchResponse):
            if isinstance(error, BrokeProtocol):  # not a transient error
                self.core.fails(error)
            self.unreachable(source, error)
            return
        session = source.session
        code, full = error_code(response.error_code), session.full
        session.answered(response.error_code, response.session_id)
        if code != ErrorCode.NONE and code not in _SESSION_ERRORS:
            self.unreachable(source, code.name)
            return
        results = self._results(response)
        if not full or code != ErrorCode.NONE or session.asked.keys() <= results.keys():
            self._take(source, results)
        elif not results and response.throttle_time_ms > 0:
            self._postpone(source)  # the client is over its quota (KIP-219)
        else:
            self.unreachable(source, OMITS)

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

    def _take(self, source: Source, results: Mapping[TopicPartition, PartitionData]) -> None:
        """Pass each partition's result to the core, and end the round."""
        now, metadata = self._clock.monotonic_ms(), self._cluster.metadata
        problem = ""
        for name, data in results.items():
            asked = source.session.asked.get(name)
            if asked is None:
                problem = NOT_REQUESTED
                continue
            if data.error_code:
                problem = f"{error_code(data.error_code).name} for {name[0]}-{name[1]}"
            if data.records:
                source.last_records_ms = now
            leader = data.current_leader
            moved = metadata.moved(*name, leader.leader_id, leader.leader_epoch)
            self.core.received(name, asked.offset, data, now, moved=moved)
        self.rounds.finish(source, problem, now)
