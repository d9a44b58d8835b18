"""Runs admin calls: routes each item to its node, and retries transient errors until a timeout.

A call has a list of items, such as topics, partitions or groups. It proceeds in rounds. In each
round a `Route` groups the pending items by node, and the call's `Ask` function sends one request to
each node, concurrently. `CallProgress` records the result of each item. Items with a retriable
error go into the next round, after a backoff.
"""

import asyncio
import sys
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Iterable,
    Iterator,
    Mapping,
)
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, NamedTuple, TypeVar

from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.progress import CONTROL, CallProgress, Failure, K, V
from barnabas.client.admin.recent_topics import RecentTopics
from barnabas.client.admin.routes import Route, all_brokers, any_node, brokers
from barnabas.client.cluster import Cluster
from barnabas.client.connection import Connection
from barnabas.client.errors import ClientError, RequestTimedOut
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message

R = TypeVar("R")
Response = TypeVar("Response", bound=Message)


@dataclass(frozen=True, slots=True)
class AdminConfig:
    """The settings that only the admin client has."""

    retries: int = 0x7FFFFFFF
    """The maximum number of retries of a call."""


class Attempt(NamedTuple):
    """One attempt of a call at one node.

    `node` is None if any node will do. `timeout_ms` is the time that the node may take, for
    requests that have a timeout field.
    """

    cluster: Cluster
    connection: Connection
    node: int | None
    timeout_ms: int

    async def ask(
        self, request: Message, response: type[Response], *, at_most: int = 32_767
    ) -> Response:
        """Send a request, in a version no higher than `at_most`, and return the response.

        Raises `ClientError` or `UnsupportedVersion`.
        """
        version = self.connection.version(type(request), at_most)
        return await self.connection.request(request, response, version=version)


Ask = Callable[[Attempt, list[K]], Awaitable[Mapping[K, V | Failure]]]
"""A function that sends one node a request for some items, and returns each one's result or error.

An error that the function raises applies to all of those items.
"""


@dataclass(slots=True)
class _Limit:
    """A call's `timeout_ms`, which all its steps share. `step` is the one that began last."""

    deadline_ms: int
    late: RequestTimedOut
    step: CallProgress[Any, Any] | None = None


_limit: ContextVar[_Limit | None] = ContextVar("the limit of an admin call", default=None)


