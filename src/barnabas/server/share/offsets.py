"""`ShareOffsets`: initializes, resets and deletes share partitions, on the group coordinator.

Each operation has three steps. It records its intent in the group, sends requests to the share
coordinator, and records the result in the group (`groups/share/partitions.py`). The operations of
one group run one at a time.

A group's *shard* is the state machine of its partition of __consumer_offsets.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final, TypeVar

from barnabas.client.errors import error_code
from barnabas.server.coordinators.core.effects import Effects, Now, Ticket
from barnabas.server.coordinators.groups.share import partitions
from barnabas.server.coordinators.groups.share.group import ShareGroup, find_group
from barnabas.server.coordinators.share.apis import DELETE, INITIALIZE, READ, SUMMARY, R, StateApi
from barnabas.server.coordinators.share.ranges import FINISHED, NO_OFFSET, from_batches, merge
from barnabas.server.coordinators.share.shard import NO_EPOCH, ShareKey
from barnabas.server.replicas.log_offsets import EARLIEST, LATEST, log_offsets
from barnabas.server.requests.limit_log import LimitLog
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages import delete_share_group_state_request as delete_request
from barnabas.wire.messages import initialize_share_group_state_request as initialize_request
from barnabas.wire.messages import initialize_share_group_state_response as initialize_response
from barnabas.wire.messages import read_share_group_state_request as read_request
from barnabas.wire.messages import read_share_group_state_summary_request as summary_request
from barnabas.wire.messages import read_share_group_state_summary_response as summary_response

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.coordinators.groups.shard import GroupShard
    from barnabas.server.coordinators.groups.state import GroupsState
    from barnabas.server.coordinators.registry import Coordinators
    from barnabas.server.replicas.partition_table import Partitions
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.server.share.state_client import StateClient
    from barnabas.wire.partitions import TopicIdPartition

T = TypeVar("T")

AT_ONCE: Final = 100
"""The most partitions for which one operation calls the share coordinator concurrently."""
_NO_COORDINATOR: Final = "; check __share_group_state, which needs share.coordinator.state.topic.replication.factor brokers"


class ShareOffsets:
    """Manages the share partitions of the groups that this node coordinates.

    All methods raise `KafkaError` if the group or its coordinator refuses the operation.
    """

    def __init__(
        self,
        node: NodeContext,
        coordinators: Coordinators,
        state: StateClient,
        hosted: Partitions,
        peers: BrokerPeers,
    ) -> None:
        self._node = node
        self._coordinators = coordinators
        self._state = state
        self._hosted = hosted
        self._peers = peers
        self._busy: dict[str, asyncio.Event] = {}
        self._initializing: set[str] = set()
        self._failures = LimitLog(node.clock, "share group %r does not get %s-%d yet: %s%s")

    async def decide(self, group_id: str, decide: Callable[[GroupsState, Effects, Now], T]) -> T:
        """Run `decide` on the group's shard, and return its result or raise its error.

        In both cases this first waits until the shard's log is committed.
        """
        outcome: list[T | KafkaError] = []

        def run(shard: GroupShard, now: Now, ticket: Ticket) -> Effects:
            effects = Effects()
            try:
                outcome.append(decide(shard.state, effects, now))
            except KafkaError as error:
                outcome.append(error.with_traceback(None))
                effects = Effects()
            return effects.reply(ticket, Message())

        await self._coordinators.groups.ask(group_id, run)
        result = outcome.pop()
        if isinstance(result, KafkaError):
            # Raising `result` itself would put it in a cycle with this frame.
            raise KafkaError(result.code, result.message)
        return result

    async def topic_ids(self, group_id: str) -> list[bytes]:
        """The topics in which the share coordinator may have state for the group."""

        def read(state: GroupsState, *_: object) -> list[bytes]:
            group = state.groups.get(group_id)
            return group.partitions.topic_ids if isinstance(group, ShareGroup) else []

        return await self.decide(group_id, read)

    def initialize_soon(self, group_id: str) -> None:
        """Start a task that initializes the group's new partitions, if it has any.

        Every heartbeat calls this, so a failed attempt is repeated after the next heartbeat.
        """
        runtime = self._coordinators.groups.runtime
        shard = runtime.shard(runtime.partition_of(group_id))
        group = None if shard is None else shard.state.groups.get(group_id)
        waits = isinstance(group, ShareGroup) and group.partitions.initializing
        if waits and group_id not in self._initializing:
            self._initializing.add(group_id)
            self._node.spawn(self._initialize_new(group_id))

    async def _initialize_new(self, group_id: str) -> None:
        def pending(state: GroupsState, *_: object) -> tuple[int, dict[TopicIdPartition, int]]:
            group = find_group(state, group_id)
            # A partition that was added to an already initialized topic starts at offset 0. With
            # the reset policy `latest`, its first records would otherwise be skipped.
            return group.epoch, {
                (topic, index): 0 if topic in group.partitions.initialized else NO_OFFSET
                for topic, indexes in group.partitions.initializing.items()
                for index in sorted(indexes)
            }

        try:
            async with self._exclusive(group_id):
                epoch, starts = await self.decide(group_id, pending)
                results = await self._initialize(group_id, epoch, starts, whole_topics=True)
            for name, result in results.items():
                if not _has_state(result):
                    self._log_failure(group_id, name, error_code(result.error_code))
                    break
        except KafkaError:
            pass  # the group was deleted, or its new coordinator takes over
        finally:
            self._initializing.discard(group_id)

    def _log_failure(self, group_id: str, name: TopicIdPartition, error: ErrorCode) -> None:
        topic = self._node.image.topics.by_id.get(name[0])
        topic_name = uuids.to_text(name[0]) if topic is None else topic.name
        advice = _NO_COORDINATOR if error is ErrorCode.COORDINATOR_NOT_AVAILABLE else ""
        self._failures.note_about(group_id[:255], topic_name, name[1], error.name, advice)

    async def reset(
        self, group_id: str, starts: Mapping[TopicIdPartition, int], *, only_new: bool = False
    ) -> dict[TopicIdPartition, initialize_response.PartitionResult]:
        """Set the start offsets of an empty group, and discard those partitions' delivery state.

        With `only_new`, partitions that have a start offset keep it, and the group may have members.
        """
        async with self._exclusive(group_id):
            if only_new:
                known = await self.summaries(group_id, starts)
                if code := max((each.error_code for each in known.values()), default=0):
                    raise KafkaError(error_code(code))
                starts = {n: at for n, at in starts.items() if known[n].start_offset == NO_OFFSET}
            wanted = _by_topic(starts)
            epoch = await self.decide(
                group_id,
                lambda state, effects, _: partitions.begin_reset(
                    state, group_id, wanted, effects, only_new=only_new
                ),
            )
            return await self._initialize(group_id, epoch, starts)

    async def _initialize(
        self,
        group_id: str,
        epoch: int,
        starts: Mapping[TopicIdPartition, int],
        *,
        whole_topics: bool = False,
    ) -> dict[TopicIdPartition, initialize_response.PartitionResult]:
        """Initialize share partitions at `starts`, and record in the group which ones succeeded.

        With `whole_topics`, a topic is recorded only if all its partitions succeeded, and is
        otherwise retried in full. If it were recorded, its failed partitions would be mistaken for
        newly added ones, which start at offset 0.
        """
        parts = {
            name: initialize_request.PartitionData(name[1], epoch, start)
            for name, start in starts.items()
        }
        results = await self._call_all(INITIALIZE, group_id, parts)
        failed = {name for name, result in results.items() if not _has_state(result)}
        repeated = {topic for topic, _ in failed if whole_topics}
        done = _by_topic(name for name in results if name not in failed and name[0] not in repeated)
        await self.decide(
            group_id,
            lambda state, effects, _: partitions.write_initialized(state, group_id, done, effects),
        )
        return results

    async def delete(self, group_id: str, topic_ids: list[bytes] | None) -> dict[bytes, ErrorCode]:
        """Delete an empty group's state for these topics, or for all topics if `topic_ids` is None.

        Returns an error code for each topic for which the group had state.
        """
        async with self._exclusive(group_id):
            doomed = await self.decide(
                group_id,
                lambda state, effects, _: partitions.begin_deletion(
                    state, group_id, topic_ids, effects
                ),
            )
            # The share coordinator drops the state of deleted topics by itself, so those are
            # skipped.
            topics = filter(None, map(self._node.image.topics.by_id.get, doomed))
            parts = {
                (t.id, p): delete_request.PartitionData(p) for t in topics for p in t.partitions
            }
            errors = dict.fromkeys(doomed, ErrorCode.NONE)
            for (topic_id, _), result in (await self._call_all(DELETE, group_id, parts)).items():
                errors[topic_id] = errors[topic_id] or error_code(result.error_code)
            done = [topic_id for topic_id, error in errors.items() if not error]
            await self.decide(
                group_id,
                lambda state, effects, _: partitions.write_deleted(state, group_id, done, effects),
            )
            return errors

    async def summaries(
        self, group_id: str, names: Iterable[TopicIdPartition]
    ) -> dict[TopicIdPartition, summary_response.PartitionResult]:
        """Read each partition's stored start offset, and its count of finished records after that."""
        parts = {name: summary_request.PartitionData(name[1], -1) for name in names}
        return await self._call_all(SUMMARY, group_id, parts)

    async def lags(
        self, group_id: str, summaries: Mapping[TopicIdPartition, summary_response.PartitionResult]
    ) -> dict[TopicIdPartition, int]:
        """Count the offsets in each partition's log that the group has not finished.

        A partition is left out if its leader or its share coordinator does not respond.
        """
        ends = await log_offsets(self._node, self._hosted, self._peers, summaries, LATEST)
        lags: dict[TopicIdPartition, int] = {}
        purged: dict[TopicIdPartition, Message] = {}
        firsts = await log_offsets(self._node, self._hosted, self._peers, ends, EARLIEST)
        for name, first in firsts.items():
            start, complete = summaries[name].start_offset, summaries[name].delivery_complete_count
            # The count of finished records (`complete`) may include records that were deleted from
            # the log. In that case, read the exact ranges from the share coordinator.
            if first > start and complete:
                purged[name] = read_request.PartitionData(name[1], NO_EPOCH)
            else:
                lags[name] = max(0, ends[name] - max(first, start) - complete)
        for name, state in (await self._call_all(READ, group_id, purged)).items():
            if not state.error_code:
                start = max(firsts[name], state.start_offset)
                ranges = merge(from_batches(state.state_batches), start)
                complete = sum(r.last - r.first + 1 for r in ranges if r.state in FINISHED)
                lags[name] = max(0, ends[name] - start - complete)
        return lags

    async def _call_all(
        self, api: StateApi[R], group_id: str, parts: Mapping[TopicIdPartition, Message]
    ) -> dict[TopicIdPartition, R]:
        """Call the share coordinator for each partition, `AT_ONCE` partitions at a time.

        If no call in a chunk finds its coordinator, the remaining partitions fail immediately with
        COORDINATOR_NOT_AVAILABLE.
        """
        names = list(parts)
        results: dict[TopicIdPartition, R] = {}
        unavailable = ErrorCode.COORDINATOR_NOT_AVAILABLE
        for at in range(0, len(names), AT_ONCE):
            chunk = names[at : at + AT_ONCE]
            calls = (
                self._state.call(api, ShareKey(group_id, *name), parts[name]) for name in chunk
            )
            found = await asyncio.gather(*calls)
            results.update(zip(chunk, found, strict=True))
            if all(each.error_code == unavailable for each in found):
                break
        return {name: results.get(name) or api.result(name[1], unavailable, None) for name in names}

    @asynccontextmanager
    async def _exclusive(self, group_id: str) -> AsyncIterator[None]:
        while group_id in self._busy:
            await self._busy[group_id].wait()
        self._busy[group_id] = asyncio.Event()
        try:
            yield
        finally:
            self._busy.pop(group_id).set()


def _has_state(result: initialize_response.PartitionResult) -> bool:
    """Whether the partition has state after an initialization.

    FENCED_STATE_EPOCH counts as success, because it means that newer state exists.
    """
    return result.error_code in (ErrorCode.NONE, ErrorCode.FENCED_STATE_EPOCH)


def _by_topic(names: Iterable[TopicIdPartition]) -> dict[bytes, frozenset[int]]:
    found: dict[bytes, list[int]] = {}
    for topic_id, index in names:
        found.setdefault(topic_id, []).append(index)
    return {topic_id: frozenset(indexes) for topic_id, indexes in found.items()}
