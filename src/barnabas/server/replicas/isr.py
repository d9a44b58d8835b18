"""`IsrManager`: sends the leader's ISR proposals to the controller, many in one AlterPartition."""

from __future__ import annotations

import logging
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.server.metadata.image.partition import RECOVERED
from barnabas.wire.backoff import backoff_ms
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages import alter_partition_response as answered
from barnabas.wire.messages.alter_partition_request import (
    AlterPartitionRequest,
    BrokerState,
    PartitionData,
    TopicData,
)

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.channel import ControllerChannel
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.replicas.digest import Digest

PARTITIONS_PER_REQUEST: Final = 1_000
RETRY_FIRST_MS: Final = 50
RETRY_LAST_MS: Final = 1_000
CONFIRM_MS: Final = 1_000

#: The proposal did not take effect.
_REFUSED: Final = (ErrorCode.OPERATION_NOT_ATTEMPTED, ErrorCode.INELIGIBLE_REPLICA)
#: The controller has a newer state, which may include the proposal: the metadata log will say.
_OUTDATED: Final = (
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.UNKNOWN_TOPIC_ID,
    ErrorCode.FENCED_LEADER_EPOCH,
    ErrorCode.INVALID_UPDATE_VERSION,
    ErrorCode.INVALID_REQUEST,
    ErrorCode.NEW_LEADER_ELECTED,
)


class _Proposal(NamedTuple):
    hosted: HostedPartition
    isr: tuple[int, ...]
    data: PartitionData

    @property
    def stands(self) -> bool:
        """Whether nothing has overtaken it."""
        replica = self.hosted.replica
        same = replica.proposed_isr == self.isr
        return (
            same and replica.partition_epoch == self.data.partition_epoch and not self.hosted.gone
        )


class IsrManager:
    """One request is in flight at a time; proposals made meanwhile share the next."""

    def __init__(self, node: NodeContext, channel: ControllerChannel, digest: Digest) -> None:
        self._node = node
        self._channel = channel
        self._digest = digest
        self._queued: dict[tuple[bytes, int], _Proposal] = {}
        self._sending = False
        self.expands = self.shrinks = self.failures = 0

    def propose(self, hosted: HostedPartition) -> None:
        """Send the `proposed_isr` of a partition."""
        isr = hosted.replica.proposed_isr
        assert isr is not None
        data = self._describe(hosted, isr)
        self._queued[hosted.topic_id, hosted.index] = _Proposal(hosted, isr, data)
        if not self._sending:
            self._sending = True
            self._node.spawn(self._send_all())

    async def confirm(self, hosted: HostedPartition) -> bool:
        """Whether a working controller agrees right now with this leader's ISR, and considers all
        its members alive. Changes nothing."""
        node = self._node
        topics = [TopicData(hosted.topic_id, [self._describe(hosted, hosted.replica.isr)])]
        request = AlterPartitionRequest(node.node_id, node.broker_epoch, topics)
        try:
            response = await self._channel.send(
                request, answered.AlterPartitionResponse, timeout_ms=CONFIRM_MS
            )
        except KafkaError:
            return False
        codes = [each.error_code for topic in response.topics for each in topic.partitions]
        return not response.error_code and codes == [ErrorCode.NONE]

    def _describe(self, hosted: HostedPartition, isr: tuple[int, ...]) -> PartitionData:
        replica = hosted.replica
        epochs = {follower.id: follower.broker_epoch for follower in replica.followers.values()}
        epochs[replica.node_id] = self._node.broker_epoch
        return PartitionData(
            hosted.index,
            replica.leader_epoch,
            new_isr_with_epochs=[BrokerState(r, epochs.get(r, -1)) for r in isr],
            leader_recovery_state=RECOVERED,
            partition_epoch=replica.partition_epoch,
        )

    async def _send_all(self) -> None:
        failures = 0
        try:
            while self._queued:
                keys = list(islice(self._queued, PARTITIONS_PER_REQUEST))
                batch = {key: each for key in keys if (each := self._queued.pop(key)).stands}
                if batch:
                    await self._send(batch)
                for key, unanswered in batch.items():
                    self._queued.setdefault(key, unanswered)
                if batch:
                    await self._node.clock.sleep(
                        backoff_ms(failures, RETRY_FIRST_MS, RETRY_LAST_MS)
                    )
                failures = failures + 1 if batch else 0
        finally:
            self._sending = False

    async def _send(self, batch: dict[tuple[bytes, int], _Proposal]) -> None:
        """Leaves in `batch` what has to be sent again."""
        node = self._node
        topics: dict[bytes, list[PartitionData]] = {}
        for (topic_id, _), proposal in batch.items():
            topics.setdefault(topic_id, []).append(proposal.data)
        request = AlterPartitionRequest(
            node.node_id, node.broker_epoch, [TopicData(*topic) for topic in topics.items()]
        )
        try:
            response = await self._channel.send(request, answered.AlterPartitionResponse)
        except KafkaError:
            return
        for topic in () if response.error_code else response.topics:
            for result in topic.partitions:
                key = (topic.topic_id, result.partition_index)
                if key in batch and self._settle(batch[key], result):
                    del batch[key]

    def _settle(self, proposal: _Proposal, result: answered.PartitionData) -> bool:
        """False when the outcome is still open."""
        hosted, code = proposal.hosted, result.error_code
        replica = hosted.replica
        self.failures += code != ErrorCode.NONE
        if not proposal.stands or code in _OUTDATED:
            return True
        if code in _REFUSED:
            replica.isr_refused()
            hosted.progress()
        elif code:
            return False
        elif result.leader_epoch == replica.leader_epoch:
            before = replica.isr
            replica.isr_accepted(tuple(result.isr), result.partition_epoch)
            self.note_change(hosted, before, proposal.isr)
            hosted.progress()
            hosted.wake_followers()  # another one may be waiting to join
        return True

    def note_change(
        self, hosted: HostedPartition, before: tuple[int, ...], proposed: tuple[int, ...] | None
    ) -> None:
        """Count and log a change of the ISR, if it is the one that was `proposed`."""
        isr = hosted.replica.isr
        if proposed is None or sorted(isr) != sorted(proposed):
            return
        self.expands += len(isr) > len(before)
        if len(isr) < len(before):
            self.shrinks += 1
            gone = ", ".join(str(r) for r in before if r not in isr)
            text = f"{{}}: broker {gone} fell behind by more than replica.lag.time.max.ms and left the ISR"
            self._digest.add(logging.WARNING, text, (hosted.topic, hosted.index))
