"""The Events API, Barnabas's own: append to a key if its version matches, and read one key.

A key's *version* is its number of events. A store is a topic with the config `CONFIG`, and a key is
in the partition that Java's partitioner chooses among that many. Requests go to that partition's
leader. ApiVersions lists the API only to a client whose software is named "barnabas".

A request's reads see the events that were committed before its appends, which are decided in their
order. The response waits until all that an append's result rests on is committed, also for a
conflict. A request with no operation needs only Describe, and any replica answers it with the state
of its index.

Release 0.7 has only version 0, and its leaders do not recognise a repeated id.

An error of the whole response, such as NOT_LEADER_OR_FOLLOWER or REQUEST_TIMED_OUT, leaves open
whether its appends were stored. The exceptions are those in `NOTHING_STORED`:

- UNKNOWN_TOPIC_ID: the topic was deleted, or this broker does not know it yet.
- TOPIC_AUTHORIZATION_FAILED: appends need Write, and reads need Read.
- INVALID_TOPIC_EXCEPTION: the topic is no store, as far as this broker knows. The message says why.
- INVALID_REQUEST: it breaks a limit below, or a key belongs to another partition.
- OFFSET_NOT_AVAILABLE: the leader is still building its index, or can't tell that it still leads.
- CORRUPT_MESSAGE: the log is damaged where the index has yet to read it. A repair may cure that.
- POLICY_VIOLATION: the log has lost its oldest events, so no version can be known.
"""

from enum import IntEnum
from typing import Final

from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import ALWAYS, EMPTY, NEVER, Field, Message, names_of
from barnabas.wire.uuids import ZERO

#: The topic config that makes a topic a store. It holds the number of partitions that have keys.
CONFIG: Final = "barnabas.events.partitions"
#: The configs that a store's topic must set itself, so that no default of a broker deletes events.
KEEP: Final = {"retention.ms": "-1", "retention.bytes": "-1", "cleanup.policy": "delete"}
#: The leader adds these two headers to each event, after its own: the version in decimal digits,
#: and the append's id. An event's own headers may not have these names.
VERSION_HEADER: Final = "barnabas.version"
ID_HEADER: Final = "barnabas.append.id"
STORE_HEADERS: Final = (VERSION_HEADER, ID_HEADER)

#: The most bytes in a key, and in an append's id. Neither may be empty.
KEY_BYTES: Final = 255
#: The most events that one read may ask for.
READ_EVENTS: Final = 1000
#: The most appends and reads in one request, and the most keys in one append. As for other APIs, a
#: node closes the connection if a request has more than 8 MiB, or more than 90,000 operations,
#: changes, events and headers.
OPERATIONS: Final = 1000

NOTHING_STORED: Final = frozenset(
    {
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        ErrorCode.INVALID_TOPIC_EXCEPTION,
        ErrorCode.INVALID_REQUEST,
        ErrorCode.OFFSET_NOT_AVAILABLE,
        ErrorCode.CORRUPT_MESSAGE,
        ErrorCode.POLICY_VIOLATION,
    }
)
_V1: Final = (1, NEVER)


class Check(IntEnum):
    """What a broker asks of a partition's leader before the topic becomes a store."""

    WHOLE = 1
    """The log must begin at offset 0."""
    EMPTY = 2
    """The log must never have had a record."""
    HOLD = 3
    """As `EMPTY`, and the leader keeps it so for some seconds."""


class Header(Message):
    """A header of an event."""

    FLEXIBLE = 0
    FIELDS = (Field("key", "string", default=""), Field("value", "bytes", nullable=ALWAYS))
    __slots__ = names_of(FIELDS)

    def __init__(self, key: str = "", value: bytes | None = None) -> None:
        self.key, self.value, self.unknown_tags = key, value, b""


