"""The settings of one streams group."""

from dataclasses import replace
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.settings import StreamsGroupSettings
    from barnabas.server.coordinators.groups.state import GroupsState

_FIELDS: Final = {
    "streams.session.timeout.ms": "session_ms",
    "streams.heartbeat.interval.ms": "heartbeat_ms",
    "streams.assignment.interval.ms": "assignment_ms",
    "streams.initial.rebalance.delay.ms": "initial_delay_ms",
    "streams.num.standby.replicas": "standbys",
    "streams.task.offset.interval.ms": "task_offset_ms",
    "streams.acceptable.recovery.lag": "recovery_lag",
}


def settings_of(state: GroupsState, group_id: str) -> StreamsGroupSettings:
    """The node's streams settings, overridden by the numeric configs that are set for the group."""
    configs = state.configs(group_id)
    own = {field: configs[name] for name, field in _FIELDS.items() if name in configs}
    return replace(state.settings.streams, **own) if own else state.settings.streams
