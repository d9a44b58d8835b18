"""The Events API, Barnabas's own: append to a key if its version matches, and read one key.

A key's *version* is its number of events. A store is a topic with the config `CONFIG`, and a key is
in the partition that Java's partitioner chooses among that many. Requests go to that partition's
leader. ApiVersions lists the API only to a client whose software is named "barnabas".

A request's reads see the store as it was before its appends, which are decided in their order. The
response waits until all that it rests on is committed, also for a conflict or a read. A request
with no operation needs only Describe, and any replica answers it with the state of its index.

An error of the whole response, such as NOT_LEADER_OR_FOLLOWER or REQUEST_TIMED_OUT, leaves open
whether its appends were stored. The exceptions are those in `NOTHING_STORED`:

- UNKNOWN_TOPIC_ID: the topic was deleted, or this broker does not know it yet.
- TOPIC_AUTHORIZATION_FAILED: appends need Write, and reads need Read.
- INVALID_TOPIC_EXCEPTION: the topic is no store, or this broker does not know that yet.
- INVALID_REQUEST: it breaks a limit below, or a key belongs to another partition.
- OFFSET_NOT_AVAILABLE: the leader is still building its index. The message says how far it is.
- CORRUPT_MESSAGE: the log is damaged where the index has yet to read it. A repair may cure that.
- POLICY_VIOLATION: the log has lost its oldest events, so no version can be known.
"""

from typing import Final

from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import ALWAYS, EMPTY, Field, Message, names_of
from barnabas.wire.uuids import ZERO

#: The topic config that makes a topic a store. It holds the number of partitions that have keys.
CONFIG: Final = "barnabas.events.partitions"
#: The configs that a store's topic must set itself, so that no default of a broker deletes events.
KEEP: Final = {"retention.ms": "-1", "retention.bytes": "-1", "cleanup.policy": "delete"}
#: The leader adds these two headers to each event, after its own: the version in decimal digits,
#: and the append's id. An event's own headers may not have these names.
VERSION_HEADER: Final = "barnabas.version"
ID_HEADER: Final = "barnabas.append.id"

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

    The leader keeps no state for retries. An earlier attempt can only have become the version after
    `expected`, so a client that is in doubt reads that event and compares its `ID_HEADER`.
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
    """Operations on one partition of a store. `timeout_ms` limits the leader's waits."""

    API_KEY = 16_000
    VERSIONS = (0, 0)
    FLEXIBLE = 0
    FIELDS = (
        Field("topic_id", "uuid", default=ZERO),
        Field("partition", "int32", default=0),
        Field("timeout_ms", "int32", default=0),
        Field("appends", "array", default=EMPTY, element="struct", struct=Append),
        Field("reads", "array", default=EMPTY, element="struct", struct=Read),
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


class AppendResult(Message):
    """The outcome of an append: stored, a conflict, or an error.

    If it was stored, `offset` is that of its first event. After a conflict, `offset` is -1, and
    `versions` has the actual version of each change's key.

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


class ReadResult(Message):
    """A key's `version`, the `offsets` of the events that were asked for, and their batches.

    `records` has whole batches, in order and each once. They may hold other records too, and the
    client checks their CRC. A response has a size limit, so `offsets` may end early, or be empty:
    the client then asks for the rest. The first read that has events gets at least one.

    The error is CORRUPT_MESSAGE if an event's batch is damaged. A repair may cure that.
    """

    FLEXIBLE = 0
    FIELDS = (
        Field("error_code", "int16", default=0),
        Field("error_message", "string", nullable=ALWAYS),
        Field("version", "int64", default=0),
        Field("offsets", "array", default=EMPTY, element="int64"),
        Field("records", "bytes", default=b""),
    )
    __slots__ = names_of(FIELDS)

    def __init__(
        self,
        error_code: int = 0,
        error_message: str | None = None,
        version: int = 0,
        offsets: list[int] = EMPTY,
        records: bytes = b"",
    ) -> None:
        self.error_code, self.error_message, self.unknown_tags = error_code, error_message, b""
        self.version, self.offsets, self.records = version, offsets or [], records


class EventsResponse(Message):
    """A result for each append and read, in the request's order, or none after an error.

    `partitions` is the value of `CONFIG`. `index_lag` counts the committed offsets that the
    replica's index has yet to read. `strays` counts the records that it has skipped, because they
    were not the next version of their key.
    """

    API_KEY = 16_000
    VERSIONS = (0, 0)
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