class NewEvent(Message):
    """An event to append. The leader gives it its timestamp."""

    FLEXIBLE = 0
    FIELDS = (
        Field("value", "bytes", nullable=ALWAYS),
        Field("headers", "array", default=EMPTY, element="struct", struct=Header),
    )
    __slots__ = names_of(FIELDS)

    def __init__(self, value: bytes | None = None, headers: list[Header] = EMPTY) -> None:
        self.value, self.headers, self.unknown_tags = value, headers or [], b""


class Change(Message):
    """One or more events for `key`, on the condition that its version is `expected`."""

    FLEXIBLE = 0
    FIELDS = (
        Field("key", "bytes", default=b""),
        Field("expected", "int64", default=0),
        Field("events", "array", default=EMPTY, element="struct", struct=NewEvent),
    )
    __slots__ = names_of(FIELDS)

    def __init__(self, key: bytes = b"", expected: int = 0, events: list[NewEvent] = EMPTY) -> None:
        self.key, self.expected, self.events, self.unknown_tags = key, expected, events or [], b""


class Append(Message):
    """Changes to one or more different keys. They are stored as one batch, or not at all.

    If one of the keys has events with this `id`, the append is a *repeat*, and stores nothing.
    """

    FLEXIBLE = 0
    FIELDS = (
        Field("id", "bytes", default=b""),
        Field("changes", "array", default=EMPTY, element="struct", struct=Change),
    )
    __slots__ = names_of(FIELDS)

    def __init__(self, id: bytes = b"", changes: list[Change] = EMPTY) -> None:
        self.id, self.changes, self.unknown_tags = id, changes or [], b""


class Read(Message):
    """Asks for up to `count` events of `key`, from the version `first`.

    A `first` of -N begins with the Nth event from the end, or with the first if there are fewer.
    It may not be 0. A `count` of 0 asks only for the key's version.
    """

    FLEXIBLE = 0
    FIELDS = (
        Field("key", "bytes", default=b""),
        Field("first", "int64", default=1),
        Field("count", "int32", default=0),
    )
    __slots__ = names_of(FIELDS)

    def __init__(self, key: bytes = b"", first: int = 1, count: int = 0) -> None:
        self.key, self.first, self.count, self.unknown_tags = key, first, count, b""


class EventsRequest(Message):
    """Operations on one partition of a store. `timeout_ms` limits the leader's waits.

    With `new_partitions`, an empty topic that has at least `new_replicas` first becomes a store. That
    needs Create and Write. A request with a `check` does nothing else, and needs ClusterAction.
    """

    API_KEY = 16_000
    VERSIONS = (0, 1)
    FLEXIBLE = 0
    FIELDS = (
        Field("topic_id", "uuid", default=ZERO),
        Field("partition", "int32", default=0),
        Field("timeout_ms", "int32", default=0),
        Field("appends", "array", default=EMPTY, element="struct", struct=Append),
        Field("reads", "array", default=EMPTY, element="struct", struct=Read),
        Field("new_partitions", "int16", _V1, default=0, ignorable=True),
        Field("new_replicas", "int16", _V1, default=0, ignorable=True),
        Field("check", "int8", _V1, default=0),
    )
    __slots__ = names_of(FIELDS)

    def __init__(
        self,
        topic_id: bytes = ZERO,
        partition: int = 0,
        timeout_ms: int = 0,
        appends: list[Append] = EMPTY,
        reads: list[Read] = EMPTY,
    ) -> None:
        self.topic_id, self.partition, self.timeout_ms = topic_id, partition, timeout_ms
        self.appends, self.reads, self.unknown_tags = appends or [], reads or [], b""
        self.new_partitions = self.new_replicas = self.check = 0


