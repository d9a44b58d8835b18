"""`barnabas.events.EventStore`, for asyncio."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping
from functools import partial
from typing import Any, Self, Unpack

from barnabas.client.admin.settings import admin_settings
from barnabas.client.cluster import OTHER_LOOP, Cluster
from barnabas.client.consumer.decoding import SchemaLookupNeeded
from barnabas.client.events.encoding import Changes, Encoding, as_count, as_name, as_slice, checked
from barnabas.client.events.records import Appended, History
from barnabas.client.events.store import Layout, RawStore
from barnabas.client.options import ClientOptions
from barnabas.client.producer.validation import check_topic
from barnabas.host import HostPorts, open_ports
from barnabas.host.background import process_id
from barnabas.host.credentials.environment import completed


class EventStore:
    """Keeps a list of events for each key, in a topic. A key's version is its number of events.

    Entering `async with` connects. A store belongs to the event loop on which it was started. Tasks
    may share it, and their calls then share requests and syncs.

    Args:
        topic: The store's topic.
        config: Settings by Kafka's names, as for `Admin`.
        serializer: Turns values into bytes: a serde or a function. Without one they are bytes.
        deserializer: Turns bytes into values. The default is the `serializer`, if it is a serde.
        create: Whether to create the topic if it is missing, or to make a store of an empty one.
        partitions: How many partitions the store has. That can never change. A new store has one
            by default, which gives all events one order and lets `append_all` change several keys.
        replication_factor: The replicas of a new store. The default is the cluster's.
        **options: Settings as keywords.

    Raises:
        ValueError: A setting is unknown or invalid.

    Example:
        async with EventStore("accounts", serializer=Json()) as store:
            history = await store.read("ann")
            await store.append("ann", [{"cents": 500}], expected=history.version)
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
        """Parse the settings, without connecting."""
        self._prepare(topic, Layout(create, partitions, replication_factor))
        self._encoding = Encoding(topic, serializer, deserializer)
        self._settings = admin_settings(completed(config, options), options)
        if "retries" in {*(config or ()), *options}:
            raise ValueError("retries: an event store retries until default.api.timeout.ms")

    def _prepare(self, topic: str, layout: Layout) -> None:
        check_topic(topic)
        for name in ("partitions", "replication_factor"):
            if (count := getattr(layout, name)) is not None and as_count(name, count, 1) > 0x7FFF:
                raise ValueError(f"{name}: {count} is more than 32,767")
        self.topic, self._layout = topic, layout
        self._shared: Cluster | None = None
        self._ports: HostPorts | None = None
        self._store: RawStore | None = None

    @classmethod
    def over(
        cls,
        cluster: Cluster,
        topic: str,
        *,
        create: bool = False,
        partitions: int | None = None,
        replication_factor: int | None = None,
    ) -> Self:
        """Return a store of bytes that uses an open `cluster`. The caller closes the cluster.

        `topic`, `create`, `partitions` and `replication_factor` are as for the class.

        Example:
            store = await EventStore.over(cluster, "accounts").start()
        """
        self = cls.__new__(cls)
        self._prepare(topic, Layout(create, partitions, replication_factor))
        self._shared, self._encoding = cluster, Encoding(topic, None, None)
        return self

    @property
    def partitions(self) -> int:
        """The number of partitions over which the keys are spread."""
        return self._started().partitions

    @property
    def topic_id(self) -> bytes:
        """The topic's id. A topic that is restored or created again has another."""
        return self._started().topic_id

    async def start(self) -> Self:
        """Connect, and open or create the store. `async with` calls this.

        Raises:
            CannotConnect: No bootstrap server responded, or authentication failed.
            KafkaError: The topic is missing or can't be a store, the user lacks a right, or the broker
                is Apache Kafka or an older release.
            ValueError: The store has another number of `partitions`.
        """
        if self._store is not None:
            raise RuntimeError("this event store is already running")
        cluster, self._owner = self._shared, (process_id(), asyncio.get_running_loop())
        if cluster is None:
            self._ports = open_ports(asyncio.get_running_loop())
            cluster = Cluster(self._ports, self._settings.addresses, self._settings.client)
        self._store = store = RawStore(cluster, self.topic)
        try:
            await cluster.any_connection()
            await store.open(self._layout)
        except BaseException:
            await self.close()
            raise
        return self

    async def close(self) -> None:
        """Disconnect. Calls in progress fail. A second call does nothing."""
        self._check_owner()
        store, ports, self._store = self._store, self._ports, None
        if store is None:
            return
        await store.close()
        if ports is not None:
            await store.cluster.close()
            ports.close()

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def _started(self) -> RawStore:
        if self._store is None or not self._store.partitions:
            raise RuntimeError("the event store is not started: use `async with`, or start()")
        return self._store

    def _check_owner(self) -> None:
        if self._store is not None and self._owner != (process_id(), asyncio.get_running_loop()):
            raise RuntimeError(OTHER_LOOP)

    async def append(
        self,
        key: str | bytes,
        values: Iterable[Any],
        *,
        expected: int,
        id: str | None = None,
        timeout_ms: int | None = None,
    ) -> Appended:
        """Append events to a key if it has the expected version. All are stored, or none.

        A success is as durable as `acks=all`. Lost responses are retried, and never double an
        append. Every error but `OutcomeUnknown` means that this call has stored nothing.

        Args:
            key: The key, of 1 to 255 bytes.
            values: The new events. Wrap one in `NewEvent` to give it headers.
            expected: The version that the key must have. 0 means that it has no events yet.
            id: Names the append. A key stores each id once, and a repeat with the same values
                returns the first result, whatever `expected` is and however much later. Give your
                own if the call may be cancelled or its command may come again. The default is random.
            timeout_ms: The time limit. The default is `default.api.timeout.ms`.

        Raises:
            Conflict: The key has another version.
            OutcomeUnknown: An attempt got no response, and could not be settled in time.
            KafkaError: The leader refused, for example for a missing right or an invalid value.
            SerializationError: A value cannot be serialized.
            ValueError: An argument is invalid, or the `id` was used with other events.

        Example:
            await store.append("ann", [{"cents": -500}], expected=3)
        """
        as_name("key", key)
        return (await self.append_all({key: (expected, values)}, id=id, timeout_ms=timeout_ms))[key]

    async def append_all(
        self, changes: Changes, *, id: str | None = None, timeout_ms: int | None = None
    ) -> dict[str | bytes, Appended]:
        """Append to several keys at once, in a store with one partition. All change, or none.

        `changes` has the expected version and the new values of each key. `id`, `timeout_ms` and
        the errors are as for `append`.

        Example:
            await store.append_all({"ann": (3, [{"cents": -500}]), "bob": (0, [{"cents": 500}])})
        """
        self._check_owner()
        store, encoding, given = self._started(), self._encoding, checked(changes)
        in_thread = store.cluster.ports.executor.run
        encode = partial(encoding.encoded, given)
        encoded = await in_thread(encode) if encoding.must_wait(given) else encode()
        appended, earlier = await store.append(encoded, id, timeout_ms)
        if earlier is not None and id is not None:
            await in_thread(partial(encoding.check_repeat, given, encoded, earlier))
        return appended

    async def read(
        self,
        key: str | bytes,
        *,
        after: int = 0,
        limit: int | None = None,
        last: int | None = None,
        timeout_ms: int | None = None,
    ) -> History:
        """Return a key's events and its version. A key without events has the version 0.

        The result has every append that was acknowledged before the call.

        Args:
            key: The key.
            after: Leave out the events up to this version, such as those in a snapshot.
            limit: The most events to return. With 0, only the version is read.
            last: Return only this many of the newest events. It excludes `after` and `limit`.
            timeout_ms: The time limit. The default is `default.api.timeout.ms`.

        Raises:
            KafkaError: The leader refused, for example for a missing right.
            ClientError: No leader responded in time, or the data is damaged.
            DeserializationError: A value cannot be deserialized.

        Example:
            history = await store.read("ann", after=20)
        """
        self._check_owner()
        store = self._started()
        stored = await store.read(key, as_slice(after, limit, last), timeout_ms)
        try:
            return self._encoding.decoded(key, stored, may_block=False)
        except SchemaLookupNeeded:
            return await store.cluster.ports.executor.run(
                partial(self._encoding.decoded, key, stored)
            )

    def _pages(
        self,
        key: str | bytes,
        *,
        after: int = 0,
        limit: int | None = None,
        last: int | None = None,
        timeout_ms: int | None = None,
    ) -> AsyncIterator[History]:
        """Like `read`, as bytes, and one response at a time, so that a service can bound its memory."""
        return self._started().pages(key, as_slice(after, limit, last), timeout_ms)
