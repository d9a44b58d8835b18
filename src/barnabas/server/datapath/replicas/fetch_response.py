"""The results of a Fetch, and their encoding.

A response is a list of buffers, so that large records need not be copied into it.
"""

from __future__ import annotations

from collections.abc import Sequence
from struct import Struct
from typing import Final, NamedTuple, final

from librt.strings import BytesWriter, write_i16_be, write_i32_be, write_i64_be

from barnabas.ports import Buffer, Span
from barnabas.server.datapath.protocol import COPIED_BYTES, write_byte, write_length, write_uvarint
from barnabas.server.datapath.replicas.fetch_sessions import FetchPartition
from barnabas.server.log.read import ColdRead, ReadResult
from barnabas.wire.errors import ErrorCode

SESSIONS_FROM: Final = 7
FLEXIBLE_FROM: Final = 12
IDS_FROM: Final = 13
#: The approximate encoded sizes of a response without partitions, and of an empty partition.
_HEAD_BYTES: Final = 15
_PARTITION_BYTES: Final = 42
_EPOCH_END: Final = Struct(">iqb")
_LEADER: Final = Struct(">iib")
NOT_READ: Final = {
    ErrorCode.UNKNOWN_TOPIC_ID,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
}
"""The errors that are found before a partition's log is looked up."""


@final
class FetchResult:
    """The fetch result of one partition. Offsets are -1 on errors."""

    __slots__ = (
        "aborted",
        "diverging",
        "encoded",
        "error",
        "high_watermark",
        "last_stable_offset",
        "leader",
        "log_start_offset",
        "partition",
        "preferred_replica",
        "records",
        "unread",
    )

    def __init__(
        self,
        partition: FetchPartition,
        error: ErrorCode,
        high_watermark: int = -1,
        last_stable_offset: int = -1,
        log_start_offset: int = -1,
        records: Buffer | Span = b"",
        aborted: Sequence[tuple[int, int]] | None = None,
        diverging: tuple[int, int] | None = None,
        leader: tuple[int, int] | None = None,
    ) -> None:
        self.partition = partition
        self.error = error
        self.high_watermark = high_watermark
        self.last_stable_offset = last_stable_offset
        self.log_start_offset = log_start_offset
        self.records = records
        #: (producer id, first offset) of aborted transactions; None for read_uncommitted.
        self.aborted = aborted
        #: (epoch, end offset) where the client's log diverges from ours (KIP-595).
        self.diverging = diverging
        #: (leader id, leader epoch) for a client whose idea of the leader is out of date (KIP-951).
        self.leader = leader
        #: The follower that the consumer is sent to (KIP-392).
        self.preferred_replica = -1
        #: Whether the partition has records for this reader, even if none fitted into the response.
        self.unread = False
        #: The cached encoding of a result without records, which later responses can reuse.
        self.encoded = b""

    def fill(self, found: ReadResult) -> None:
        """Set the records, and the aborted transactions that the reader must filter out."""
        self.records = found.data if found.span is None else found.span
        if found.aborted is not None:
            self.aborted = [(txn.producer_id, txn.first_offset) for txn in found.aborted]


@final
class FetchPass:
    """What one pass over the partitions of a fetch has found.

    `cold` has the reads that must wait for the disk, by their index in `results`. `enough` says
    that the response can be sent without waiting for more records.
    """

    __slots__ = ("closed", "cold", "enough", "remote", "results", "taken")

    def __init__(self) -> None:
        #: The partitions whose logs have to be opened first.
        self.closed: list[FetchPartition] = []
        self.results: list[FetchResult] = []
        self.cold: dict[int, ColdRead] = {}
        #: Response bytes used by records, including partial batches that are withheld.
        self.taken = 0
        self.enough = False
        #: Whether records are being downloaded from the object store.
        self.remote = False


class BrokerEndpoint(NamedTuple):
    """The address of a broker, for `nodeEndpoints` (KIP-951)."""

    id: int
    host: str
    port: int
    rack: str | None


