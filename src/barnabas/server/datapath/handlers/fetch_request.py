"""A parsed Fetch request. Fields that its version lacks have the protocol's defaults.

`fetch_codec.py` parses the requests that clients and brokers usually send, and declines any other.
The caller then uses the general codec, which either decodes the request or reports what is wrong
with it.
"""

from typing import Final, final

from barnabas.server.datapath.replicas.fetch_sessions import PartitionKey

#: The most topics and partitions that are parsed in one step. A larger request is declined, and is
#: then decoded in time slices so that it does not block the event loop.
MAX_ELEMENTS: Final = 4096


@final
class WantedPartition:
    """One partition of a Fetch request."""

    __slots__ = (
        "high_watermark",
        "index",
        "last_fetched_epoch",
        "leader_epoch",
        "log_start_offset",
        "max_bytes",
        "offset",
        "safe_offset",
        "topic",
    )

    def __init__(
        self,
        *,
        topic: str | bytes,
        index: int,
        offset: int,
        max_bytes: int,
        leader_epoch: int,
        last_fetched_epoch: int,
        log_start_offset: int,
        high_watermark: int,
        safe_offset: int,
    ) -> None:
        #: The topic's name, or its id in the versions that have ids.
        self.topic = topic
        self.index = index
        self.offset = offset
        self.max_bytes = max_bytes
        self.leader_epoch = leader_epoch
        self.last_fetched_epoch = last_fetched_epoch
        self.log_start_offset = log_start_offset
        self.high_watermark = high_watermark
        #: The tag `SAFE_OFFSET` of a follower that reads ahead, or -1.
        self.safe_offset = safe_offset


@final
class WantedFetch:
    """A Fetch request, with the partitions of all its topics in one list."""

    __slots__ = (
        "forgotten",
        "isolation_level",
        "lists_topics",
        "max_bytes",
        "max_wait_ms",
        "min_bytes",
        "partitions",
        "rack",
        "replica_epoch",
        "replica_id",
        "session_epoch",
        "session_id",
    )

    def __init__(
        self,
        *,
        replica_id: int,
        replica_epoch: int,
        max_wait_ms: int,
        min_bytes: int,
        max_bytes: int,
        isolation_level: int,
        session_id: int,
        session_epoch: int,
        lists_topics: bool,
        partitions: list[WantedPartition],
        forgotten: list[list[PartitionKey]],
        rack: str,
    ) -> None:
        self.replica_id = replica_id
        self.replica_epoch = replica_epoch
        self.max_wait_ms = max_wait_ms
        self.min_bytes = min_bytes
        self.max_bytes = max_bytes
        self.isolation_level = isolation_level
        self.session_id = session_id
        self.session_epoch = session_epoch
        self.lists_topics = lists_topics
        self.partitions = partitions
        self.forgotten = [key for each in forgotten for key in each]
        self.rack = rack
