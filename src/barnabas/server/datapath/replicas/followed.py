"""What a follower's Fetch is written from, and what its response is read into."""

from typing import final

from barnabas.server.datapath.log.held import Source
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.wire.partitions import TopicIdPartition


@final
class FetchLimits:
    """How long a follower's Fetch may wait, and how many bytes it asks for."""

    __slots__ = ("max_bytes", "max_wait_ms", "min_bytes", "partition_bytes")

    def __init__(
        self, max_wait_ms: int, min_bytes: int, max_bytes: int, partition_bytes: int
    ) -> None:
        self.max_wait_ms = max_wait_ms
        self.min_bytes = min_bytes
        self.max_bytes = max_bytes
        self.partition_bytes = partition_bytes


@final
class Followed:
    """A partition that this node follows. A new leader epoch gets a new object."""

    __slots__ = (
        "ahead",
        "epoch",
        "failure",
        "failures",
        "hosted",
        "key",
        "log_start",
        "paused",
        "refuses",
        "sent",
    )

    def __init__(self, hosted: HostedPartition) -> None:
        self.hosted = hosted
        self.key: TopicIdPartition = (hosted.topic_id, hosted.index)
        self.epoch = hosted.replica.leader_epoch
        #: The log start offset to report to the leader. It rises only once it is checkpointed.
        self.log_start = hosted.log.earliest_offset
        self.paused = False
        #: Whether the partition has been sent to the leader in this epoch. Until then, responses
        #: for it are ignored.
        self.sent = False
        #: Whether the last request fetched from beyond what was safe.
        self.ahead = False
        self.failures = 0
        #: Why the partition makes no progress, if an operator has to act. It is logged once.
        self.failure: str | None = None
        #: The number of committed offsets that the leader lacks, and that this replica refuses to
        #: truncate.
        self.refuses = 0


@final
class Fetched:
    """One partition of a Fetch response. Its records are `body[start:stop]`."""

    __slots__ = (
        "body",
        "diverging_end",
        "diverging_epoch",
        "error_code",
        "high_watermark",
        "index",
        "late_records",
        "log_start_offset",
        "source",
        "start",
        "stop",
        "topic_id",
    )

    def __init__(
        self,
        *,
        topic_id: bytes,
        index: int,
        error_code: int,
        high_watermark: int,
        log_start_offset: int,
        diverging_epoch: int,
        diverging_end: int,
        late_records: str,
        body: bytes,
        start: int,
        stop: int,
    ) -> None:
        self.topic_id = topic_id
        self.index = index
        self.error_code = error_code
        self.high_watermark = high_watermark
        self.log_start_offset = log_start_offset
        #: The epoch and end offset at which this log diverges from the leader's (KIP-595), or -1.
        self.diverging_epoch = diverging_epoch
        self.diverging_end = diverging_end
        self.late_records = late_records
        self.body = body
        #: `body` as the logs hold it. `read_response` gives all partitions the same one.
        self.source: Source | None = None
        self.start = start
        self.stop = stop

    @property
    def diverges(self) -> bool:
        """Whether the leader reports that this log has diverged from its own."""
        return self.diverging_end >= 0 or self.diverging_epoch >= 0
