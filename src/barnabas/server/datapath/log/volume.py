"""`Volume`: how much may still be appended to the logs of one directory.

A full disk must not take a node down, so a node keeps a reserve of free space and gives it up in
steps. Producers are refused first. Then replication pauses, and last of all writes to the internal
topics are refused. The space that is left after that is for metadata, checkpoints and deletions.
"""

from collections.abc import Callable
from typing import Final, final

UNLIMITED: Final = 1 << 61
#: An append is charged twice its size: the journal may hold a second copy.
COST: Final = 2
MIN_RESERVE: Final = 32 << 20
MAX_RESERVE: Final = 512 << 20
FULL_DELETE_DELAY_MS: Final = 1_000
#: The topics that coordinators write: committed offsets, transactions and share groups' progress.
INTERNAL_TOPICS: Final = frozenset(
    {"__consumer_offsets", "__transaction_state", "__share_group_state"}
)


def reserve_bytes(total: int, configured: int = -1) -> int:
    """The reserve for a volume of `total` bytes.

    Unless it is configured, the reserve is a twentieth of the volume, kept between 32 and 512 MiB.
    It is then capped at a third of the volume.
    """
    if configured >= 0:
        return configured
    return min(max(total // 20, MIN_RESERVE), MAX_RESERVE, total // 3)


def _nothing() -> None:
    return


@final
class Volume:
    """The free space of a log directory: the last measurement, minus what was appended since.

    Invariant: every append to a partition, on a leader or a follower, is charged. `usable` can
    still be too high. A measurement misses earlier appends that are not in their segments yet, and
    indexes, compaction, metadata and other processes are not charged. The reserve is the margin for
    these, and a write that finds no space waits (`server/log/shortage.py`). With a reserve of 0,
    `usable` is `UNLIMITED`.

    A measurement is a blocking call, so `server/storage/disk_space.py` makes it. `on_stale`
    requests a new one when a quarter of the free space above the reserve has been charged.
    """

    __slots__ = (
        "charged",
        "internal_floor",
        "lacks",
        "on_stale",
        "replica_floor",
        "reserve",
        "stale_at",
        "usable",
    )

    def __init__(self) -> None:
        self.usable = UNLIMITED
        self.reserve = 0
        """Producers are refused when `usable` is below this."""
        self.replica_floor = 0
        """Followers pause when `usable` is below this."""
        self.internal_floor = 0
        """Commits of offsets and transactions are refused when `usable` is below this."""
        self.lacks = ""
        """The name of the missing resource, such as inodes, if `hold_down` has lowered `usable`."""
        self.charged = 0
        """The total of all charges since the start."""
        self.stale_at = 0
        self.on_stale: Callable[[], None] = _nothing

    @property
    def full(self) -> bool:
        """Whether producers are refused."""
        return self.usable < self.reserve

    def measured(self, usable: int, reserve: int, charged_before: int) -> None:
        """Apply a new measurement of the free space.

        `charged_before` is the value of `charged` when the measurement began. Later charges are
        subtracted, because the measurement may have missed them.
        """
        self.usable = usable - (self.charged - charged_before) if reserve else UNLIMITED
        self.reserve, self.lacks = reserve, ""
        self.replica_floor = reserve // 2
        self.internal_floor = reserve // 8
        self.stale_at = self.usable - max(self.usable - reserve, self.internal_floor) // 4

    def hold_down(self, usable: int, lacks: str) -> None:
        """Until the next measurement, refuse work as if only `usable` bytes were left."""
        if usable < self.usable:
            self.usable, self.lacks = usable, lacks
            self.stale_at = usable - self.internal_floor // 4

    def charge(self, nbytes: int) -> None:
        """Subtract an append from the free space, and request a measurement if one is due."""
        self.charged += COST * nbytes
        self.usable -= COST * nbytes
        if self.usable < self.stale_at:
            self.on_stale()

    def delete_delay_ms(self, configured_ms: int) -> int:
        """How long deleted files are kept for active readers. The delay is short if the disk is
        full.
        """
        return min(configured_ms, FULL_DELETE_DELAY_MS) if self.full else configured_ms

    def can_replicate(self, topic: str, nbytes: int) -> bool:
        """Whether a follower of `topic` may append `nbytes`."""
        floor = self.internal_floor if topic in INTERNAL_TOPICS else self.replica_floor
        return self.usable - nbytes >= floor