def encode(
    version: int,
    correlation_id: int,
    session_id: int,
    error: ErrorCode,
    results: list[FetchResult],
    endpoints: Sequence[BrokerEndpoint] = (),
    throttle_ms: int = 0,
) -> list[Buffer | Span]:
    """Encode the response with its header. Consecutive results of one topic share a topic entry."""
    flexible = version >= FLEXIBLE_FROM
    out = BytesWriter()
    write_i32_be(out, correlation_id)
    if flexible:
        out.append(0)
    write_i32_be(out, throttle_ms)
    if version >= SESSIONS_FROM:
        write_i16_be(out, error)
        write_i32_be(out, session_id)
    buffers: list[Buffer | Span] = []
    groups = _group(results, version >= IDS_FROM)
    write_length(out, len(groups), flexible)
    for group in groups:
        first = group[0].partition
        if version >= IDS_FROM:
            out.write(first.topic_id)
        else:
            _write_text(out, first.topic or "", flexible)
        write_length(out, len(group), flexible)
        for result in group:
            _write_partition(out, buffers, version, result)
        if flexible:
            out.append(0)
    if flexible:
        _write_endpoints(out, endpoints)
    buffers.append(out.getvalue())
    return buffers


def about_size(results: list[FetchResult]) -> int:
    """The approximate size of the encoded response."""
    size = _HEAD_BYTES
    for result in results:
        size += _PARTITION_BYTES + len(result.records)
    return size


def _group(results: list[FetchResult], by_id: bool) -> list[list[FetchResult]]:
    groups: list[list[FetchResult]] = []
    last: object = None
    for result in results:
        partition = result.partition
        topic = partition.topic_id if by_id else partition.topic
        if groups and topic == last:
            groups[-1].append(result)
        else:
            groups.append([result])
            last = topic
    return groups


def _write_text(out: BytesWriter, text: str, flexible: bool) -> None:
    data = text.encode()
    if flexible:
        write_uvarint(out, len(data) + 1)
    else:
        write_i16_be(out, len(data))
    out.write(data)


def _write_partition(
    out: BytesWriter, buffers: list[Buffer | Span], version: int, result: FetchResult
) -> None:
    """Encode one partition. Large records are added to `buffers`, after what `out` has so far."""
    if result.encoded:
        out.write(result.encoded)
    elif result.partition.idle is result:
        alone = BytesWriter()
        _write_fields(alone, buffers, version, result)
        result.encoded = alone.getvalue()
        out.write(result.encoded)
    else:
        _write_fields(out, buffers, version, result)


def _write_fields(
    out: BytesWriter, buffers: list[Buffer | Span], version: int, result: FetchResult
) -> None:
    flexible = version >= FLEXIBLE_FROM
    write_i32_be(out, result.partition.index)
    write_i16_be(out, result.error)
    write_i64_be(out, result.high_watermark)
    write_i64_be(out, result.last_stable_offset)
    if version >= 5:
        write_i64_be(out, result.log_start_offset)
    aborted = result.aborted
    write_length(out, -1 if aborted is None else len(aborted), flexible)
    if aborted:
        for producer_id, first_offset in aborted:
            write_i64_be(out, producer_id)
            write_i64_be(out, first_offset)
            if flexible:
                out.append(0)
    if version >= 11:
        write_i32_be(out, result.preferred_replica)
    records = result.records
    size = len(records)
    write_length(out, size, flexible)
    if size < COPIED_BYTES and isinstance(records, bytes):
        out.write(records)
    elif size:
        buffers += out.getvalue(), records
        out.truncate(0)
    if flexible:
        diverging, leader = result.diverging, result.leader
        write_byte(out, int(diverging is not None) + int(leader is not None))
        if diverging is not None:
            out.write(b"\x00\x0d" + _EPOCH_END.pack(*diverging, 0))
        if leader is not None:
            out.write(b"\x01\x09" + _LEADER.pack(*leader, 0))


def _write_endpoints(out: BytesWriter, endpoints: Sequence[BrokerEndpoint]) -> None:
    """Write the response's tagged fields, which hold the brokers' addresses if there are any."""
    if not endpoints:
        out.append(0)
        return
    body = BytesWriter()
    write_length(body, len(endpoints), True)
    for node in endpoints:
        write_i32_be(body, node.id)
        _write_text(body, node.host, True)
        write_i32_be(body, node.port)
        if node.rack is None:
            body.append(0)
        else:
            _write_text(body, node.rack, True)
        body.append(0)
    out.write(b"\x01\x00")
    write_uvarint(out, len(body))
    out.write(body.getvalue())
