"""The input and output of an assignor."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple, TypeAlias

from barnabas.server.coordinators.groups.consumer.member import Partitions

Assignment: TypeAlias = Mapping[str, Partitions]
"""Member id -> topic id -> partitions. A member without partitions may be left out."""


class MemberSpec(NamedTuple):
    """An assignor's input for one member.

    `topics` has the ids of the existing topics that the member subscribes to. `target` is its
    previous target assignment.
    """

    topics: Sequence[bytes]
    target: Partitions
    instance_id: str | None = None
    rack_id: str | None = None


class GroupSpec(NamedTuple):
    """An assignor's input for a group. The order of `members` breaks ties.

    `partitions` has the partition count of every subscribed topic, by topic id. `alike` is true if
    all members subscribe to the same topics.
    """

    members: Mapping[str, MemberSpec]
    partitions: Mapping[bytes, int]
    alike: bool
