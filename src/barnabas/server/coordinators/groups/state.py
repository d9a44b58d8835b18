"""`GroupsState`: the groups, offsets and settings of one shard, on which all group code works.

A *shard* (`shard.py`) is the state machine of one partition of __consumer_offsets.
"""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from barnabas.server.coordinators.groups.classic.group import ClassicGroup
from barnabas.server.coordinators.groups.classic.issued_member_ids import IssuedMemberIds
from barnabas.server.coordinators.groups.classic.joining import JoiningMembers
from barnabas.server.coordinators.groups.consumer.group import ConsumerGroup
from barnabas.server.coordinators.groups.consumer.topics import NoTopics, TopicHashes, Topics
from barnabas.server.coordinators.groups.extensions import ExtensionGroup
from barnabas.server.coordinators.groups.memory_accounting import GroupMemory
from barnabas.server.coordinators.groups.offsets.table import OffsetTable

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.framing import AnyRecord
    from barnabas.server.coordinators.groups.context import RequestContext
    from barnabas.server.coordinators.groups.settings import GroupSettings

AnyGroup: TypeAlias = ClassicGroup | ConsumerGroup | ExtensionGroup
"""A group of any type. All types share the interface that offsets and administration use."""

#: The group configs with which a consumer group can override the node's settings.
SESSION_MS: Final = "consumer.session.timeout.ms"
HEARTBEAT_MS: Final = "consumer.heartbeat.interval.ms"
ASSIGNMENT_MS: Final = "consumer.assignment.interval.ms"


class Resolution(NamedTuple):
    """A request to find the topics that match these regular expressions.

    The matching is too slow to do inside the shard, so the coordinator does it and passes the
    result to `GroupShard.regexes_resolved`. `context` belongs to the member that caused the
    request. Only topics that this member may describe can match.
    """

    group_id: str
    regexes: tuple[str, ...]
    context: RequestContext


def _no_configs(group_id: str) -> Mapping[str, int]:
    del group_id
    return {}


class GroupsState:
    """The groups and offsets of one partition of __consumer_offsets.

    `settings` may be replaced at any time. `new_id()` returns a unique string. `configs(group id)`
    returns the numeric configs that are set for that group. The argument `given` limits the issued
    member ids, and `joining` limits the memory of joining members. All shards of a node share these
    two.
    """

    def __init__(
        self,
        settings: GroupSettings,
        new_id: Callable[[], str],
        topics: Topics | None = None,
        configs: Callable[[str], Mapping[str, int]] | None = None,
        given: IssuedMemberIds | None = None,
        joining: JoiningMembers | None = None,
    ) -> None:
        self.settings = settings
        self.new_id = new_id
        self.groups: dict[str, AnyGroup] = {}
        self.subscribed_bytes = 0
        """The estimated memory of the topic names in consumer groups' subscriptions."""
        self.weights = GroupMemory()
        self.offsets = OffsetTable()
        self.topics: Topics = NoTopics() if topics is None else topics
        self.hashes = TopicHashes(self.topics)
        self.configs = configs or _no_configs
        self.given = IssuedMemberIds() if given is None else given
        self.joining = JoiningMembers() if joining is None else joining
        self.last_new_topics = self.topics.version
        """The version of the metadata in which topics were last created."""
        self.resolutions: list[Resolution] = []
        """The resolutions requested since the last call of `GroupShard.take_resolutions`."""
        self.downgraded: tuple[AnyRecord, ClassicGroup] | None = None
        """The record that the last downgrade wrote, and the classic group that its replay installs.

        If the write fails, the pair is never used.
        """
        self.removed = ""
        """The id of the consumer group whose tombstone was last replayed.

        Replaying a classic group's record clears it. If that record has this same id during a load,
        the consumer group was downgraded to a classic group.
        """
        self.resolving: dict[str, None] = {}
        """The groups whose regular expressions are being matched against topics."""

    def classic(self, group_id: str) -> ClassicGroup | None:
        """The classic group with this id; None if there is no group or it has another type."""
        group = self.groups.get(group_id)
        return group if isinstance(group, ClassicGroup) else None

    def consumer(self, group_id: str) -> ConsumerGroup | None:
        """The consumer group with this id; None if there is no group or it has another type."""
        group = self.groups.get(group_id)
        return group if isinstance(group, ConsumerGroup) else None

    def extension(self, group_id: str) -> ExtensionGroup | None:
        """The share group or streams group with this id; None if there is neither."""
        group = self.groups.get(group_id)
        return group if isinstance(group, ExtensionGroup) else None

    def weigh(self, group_id: str) -> None:
        """Update a group's memory charge after its members may have changed."""
        self.weights.note(group_id, self.groups.get(group_id))

    def take_downgraded(self, record: AnyRecord) -> ClassicGroup | None:
        """Clear `downgraded`, and return its classic group if `record` is that group's record."""
        written, group = self.downgraded or (None, None)
        self.downgraded = None
        return group if written is record else None

    def ask(self, group_id: str, regexes: tuple[str, ...], context: RequestContext) -> None:
        """Queue a request to find the topics that match a group's regular expressions."""
        self.resolving[group_id] = None
        self.resolutions.append(Resolution(group_id, regexes, context))

    def session_ms(self, group_id: str) -> int:
        """A consumer group's session timeout."""
        return self.configs(group_id).get(SESSION_MS, self.settings.consumer.session_ms)

    def heartbeat_ms(self, group_id: str) -> int:
        """A consumer group's heartbeat interval."""
        return self.configs(group_id).get(HEARTBEAT_MS, self.settings.consumer.heartbeat_ms)

    def assignment_ms(self, group_id: str) -> int:
        """The minimum time between a consumer group's target assignments."""
        return self.configs(group_id).get(ASSIGNMENT_MS, self.settings.consumer.assignment_ms)
