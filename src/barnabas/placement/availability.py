"""What stopping a broker costs a partition. `doctor` and the `/can-stop` check share this rule."""

from enum import IntEnum


class Cost(IntEnum):
    """What a partition loses, in ascending order."""

    NONE = 0
    LAST_COPY = 1
    """It works, but new records are on one broker only."""
    NO_WRITES = 2
    """It refuses writes with acks=all, and commits no others."""
    OFFLINE = 3


def cost_of_stop(left: int, replicas: int, min_isr: int) -> Cost:
    """The cost if `left` of a partition's `replicas` stay in sync."""
    if not left:
        return Cost.OFFLINE
    if left < min(min_isr, replicas):
        return Cost.NO_WRITES
    return Cost.LAST_COPY if left == 1 else Cost.NONE
