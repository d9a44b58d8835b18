"""Restarts the sessions of all members after a partition of __consumer_offsets is loaded.

A classic group also starts a rebalance if it exceeds the current size limit, or if a crash
interrupted the rebalance that follows a downgrade (`consumer/downgrade.py`).
"""

from collections.abc import Iterator
from itertools import islice
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.groups.classic.group import ClassicGroup, ClassicGroupState
from barnabas.server.coordinators.groups.classic.rebalance import prepare, restart_session
from barnabas.server.coordinators.groups.consumer.steps import restart_deadlines
from barnabas.server.coordinators.groups.extensions import ExtensionGroup

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.effects import Effects, Now
    from barnabas.server.coordinators.groups.state import AnyGroup, GroupsState

AT_ONCE: Final = 1_000
"""How many groups and members one step handles. They take a few milliseconds."""


class Restart:
    """Restarts the groups' sessions in small steps, while the groups already serve requests.

    Changes between the steps are harmless. A session that is already running is restarted again,
    and members that were removed are skipped.
    """

    def __init__(self, state: GroupsState) -> None:
        self._state = state
        self._left = _groups_and_members(list(state.groups.values()))

    def step(self, effects: Effects, now: Now) -> bool:
        """Handle the next `AT_ONCE` groups and members. Returns True if more may remain."""
        scanned = 0
        for group, member_id in islice(self._left, AT_ONCE):
            scanned += 1
            if self._state.groups.get(group.group_id) is not group:
                continue
            if member_id is None:
                self._rebalance(group, effects, now)
            elif member_id not in group.members:
                continue
            elif isinstance(group, ClassicGroup):
                restart_session(effects, group, group.members[member_id], now)
            elif isinstance(group, ExtensionGroup):
                group.restart_member(self._state, member_id, effects, now)
            else:
                restart_deadlines(self._state, group, group.members[member_id], effects, now)
        return scanned == AT_ONCE

    def _rebalance(self, group: AnyGroup, effects: Effects, now: Now) -> None:
        if not isinstance(group, ClassicGroup) or group.state in (
            ClassicGroupState.PREPARING,
            ClassicGroupState.EMPTY,
        ):
            return
        if group.needs_rebalance or len(group.members) > self._state.settings.max_size:
            prepare(self._state, group, effects, now)


def _groups_and_members(groups: list[AnyGroup]) -> Iterator[tuple[AnyGroup, str | None]]:
    """Yield (group, None) for each group, then (group, member id) for each of its current members."""
    for group in groups:
        yield group, None
        for member_id in list(group.members):
            yield group, member_id
