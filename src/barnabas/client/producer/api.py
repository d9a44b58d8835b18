"""`barnabas.Producer`: the producer for asyncio."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from types import TracebackType
from typing import TYPE_CHECKING, Any, Unpack, overload

from barnabas.client.cluster import OTHER_LOOP, Cluster
from barnabas.client.errors import AuthenticationFailed, BufferFull, RecordTooLarge
from barnabas.client.offsets import GroupMetadata, Offsets, group_of
from barnabas.client.options import ProducerOptions
from barnabas.client.producer.arguments import K, ProducerBase, V
from barnabas.client.producer.deliveries import NO_BATCH, Deliveries, Delivery
from barnabas.client.producer.encoding import Encoding, Raw
from barnabas.client.producer.sender import Sender
from barnabas.client.producer.tracing import traced
from barnabas.client.producer.transactions import Transactions
from barnabas.client.producer.validation import (
    GivenHeaders,
    as_content,
    as_partition,
    as_time,
    check_topic,
)
from barnabas.host import HostPorts, compressing_threads, open_ports
from barnabas.host.background import process_id, thread_id
from barnabas.host.fork_marker import fork_marker
from barnabas.records.kernels.arguments import as_headers
from barnabas.records.record import Headers
from barnabas.serialization.base import Serializer

if TYPE_CHECKING:
    from barnabas.client.producer.arguments import FK, FV

_running_loop = asyncio._get_running_loop


class Producer(ProducerBase[K, V]):
    """Sends records to a Kafka cluster.

    Entering `async with` connects; leaving delivers the buffered records. A producer belongs to the
    event loop on which it was started.

    Args:
        config: Settings by Kafka's names, such as `{"linger.ms": 5}`. The defaults are Kafka's,
            except for `batch.size`; see docs/python-client.md.
        key_serializer: Turns keys into bytes: a serde or a function.
        value_serializer: The same for values.
        **options: Settings as keywords, such as `linger_ms=5` or `value_serializer=...`.

    Raises:
        ValueError: A setting is unknown or invalid.

    Example:
        async with Producer(bootstrap_servers="localhost:9092") as producer:
            metadata = await producer.send("orders", b"value", key=b"k")
    """

    if TYPE_CHECKING:  # type checkers ignore the type of `self` in an inherited constructor

        @overload
        def __init__(
            self,
            config: Mapping[str, object] | None = None,
            /,
            *,
            key_serializer: Serializer[K] | None = None,
            value_serializer: Serializer[V] | None = None,
            **options: Unpack[ProducerOptions],
        ) -> None: ...
        @overload
        def __init__(
            self: Producer[FK, FV],
            config: Mapping[str, object] | None = None,
            /,
            *,
            key_serializer: Serializer[FK] | Callable[[FK], bytes] | None = None,
            value_serializer: Serializer[FV] | Callable[[FV], bytes] | None = None,
            **options: Unpack[ProducerOptions],
        ) -> None: ...
        def __init__(self, *config: Any, **options: Any) -> None: ...

    def _begin(self) -> None:
        self._ports: HostPorts | None = None
        self._cluster: Cluster | None = None
        self._sender: Sender | None = None
        self._encoding: Encoding | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._owner = (0, 0)
        """The ids of the process and the thread that started the producer."""
        self._marker: Sequence[int] = b"\0"
        self._headers: Headers = ()
        """The most recently validated headers. Passing the same object again skips the check."""
        vars(self).update(traced(self.send, self.send_many, self._settings.client.client_id))

    @property
    def login_error(self) -> AuthenticationFailed | None:
        """The error if a broker has refused logins for several seconds, otherwise None.

        Records wait for up to `delivery.timeout.ms` meanwhile, so a health check should test this.
        """
        return None if self._cluster is None else self._cluster.login_error

    def _active_sender(self) -> Sender | None:
        return self._sender

    async def start(self) -> Producer[K, V]:
        """Connect to a bootstrap server. `async with` calls this.

        Raises:
            CannotConnect: No bootstrap server responded, or authentication failed.
        """
        if self._sender is not None:
            raise RuntimeError("this producer is already running")
        addresses, client, config, encoder = self._settings
        ports = open_ports(asyncio.get_running_loop(), threads=compressing_threads())
        cluster = Cluster(ports, addresses, client)
        try:
            await cluster.__aenter__()
        except BaseException:
            ports.close()
            raise
        self._ports, self._cluster = ports, cluster
        self._loop, self._owner = asyncio.get_running_loop(), (process_id(), thread_id())
        self._marker = fork_marker()
        self._sender = Sender(cluster, config, self._counters)
        if encoder is not None:
            self._encoding = Encoding(encoder, self._sender, ports)
        return self

    async def close(self, *, flush: bool = True) -> None:
        """Disconnect. A second call does nothing.

        Args:
            flush: Deliver the buffered records first.

        Raises:
            DeliveryFailed: As for `flush`, after everything is closed.

        Example:
            await producer.close()
        """
        if self._sender is not None:
            self._running()
        sender, self._sender = self._sender, None
        if sender is None or self._cluster is None or self._ports is None:
            return
        try:
            if self._encoding is not None:
                await self._encoding.close(flush=flush)
            await sender.close(flush=flush)
        finally:
            await self._cluster.close()
            self._ports.close()

    async def __aenter__(self) -> Producer[K, V]:
        return await self.start()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close(flush=kind is None or issubclass(kind, Exception))

    def _running(self) -> Sender:
        if self._sender is None:
            raise RuntimeError("the producer is not started: use `async with`, or start()")
        loop = _running_loop()
        if self._owner != (process_id(), thread_id()) or loop not in (None, self._loop):
            raise RuntimeError(OTHER_LOOP)
        if self._loop is not None and self._loop.is_closed():
            raise RuntimeError(OTHER_LOOP)
        return self._sender

    async def _settled(self) -> Sender:
        """Wait until no record is waiting for a serializer, then return the sender."""
        if self._encoding is not None:
            await self._encoding.settled()
        return self._running()

    def send(
        self,
        topic: str,
        value: V | None,
        *,
        key: K | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        headers: GivenHeaders = (),
    ) -> Delivery:
        """Queue a record. The result gives its partition and offset.

        The asyncio producer never waits here. The blocking one waits for buffer memory, for up to
        `max.block.ms`. Delivery errors (`DeliveryFailed`, `KafkaError`, `RecordTooLarge`) are
        raised by the result.

        Args:
            topic: The topic's name.
            value: Bytes, or the input of the value serializer. None is a tombstone.
            key: Bytes, or the input of the key serializer. Equal keys go to the same partition.
            partition: The partition, instead of the partitioner's choice.
            timestamp_ms: Milliseconds since the epoch. The default is the current time.
            headers: (name, value) pairs, or a mapping.

        Raises:
            BufferFull: `buffer.memory` is used up. `send_many` waits for memory instead.
            TypeError: The key or value is not bytes or None, and there is no serializer.

        Example:
            delivery = producer.send("orders", b"value", key=b"k", headers={"source": b"web"})
            await producer.flush()
            print(delivery.result().offset)
        """
        sender, loop = self._sender, self._loop
        # Try to avoid `_running_loop`, whose process id lookup can double the cost of `send`.
        at_home = self._marker[0] and thread_id() == self._owner[1] and loop and loop.is_running()
        if sender is None or not (at_home or _running_loop() is loop):
            sender = self._running()
        if self._encoding is None:
            delivery: Delivery | None = sender.intake.send(
                topic, value, key, partition, timestamp_ms, headers
            )
            if delivery is not None:
                return delivery
        return self._convert_and_send(sender, topic, value, key, partition, timestamp_ms, headers)

    def _convert_and_send(
        self,
        sender: Sender,
        topic: str,
        value: V | None,
        key: K | None,
        partition: int | None,
        timestamp_ms: int | None,
        headers: GivenHeaders,
    ) -> Delivery:
        """Do `send` for a record that the compiled code has left."""
        if type(topic) is not str:
            check_topic(topic)
        if partition is not None:
            partition = as_partition(partition)
        if timestamp_ms is not None:
            timestamp_ms = as_time(timestamp_ms)
        kept: Headers = ()
        if headers:
            kept = self._headers
            if headers is not kept:  # not `!=`: equal headers may have different bytes
                kept = self._headers = as_headers(headers)
        name: Any = key
        content: Any = value
        if self._encoding is not None:
            made = self._encoding.encode(Raw(topic, key, value, partition, timestamp_ms, kept))
            if isinstance(made, Delivery):
                return made
            name, content = made
        if type(content) is not bytes:
            content = as_content("value", content)
        if name is not None and type(name) is not bytes:
            name = as_content("key", name)
        try:
            delivery = sender.try_send(topic, content, name, partition, timestamp_ms, kept)
        except (RecordTooLarge, ValueError) as error:
            delivery = Delivery(NO_BATCH, 0)
            sender.refuse(delivery, topic, error)
        if delivery is None:
            raise BufferFull(
                "buffer.memory is used up: await room() before more is sent, or use send_many"
            ) from (None if self._cluster is None else self._cluster.refusal)
        return delivery

    async def room(self) -> None:
        """Wait until the buffer has capacity for another `send`."""
        await (await self._settled()).room()

    async def send_many(
        self,
        topic: str,
        values: Sequence[V | None],
        *,
        keys: Sequence[K | None] | None = None,
        partition: int | None = None,
        timestamps_ms: Sequence[int] | int | None = None,
        headers: Sequence[GivenHeaders] | None = None,
    ) -> Deliveries:
        """Queue a list of records, which is much cheaper than `send`. Waits until all are buffered.

        The result gives their offsets. If you ignore it, `flush` and `close` raise delivery errors.

        Args:
            topic: The topic's name.
            values: One value per record.
            keys: One key per record.
            partition: The partition of all records, instead of the partitioner's choice.
            timestamps_ms: One timestamp per record, or one for all.
            headers: The headers of each record.

        Raises:
            TypeError: An argument has the wrong type. Nothing is queued.
            ValueError: An argument is invalid, or the lists differ in length. Nothing is queued.
            RecordTooLarge: A record exceeds the request limit. Nothing is queued.

        Example:
            await producer.send_many("orders", [b"one", b"two"], keys=[b"a", b"b"])
        """
        sender = await self._settled()
        check_topic(topic)
        columns: tuple[Any, Any, Any] = values, keys, headers  # the sender validates them
        if self._encoding is not None:
            columns = await self._encoding.columns(topic, values, keys, headers)
        return await sender.send_many(
            topic,
            columns[0],
            keys=columns[1],
            partition=partition,
            timestamps_ms=timestamps_ms,
            headers=columns[2],
        )

    async def send_columns(
        self,
        topic: str,
        values: object,
        *,
        keys: object = None,
        partition: int | None = None,
        timestamps_ms: object = None,
        headers: object = None,
    ) -> Deliveries:
        """Queue records from columns. Results and errors are those of `send_many`.

        Args:
            topic: The topic's name.
            values: An Arrow array of binary or string, a numpy array of bytes (S, V, or rows of
                uint8), or a `Column`.
            keys: A column of the same kinds.
            partition: The partition of all records, instead of the partitioner's choice.
            timestamps_ms: A column of numbers or times.
            headers: A list as in `send_many`, or an Arrow array as in `Batch.to_arrow`.

        Example:
            await producer.send_columns("orders", Column(b"onetwo", array("q", [0, 3, 6])))
        """
        sender = await self._settled()
        check_topic(topic)
        return await sender.send_columns(
            topic,
            values,
            keys=keys,
            partition=partition,
            timestamps_ms=timestamps_ms,
            headers=headers,
        )

    async def flush(self) -> None:
        """Send all queued records without waiting for `linger.ms`, and wait for their results.

        Raises:
            DeliveryFailed: Records failed, and their results were not checked.
        """
        await (await self._settled()).flush()

    # -- transactions --

    async def init_transactions(self) -> None:
        """Take over `transactional.id`. Call it once, before the first transaction.

        Older producers with that id are fenced, and their open transaction is aborted.

        Raises:
            KafkaError: The coordinator refused.
            ClientError: The coordinator could not be reached.
        """
        await transactions_of(self._running()).initialize()

    async def begin_transaction(self) -> None:
        """Start a transaction, which includes all records sent until the commit or abort.

        Raises:
            RuntimeError: A transaction is already open, or `transactional.id` is not set.
        """
        await transactions_of(self._running()).begin()

    async def commit_transaction(self) -> None:
        """Deliver all records and commit the transaction.

        If a record failed, this raises its error, and you must abort. After a timeout or a lost
        connection the commit may have succeeded. Call this again, or call `abort_transaction`,
        which raises `AlreadyCommitted` if the commit did succeed.
        """
        await transactions_of(await self._settled()).commit()

    async def abort_transaction(self) -> None:
        """Abort the transaction. `read_committed` consumers never see its records.

        Raises:
            AlreadyCommitted: An earlier commit succeeded, but its response was lost.
        """
        await transactions_of(await self._settled()).abort()

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[None]:
        """A block that is one transaction: committed at its end, aborted if it raises.

        Example:
            await producer.init_transactions()
            async with producer.transaction():
                producer.send("orders", b"value")
        """
        await self.begin_transaction()
        try:
            yield
            sender = await self._settled()
        except BaseException:
            if transactions_of(self._running()).open:
                await self.abort_transaction()
            raise
        await transactions_of(sender).finish()

    async def send_offsets_to_transaction(
        self,
        offsets: Offsets,
        group_id: str | GroupMetadata,
        *,
        generation_id: int = -1,
        member_id: str = "",
        group_instance_id: str | None = None,
    ) -> None:
        """Commit a consumer group's offsets as part of the transaction.

        Args:
            offsets: The next offset to read, or an `OffsetAndMetadata`, by (topic, partition).
            group_id: Pass `consumer.group_metadata()`, so that a consumer that lost its partitions
                is refused. A group id string also works, but by itself gives no such fencing.
            generation_id: The group's generation, if `group_id` is a string.
            member_id: The consumer's member id, if `group_id` is a string.
            group_instance_id: A static member's instance id, if `group_id` is a string.

        Raises:
            KafkaError: For example ILLEGAL_GENERATION or FENCED_MEMBER_EPOCH. Abort the
                transaction.
            ClientError: The offsets would skip records that a consumer in this process returned
                before an abort, and that were neither retried nor read again. Abort the transaction.

        Example:
            offsets = {("orders", 0): 1}
            async with producer.transaction():
                await producer.send_offsets_to_transaction(offsets, consumer.group_metadata())
        """
        group = group_of(group_id, generation_id, member_id, group_instance_id)
        await transactions_of(self._running()).send_offsets(offsets, group)

    async def partitions_for(self, topic: str) -> int:
        """Return a topic's number of partitions.

        Args:
            topic: The topic's name. It is created if the cluster creates topics automatically.

        Raises:
            KafkaError: The topic does not exist, or access is denied.

        Example:
            count = await producer.partitions_for("orders")
        """
        return await self._running().prepare(topic)


def transactions_of(sender: Sender) -> Transactions:
    """Return the sender's `Transactions`. Raises `RuntimeError` without `transactional.id`."""
    if sender.transactions is None:
        raise RuntimeError("transactions need the setting transactional.id")
    return sender.transactions
