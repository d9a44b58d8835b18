"""Sends the operations on one partition of a store to its leader, and repeats them after failures.

A node runs a connection's requests one at a time. So a channel has its own connection with one
request in flight, and the calls that wait meanwhile share the next. Appends wait for a commit, which
may take long, so a partition has a second channel for its reads.

A channel is idle, has a request in flight, or is connecting. A request that fails as a whole puts
its calls back in their order, and the channel looks the leader up again after a pause. A call ends
with its result, with an error that a retry can't cure, or at its deadline.

Invariant: `Call.unanswered` counts the attempts that may have been executed, but have no result.
"""

import asyncio
from collections import deque
from copy import copy
from functools import partial
from typing import Any, Final, TypeAlias

from barnabas.client.background_tasks import BackgroundTasks
from barnabas.client.cluster import Cluster
from barnabas.client.connection import Connection
from barnabas.client.errors import (
    AuthenticationFailed,
    BrokeProtocol,
    ClientError,
    RequestTimedOut,
    broker_error,
    error_code,
)
from barnabas.client.watchdog import Awaited
from barnabas.wire import events as wire
from barnabas.wire.errors import ErrorCode, KafkaError, UnsupportedVersion

Operation: TypeAlias = wire.Append | wire.Read | wire.EventsRequest
SHARED_BYTES: Final = 1 << 20
SHARED_ITEMS: Final = wire.OPERATIONS
"""The limits of a request that several calls share."""
NO_STORES: Final = (
    "has no event stores. They need Barnabas 0.7 or later, and don't run on Apache Kafka"
)
GRACE_MS: Final = 1_500
"""How long brokers must deny that the store exists. One may not have heard of it yet."""


class Call:
    """An append, a read, or a request that opens the store. `size` and `items` are its weight."""

    def __init__(self, operation: Operation, size: int = 0, items: int = 1) -> None:
        self.operation, self.size, self.items = operation, size, items
        self.result: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self.unanswered = self.failures = 0
        self.may_arrive = False
        """Whether an attempt got no response at all, so that a broker may yet execute it."""
        self.api_version = 0  # of the last attempt
        self.needs_ids = False
        """Whether only a leader that knows ids may get it. With another, the result is None."""
        self.error: Exception | None = None

    def fail(self, error: Exception) -> None:
        """End the call, with its own copy of an error that others may get too."""
        if not self.result.done():
            self.result.set_exception(copy(error))


def check_support(connection: Connection) -> None:
    """Raise `UnsupportedVersion` if the broker has no event stores."""
    if not connection.supports(wire.EventsRequest):
        raise UnsupportedVersion(f"the broker at {connection.host}:{connection.port} {NO_STORES}")


def _results(request: wire.EventsRequest, response: wire.EventsResponse, count: int) -> Any:
    """The results of the first of a request's `count` calls, or None if they don't match it."""
    if request.reads:
        return response.reads if 0 < len(response.reads) <= count else None
    results = response.appends if request.appends else [response] * count
    return results if len(results) == count else None