class AppendResult(Message):
    """The outcome of an append: stored, a conflict, a repeat, or an error.

    If it was stored, `offset` is that of its first event. After a conflict, `offset` is -1, and
    `versions` has the actual version of each change's key.

    After a repeat, `offset` is -1 too. For each change, `offsets` has the first offset of the events
    with this id, and `versions` their last version, or 0 if there are more or fewer of them than the
    change has. `differs` says that some are not the change's own, byte for byte.

    In version 0 a repeat gets a conflict, or DUPLICATE_RESOURCE if the versions match.

    An error means that this attempt stored nothing. The codes are those with which Produce refuses
    a batch, such as MESSAGE_TOO_LARGE, INVALID_RECORD for a value that breaks the topic's schema,
    NOT_ENOUGH_REPLICAS, or KAFKA_STORAGE_ERROR for a full disk.
    """

    FLEXIBLE = 0
    FIELDS = (
        Field("error_code", "int16", default=0),
        Field("error_message", "string", nullable=ALWAYS),
        Field("offset", "int64", default=-1),
        Field("versions", "array", default=EMPTY, element="int64"),
        Field("offsets", "array", _V1, default=EMPTY, element="int64"),
        Field("differs", "bool", _V1, default=False),
    )
    __slots__ = names_of(FIELDS)

    def __init__(
        self,
        error_code: int = 0,
        error_message: str | None = None,
        offset: int = -1,
        versions: list[int] = EMPTY,
    ) -> None:
        self.error_code, self.error_message, self.unknown_tags = error_code, error_message, b""
        self.offset, self.versions = offset, versions or []
        self.offsets: list[int] = []
        self.differs = False


class ReadResult(Message):
    """A key's `version`, and the `offsets` and `timestamps` of the events that were asked for.

    `records` has their records as in a batch, with deltas that mean nothing here, and `crc` is its
    CRC-32C. In version 0 it has whole batches instead, which may hold other records too.

    A response has a size limit, so `offsets` may end early, and the client then asks for the rest.
    The first read that has events gets at least one.

    The error is CORRUPT_MESSAGE if an event's batch is damaged. A repair may cure that.
    """

    FLEXIBLE = 0
    FIELDS = (
        Field("error_code", "int16", default=0),
        Field("error_message", "string", nullable=ALWAYS),
        Field("version", "int64", default=0),
        Field("offsets", "array", default=EMPTY, element="int64"),
        Field("records", "bytes", default=b""),
        Field("timestamps", "array", _V1, default=EMPTY, element="int64"),
        Field("crc", "uint32", _V1, default=0),
    )
    __slots__ = names_of(FIELDS)

    def __init__(self, error_code: int = 0, error_message: str | None = None) -> None:
        self.error_code, self.error_message, self.unknown_tags = error_code, error_message, b""
        self.offsets: list[int] = []
        self.timestamps: list[int] = []
        self.version, self.records, self.crc = 0, b"", 0


class EventsResponse(Message):
    """A result for each append and read, in the request's order, or none after an error.

    `reads` ends where the response is full. In version 0 the rest get results without events.

    `partitions` is the value of `CONFIG`. `index_lag` counts the committed offsets that the
    replica's index has yet to read. `strays` counts the records that it has skipped, because they
    were not the next version of their key.
    """

    API_KEY = 16_000
    VERSIONS = (0, 1)
    FLEXIBLE = 0
    FIELDS = (
        Field("error_code", "int16", default=0),
        Field("error_message", "string", nullable=ALWAYS),
        Field("throttle_time_ms", "int32", default=0),
        Field("partitions", "int32", default=0),
        Field("index_lag", "int64", default=0),
        Field("strays", "int64", default=0),
        Field("appends", "array", default=EMPTY, element="struct", struct=AppendResult),
        Field("reads", "array", default=EMPTY, element="struct", struct=ReadResult),
    )
    __slots__ = names_of(FIELDS)

    def __init__(self, error_code: int = 0, error_message: str | None = None) -> None:
        self.error_code, self.error_message, self.unknown_tags = error_code, error_message, b""
        self.throttle_time_ms = self.partitions = self.index_lag = self.strays = 0
        self.appends: list[AppendResult] = []
        self.reads: list[ReadResult] = []
