"""Checks the arguments of an event store's calls, and applies its serializers."""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple, TypeAlias

from barnabas.client.consumer.decoding import Decoder
from barnabas.client.consumer.records import Event
from barnabas.client.events.records import History, NewEvent, StoredEvent
from barnabas.client.producer.encoding import Encoder
from barnabas.client.producer.validation import as_list
from barnabas.records.kernels.arguments import as_headers
from barnabas.records.record import Headers
from barnabas.serialization.base import DeserializationError
from barnabas.serialization.conversion import conversion
from barnabas.wire import events as wire

Changes: TypeAlias = Mapping[Any, tuple[int, Iterable[Any]]]
"""For each key, which is a `str` or `bytes`: its expected version, and its new values."""


class Change(NamedTuple):
    """A key as the caller gave it, its expected version, and its new values with their headers."""

    key: str | bytes
    expected: int
    events: list[tuple[Any, Headers]]


class Slice(NamedTuple):
    """Up to `most` events from the version `first`, which counts from the end if it is negative."""

    first: int
    most: int


def as_slice(after: int, limit: int | None, last: int | None) -> Slice:
    """Check the arguments of a read. Raises `TypeError` or `ValueError`."""
    if last is None:
        most = 1 << 62 if limit is None else as_count("limit", limit)
        return Slice(as_count("after", after) + 1, most)
    if after or limit is not None:
        raise ValueError("last cannot be combined with after or limit")
    most = as_count("last", last)
    return Slice(-most or 1, most)


def as_name(what: str, given: object) -> bytes:
    """Return a key or an id as bytes. Raises `TypeError` or `ValueError`."""
    encoded = given.encode() if isinstance(given, str) else given
    if not isinstance(encoded, bytes):
        raise TypeError(f"{what}: expected a str or bytes, not {type(given).__name__}")
    if not 0 < len(encoded) <= wire.KEY_BYTES:
        raise ValueError(f"{what}: expected 1 to {wire.KEY_BYTES} bytes, not {len(encoded)}")
    return encoded


def as_count(what: str, given: Any, least: int = 0) -> int:
    """Return a whole number, also from a numpy integer. Raises `TypeError` or `ValueError`."""
    if isinstance(given, bool) or not hasattr(given, "__index__"):
        raise TypeError(f"{what}: expected an int, not {type(given).__name__}")
    number: int = given.__index__()
    if not least <= number < 1 << 62:
        raise ValueError(f"{what}: {number} is not between {least} and 2**62")
    return number


def checked(changes: Changes) -> list[Change]:
    """Check and copy the changes of an append. Raises `TypeError` or `ValueError`."""
    if not isinstance(changes, Mapping) or not all(
        isinstance(each, tuple | list) and len(each) == 2 for each in changes.values()
    ):
        raise TypeError("changes: expected a dict of the form {key: (expected, values)}")
    found = [
        Change(
            key,
            as_count("expected", expected),
            list(map(_event, as_list("values", values, "events"))),
        )
        for key, (expected, values) in changes.items()
    ]
    if not found or not all(each.events for each in found):
        raise ValueError("an append needs at least one key, and at least one value for each key")
    return found


def _event(given: object) -> tuple[Any, Headers]:
    if isinstance(given, StoredEvent | Event):
        raise TypeError("values: to copy an event, give NewEvent(event.value, event.headers)")
    if not isinstance(given, NewEvent):
        return given, ()
    headers = as_headers(given.headers)
    if tuple(name for name, _ in headers[-2:]) == wire.STORE_HEADERS:
        headers = headers[:-2]  # They are those of an event that a consumer has read from a store.
    for name, _ in headers:
        if name in wire.STORE_HEADERS:
            raise ValueError(f"headers: the store sets {name} itself")
    return given.value, headers


def other_events(key: str | bytes) -> ValueError:
    """The error for an append that has the id of another."""
    return ValueError(
        "id: an append with this id is stored already, but with other events for the "
        f"key {key!r}. This call stored nothing"
    )


class Encoding:
    """The serializer and the deserializer of a store's values. Without them, values are bytes."""

    def __init__(self, topic: str, serializer: object, deserializer: object) -> None:
        if deserializer is None and hasattr(serializer, "deserialize"):
            deserializer = serializer
        writing = conversion("value.serializer", serializer)
        reading = conversion("value.deserializer", deserializer)
        self._topic, self._takes_bytes = topic, writing is None
        self._may_wait = writing is not None and writing.waits is not None
        self._encoder = Encoder(None, writing)
        self._decoder = None if reading is None else Decoder(None, reading)

    def must_wait(self, changes: list[Change]) -> bool:
        """Whether `encoded` would block, such as on the schema registry."""
        return self._may_wait and any(
            self._encoder.waits("value", value, self._topic, headers)
            for change in changes
            for value, headers in change.events
        )

    def encoded(self, changes: list[Change]) -> list[Change]:
        """Serialize the values. This may block. Raises `SerializationError` or `TypeError`."""
        return [
            Change(key, expected, [(self._bytes(*each), each[1]) for each in events])
            for key, expected, events in changes
        ]

    def _bytes(self, value: Any, headers: Headers) -> bytes | None:
        if self._takes_bytes and type(value) is bytes:
            return value
        if self._takes_bytes and not isinstance(value, bytes | bytearray | memoryview | None):
            advice = "give the store a serializer, such as Json() from barnabas.serialization"
            raise TypeError(f"values: expected bytes, not {type(value).__name__}; {advice}")
        return self._encoder.part("value", value, self._topic, headers)

    def decoded(self, key: object, stored: History, *, may_block: bool = True) -> History:
        """Deserialize the values. Raises `DeserializationError`, or `SchemaLookupNeeded`."""
        if self._decoder is None:
            return stored
        decode = self._decoder.decoded if may_block else self._decoder.decode
        history = History()
        history.version = stored.version
        for version, data, headers, id, partition, offset, time in stored:
            event: Event = Event(self._topic, partition, offset, time, None, data, headers)
            try:
                value = decode(event).value
            except DeserializationError as error:
                error.args = (f"version {version} of the key {key!r}: {error}", *error.args[1:])
                raise
            history.append(StoredEvent(version, value, headers, id, partition, offset, time))
        return history

    def check_repeat(self, given: list[Change], sent: list[Change], earlier: list[History]) -> None:
        """Raise `ValueError` unless the `earlier` events with an append's id are the same as its own.

        A serializer that encrypts gives other bytes each time, so values count too. A user who may
        not read has no `earlier` events, and knows only that their bytes differ and their number
        does not. With such a serializer, that has to be enough. This may block.
        """
        if not earlier:
            if self.encoded(given) == sent:
                raise other_events(sent[0].key)
            return
        for change, stored in zip(sent, earlier, strict=True):
            again = History(
                each._replace(value=value, headers=headers)
                for each, (value, headers) in zip(stored, change.events, strict=False)
            )
            if len(stored) != len(change.events) or (
                again != stored
                and self.decoded(change.key, again) != self.decoded(change.key, stored)
            ):
                raise other_events(change.key)