class PartitionChannel:
    """The appends, or the other calls, on one partition of the topic with the id `topic_id`."""

    def __init__(self, cluster: Cluster, topic: str, topic_id: bytes, index: int) -> None:
        self.name = topic, index
        self._cluster, self._topic_id, self._clock = cluster, topic_id, cluster.ports.clock
        self._label = f"A request to the event store {topic}-{index}"
        self._waiting: deque[Call] = deque()
        self._calls: set[Call] = set()
        self._connection: Connection | None = None
        self._tasks = BackgroundTasks(self._connected)
        self._is_busy = self._is_stale = self._is_closed = False
        self._failures, self._leader = 0, -1
        self._most_items = SHARED_ITEMS
        """It follows how many reads fit into a response, so that few are sent in vain."""
        self._error: Exception | None = None
        self._denied_since_ms: int | None = None

    async def run(self, call: Call, deadline_ms: int) -> Any:
        """Return the call's result. Raises `KafkaError` or `ClientError`."""
        if self._is_closed:
            raise ClientError("the event store is closed")
        if call.result.done():
            call.result = asyncio.get_running_loop().create_future()
        left_ms = max(deadline_ms - self._clock.monotonic_ms(), 0)
        timer = self._clock.call_later(left_ms, partial(self._expire, call))
        self._calls.add(call)
        self._queue(call)
        try:
            return await call.result
        finally:
            timer.cancel()
            self._calls.discard(call)

    async def close(self) -> None:
        """Fail all calls, and disconnect."""
        self._is_closed = True
        for call in self._calls:
            call.fail(ClientError("the event store is closed"))
        await self._tasks.cancel()
        if self._connection is not None:
            self._connection.close()

    def _expire(self, call: Call) -> None:
        late = RequestTimedOut("the leader of {}-{} did not answer in time".format(*self.name))
        call.fail(self._error or call.error or late)

    def _queue(self, call: Call) -> None:
        self._waiting.append(call)
        if not self._is_busy:
            self._send_soon()

    def _send_soon(self) -> None:
        """Send after the tasks that are ready to run, so that their calls share the request."""
        self._is_busy = bool(self._waiting) and not self._is_closed
        if self._is_busy:
            asyncio.get_running_loop().call_soon(self._send)

    def _send(self) -> None:
        calls, connection = self._take(), self._connection
        if not calls:
            self._is_busy = False
        elif connection is None or connection.closed or self._is_stale:
            self._waiting.extendleft(reversed(calls))
            self._tasks.start("connect", self._connect)
        else:
            self._send_on(connection, calls)

    def _send_on(self, connection: Connection, calls: list[Call]) -> None:
        version, sent = connection.version(wire.EventsRequest), list[Call]()
        request = wire.EventsRequest(self._topic_id, self.name[1])
        for call in calls:
            if call.needs_ids and not version:
                call.result.set_result(None)
                continue
            sent.append(call)
            call.unanswered, call.api_version = call.unanswered + 1, version
            if isinstance(call.operation, wire.Append):
                request.appends.append(call.operation)
            elif isinstance(call.operation, wire.Read):
                request.reads.append(call.operation)
            else:
                request = call.operation
        request.timeout_ms = self._cluster.config.request_timeout_ms * 9 // 10
        connection.send(request, wire.EventsResponse, partial(self._answered, request, sent))

    def _take(self) -> list[Call]:
        calls: list[Call] = []
        size = items = 0
        while self._waiting:
            if not (call := self._waiting[0]).result.done():
                size, items = size + call.size, items + call.items
                if calls and (size > SHARED_BYTES or items > self._most_items):
                    break
                calls.append(call)
            self._waiting.popleft()
        return calls

    async def _connect(self) -> None:
        cluster, topic = self._cluster, self.name[0]
        if self._failures:
            await self._clock.sleep(cluster.pause_ms(self._failures - 1))
            cluster.suspect(self._leader)
        await cluster.refresh([topic])
        state = cluster.metadata.topics.get(topic)
        if state is not None and state.error == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            raise broker_error(state.error, f"the event store {topic}", "Read or Write")
        if cluster.metadata.topic_id(topic) != self._topic_id:
            what = "has been deleted, restored or created again since it was opened"
            raise KafkaError(ErrorCode.UNKNOWN_TOPIC_ID, f"the event store {topic} {what}")
        self._leader = await cluster.leader(*self.name)
        node, connection = cluster.metadata.nodes[self._leader], self._connection
        if connection is None or connection.closed or connection.address != (node.host, node.port):
            if connection is not None:
                connection.close()
            awaited = partial(Awaited, [self.name])
            self._connection = connection = await cluster.own_connection(
                node.host, node.port, awaited
            )
        check_support(connection)

    def _connected(self, error: BaseException | None) -> None:
        self._is_stale = False
        if isinstance(error, Exception) and self._is_final(error, ErrorCode.UNKNOWN_TOPIC_ID):
            while self._waiting:
                self._waiting.popleft().fail(error)
        self._send_soon()

    def _is_final(self, error: Exception, denial: ErrorCode) -> bool:
        """Note a failure of the whole channel, and return whether a retry would be useless.

        `denial` is the code which says that there is no such store.
        """
        self._error, self._is_stale = error, True
        self._failures += 1
        if isinstance(error, KafkaError) and error.code == denial:
            now_ms = self._clock.monotonic_ms()
            if self._denied_since_ms is None:
                self._denied_since_ms = now_ms
            if now_ms - self._denied_since_ms < GRACE_MS:
                return False
            is_final = True
        elif isinstance(error, KafkaError):
            self._denied_since_ms, is_final = None, not error.code.retriable
        else:
            is_final = isinstance(error, AuthenticationFailed) or not isinstance(error, ClientError)
        if is_final:
            self._failures = 0
        else:
            self._cluster.retry_log.failed(self._label, error)
        return is_final

    def _answered(
        self,
        request: wire.EventsRequest,
        calls: list[Call],
        response: wire.EventsResponse,
        error: Exception | None,
    ) -> None:
        if self._is_closed:
            return
        if error is not None:
            for call in calls:
                call.may_arrive = True
            self._failed(calls, error)
        elif response.error_code:
            for call in calls:
                call.unanswered -= response.error_code in wire.NOTHING_STORED
            self._failed(calls, self._refusal(response, "Write" if request.appends else "Read"))
        elif (results := _results(request, response, len(calls))) is None:
            self._failed(calls, BrokeProtocol("the leader's results don't match the request"))
        else:
            if self._error is not None:
                self._error, self._failures, self._denied_since_ms = None, 0, None
                self._cluster.retry_log.succeeded(self._label)
            for call, result in zip(calls, results, strict=False):
                call.unanswered -= 1
                self._deliver(call, result)
            self._waiting.extendleft(reversed(left := calls[len(results) :]))
            self._most_items = min(2 * (len(results) if left else self._most_items), SHARED_ITEMS)
        self._send_soon()

    def _failed(self, calls: list[Call], error: Exception) -> None:
        if self._is_final(error, ErrorCode.INVALID_TOPIC_EXCEPTION):
            for call in calls:
                call.fail(error)
        else:
            self._waiting.extendleft(reversed(calls))

    def _deliver(self, call: Call, result: Any) -> None:
        if call.result.done():
            return
        if not result.error_code:
            call.result.set_result(result)
            return
        call.error = error = self._refusal(result, "Write")
        if error.code.retriable:
            self._is_stale |= error.code.refreshes_metadata
            pause_ms = self._cluster.pause_ms(call.failures)
            self._clock.call_later(pause_ms, partial(self._queue, call))
            call.failures += 1
        else:
            call.fail(error)

    def _refusal(self, result: Any, right: str) -> KafkaError:
        code, topic = error_code(result.error_code), self.name[0]
        if result.error_message and code != ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            return KafkaError(code, result.error_message)
        return broker_error(code, f"the event store {topic}", right)
