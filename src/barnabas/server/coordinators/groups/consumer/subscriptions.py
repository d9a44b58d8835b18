"""Subscriptions by regular expression: when they are resolved, and what the result changes.

To *resolve* an expression is to find the topics that match it. That can be slow, so a heartbeat
only requests it. The coordinator does the matching in the background, and passes the result to
`regexes_resolved`.
"""

from collections import Counter
from collections.abc import Mapping
from enum import Enum
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.core.effects import Effects, Now
from barnabas.server.coordinators.groups.consumer.group import ConsumerGroup, Resolved
from barnabas.server.coordinators.groups.consumer.member import ConsumerMember
from barnabas.server.coordinators.groups.consumer.records import write_epoch, write_resolved
from barnabas.server.coordinators.groups.consumer.topics import intersect_names

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.context import RequestContext
    from barnabas.server.coordinators.groups.state import GroupsState

#: The minimum time between resolutions of a group's expressions, as in Kafka.
LOOKUP_INTERVAL_MS: Final = 10_000


class RegexChange(Enum):
    """How a member's regular expression changed."""

    NONE = 0
    UPDATED = 1
    """The member has a new expression, which is not resolved yet."""
    RESOLVED = 2
    """The member dropped its expression, or changed to one that is already resolved."""


def update_regexes(
    state: GroupsState,
    group: ConsumerGroup,
    old: ConsumerMember,
    new: ConsumerMember,
    context: RequestContext,
    effects: Effects,
    now: Now,
) -> RegexChange:
    """Record the member's expression, and request a resolution for the group if one is due.

    Raises `KafkaError` INVALID_REGULAR_EXPRESSION.
    """
    change, refresh = RegexChange.NONE, False
    if (old.regex or "") != (new.regex or ""):
        change, refresh = _change(group, old, new, effects)
    if (not refresh and not group.regexes) or group.group_id in state.resolving:
        return change
    last = next(iter(group.resolved.values()), None)
    # If the clock was set back to before the last resolution, that resolution counts as outdated.
    if last is not None and 0 <= now.wall - last.at_ms <= LOOKUP_INTERVAL_MS:
        return change
    regexes = Counter(group.regexes)
    regexes.subtract([old.regex] if old.regex else ())
    regexes.update([new.regex] if new.regex else ())
    wanted = tuple(regex for regex, count in regexes.items() if count > 0)
    refresh = (
        refresh
        or len(wanted) != len(group.resolved)
        or last is None
        or last.version < state.last_new_topics
        or not 0 <= now.wall - last.at_ms <= state.settings.consumer.regex_refresh_ms
    )
    if refresh and wanted:
        state.ask(group.group_id, wanted, context)
    return change


def _change(
    group: ConsumerGroup, old: ConsumerMember, new: ConsumerMember, effects: Effects
) -> tuple[RegexChange, bool]:
    """Apply a change of expression. Returns the kind of change, and whether to resolve again."""
    if old.regex and group.regexes[old.regex] == 1:
        write_resolved(effects, group.group_id, old.regex, None)
    if not new.regex:
        return RegexChange.RESOLVED, False
    if not group.regexes[new.regex]:
        # Imported here, so that RE2 is loaded only when it is needed.
        from barnabas.server.coordinators.groups.consumer.regex import check_regex

        check_regex(new.regex)
        return RegexChange.UPDATED, True
    if new.regex in group.resolved:
        return RegexChange.RESOLVED, False
    return RegexChange.UPDATED, False


def regexes_resolved(
    state: GroupsState, group_id: str, found: Mapping[str, Resolved], now: Now
) -> Effects:
    """Write the resolved expressions, and bump the group's epoch if its topics changed."""
    effects = Effects()
    state.resolving.pop(group_id, None)
    group = state.consumer(group_id)
    if group is None:
        return effects
    names = Counter(group.by_regex)
    bump = False
    for regex, resolved in found.items():
        if not group.regexes[regex]:
            continue  # no member uses this expression any more
        old = group.resolved.get(regex)
        before = frozenset() if old is None else old.topics
        if before != resolved.topics:
            bump = True
            names.subtract(before)
            names.update(resolved.topics)
        write_resolved(effects, group_id, regex, resolved)
    by_name = intersect_names(state.topics.names(), group.names.keys())
    topics = by_name | {name for name, count in names.items() if count > 0}
    metadata_hash = state.hashes.of_group(topics)
    if bump or metadata_hash != group.metadata_hash:
        write_epoch(effects, group_id, group.epoch + 1, metadata_hash)
        group.refreshed(now.wall, group.epoch + 1)
    return effects
