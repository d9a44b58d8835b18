"""A share coordinator's shard without a node: it keeps its records, and can be pruned and reloaded."""

from typing import Any

from barnabas.server.coordinators.core.effects import Effects, Now, Origin
from barnabas.server.coordinators.core.framing import decode_record, encode_record
from barnabas.server.coordinators.share import apis
from barnabas.server.coordinators.share.ranges import StateRange, from_batches, to_batches
from barnabas.server.coordinators.share.shard import (
    SHARE_RECORDS,
    Prune,
    ShardSettings,
    ShareKey,
    ShareShard,
)
from barnabas.server.share.partition import Acknowledgement, BatchOffsets, SharePartition
from barnabas.server.share.settings import DeliverySettings
from barnabas.wire.messages import initialize_share_group_state_request as initialize_request
from barnabas.wire.messages import read_share_group_state_request as read_request
from barnabas.wire.messages import write_share_group_state_request as write_request

KEY = ShareKey("g", b"t" * 16, 0)
NOW = Now(1_700_000_000_000, 0)


class Store:
    def __init__(self, updates_per_snapshot: int = 3) -> None:
        self.settings = ShardSettings(updates_per_snapshot)
        self.topics = {KEY.topic_id}
        self.log: list[tuple[bytes, bytes | None]] = []
        self.log_start = 0
        self.reload()

    def reload(self) -> None:
        self.shard = ShareShard(self.settings, lambda id_, _: 0 if id_ in self.topics else None)
        for offset in range(self.log_start, len(self.log)):
            self._replay(offset)
        self.shard.activate(NOW)

    def _replay(self, offset: int) -> None:
        record = decode_record(SHARE_RECORDS, *self.log[offset])
        assert record is not None
        self.shard.replay(record, Origin(offset, NOW.wall, -1, -1))

    def do(self, effects: Effects) -> None:
        for record in effects.records:
            self.log.append(encode_record(record))
            self._replay(len(self.log) - 1)
        for order in effects.orders:
            assert isinstance(order, Prune)
            self.log_start = max(self.log_start, order.offset)

    def call(self, api: apis.StateApi[Any], part: object = None, key: ShareKey = KEY) -> Any:
        effects = Effects()
        result = api.decide(self.shard, key, part, effects, NOW)
        self.do(effects)
        return result

    def initialize(self, start: int = 0, epoch: int = 1, key: ShareKey = KEY) -> None:
        self.call(
            apis.INITIALIZE, initialize_request.PartitionData(key.partition, epoch, start), key
        )

    def read(self, leader_epoch: int = 0, key: ShareKey = KEY) -> tuple[int, list[StateRange]]:
        found = self.call(apis.READ, read_request.PartitionData(key.partition, leader_epoch), key)
        return found.start_offset, from_batches(found.state_batches)

    def write(
        self,
        start: int,
        ranges: list[StateRange],
        complete: int = 0,
        *,
        leader_epoch: int = 0,
        epoch: int = 1,
    ) -> None:
        batches = to_batches(ranges, write_request.StateBatch)
        self.call(
            apis.WRITE,
            write_request.PartitionData(0, epoch, leader_epoch, start, complete, batches),
        )


class Queue:
    """A share partition with its log, its coordinator and a manual clock."""

    def __init__(self, log: list[BatchOffsets], **settings) -> None:
        self.log, self.settings, self.ms = log, DeliverySettings(**settings), 0
        self.store = Store()
        self.store.initialize()
        self.fail_over()

    @property
    def now(self) -> Now:
        return Now(NOW.wall + self.ms, self.ms)

    def fail_over(self) -> None:
        self.partition = SharePartition(self.settings, *self.store.read(), self.now)

    def save(self) -> None:
        if changes := self.partition.take_changes():
            self.store.write(changes.start, changes.ranges, changes.complete)
            self.partition.saved = changes.number

    def fetch(self, member="a", most=500, *, strict=False, batches=1_000):
        offset = self.partition.next_offset(self.now)
        if offset is None:
            return []
        read = [each for each in self.log if each.last >= offset][:batches]
        return self.partition.acquire(member, offset, read, most, self.now, strict=strict)

    def ack(self, first, last, verdict, member="a", *, save=True) -> None:
        self.partition.acknowledge(member, [Acknowledgement(first, last, verdict)], self.now)
        if save:
            self.save()
