"""Encodes and decodes the keys and values of coordinator records.

A key is the record's type as a 16-bit number, followed by the key message. A value is its version
as a 16-bit number, followed by the value message. Keys never use the flexible encoding. A null
value is a tombstone.
"""

from collections.abc import Mapping
from struct import Struct
from typing import Final, NamedTuple, TypeAlias

from barnabas.wire.codec import decode, writer
from barnabas.wire.errors import ProtocolError
from barnabas.wire.message import Message
from barnabas.wire.primitives import Buffer

_NUMBER: Final = Struct(">h")

RecordTypes: TypeAlias = Mapping[int, tuple[type[Message], type[Message]]]
"""Record type -> (key class, value class)."""


class CoordinatorRecord(NamedTuple):
    """One coordinator record: a key and its new state.

    `version` is the version in which the value is written. A value of None is a tombstone.
    """

    key: Message
    value: Message | None
    version: int = 0


class ReadyRecord:
    """The base class of frequent records that encode themselves without building message objects.

    `key` and `value` build the messages on demand. An instance compares equal to the
    `CoordinatorRecord` that has the same messages.
    """

    __slots__ = ()
    __hash__ = None  # type: ignore[assignment]
    version = 0

    @property
    def key(self) -> Message:
        """The key as a message."""
        raise NotImplementedError

    @property
    def value(self) -> Message | None:
        """The value as a message; None for a tombstone."""
        raise NotImplementedError

    def encode(self) -> tuple[bytes, bytes | None]:
        """The encoded key and value."""
        raise NotImplementedError

    def __eq__(self, other: object) -> bool:
        mine = CoordinatorRecord(self.key, self.value, self.version)
        if isinstance(other, ReadyRecord):
            return mine == (other.key, other.value, other.version)
        return mine == other


AnyRecord: TypeAlias = CoordinatorRecord | ReadyRecord


class DamagedRecord(Exception):
    """The bytes are not a valid coordinator record."""


def encode_key(key: Message) -> bytes:
    """The bytes of a record's key."""
    out = bytearray(_NUMBER.pack(key.API_KEY))
    writer(type(key), 0)(key, out)
    return bytes(out)


def encode_value(value: Message, version: int) -> bytes:
    """The bytes of a record's value."""
    out = bytearray(_NUMBER.pack(version))
    writer(type(value), version)(value, out)
    return bytes(out)


def encode_record(record: AnyRecord) -> tuple[bytes, bytes | None]:
    """The encoded key and value."""
    if isinstance(record, ReadyRecord):
        return record.encode()
    value = record.value
    return encode_key(record.key), None if value is None else encode_value(value, record.version)


def decode_record(
    types: RecordTypes, key: Buffer | None, value: Buffer | None
) -> CoordinatorRecord | None:
    """Decode a record. Returns None if its type or version is unknown.

    Such a record was written by a later release, and loading skips it. Raises `DamagedRecord`.
    """
    if key is None or len(key) < _NUMBER.size:
        raise DamagedRecord("a record without the type in its key")
    if value is not None and len(value) < _NUMBER.size:
        raise DamagedRecord("a record without the version in its value")
    (number,) = _NUMBER.unpack_from(key)
    found = types.get(number)
    if found is None:
        return None
    key_class, value_class = found
    try:
        key_message = decode(key_class, 0, key, _NUMBER.size)
        if value is None:
            return CoordinatorRecord(key_message, None)
        (version,) = _NUMBER.unpack_from(value)
        low, high = value_class.VERSIONS
        if not low <= version <= high:
            return None
        return CoordinatorRecord(
            key_message, decode(value_class, version, value, _NUMBER.size), version
        )
    except ProtocolError as error:
        raise DamagedRecord(f"damaged {key_class.NAME}: {error}") from error
