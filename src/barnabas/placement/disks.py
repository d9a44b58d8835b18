"""How full a plan may make a disk, and which replicas move between the disks of one broker."""

from collections.abc import Container, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from barnabas.wire.partitions import TopicPartition

#: Replicas are moved off a disk that is fuller than this.
HIGH: Final = 0.8
#: How many replicas of a full disk are offered to other brokers.
OFFERED: Final = 20
LOW_PART: Final = 10
#: A volume is low on space when less than a tenth of it (`LOW_PART`) is free. On a large volume,
#: that threshold is capped at this many bytes.
LOW_BYTES: Final = 10 << 30


class Space(NamedTuple):
    """The size of a broker's disks, and how much of it any files use."""

    total: int
    used: int


class Disk(NamedTuple):
    """A working log directory: the space of its volume, and the sizes of its replicas."""

    path: str
    total: int
    used: int
    cordoned: bool
    sizes: Mapping[TopicPartition, int]
    deleted: int = 0
    """The bytes of removed replicas whose files still exist. They are not part of `used`."""


class Marks(NamedTuple):
    """The fractions of a disk up to which each kind of move may fill it: usually 75, 80 and 90 %."""

    evening: float
    """For evening out. It is below `high`, so that a replica is not sent back when it grows."""
    high: float
    """For relieving a disk that is above this mark."""
    repair: float
    """For replacing a replica, or spreading a partition over racks."""


def marks(foreign: Iterable[float]) -> Marks:
    """The marks for disks of which other files than replicas use the fractions `foreign`.

    If other files nearly fill even the emptiest disk, as when all nodes share a laptop, no move can
    help, and fixed marks would forbid every move. Replicas may then use a third of what is left.
    """
    least = min(foreign, default=0)
    high = max(HIGH, least + (1 - least) / 3)
    return Marks(high - (1 - high) / 4, high, high + (1 - high) / 2)


def space_of(disks: Sequence[Disk]) -> Space:
    """A broker's space. Cordoned disks count only if it has no others."""
    counted = [each for each in disks if not each.cordoned] or disks
    return Space(sum(each.total for each in counted), sum(each.used for each in counted))


def emptiest_disks(brokers: Mapping[int, Sequence[Disk]]) -> dict[int, Space]:
    """For each broker with several disks that take replicas, the one with the most free bytes."""
    found = {}
    for broker, disks in brokers.items():
        takers = [Space(d.total, d.used) for d in disks if d.total > 0 and not d.cordoned]
        if len(takers) > 1:
            found[broker] = max(takers, key=lambda each: each.total - each.used)
    return found


def overflow_of(disks: Sequence[Disk], fixed: Container[TopicPartition]) -> list[TopicPartition]:
    """Replicas on one broker's disks above the high mark, those nearest to the excess first."""
    disks = [each for each in disks if each.total > 0]
    high = _marks_of(disks).high
    ranked = sorted(
        (max(size / excess, excess / size), key)
        for disk in disks
        if (excess := disk.used - high * disk.total) > 0
        for key, size in disk.sizes.items()
        if size and key not in fixed
    )
    return [key for _, key in ranked[:OFFERED]]


def _marks_of(disks: Iterable[Disk]) -> Marks:
    return marks((each.used - sum(each.sizes.values())) / each.total for each in disks)


def largest_sizes(disks: Iterable[Disk]) -> dict[TopicPartition, int]:
    """The size of each partition's largest replica."""
    sizes: dict[TopicPartition, int] = {}
    for disk in disks:
        for key, size in disk.sizes.items():
            sizes[key] = max(size, sizes.get(key, 0))
    return sizes


def plan_disks(
    disks: Sequence[Disk], *, drain: str | None = None, fixed: Container[TopicPartition] = ()
) -> dict[TopicPartition, str]:
    """Choose another of one broker's `disks` for replicas, largest first, as far as they fit.

    These are all replicas in the directory `drain` or, without it, enough to relieve each disk that
    is above the high mark. Replicas in `fixed` stay.
    """
    disks = [each for each in disks if each.total > 0]
    limits = _marks_of(disks)
    limit = limits.high if drain is None else limits.repair
    used = {each.path: each.used for each in disks}
    takers = [each for each in disks if not each.cordoned and each.path != drain]
    moves = {}
    for source in disks:
        for key, size in sorted(source.sizes.items(), key=lambda item: (-item[1], item[0])):
            relieves = drain is None and size and used[source.path] > limit * source.total
            if key in fixed or not takers or not (relieves or source.path == drain):
                continue
            after, path = min(((used[d.path] + d.deleted + size) / d.total, d.path) for d in takers)
            if after <= limit:
                moves[key] = path
                used[path] += size
                used[source.path] -= size
    return moves


def low_mark(total: int) -> int:
    """The usable bytes below which a volume of `total` bytes is about to be full."""
    return min(total // LOW_PART, LOW_BYTES)
