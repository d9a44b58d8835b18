"""Applies a consumer's deserializers to the keys and values of events."""

import asyncio
from collections.abc import Callable
from typing import Any

from barnabas.client.consumer.records import Event
from barnabas.client.handlers import runs_on_loop
from barnabas.serialization.base import Context, DeserializationError, Part
from barnabas.serialization.conversion import Conversion
from barnabas.serialization.registry.schemas import RegistryError, SchemaNotFound
from barnabas.telemetry import message_of


class SchemaLookupNeeded(Exception):
    """Raised when the next record cannot be deserialized without a schema registry request.

    The record was not returned. Call `ask` in a thread that may block, then read the record again.
    """

    def __init__(self, decoder: Decoder, event: Event) -> None:
        super().__init__(decoder, event)
        self._decoder = decoder
        self._event = event

    def ask(self) -> None:
        """Look the schema up by deserializing the record. Blocks. Raises `DeserializationError`."""
        self._decoder.decoded(self._event)


class Decoder:
    """Applies `key.deserializer` and `value.deserializer`. Without one, that part stays bytes."""

    def __init__(self, key: Conversion | None, value: Conversion | None) -> None:
        self._key = None if key is None else _Part(key, "key")
        self._value = None if value is None else _Part(value, "value")
        self._may_wait = any(each is not None and each.waits is not None for each in (key, value))

    def decode(self, event: Event) -> Event[Any, Any]:
        """Return the deserialized event, without blocking.

        Raises `SchemaLookupNeeded` if it would have to block, and `DeserializationError`.
        """
        if self._may_wait and (
            (self._key is not None and self._key.waits(event.key, event))
            or (self._value is not None and self._value.waits(event.value, event))
        ):
            raise SchemaLookupNeeded(self, event)
        return self.decoded(event)

    def decoded(self, event: Event) -> Event[Any, Any]:
        """Return the deserialized event. May block. Raises `DeserializationError`."""
        topic, partition, offset, timestamp, key, value, headers = event
        if self._key is not None and key is not None:
            key = self._key.convert(key, event)
        if self._value is not None and value is not None:
            value = self._value.convert(value, event)
        return tuple.__new__(Event, (topic, partition, offset, timestamp, key, value, headers))

    def before(self, handler: Callable[[Event[Any, Any]], Any]) -> Callable[[Event], Any]:
        """Wrap a handler so that each event is deserialized before the call."""
        if runs_on_loop(handler):
            return _Coroutine(self, handler)
        return _Function(self, handler)


class _Function:
    """Deserializes an event, then calls the handler. It can be pickled, to run in a process."""

    def __init__(self, decoder: Decoder, handler: Callable[[Event[Any, Any]], Any]) -> None:
        self._decoder = decoder
        self._handler = handler

    def __call__(self, event: Event) -> Any:
        return self._handler(self._decoder.decoded(event))


class _Coroutine(_Function):
    async def __call__(self, event: Event) -> Any:
        try:
            given = self._decoder.decode(event)
        except SchemaLookupNeeded:
            given = await asyncio.to_thread(self._decoder.decoded, event)
        return await self._handler(given)


class _Part:
    """The deserializer of keys or of values."""

    def __init__(self, conversion: Conversion, part: Part) -> None:
        self._call, self._plain, self._waits = conversion
        self._last = Context("", part)

    def _context(self, event: Event) -> Context:
        """Return the event's context. The last one is reused if it fits, which is much cheaper."""
        last = self._last
        if last.headers is not event.headers or last.topic is not event.topic:
            last = self._last = Context(event.topic, last.part, event.headers)
        return last

    def waits(self, data: bytes | None, event: Event) -> bool:
        """Whether `convert` would ask the schema registry."""
        return (
            self._waits is not None and data is not None and self._waits(data, self._context(event))
        )

    def convert(self, data: bytes, event: Event) -> Any:
        """Deserialize. Raises `DeserializationError`."""
        try:
            return self._call(data) if self._plain else self._call(data, self._context(event))
        except Exception as error:
            part = self._last.part
            raise DeserializationError(
                f"the {part} of {event.topic}-{event.partition} at offset {event.offset} cannot be "
                f"deserialized: {message_of(error) or type(error).__name__}",
                event.topic,
                event.partition,
                event.offset,
                part,
                data,
                # A registry error other than an unknown schema, such as a wrong password, is not the
                # record's fault.
                retriable=isinstance(error, RegistryError)
                and not isinstance(error, SchemaNotFound),
            ) from error