class Calls:
    """Runs the calls of one Admin, with routing, retries and timeouts."""

    def __init__(self, cluster: Cluster, config: AdminConfig) -> None:
        self.cluster = cluster
        self.recent = RecentTopics(cluster.ports.clock)
        self._config = config

    async def each(
        self,
        items: Iterable[K],
        ask: Ask[K, V],
        *,
        route: Route[K],
        retried: Collection[ErrorCode] = CONTROL,
        timeout_ms: int | None = None,
    ) -> dict[K, V]:
        """Run a call on many items, and return each item's result.

        `retried` has the error codes to retry. `timeout_ms` limits the whole call, and defaults to
        `default.api.timeout.ms`. Raises `AdminError` if any item failed.
        """
        clock, limit = self.cluster.ports.clock, self._limit_of(timeout_ms)
        progress: CallProgress[K, V] = CallProgress(items, retried, self.recent)
        deadline, late, limit.step, repeats = limit.deadline_ms, limit.late, progress, 0
        while progress.left:
            left = max(deadline - clock.monotonic_ms(), 0)
            try:
                async with asyncio.timeout(left / 1000):
                    await self._round(progress, ask, route, repeats > 0, left)
            except TimeoutError:
                progress.give_up(late)
            if not progress.left:
                break
            pause = self.cluster.pause_ms(repeats)
            if repeats >= self._config.retries or clock.monotonic_ms() + pause >= deadline:
                progress.give_up(late)
                break
            await clock.sleep(pause)
            repeats += 1
        return progress.outcome()

    def _limit_of(self, timeout_ms: int | None) -> _Limit:
        """Return a new limit, or for a step without a `timeout_ms` that of the call around it."""
        if timeout_ms is None and (outer := _limit.get()) is not None:
            return outer
        limit_ms = self.cluster.config.api_timeout_ms if timeout_ms is None else timeout_ms
        late = RequestTimedOut(f"no answer within {limit_ms / 1000:g} s")
        return _Limit(self.cluster.ports.clock.monotonic_ms() + limit_ms, late)

    @contextmanager
    def steps(self, timeout_ms: int | None) -> Iterator[_Limit]:
        """Make the calls in the block share one `timeout_ms`. They must not give their own."""
        token = _limit.set(limit := self._limit_of(timeout_ms))
        try:
            yield limit
        finally:
            _limit.reset(token)

    @asynccontextmanager
    async def limited(self, about: str, timeout_ms: int | None) -> AsyncIterator[None]:
        """Like `steps`, for a block that goes on after a failed step, or waits in other ways.

        It is cancelled at the limit, so that it can't take a step's timeout for an answer. Raises
        `AdminError` then, keyed by `about`.
        """
        with self.steps(timeout_ms) as limit:
            left_ms = limit.deadline_ms - self.cluster.ports.clock.monotonic_ms()
            limit.deadline_ms = sys.maxsize
            try:
                async with asyncio.timeout(left_ms / 1000):
                    yield
            except TimeoutError:
                error = limit.step and limit.step.last_error
                raise AdminError({about: error or limit.late}, {}) from None

    async def one(
        self,
        ask: Callable[[Attempt], Awaitable[R]],
        *,
        route: Route[str] = any_node,
        retried: Collection[ErrorCode] = CONTROL,
        timeout_ms: int | None = None,
        about: str = "",
    ) -> R:
        """Run a call that has a single result. Raises its `KafkaError` or `ClientError` directly."""

        async def single(attempt: Attempt, _items: list[str]) -> Mapping[str, R]:
            return {about: await ask(attempt)}

        try:
            found = await self.each(
                [about], single, route=route, retried=retried, timeout_ms=timeout_ms
            )
        except AdminError as error:
            raise error.failures[about] from None
        return found[about]

    async def everywhere(
        self,
        ask: Ask[int, V],
        *,
        retried: Collection[ErrorCode] = CONTROL,
        timeout_ms: int | None = None,
    ) -> dict[int, V]:
        """Run a call on every broker, and return the results by broker id.

        If a broker leaves meanwhile, all are asked again, because others have taken over its work.
        Raises `AdminError` or `KafkaError`.
        """
        with self.steps(timeout_ms):
            while True:
                nodes = await self.one(lambda _: all_brokers(self.cluster))
                try:
                    return await self.each(nodes, ask, route=brokers, retried=retried)
                except AdminError as error:
                    codes = [getattr(each, "code", None) for each in error.failures.values()]
                    if ErrorCode.BROKER_NOT_AVAILABLE not in codes:
                        raise
                    if error.failures.keys() <= self.cluster.metadata.nodes.keys():
                        raise

    async def _round(
        self,
        progress: CallProgress[K, V],
        ask: Ask[K, V],
        route: Route[K],
        again: bool,
        left_ms: int,
    ) -> None:
        items = progress.left
        try:
            routed = await route(self.cluster, items, again)
        except (KafkaError, ClientError) as error:
            progress.failed(items, error)
            return
        for item, unroutable in routed.failures.items():
            progress.failed((item,), unroutable)
        timeout_ms = min(self.cluster.config.request_timeout_ms, left_ms)

        async def at(node: int | None, own: list[K]) -> None:
            try:
                cluster = self.cluster
                opened = cluster.any_connection() if node is None else cluster.connection(node)
                attempt = Attempt(cluster, await opened, node, timeout_ms)
                progress.answered(own, await ask(attempt, own))
            except (KafkaError, ClientError) as error:
                progress.failed(own, error)

        await asyncio.gather(*(at(node, own) for node, own in routed.by_node.items()))
