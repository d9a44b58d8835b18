"""Keeps one login's event stores open, since each has a connection for every partition in use."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError
from barnabas.client.events.api import EventStore
from barnabas.client.events.records import OutcomeUnknown
from barnabas.gateway.errors import Refusal
from barnabas.host.clock import monotonic_ms
from barnabas.wire.errors import ErrorCode, KafkaError

T = TypeVar("T")


class Stores:
    """The stores of one login. Each is opened at its first use, and none is ever created."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._open = cluster, dict[str, EventStore]()

    async def use(
        self, topic: str, wait_ms: int, work: Callable[[EventStore, int], Awaitable[T]]
    ) -> T:
        """Call `work` with a store and what is left of `wait_ms`. Raises `Refusal` or a client's error.

        If the topic has been created again since it was opened, `work` is repeated on the new one.
        """
        deadline_ms = monotonic_ms() + wait_ms
        if (store := self._open.get(topic)) is not None:
            try:
                return await work(store, wait_ms)
            except OutcomeUnknown:
                raise
            except (KafkaError, ClientError) as error:
                if self._open.get(topic) is store:
                    if getattr(error, "code", None) is not ErrorCode.UNKNOWN_TOPIC_ID:
                        raise
                    await self._open.pop(topic).close()
        async with asyncio.timeout((deadline_ms - monotonic_ms()) / 1000):
            store = await self._opened(topic)
        return await work(store, max(deadline_ms - monotonic_ms(), 0))

    async def _opened(self, topic: str) -> EventStore:
        try:
            store = await EventStore.over(self._cluster, topic).start()
        except KafkaError as error:
            if error.code is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                self._cluster.metadata.topics.pop(topic, None)
                advice = "List it under event_stores in barnabas.yaml, and run: barnabas apply"
                raise Refusal(404, f"There is no event store {topic}. {advice}", 40401) from None
            if error.code is ErrorCode.UNSUPPORTED_VERSION:
                raise Refusal(501, str(error)) from None
            raise
        # Another request may have opened it meanwhile.
        if (first := self._open.setdefault(topic, store)) is not store:
            await store.close()
        return first

    async def close(self) -> None:
        """Disconnect, after the requests have ended."""
        while self._open:
            await self._open.popitem()[1].close()
