"""`QueueRetention`: tells retention how far the queues of a topic have finished their jobs.

A queue (`own.is_queue`) needs a partition from its stored start offset on. Until it has a
start there, it needs the whole partition, if it works on the topic or its configs name the topic.

Every replica asks the share coordinators before it deletes by time, and uses the result at once. So
nothing is stored, and restarts and elections change nothing. Without a result, nothing expires.
"""

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Final

from barnabas.server.config.own import DEAD_LETTER_TOPICS
from barnabas.server.controller.internal_topics import SHARE_STATE
from barnabas.server.coordinators.share.apis import SUMMARY
from barnabas.server.coordinators.share.shard import ShareKey
from barnabas.server.log.names import MAX_LONG
from barnabas.server.metadata.image.configs import GROUP
from barnabas.server.requests.limit_log import LimitLog
from barnabas.wire.messages.read_share_group_state_summary_request import PartitionData

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.share.state_client import StateClient

_UNKNOWN: Final = "retention of %s-%d waits until the coordinator of the queue %r responds"


class QueueRetention:
    """Answers `retention.IsFinished` for the logs of one broker."""

    def __init__(self, node: NodeContext, state: StateClient) -> None:
        self._node = node
        self._state = state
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
            unfinished = MAX_LONG
            for group_id in queues:
                unfinished = min(unfinished, await self._needed_from(log, group_id))
                if unfinished <= log.earliest_offset:
                    break
            self._unfinished[log] = unfinished
            again()
        finally:
            del self._unfinished[log]

    async def _needed_from(self, log: Log, group_id: str) -> int:
        image = self._node.image
        topic = image.topics.by_name.get(log.topic)
        pairs = image.configs.of(GROUP, group_id).get(DEAD_LETTER_TOPICS, "").split(",")
        is_named = any(pair.strip().partition(":")[0] == log.topic for pair in pairs)
        # A partition that was added later gets its state only when a worker runs.
        for index in dict.fromkeys((log.partition, 0)):
            if topic is None or SHARE_STATE not in image.topics.by_name:
                break
            key = ShareKey(group_id, topic.id, index)
            state = await self._state.call(SUMMARY, key, PartitionData(index, -1))
            if state.error_code:
                self._unknown.note_about(log.topic, log.partition, group_id[:255])
                return 0
            if state.state_epoch > 0 or state.start_offset >= 0:
                return max(0, state.start_offset) if index == log.partition else 0
        return 0 if is_named else MAX_LONG
