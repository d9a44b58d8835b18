"""The results of a Fetch, which `handlers/fetch_codec.py` encodes.

A response is a list of buffers, so that large records need not be copied into it.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple, final

from librt.strings import BytesWriter

from barnabas.ports import Buffer, Span
from barnabas.server.datapath.log.held import HeldBatch, cut_off, gather
from barnabas.server.datapath.replicas.fetch_sessions import FetchPartition
from barnabas.server.log.read import ColdRead, ReadResult
from barnabas.wire.errors import ErrorCode
from barnabas.wire.fields import COPIED_BYTES, write_length
from barnabas.wire.messages.fetch_response import FetchableTopicResponse, FetchResponse

SESSIONS_FROM: Final[int] = FetchResponse.first_version("session_id")
IDS_FROM: Final[int] = FetchableTopicResponse.first_version("topic_id")
#: The approximate encoded sizes of a response without partitions, and of an empty partition.
_HEAD_BYTES: Final = 15
_PARTITION_BYTES: Final = 42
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
        "late_records",
        "leader",
        "log_start_offset",
        "partition",
        "preferred_replica",
        "records",
        "size",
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
        #: The records, which are a list if they come from a tail, and their size.
        self.records: Buffer | Span | list[HeldBatch] = records
        self.size = len(records)
        #: (producer id, first offset) of aborted transactions; None for read_uncommitted.
        self.aborted = aborted
        #: (epoch, end offset) where the client's log diverges from ours (KIP-595).
        self.diverging = diverging
        #: (leader id, leader epoch) for a client whose idea of the leader is out of date (KIP-951).
        self.leader = leader
        #: The follower that the consumer is sent to (KIP-392).
        self.preferred_replica = -1
        #: For a follower, `LateRecords.text` unless it is empty.
        self.late_records: str | None = None
        #: Whether the partition has records for this reader, even if none fitted into the response.
        self.unread = False
        #: The cached encoding of a result without records, which later responses can reuse.
        self.encoded = b""

    def fill(self, found: ReadResult) -> None:
        """Set the records, and the aborted transactions that the reader must filter out."""
        records = found.data if found.span is None else found.span
        self.records, self.size = records, len(records)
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


def about_size(results: list[FetchResult]) -> int:
    """The approximate size of the encoded response."""
    size = _HEAD_BYTES
    for result in results:
        size += _PARTITION_BYTES + result.size
    return size


def by_topic(results: list[FetchResult], version: int) -> list[list[FetchResult]]:
    """Group the results for a response. Consecutive results of one topic share a topic entry."""
    by_id = version >= IDS_FROM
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


def write_records(
    out: BytesWriter, buffers: list[Buffer | Span], result: FetchResult, flexible: bool
) -> None:
    """Write a partition's records. They are added to `buffers`, after what `out` has so far.

    Only small batches, and a few bytes that were read from a file, are copied into `out` instead.
    """
    records, size = result.records, result.size
    write_length(out, size, flexible)
    if not size:
        return
    if isinstance(records, list):
        batches: list[HeldBatch] = records
        gather(out, buffers, batches)
        if excess := batches[-1].position + batches[-1].size - batches[0].position - size:
            cut_off(out, buffers, excess)
    elif size < COPIED_BYTES and isinstance(records, bytes):
        out.write(records)
    else:
        buffers += out.getvalue(), records
        out.truncate(0)
