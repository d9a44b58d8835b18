"""The types and argument checks of offset commits, shared by the consumer and by transactions."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple, TypeAlias

from barnabas.wire.partitions import TopicPartition


class OffsetAndMetadata(NamedTuple):
    """A position to commit, or one that was committed."""

    offset: int
    metadata: str = ""
    leader_epoch: int = -1


class GroupMetadata(NamedTuple):
    """A consumer's identity in its group.

    The coordinator refuses a transactional offset commit that carries an outdated identity
    (KIP-447). `generation_id` is the member epoch under KIP-848.
    """

    group_id: str
    generation_id: int = -1
    member_id: str = ""
    group_instance_id: str | None = None


Offsets: TypeAlias = Mapping[TopicPartition, int | OffsetAndMetadata]


def checked_partition(name: object) -> TopicPartition:
    """`name` as (topic, number). Raises `TypeError` or `ValueError` for anything else."""
    if isinstance(name, tuple | list) and len(name) == 2:
        topic, number = name
        if isinstance(topic, str) and hasattr(number, "__index__"):
            if not 0 <= number.__index__() < 1 << 31:
                raise ValueError(f"{topic}: {number} is not a partition number")
            # Convert to a plain `str`. The name ends up in events, and a member of a string enum
            # would not be formatted as its value.
            return str.__str__(topic), number.__index__()
    raise TypeError(f"a partition is (topic, number), not {name!r}")


def checked_partitions(names: Iterable[object]) -> list[TopicPartition]:
    """`checked_partition` for each of `names`."""
    if isinstance(names, str | bytes):
        raise TypeError(f"a partition is (topic, number), not {names!r}")
    return [checked_partition(name) for name in names]


def checked_offsets(offsets: Offsets) -> dict[TopicPartition, OffsetAndMetadata]:
    """Validate a caller's offsets, and convert each to an `OffsetAndMetadata`.

    Raises `TypeError` or `ValueError`.
    """
    if not isinstance(offsets, Mapping):
        raise TypeError(f"offsets are a dict of (topic, partition): offset, not {offsets!r}")
    found = {}
    for given, at in offsets.items():
        name = checked_partition(given)
        offset, metadata, epoch = at if isinstance(at, OffsetAndMetadata) else (at, "", -1)
        if not hasattr(offset, "__index__") or not isinstance(metadata, str | None):
            raise TypeError(f"{name[0]}-{name[1]}: {at!r} is not a number or an OffsetAndMetadata")
        if not 0 <= offset.__index__() < 1 << 63:
            raise ValueError(f"{name[0]}-{name[1]}: {offset} is not a valid offset")
        found[name] = OffsetAndMetadata(offset.__index__(), metadata or "", epoch)
    return found


def group_of(
    group: str | GroupMetadata, generation_id: int, member_id: str, group_instance_id: str | None
) -> GroupMetadata:
    """Return the `GroupMetadata` that a caller gave either as an object or as separate arguments.

    Raises `TypeError`.
    """
    if isinstance(group, str):
        return GroupMetadata(group, generation_id, member_id, group_instance_id)
    if not isinstance(group, GroupMetadata):
        raise TypeError(f"pass consumer.group_metadata() or a group id, not {group!r}")
    if (generation_id, member_id, group_instance_id) != (-1, "", None):
        raise TypeError("a GroupMetadata already has the generation, member id and instance id")
    return group
