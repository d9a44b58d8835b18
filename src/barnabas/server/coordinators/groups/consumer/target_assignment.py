"""A group's target assignment, with the counts that assignors need kept up to date."""

from collections.abc import Iterable

from barnabas.server.coordinators.groups.consumer.member import Partitions


class Targets:
    """A group's target assignment, with indexes that are updated incrementally.

    `of` has each member's target. Its topics are sorted by id, so that the assignors' results do
    not depend on the order of updates. `sizes` has each member's partition count. Change both only
    through `put` and `remove`. A partition may be added to its next owner's target before it is
    removed from the previous owner's.
    """

    __slots__ = ("_highest", "_owners", "of", "sizes", "total")

    def __init__(self) -> None:
        self.of: dict[str, Partitions] = {}
        self.sizes: dict[str, int] = {}
        self.total = 0
        """The sum of `sizes`."""
        self._owners: dict[bytes, dict[int, str]] = {}
        """Topic id -> partition -> the member whose target contains it."""
        self._highest: dict[bytes, int] = {}
        """Topic id -> an upper bound on the topic's partition indexes in `_owners`."""

    def put(self, member_id: str, partitions: Partitions) -> None:
        """Set a member's target."""
        old = self.of.get(member_id)
        if old:
            self._release(member_id, old, partitions)
        size = 0
        for topic, parts in partitions.items():
            if not parts:
                continue
            size += len(parts)
            owners = self._owners.get(topic)
            if owners is None:
                owners = self._owners[topic] = {}
                self._highest[topic] = -1
            had = old.get(topic, ()) if old else ()
            if had[: len(parts)] == parts:
                continue  # the member gains no partition of this topic
            new = parts[len(had) :] if parts[: len(had)] == had else parts
            owners.update(dict.fromkeys(new, member_id))
            self._highest[topic] = max(self._highest[topic], parts[-1])
        self.of[member_id] = partitions if len(partitions) < 2 else dict(sorted(partitions.items()))
        self.total += size - self.sizes.get(member_id, 0)
        self.sizes[member_id] = size

    def remove(self, member_id: str) -> None:
        """Remove a member's target."""
        old = self.of.pop(member_id, None)
        if old is not None:
            self.total -= self.sizes.pop(member_id)
            self._release(member_id, old, {})

    def _release(self, member_id: str, old: Partitions, new: Partitions) -> None:
        """Release the partitions that a member loses, unless another member already has them."""
        for topic, parts in old.items():
            kept = new.get(topic, ())
            if parts is kept:
                continue
            gone = (
                parts[len(kept) :]
                if parts[: len(kept)] == kept
                else frozenset(parts).difference(kept)
            )
            owners = self._owners.get(topic)
            if not gone or owners is None:
                continue
            for partition in gone:
                if owners.get(partition) == member_id:
                    del owners[partition]
            if not owners:
                del self._owners[topic], self._highest[topic]

    @property
    def topics(self) -> Iterable[bytes]:
        """The topics that have a partition in any target."""
        return self._owners.keys()

    def unassigned(self, topic: bytes, count: int) -> tuple[int, ...]:
        """The partitions below `count` that are in no target, ascending."""
        owners = self._owners.get(topic)
        if owners is None:
            return tuple(range(count))
        if len(owners) == count and self._highest[topic] < count:
            return ()  # the usual case; skip the scan, which is slow for 10,000 partitions
        return tuple([number for number in range(count) if number not in owners])
