"""`IsrManager`: sends the leader's ISR proposals to the controller, many in one AlterPartition.

Only the controller can change an ISR. The leader's `Replica` (`datapath/state/replica.py`) proposes
a change by setting `proposed_isr`, for example when a follower has caught up or has lagged for
`replica.lag.time.max.ms`. A partition has at most one proposal at a time.

| outcome                       | what happens to `proposed_isr`                            |
|-------------------------------|-----------------------------------------------------------|
| accepted                      | cleared; the ISR and partition epoch are the response's   |
| refused (`_REFUSED`)          | cleared; the ISR is unchanged                             |
| outdated (`_OUTDATED`)        | kept until the metadata brings the partition's new state  |
| no response, or another error | kept, and the proposal is sent again after a backoff      |
| newer metadata arrives first  | cleared by `Replica.apply`; the response is ignored       |

While a proposal is open, the high watermark waits for the members of both the old and the proposed
ISR (KIP-497). The controller may hold either one, and could elect any of its members. That is why a
proposal is never cleared while its outcome is unknown.

While a move has two replicas on one node, an accepted proposal also waits for the metadata, because
the minimum must change together with the ISR (`BalancerMoves.adjust`).
"""

import logging
from collections.abc import Container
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

#: Errors that show that the proposal did not take effect.
_REFUSED: Final = (ErrorCode.OPERATION_NOT_ATTEMPTED, ErrorCode.INELIGIBLE_REPLICA)
#: Errors that show that the controller has a newer state. That state may include the proposal, so
#: the leader waits for it to arrive in the metadata log.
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
        """Whether this is still the partition's open proposal, for the same partition epoch."""
        replica = self.hosted.replica
        same = replica.proposed_isr == self.isr
        return (
            same and replica.partition_epoch == self.data.partition_epoch and not self.hosted.gone
        )


class IsrManager:
    """Sends ISR proposals, one request at a time. Proposals made meanwhile share the next one."""

    def __init__(self, node: NodeContext, channel: ControllerChannel, digest: Digest) -> None:
        self._node = node
        self._channel = channel
        self._digest = digest
        self._queued: dict[tuple[bytes, int], _Proposal] = {}
        self._sending = False
        #: The followers that leave because they hold producers back.
        self.degraded: Container[int] = ()
        self.expands = self.shrinks = self.failures = 0

    def propose(self, hosted: HostedPartition) -> None:
        """Queue a partition's `proposed_isr` to be sent to the controller."""
        isr = hosted.replica.proposed_isr
        assert isr is not None
        data = self._describe(hosted, isr)
        self._queued[hosted.topic_id, hosted.index] = _Proposal(hosted, isr, data)
        if not self._sending:
            self._sending = True
            self._node.spawn(self._send_all())

    async def confirm(self, hosted: HostedPartition) -> bool:
        """Whether the controller agrees with this leader's ISR, and sees its members as alive.

        This proposes the current ISR, so it changes nothing. It returns False if no controller
        responds within `CONFIRM_MS`.
        """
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
        """Send one request. The proposals that have to be sent again remain in `batch`."""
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
        """Apply the controller's result for a proposal. Returns False if it must be sent again."""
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
            shared = self._node.image.cluster.nodes.surplus(replica.replicas)
            if shared and result.partition_epoch > replica.partition_epoch:
                return True
            before = replica.isr
            replica.isr_accepted(tuple(result.isr), result.partition_epoch)
            self.note_change(hosted, before, proposal.isr)
            hosted.progress()
            hosted.wake_followers()  # another follower may be waiting to join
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
            gone = [r for r in before if r not in isr]
            slow = all(r in self.degraded for r in gone)
            why = "is too slow" if slow else "fell behind by more than replica.lag.time.max.ms"
            text = f"{{}}: broker {', '.join(map(str, gone))} {why} and left the ISR"
            self._digest.add(logging.WARNING, text, (hosted.topic, hosted.index))
