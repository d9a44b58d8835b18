"""`QueueRetention`: tells retention how far the queues of a topic have finished their jobs.

A queue (`own.is_queue`) needs a partition from its stored start offset on. Until it has a
start there, it needs the whole partition, if it works on the topic or its configs name the topic.
Configs outlive a deleted group, so they count only while the group works on some topic.

Every replica asks the share coordinators before it deletes by time, and uses the result at once. So
nothing is stored, and restarts and elections change nothing. Without a result, nothing expires.

Most queues have nothing to do with a given log. So each queue's group coordinator is first asked
for the queue's topics, once for all logs that expire together. If it does not say, as Kafka's and
0.7's do not, the queue may work on any topic.
"""

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.client.errors import ClientError
from barnabas.server.config.own import DEAD_LETTER_TOPICS
from barnabas.server.controller.internal_topics import CONSUMER_OFFSETS, SHARE_STATE
from barnabas.server.coordinators.core.placement import partition_for
from barnabas.server.coordinators.share.apis import SUMMARY
from barnabas.server.coordinators.share.shard import ShareKey
from barnabas.server.log.names import MAX_LONG
from barnabas.server.metadata.image.configs import GROUP
from barnabas.server.requests.limit_log import LimitLog
from barnabas.server.share.state_client import REQUEST_TIMEOUT_MS, StateClient
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.describe_share_group_offsets_request import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
)
from barnabas.wire.messages.describe_share_group_offsets_response import (
    DescribeShareGroupOffsetsResponse,
)
from barnabas.wire.messages.read_share_group_state_summary_request import PartitionData
from barnabas.wire.private_tags import encode_tag, find_tag
from barnabas.wire.share_tags import TOPIC_IDS

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.server.share.offsets import ShareOffsets

_UNKNOWN: Final = "retention of %s-%d waits until the coordinator of the queue %r responds"
#: How long a survey waits for more logs.
GATHER_MS: Final = 100


class _Survey(NamedTuple):
    """The ids of the queues' topics. They are None or left out if they are unknown."""

    topics: dict[str, set[bytes] | None]
    done: asyncio.Event


class QueueRetention:
    """Answers `retention.IsFinished` for the logs of one broker."""

    def __init__(
        self, node: NodeContext, state: StateClient, offsets: ShareOffsets, peers: BrokerPeers
    ) -> None:
        self._node = node
        self._state = state
        self._offsets = offsets
        self._peers = peers
        #: The survey that has not begun. A log never joins one that has, which could be outdated.
        self._next: _Survey | None = None
        self._unknown = LimitLog(node.clock, _UNKNOWN)
        #: For the logs that are being asked about: the first unfinished offset, once it is known.
        self._unfinished: dict[Log, int | None] = {}

    def is_finished(
        self, log: Log, queues: Collection[str], again: Callable[[], None], end: int
    ) -> bool:
        """Whether the jobs below `end` are finished. That is known only while `again` is called."""
        if log not in self._unfinished:
            self._unfinished[log] = None
            self._node.spawn(self._ask(log, queues, again))
        if (unfinished := self._unfinished[log]) is None:
            return False
        log.files.held_by_queue = end > unfinished
        return end <= unfinished

    async def _ask(self, log: Log, queues: Collection[str], again: Callable[[], None]) -> None:
        try:
            unfinished = log.end_offset  # later records may be jobs of a later queue
            topics = await self._survey(queues)
            for group_id in queues:
                needed = await self._needed_from(log, group_id, topics.get(group_id))
                unfinished = min(unfinished, needed)
                if unfinished <= log.earliest_offset:
                    break
            self._unfinished[log] = unfinished
            again()
        finally:
            del self._unfinished[log]

    async def _survey(self, queues: Collection[str]) -> dict[str, set[bytes] | None]:
        if (survey := self._next) is None:
            survey = self._next = _Survey({}, asyncio.Event())
            try:
                await self._node.clock.sleep(GATHER_MS)
                self._next = None
                found = await asyncio.gather(*map(self.topics_of, queues))
                survey.topics.update(zip(queues, found, strict=True))
            finally:
                survey.done.set()
        await survey.done.wait()
        return survey.topics

    async def topics_of(self, group_id: str) -> set[bytes] | None:
        """The ids of a share group's topics, or None if its coordinator does not say."""
        if (groups := self._node.image.topics.by_name.get(CONSUMER_OFFSETS)) is None:
            return None
        leader = groups.partitions[partition_for(group_id, len(groups.partitions))].leader
        with suppress(ClientError, KafkaError):
            if leader == self._node.node_id:
                return set(await self._offsets.topic_ids(group_id))
            if leader >= 0:
                wanted = DescribeShareGroupOffsetsRequestGroup(group_id, [])
                wanted.unknown_tags = encode_tag(TOPIC_IDS)
                response = await self._peers.shared_peer(leader, "queue-topics").request(
                    DescribeShareGroupOffsetsRequest([wanted]),
                    DescribeShareGroupOffsetsResponse,
                    timeout_ms=REQUEST_TIMEOUT_MS,
                )
                for group in response.groups:
                    if (ids := find_tag(group.unknown_tags, TOPIC_IDS)) is not None:
                        return {ids[n : n + 16] for n in range(0, len(ids), 16)}
        return None

    async def _needed_from(self, log: Log, group_id: str, its_topics: set[bytes] | None) -> int:
        image = self._node.image
        topic = image.topics.by_name.get(log.topic)
        pairs = image.configs.of(GROUP, group_id).get(DEAD_LETTER_TOPICS, "").split(",")
        is_named = any(pair.strip().partition(":")[0] == log.topic for pair in pairs)
        # A partition that was added later gets its state only when a worker runs.
        for index in dict.fromkeys((log.partition, 0)):
            if topic is None or SHARE_STATE not in image.topics.by_name:
                break
            if its_topics is not None and topic.id not in its_topics:
                break
            key = ShareKey(group_id, topic.id, index)
            state = await self._state.call(SUMMARY, key, PartitionData(index, -1))
            if state.error_code:
                self._unknown.note_about(log.topic, log.partition, group_id[:255])
                return 0
            if state.state_epoch > 0 or state.start_offset >= 0:
                return max(0, state.start_offset) if index == log.partition else 0
        return 0 if is_named and its_topics != set() else MAX_LONG
