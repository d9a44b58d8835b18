"""The reports on disks and defaults that the balancer asks for in heartbeat responses.

They travel in heartbeats, because a controller may be unable to reach the brokers' listeners.
"""

import json
from collections.abc import Mapping, Sequence
from heapq import nlargest
from struct import Struct
from typing import Final, NamedTuple

from barnabas.placement.defaults import Configs
from barnabas.placement.disks import Disk
from barnabas.wire.partitions import TopicIdPartition, TopicPartition

#: A report lists this many of the largest replicas. They take 84 KB of a tagged field's 128 KiB.
MAX_SIZES: Final = 3_000
_REQUEST: Final = Struct(">q??")
_SIZE: Final = Struct(">16siq")


class ReportRequest(NamedTuple):
    """Asks a broker to measure its disks."""

    asked_ms: int
    """The controller's monotonic time. The report repeats it, and is no older than that."""
    all_sizes: bool
    """Whether to measure all replicas, instead of only those that the balancer is moving."""
    may_move: bool
    """Whether the broker may begin to move a replica between its own disks."""

    def encode(self) -> bytes:
        return _REQUEST.pack(*self)

    @classmethod
    def decode(cls, payload: bytes) -> ReportRequest:
        return cls(*_REQUEST.unpack_from(payload))


class Report(NamedTuple):
    """A broker's disks. Their replicas are in `sizes`, not in each `Disk`."""

    request: ReportRequest
    disks: Sequence[Disk]
    sizes: Mapping[TopicIdPartition, int]
    defaults: Configs
    """The configs that `placement/defaults.py` compares."""
    local_move: str = ""
    """Describes the move between the broker's own disks, if the balancer runs one."""
    usual_size: int = 0
    """The mean size of the replicas that did not fit into the report."""
    overflow: Sequence[TopicPartition] = ()
    """Replicas on a full disk that fit on none of the broker's other disks."""

    def encode(self) -> bytes:
        listed = nlargest(MAX_SIZES, self.sizes.items(), key=lambda item: item[1])
        rest = sum(self.sizes.values()) - sum(size for _, size in listed)
        usual = rest // max(1, len(self.sizes) - len(listed))
        disks = [each._replace(sizes={}) for each in self.disks]
        fields = [self.request, disks, self.local_move, usual, self.overflow, self.defaults]
        head = json.dumps(fields).encode()
        return head + b"\n" + b"".join(_SIZE.pack(*key, size) for key, size in listed if size)

    @classmethod
    def decode(cls, payload: bytes) -> Report:
        head, _, rest = payload.partition(b"\n")
        request, disks, local_move, usual, overflow, defaults, *_ = json.loads(head)
        sizes = {(topic, index): size for topic, index, size in _SIZE.iter_unpack(rest)}
        disks, overflow = [Disk(*each) for each in disks], [tuple(key) for key in overflow]
        return cls(ReportRequest(*request), disks, sizes, defaults, local_move, usual, overflow)
