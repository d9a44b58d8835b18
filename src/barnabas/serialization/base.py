"""The serializer interfaces, their context and their errors.

A serializer turns a key or a value into bytes, and a deserializer turns bytes back into one. Most
classes in this package do both. Neither is called with None. In every format, a key of None means
that the record has no key and a value of None is a tombstone, as in Kafka's Serdes.

A serializer that may block, for example to call a schema registry, also implements `Waits`. An
asyncio client then runs the blocking calls in a thread.
"""

from dataclasses import dataclass
from typing import Any, Literal, Protocol, TypeAlias, TypeVar

from barnabas.records.record import Headers

T_in = TypeVar("T_in", contravariant=True)
T_out = TypeVar("T_out", covariant=True)

Part: TypeAlias = Literal["key", "value"]


@dataclass(frozen=True, slots=True)
class Context:
    """The topic, the part (key or value) and the headers of the record that is being converted."""

    topic: str
    part: Part
    headers: Headers = ()


def frozen(data: Any) -> bytes:
    """Return a serializer's result, copied if it is a buffer that the serializer may reuse."""
    if type(data) is not bytes and isinstance(data, bytearray | memoryview):
        data = bytes(data)
    result: bytes = data
    return result


class SerializationError(Exception):
    """A key or a value cannot be turned into bytes, so its record was not sent."""


class DeserializationError(Exception):
    """A consumed key or value can't be deserialized.

    `data` has its bytes, and `__cause__` is the deserializer's error. `retriable` is true if the
    schema registry was unavailable or refused the request.
    """

    def __init__(
        self,
        message: str,
        topic: str,
        partition: int,
        offset: int,
        part: Part,
        data: bytes,
        retriable: bool = False,
    ) -> None:
        super().__init__(message, topic, partition, offset, part, data, retriable)
        self.topic = topic
        self.partition = partition
        self.offset = offset
        self.part = part
        self.data = data
        self.retriable = retriable

    def __str__(self) -> str:
        return str(self.args[0])

    def __repr__(
        self,
    ) -> str:
        # Leave out `data`, because the repr ends up in logs and the data may be long or private.
        return f"{type(self).__name__}({str(self)!r})"


class Serializer(Protocol[T_in]):
    """Turns a key or value into bytes. An exception fails the send of that record.

    Example:
        class Upper:
            def serialize(self, value, context):
                return value.upper().encode()
    """

    def serialize(self, value: T_in, context: Context, /) -> bytes:
        """Return `value`, which is never None, as bytes. `context` names the topic and the part."""
        ...


class Deserializer(Protocol[T_out]):
    """Turns bytes into a key or value. A consumer wraps its errors in `DeserializationError`.

    Example:
        class Lower:
            def deserialize(self, data, context):
                return data.decode().lower()
    """

    def deserialize(self, data: bytes, context: Context, /) -> T_out:
        """Return the value of `data`, which is never None. `context` names the topic and part."""
        ...


class Waits(Protocol):
    """A serializer that reports when it would block, so that an asyncio client can use a thread.

    A deserializer reports the same with the method `deserialize_waits(data, context)`.

    Example:
        class Remote(String):
            def serialize_waits(self, value, context):
                return True
    """

    def serialize_waits(self, value: Any, context: Context, /) -> bool:
        """Return whether `serialize` would block for this `value` and `context`. Never blocks."""
        ...
