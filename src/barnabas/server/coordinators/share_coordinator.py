"""This node's share coordinator, which connects the share shards to its metadata and logs.

A shard (`share/shard.py`) holds the delivery state in one partition of __share_group_state.
"""

from typing import TYPE_CHECKING, cast

from barnabas.server.config.own import OFFSETS_BYTES
from barnabas.server.controller.internal_topics import SHARE_STATE, partitions_wanted
from barnabas.server.coordinators.core.effects import Effects, Now
from barnabas.server.coordinators.response_handles import FutureHandle
from barnabas.server.coordinators.runtime import CoordinatorRuntime, Settings
from barnabas.server.coordinators.share.apis import R, StateApi
from barnabas.server.coordinators.share.shard import (
    SHARE_RECORDS,
    Prune,
    ShardSettings,
    ShareKey,
    ShareShard,
)
from barnabas.server.log.retention import raise_log_start
from barnabas.server.requests.limit_log import allowance_of
from barnabas.wire.errors import KafkaError
from barnabas.wire.message import Message

if TYPE_CHECKING:
    from barnabas.server.coordinators.parts import CoordinatorParts
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.metadata.image import MetadataImage


class ShareCoordinator:
    """The interface through which the node stores and reads share groups' delivery state."""

    def __init__(self, parts: CoordinatorParts) -> None:
        node = self._node = parts.node
        number = node.config.get_int
        settings = ShardSettings(
            number("share.coordinator.snapshot.update.records.per.snapshot"),
            number("share.coordinator.state.topic.prune.interval.ms"),
            number("share.coordinator.cold.partition.snapshot.interval.ms"),
        )
        allowance = allowance_of(node, OFFSETS_BYTES, "share partitions", "groups list")

        def make_shard(_: int) -> ShareShard:
            shard = ShareShard(settings, self._leader_epoch)
            shard.account.allowance = allowance
            return shard

        self.runtime: CoordinatorRuntime[ShareShard] = CoordinatorRuntime(
            node,
            parts.logs,
            SHARE_STATE,
            SHARE_RECORDS,
            make_shard,
            Settings(
                partitions=lambda: partitions_wanted(node, SHARE_STATE),
                codec=number("share.coordinator.state.topic.compression.codec"),
                write_timeout_ms=number("share.coordinator.write.timeout.ms"),
            ),
            self._prune,
        )

    def submit(self, api: StateApi[R], key: ShareKey, part: Message) -> FutureHandle:
        """Start handling one partition of a request. Pass the returned handle to `result_of`."""
        ticket = FutureHandle()

        def decide(shard: ShareShard, now: Now) -> Effects:
            effects = Effects()
            effects.divisible = True  # a snapshot must be written, however large it is
            try:
                result = api.decide(shard, key, part, effects, now)
            except KafkaError as error:
                result = api.result(key.partition, error.code, error.message)
            return effects.reply(ticket, cast(Message, result))

        self.runtime.run(str(key), decide, ticket)
        return ticket

    def publish(self, old: MetadataImage, new: MetadataImage, delta: MetadataDelta) -> None:
        """Load and unload shards as their leaders change, and remove the state of deleted topics."""
        self.runtime.publish(old, new, delta)
        if delta.topics is not None and delta.topics.deleted:
            for number in self.runtime.loaded():
                self.runtime.act(number, ShareShard.topics_deleted)

    def stop(self) -> None:
        """Unload all shards."""
        self.runtime.stop()

    def _leader_epoch(self, topic_id: bytes, partition: int) -> int | None:
        topic = self._node.image.topics.by_id.get(topic_id)
        found = None if topic is None else topic.partitions.get(partition)
        return None if found is None else found.leader_epoch

    def _prune(self, number: int, order: object) -> None:
        assert isinstance(order, Prune)
        slot = self.runtime.serving(number)
        hosted = None if slot is None else slot.hosted
        if hosted is not None and raise_log_start(hosted.log, order.offset):
            hosted.wake_followers()


async def result_of(api: StateApi[R], key: ShareKey, ticket: FutureHandle) -> R:
    """Wait for the committed result of `ShareCoordinator.submit`.

    An error is returned in the result, not raised.
    """
    try:
        return cast(R, await ticket.response())
    except KafkaError as error:
        return api.result(key.partition, error.code, error.message)
