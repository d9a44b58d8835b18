"""`barnabas.sync.EventStore`, which runs the asyncio store in a background thread."""

from collections.abc import Iterable, Mapping
from typing import Any, Self, Unpack

from barnabas.client.errors import ClientError
from barnabas.client.events import api
from barnabas.client.events.encoding import Changes, as_name, as_slice, checked
from barnabas.client.events.records import Appended, History
from barnabas.client.events.store import RawStore
from barnabas.client.options import ClientOptions
from barnabas.client.shared_docs import docs_from
from barnabas.host.background import LoopThread, is_finalizing


@docs_from(api.EventStore)
class EventStore:
    """The blocking form of `barnabas.events.EventStore`. The constructor connects.

    `topic`, `config`, `serializer`, `deserializer`, `create`, `partitions`, `replication_factor`
    and `options` are the same. Threads may share a store, and serializers run in the calling
    thread. After a fork, create a new one.

    Example:
        with EventStore("accounts", serializer=Json()) as store:
            store.append("ann", [{"cents": 500}], expected=store.read("ann").version)
    """

    def __init__(
        self,
        topic: str,
        config: Mapping[str, object] | None = None,
        /,
        *,
        serializer: object = None,
        deserializer: object = None,
        create: bool = True,
        partitions: int | None = None,
        replication_factor: int | None = None,
        **options: Unpack[ClientOptions],
    ) -> None:
        """Raises as the asyncio store's constructor and its `start` do."""
        self._store = store = api.EventStore(
            topic,
            config,
            serializer=serializer,
            deserializer=deserializer,
            create=create,
            partitions=partitions,
            replication_factor=replication_factor,
            **options,
        )
        self._encoding, self._closed = store._encoding, False
        self._thread = LoopThread(
            "barnabas-events", lambda: ClientError("the event store is closed")
        )
        try:
            self._thread.call(store.start())
        except BaseException:
            self.close()
            raise
        self.topic, self.topic_id, self.partitions = topic, store.topic_id, store.partitions

    def close(self) -> None:
        """As `barnabas.EventStore.close`."""
        was_closed, self._closed = self._closed, True
        if not was_closed and self._thread.alive:
            try:
                self._thread.call(self._store.close())
            finally:
                self._thread.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _running(self) -> RawStore:
        if self._closed or is_finalizing():
            raise ClientError("the event store is closed")
        if not self._thread.alive:
            raise ClientError("this store belongs to the process that was forked: make a new one")
        return self._store._started()

    def append(
        self,
        key: str | bytes,
        values: Iterable[Any],
        *,
        expected: int,
        id: str | None = None,
        timeout_ms: int | None = None,
    ) -> Appended:
        """As `barnabas.EventStore.append`."""
        as_name("key", key)
        return self.append_all({key: (expected, values)}, id=id, timeout_ms=timeout_ms)[key]

    def append_all(
        self, changes: Changes, *, id: str | None = None, timeout_ms: int | None = None
    ) -> dict[str | bytes, Appended]:
        """As `barnabas.EventStore.append_all`."""
        encoded = self._encoding.encoded(given := checked(changes))
        appended, earlier = self._thread.call(self._running().append(encoded, id, timeout_ms))
        if earlier is not None and id is not None:
            self._encoding.check_repeat(given, encoded, earlier)
        return appended

    def read(
        self,
        key: str | bytes,
        *,
        after: int = 0,
        limit: int | None = None,
        last: int | None = None,
        timeout_ms: int | None = None,
    ) -> History:
        """As `barnabas.EventStore.read`."""
        part = as_slice(after, limit, last)
        stored = self._thread.call(self._running().read(key, part, timeout_ms))
        return self._encoding.decoded(key, stored)
