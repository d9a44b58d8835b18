"""Writes tombstones for the offsets of deleted topics and large groups, in small batches.

Offsets that are committed after the deletion began are kept, because the topic or group may have
been recreated.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.core.effects import Effects, Ticket
from barnabas.server.coordinators.groups.records.offset_commit_key import OffsetCommitKey
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.delete_groups_response import DeletableGroupResult, DeleteGroupsResponse
from barnabas.wire.uuids import ZERO

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.offsets.table import OffsetKey
    from barnabas.server.coordinators.groups.state import GroupsState

AT_ONCE: Final = 100
"""How many tombstones one step writes. They take about a millisecond."""
SCANNED_AT_ONCE: Final = 1_000
"""How many groups and offsets one step scans."""


class OffsetTombstones:
    """The queue of topics and groups whose offsets are to be deleted, in one shard.

    A shard is the state machine of one partition of __consumer_offsets. The methods' `end_offset`
    is the shard's log end offset at the time of the deletion. Offsets that are written from there
    on are kept.
    """

    def __init__(self, state: GroupsState) -> None:
        self._state = state
        self._work: deque[tuple[Iterator[Effects], Ticket | None]] = deque()

    def __bool__(self) -> bool:
        return bool(self._work)

    def add_topics(self, topics: Iterable[tuple[str, bytes]], end_offset: int) -> None:
        """Queue the deletion of the offsets of deleted topics, given as (name, id)."""
        ids: dict[str, set[bytes]] = {}
        for name, topic_id in topics:
            ids.setdefault(name, {ZERO}).add(topic_id)
        self._work.append((self._topics(ids, end_offset), None))

    def add_group(self, group_id: str, ticket: Ticket, end_offset: int) -> None:
        """Queue the deletion of a group. The DeleteGroups result is sent to `ticket`."""
        self._work.append((self._group(group_id, ticket, end_offset), ticket))

    def step(self) -> tuple[Effects, bool]:
        """Return the next tombstones, and whether a DeleteGroups request asked for them.

        The effects must be applied before the shard handles any other request or timer.
        """
        work, ticket = self._work[0]
        effects = next(work, None)
        if effects is None or effects.replies:
            self._work.popleft()
        return effects or Effects(), ticket is not None

    def abandon(self) -> list[Ticket]:
        """Drop all work when the shard is unloaded, and return the waiting requests."""
        tickets = [ticket for _, ticket in self._work if ticket is not None]
        self._work.clear()
        return tickets

    def _topics(self, ids: dict[str, set[bytes]], end_offset: int) -> Iterator[Effects]:
        names, offsets = set(ids), self._state.offsets
        effects, scanned = _divisible(), 0
        for group_id in offsets.group_ids():
            for place in self._places(group_id, offsets.topics_of(group_id) & names):
                scanned += 1
                if offsets.has_stale_offset(place, ids[place[1]], end_offset):
                    effects.write(OffsetCommitKey(*place), None)
                if len(effects.records) == AT_ONCE or scanned >= SCANNED_AT_ONCE:
                    yield effects
                    effects, scanned = _divisible(), 0
            scanned += 1
            if scanned >= SCANNED_AT_ONCE:
                yield effects
                effects, scanned = _divisible(), 0
        yield effects

    def _group(self, group_id: str, ticket: Ticket, end_offset: int) -> Iterator[Effects]:
        """Yield the effects that delete a group's offsets, and finally the group itself.

        The group goes last so that a client can retry after an error. A group that has gained
        members or offsets since the first step counts as a new group, and is kept.
        """
        groups, offsets = self._state.groups, self._state.offsets
        group = groups.get(group_id)
        error = ErrorCode.GROUP_ID_NOT_FOUND if group is None else group.check_delete
        if error:
            yield Effects().reply(ticket, deleted(group_id, error))
            return

        def refused(error: ErrorCode) -> Effects:
            if self._work and self._work[0][1] is ticket:
                self._work.popleft()
            return Effects().reply(ticket, deleted(group_id, error))

        effects = _divisible()
        for place in self._places(group_id, offsets.topics_of(group_id)):
            if offsets.has_stale_offset(place, None, end_offset):
                effects.write(OffsetCommitKey(*place), None)
            if len(effects.records) == AT_ONCE:
                effects.refused = refused
                yield effects
                effects = _divisible()
        if effects.records:
            effects.refused = refused
            yield effects
            effects = _divisible()
        group = groups.get(group_id)
        if group is not None and not group.check_delete and not offsets.topics_of(group_id):
            group.write_tombstones(effects)
        effects.refused = lambda error: Effects().reply(ticket, deleted(group_id, error))
        yield effects.reply(ticket, deleted(group_id, ErrorCode.NONE))

    def _places(self, group_id: str, topics: Iterable[str]) -> Iterator[OffsetKey]:
        """Yield the keys of a group's offsets for these topics. The table may change meanwhile."""
        for topic in topics:
            for partition in self._state.offsets.partitions_of(group_id, topic):
                yield group_id, topic, partition


def deleted(group_id: str, error: ErrorCode) -> DeleteGroupsResponse:
    """The DeleteGroups response for one group."""
    return DeleteGroupsResponse(results=[DeletableGroupResult(group_id, error)])


def _divisible() -> Effects:
    effects = Effects()
    effects.divisible = True
    return effects
