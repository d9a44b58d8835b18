"""Tracks which partitions a share consumer reads, and from which leaders.

A consumer reads every partition of its topics, not only the assigned ones, so that it is never idle
while another partition has a backlog. Leaders serve any member of the group, on Apache Kafka too.

The assignment shows which partitions are certainly ready to be read. If an unassigned partition
returns an error, it rests: it is left out for `REST_MS`, and the error is not reported.

A consumer also reads the retry topic of each of its topics (`client/admin/retries.py`), without
subscribing to it. It looks for these among the group's offsets, because asking for one by name would
log a denial for a login without the right. A new retry topic raises the member's epoch.
"""

from collections import defaultdict
from collections.abc import Callable
from typing import Final

from barnabas.client.cluster import Cluster
from barnabas.client.errors import AuthenticationFailed, ClientError
from barnabas.client.share.membership import Membership
from barnabas.client.share.settings import ShareSettings
from barnabas.telemetry import get_logger
from barnabas.wire.errors import KafkaError
from barnabas.wire.partitions import TopicIdPartition
from barnabas.wire.share_tags import retry_topic

_log = get_logger("barnabas.client")
REST_MS: Final = 1_000
"""How long a partition that is not assigned to this member is left out after an error."""
LOOK_AGAIN_MS: Final = 5_000


class Sources:
    """The partitions to read, grouped by leader. Set `stale` to have the metadata refreshed."""

    def __init__(self, cluster: Cluster, membership: Membership, setup: ShareSettings) -> None:
        self._cluster = cluster
        self._clock = cluster.ports.clock
        self._membership = membership
        self._setup = setup
        self.retries: dict[str, str] = {}
        """The retry topics that are read, each with the topic whose jobs it holds."""
        self.retries_ms = 0
        """When `retries` last changed."""
        self._epoch = self._looked_epoch = self._next_look_ms = 0
        self._looking = False
        self._resting: dict[TopicIdPartition, int] = {}
        self._refreshing = self.stale = False
        self.leaders: dict[int, list[TopicIdPartition]] = {}
        self.names: list[tuple[str, int]] = []
        self.is_complete = False
        """Whether `leaders` has every partition."""

    @property
    def _topics(self) -> list[str]:
        return [*self._setup.topics, *self.retries]

    @property
    def has_looked(self) -> bool:
        """Whether a look for retry topics has begun and ended since `look_again`."""
        return self._next_look_ms > 0 and not self._looking

    def look_again(self) -> None:
        """Make a look for retry topics due. Any thread may call this."""
        self._next_look_ms = 0

    def begin_look(self) -> bool:
        """Whether a look for retry topics is due. If it is, the caller must run `look`."""
        now_ms, epoch = self._clock.monotonic_ms(), self._membership.epoch
        if self._looking or (epoch == self._looked_epoch and now_ms < self._next_look_ms):
            return False
        self._looking, self._looked_epoch = True, epoch
        self._next_look_ms = now_ms + max(LOOK_AGAIN_MS, self._cluster.config.metadata_max_age_ms)
        return True

    async def look(self) -> None:
        """Find the retry topics in which the group has offsets, and read them from now on."""
        own, group_id = self._setup.topics, self._setup.config.group_id
        try:
            names = (await self._membership.topics_with_offsets()).difference(own)
            found = {name: each for each in own if (name := retry_topic(group_id, each)) in names}
            if found != self.retries:
                for name in found:
                    await self._cluster.topic(name)  # fails while a broker does not know it yet
                self.retries, self.retries_ms = found, self._clock.monotonic_ms()
                self.update()
        except (ClientError, KafkaError) as error:
            _log.debug("no retry topics: %s", error)
            self._next_look_ms = self._clock.monotonic_ms() + LOOK_AGAIN_MS
        self._looking = False

    def update(self) -> None:
        """Recompute `leaders` after a change of membership, metadata or resting partitions."""
        metadata, assigned = self._cluster.metadata, self._membership.assignment
        known = filter(None, map(metadata.topics.get, self._topics if assigned else ()))
        others = {(topic.id, index) for topic in known for index in topic.partitions}
        leaders: dict[int, list[TopicIdPartition]] = defaultdict(list)
        names = []
        for topic_id, index in sorted((others - self._resting.keys()).union(assigned)):
            topic = metadata.names.get(topic_id, "")
            leaders[metadata.leader(topic, index)].append((topic_id, index))
            names += [(topic, index)] if topic and topic not in self.retries else []
        self.is_complete = bool(leaders) and -1 not in leaders and not self._resting
        # Refresh the metadata if a leader is unknown or the member epoch has changed. New
        # partitions raise the epoch, whichever member they are assigned to.
        self.stale |= bool(leaders.pop(-1, None)) or self._epoch != self._membership.epoch
        self._epoch, self.leaders, self.names = self._membership.epoch, leaders, sorted(names)

    def rest(self, partition: TopicIdPartition) -> bool:
        """Leave an unassigned partition out for `REST_MS` after an error, and return True.

        For a partition that is assigned to this member, this does nothing and returns False.

        The error of an unassigned partition can be ignored. Either the group has no state for the
        partition yet, or the members that it is assigned to will report the error.
        """
        if partition in self._membership.assignment:
            return False
        self._resting[partition] = self._clock.monotonic_ms() + REST_MS
        self.stale = True
        self.update()
        return True

    def begin_refresh(self) -> bool:
        """Whether a metadata refresh is due. If it returns True, the caller must run `refresh`."""
        age_ms = self._clock.monotonic_ms() - self._cluster.metadata.updated_ms
        due = self.stale or self._resting or age_ms > self._cluster.config.metadata_max_age_ms
        if self._refreshing or not due:
            return False
        self._refreshing, self.stale = True, False
        return True

    async def refresh(self, done: Callable[[AuthenticationFailed | None], None]) -> None:
        """Refresh the metadata and call `done`, then back off before allowing another refresh."""
        refusal = None
        try:
            await self._cluster.refresh(self._topics)
        except (ClientError, KafkaError) as error:
            _log.debug("no metadata: %s", error)
            refusal = error if isinstance(error, AuthenticationFailed) else None
            self.stale |= refusal is None
        now_ms = self._clock.monotonic_ms()
        self._resting = {name: end for name, end in self._resting.items() if end > now_ms}
        self.update()
        done(refusal)
        await self._clock.sleep(self._cluster.pause_ms(1))
        self._refreshing = False
