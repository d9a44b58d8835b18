"""Applies a producer's serializers to keys and values."""

import asyncio
from collections import deque
from collections.abc import Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from barnabas.client.background_tasks import BackgroundTasks
from barnabas.client.errors import BufferFull, ClientError
from barnabas.client.producer.batches import ProducerBatch
from barnabas.client.producer.deliveries import Delivery
from barnabas.client.producer.sender import Sender
from barnabas.client.producer.validation import GivenHeaders, as_content, as_list, checked_headers
from barnabas.ports import Ports
from barnabas.records.kernels.arguments import as_bytes
from barnabas.records.record import Headers
from barnabas.serialization.base import Context, Part, SerializationError
from barnabas.serialization.conversion import Conversion
from barnabas.telemetry import message_of

MAX_WAITING: Final = 1_000
"""The maximum number of records that may wait for a response from the schema registry."""


class Encoder:
    """Applies `key.serializer` and `value.serializer`. Without one, the data must be bytes."""

    def __init__(self, key: Conversion | None, value: Conversion | None) -> None:
        self._parts: dict[Part, Conversion | None] = {"key": key, "value": value}

    def part(self, part: Part, given: Any, topic: str, headers: Headers) -> bytes | None:
        """Serialize a key or a value. This may block.

        Raises `SerializationError`. Without a serializer, raises `TypeError` unless `given` is
        bytes or None.
        """
        conversion = self._parts[part]
        if conversion is None or given is None:
            return as_content(part, given)
        try:
            if conversion.plain:
                made = conversion.call(given)
            else:
                made = conversion.call(given, Context(topic, part, headers))
            return (
                made
                if type(made) is bytes
                else as_bytes(f"what the {part}'s serializer made", made)
            )
        except Exception as error:
            raise SerializationError(
                f"the {part} of a record for {topic} cannot be serialized: "
                f"{message_of(error) or type(error).__name__}"
            ) from error

    def waits(self, part: Part, given: Any, topic: str, headers: Headers) -> bool:
        """Whether serializing this key or value would block, such as on the schema registry."""
        conversion = self._parts[part]
        if conversion is None or conversion.waits is None or given is None:
            return False
        return conversion.waits(given, Context(topic, part, headers))

    def record(
        self, topic: str, key: Any, value: Any, headers: Headers
    ) -> tuple[bytes | None, bytes | None]:
        """Serialize a record's key and value. Blocks and raises as the method `part` does."""
        return self.part("key", key, topic, headers), self.part("value", value, topic, headers)

    def must_wait(self, topic: str, key: Any, value: Any, headers: Headers) -> bool:
        """Whether the method `record` would block on a lookup."""
        return self.waits("value", value, topic, headers) or self.waits("key", key, topic, headers)

    def columns(
        self,
        topic: str,
        values: Sequence[Any],
        keys: Sequence[Any] | None,
        headers: Sequence[GivenHeaders] | None,
    ) -> tuple[Sequence[Any], Sequence[Any] | None, Sequence[Headers] | None]:
        """Serialize the values and keys of `send_many`, and return them with the checked headers.

        This may block. It raises the errors of the method `part` and of `checked_headers`.
        """
        kept = None if headers is None else checked_headers(headers)
        return (
            self._column("value", values, topic, kept),
            None if keys is None else self._column("key", keys, topic, kept),
            kept,
        )

    def _column(
        self, part: Part, given: Sequence[Any], topic: str, headers: Sequence[Headers] | None
    ) -> Sequence[Any]:
        if self._parts[part] is None:
            return given
        given = as_list(f"{part}s", given, f"{part}s")
        found = [()] * len(given) if headers is None else headers
        return [self.part(part, one, topic, some) for one, some in zip(given, found, strict=True)]


class Raw(NamedTuple):
    """The arguments of one `send`, before serialization."""

    topic: str
    key: Any
    value: Any
    partition: int | None
    timestamp_ms: int | None
    headers: Headers


class Encoding:
    """Serializes records for the asyncio producer without blocking its event loop.

    A serializer that must query the schema registry runs in a thread. Meanwhile its record waits in
    a queue here. All later records wait behind it, so that they stay in order.
    """

    def __init__(self, encoder: Encoder, sender: Sender, ports: Ports) -> None:
        self._encoder = encoder
        self._ports = ports
        self._sender = sender
        self._records: deque[tuple[Delivery, Raw]] = deque()
        self._background = BackgroundTasks(lambda _: None)

    def encode(self, record: Raw) -> tuple[bytes | None, bytes | None] | Delivery:
        """Return the key and value as bytes, or a `Delivery` if the record was queued for a lookup.

        Raises `SerializationError` or `BufferFull`.
        """
        topic, key, value, _, _, headers = record
        if not self._records and not self._encoder.must_wait(topic, key, value, headers):
            return self._encoder.record(topic, key, value, headers)
        if len(self._records) >= MAX_WAITING:
            raise BufferFull(
                f"{MAX_WAITING} records wait for the schema registry: await room() before more is sent"
            )
        delivery = Delivery(ProducerBatch(topic, -1, 0, 0), 0)
        self._records.append((delivery, record))
        self._background.start("encode", self._run)
        return delivery

    async def _run(self) -> None:
        refused: dict[str, Exception] = {}
        while self._records:
            delivery, record = self._records[0]
            place = delivery.batch
            try:
                await self._send(delivery, record, refused)
            except Exception as error:
                self._sender.refuse(delivery, record.topic, error)
            self._records.popleft()
            place.finish(None)  # finish the placeholder, so that waiters find the real batch
        self._background.over("encode")

    async def _send(self, delivery: Delivery, record: Raw, refused: dict[str, Exception]) -> None:
        topic, key, value, partition, timestamp_ms, headers = record
        encode = partial(self._encoder.record, topic, key, value, headers)
        if not self._encoder.must_wait(topic, key, value, headers):
            made = encode()
        elif topic in refused:  # the lookup has failed; don't repeat it for every record
            raise refused[topic]
        else:
            try:
                made = await self._ports.executor.run(encode)
            except SerializationError as error:
                refused[topic] = error
                raise
        take = partial(self._sender.try_send, topic, made[1], made[0])
        while take(partition, timestamp_ms, headers, delivery) is None:
            await self._sender.room()

    async def columns(
        self,
        topic: str,
        values: Sequence[Any],
        keys: Sequence[Any] | None,
        headers: Sequence[GivenHeaders] | None,
    ) -> tuple[Sequence[Any], Sequence[Any] | None, Sequence[Headers] | None]:
        """Run `Encoder.columns` for `send_many` in a thread, because there are many records."""
        return await self._ports.executor.run(
            partial(self._encoder.columns, topic, values, keys, headers)
        )

    async def settled(self) -> None:
        """Wait until no record is queued for a lookup."""
        while self._records:
            await asyncio.wait(self._background.named("encode"))

    async def close(self, *, flush: bool) -> None:
        """With `flush`, pass the waiting records to the sender. Otherwise fail them."""
        if flush:
            await self.settled()
        await self._background.cancel()
        while self._records:
            delivery, record = self._records.popleft()
            place = delivery.batch
            error = ClientError("the producer was closed before this was delivered")
            self._sender.refuse(delivery, record.topic, error)
            place.finish(None)
