"""`DelayedProduce`: takes a Produce through its steps, and answers when the slowest partition is done.

The steps are `find`, `begin_transaction`, `append` and `complete`. For most requests they follow each
other at once. `handlers/produce.py` puts in the waits that the others need.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, final

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.controller.topics import INTERNAL_TOPICS
from barnabas.server.datapath.handlers.produce_request import Produced, ProducedTopic, acknowledge
from barnabas.server.datapath.network.request import Payload, Request
from barnabas.server.datapath.replicas.appending import ACKS_ALL, Appending
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.datapath.replicas.produced_batch import ProducedBatch
from barnabas.server.handlers.common.produce_response import (
    TOO_LARGE,
    respond_after_throttle,
    respond_in_full,
)
from barnabas.server.replicas.append import Appended
from barnabas.server.requests.limits import BULK_BYTES
from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.metadata.image.topics import TopicsImage

ACKS_NONE: Final = 0
ACKS_LEADER: Final = 1
ADMIN_CLIENT_ID: Final = "__admin_client"
#: Produce from which a write adds its partition to the transaction (KIP-890).
ADDS_FROM: Final = 12

WITHOUT_START: Final = {
    *TOO_LARGE,
    ErrorCode.CORRUPT_MESSAGE,
    ErrorCode.KAFKA_STORAGE_ERROR,
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
}
"""Append errors for which Kafka omits the log start offset."""

_NONE: Final = ErrorCode.NONE
_WRITE: Final = Operation.WRITE
_TRANSACTIONAL_ID: Final = ResourceType.TRANSACTIONAL_ID
_UNKNOWN: Final = Appended(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)


@final
class DelayedProduce:
    """One Produce. It is the `Waiter` at each of its partitions."""

    __slots__ = (
        "acks",
        "batches",
        "broker",
        "deadline_ms",
        "failed",
        "late",
        "produced",
        "request",
        "throttle_ms",
        "waiting",
    )

    def __init__(self, broker: Broker, request: Request, produced: Produced) -> None:
        self.broker = broker
        self.request = request
        self.produced = produced
        self.acks = produced.acks
        #: Of all topics.
        self.batches: list[ProducedBatch] = []
        for topic in produced.topics:
            self.batches.extend(topic.batches)
        coarse_ms: int = broker.context.coarse_ms
        self.deadline_ms = coarse_ms + produced.timeout_ms
        self.failed = False
        #: The offsets that are not safe yet, and one until `complete`.
        self.waiting = 1
        #: The partitions that failed after the append.
        self.late: dict[HostedPartition, ErrorCode] | None = None
        self.throttle_ms = 0

    def prepare(self) -> bool:
        """Take the steps before `append`. False if one of them has to wait."""
        topics, ready = self.broker.metadata.image.topics, True
        for topic in self.produced.topics:
            if self.find(topics, topic):
                ready = False
        return ready and not self.waits_for_disk() and not self.begin_transaction()

    # -- finding ---------------------------------------------------------------------------------

    def find(self, topics: TopicsImage, topic: ProducedTopic) -> list[tuple[str, int]]:
        """Find or refuse the partitions of one topic. Returns those that have to be opened first."""
        name, refusal = self._authorize(topics, topic.key)
        unopened: list[tuple[str, int]] = []
        partitions = self.broker.partitions
        opened: dict[int, HostedPartition] | None = partitions.by_topic.get(name)
        for batch in topic.batches:
            if batch.refusal is not None:
                continue
            if refusal is not None:
                unknown = name and topics.partition(name, batch.index) is None
                self.refuse(batch, _UNKNOWN if unknown else refusal)
                continue
            hosted = None if opened is None else opened.get(batch.index)
            found = partitions.get(name, batch.index) if hosted is None else hosted
            if found is None:
                unopened.append((name, batch.index))
            elif not isinstance(found, HostedPartition):
                self.refuse(batch, Appended(found, early=True))
            elif (error := found.error()) is not _NONE:
                self.refuse(batch, Appended(error, early=True))
            else:
                batch.hosted = found
        return unopened

    def _authorize(self, topics: TopicsImage, key: str | bytes) -> tuple[str, Appended | None]:
        """Return the topic's name ("" if writing is denied) and its partitions' error, if any."""
        request, allowed = self.request, self.broker.allowed
        if isinstance(key, str):
            name, topic = key, topics.by_name.get(key)
        elif (topic := topics.by_id.get(key)) is None:
            return "", Appended(ErrorCode.UNKNOWN_TOPIC_ID, early=True)
        else:
            name = topic.name
        if allowed.enabled and not allowed.topic(request, _WRITE, name):
            return "", Appended(ErrorCode.TOPIC_AUTHORIZATION_FAILED, early=True)
        if topic is None:
            return name, _UNKNOWN
        if not ACKS_ALL <= self.acks <= ACKS_LEADER:
            return name, Appended(ErrorCode.INVALID_REQUIRED_ACKS)
        if name in INTERNAL_TOPICS and request.client_id != ADMIN_CLIENT_ID:
            text = f"{name} is an internal topic"
            return name, Appended(ErrorCode.INVALID_TOPIC_EXCEPTION, message=text)
        return name, None

    def waits_for_disk(self) -> bool:
        """Whether the disk has to catch up first. Kafka's handler threads block in the write instead."""
        for batch in self.batches:
            if batch.hosted is not None and batch.hosted.log.sync.busy:
                return bool(self.broker.writer.full)
        return False

    def begin_transaction(self) -> list[ProducedBatch]:
        """Authorize the request's transaction, if it has one, and guard the partitions at which that is
        not open yet. Returns their batches: the coordinator has to be asked about them."""
        batches = [batch for batch in self.batches if batch.transactional]
        if not batches:
            return batches
        broker, name = self.broker, self.produced.transactional_id
        if name is None or not broker.allowed.resource(
            self.request, _WRITE, _TRANSACTIONAL_ID, name
        ):
            self._refuse_all(ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
            return []
        batches = [batch for batch in batches if batch.producer_id >= 0]
        for batch in batches:
            first = batches[0]
            if (
                batch.producer_id != first.producer_id
                or batch.producer_epoch != first.producer_epoch
            ):
                self._refuse_all(ErrorCode.INVALID_PRODUCER_ID_MAPPING)
                return []
        adds = self.request.api_version >= ADDS_FROM
        verified: bool = broker.config.get_bool("transaction.partition.verification.enable")
        now_ms: int = broker.checked_clock.wall_ms()
        asked: list[ProducedBatch] = []
        for batch in batches:
            hosted, code = batch.hosted, 0
            if hosted is None:
                continue
            batch.authorized, batch.verified = True, verified
            if adds or verified:
                code, batch.guard = hosted.log.producers.start_verification(
                    batch.producer_id, batch.base_sequence, batch.producer_epoch, adds, now_ms
                )
            if code:
                self.refuse(batch, Appended(ErrorCode(code), early=True))
            elif batch.guard is not None:
                asked.append(batch)
        return asked

    # -- appending -------------------------------------------------------------------------------

    def append(self) -> list[ProducedBatch]:
        """Check and append the batches. Returns those whose check would hold the loop for too long."""
        broker, version = self.broker, self.request.api_version
        appending: Appending = broker.appending
        now_ms: int = broker.checked_clock.wall_ms()
        left: list[ProducedBatch] = []
        for batch in self.batches:
            hosted = batch.hosted
            if hosted is None:
                continue
            if (
                not hosted.checks_schemas or broker.schemas.passes(hosted, batch.view(), version)
            ) and appending.append(hosted, batch, version, self.acks, now_ms, False):
                self.settle(hosted, batch)
            else:
                left.append(batch)
        return left

    def settle(self, hosted: HostedPartition, batch: ProducedBatch) -> None:
        """Take the result of an append, before the partition can change its leader."""
        end = batch.end_offset
        if batch.refusal is not None:
            self.refuse(batch, batch.refusal)
        elif self.acks == ACKS_ALL:
            if end > hosted.replica.high_watermark:
                self.waiting += 1
                hosted.wait_committed(end, self)
        elif self.acks == ACKS_LEADER and (
            end > hosted.log.written_offset or end > hosted.local_offset
        ):
            self.waiting += 1
            hosted.wait_local(end, self)

    def refuse(self, batch: ProducedBatch, refusal: Appended) -> None:
        """Append nothing of a batch."""
        hosted, error = batch.hosted, refusal.error
        if hosted is not None:
            counters = hosted.counters
            counters.produces += 1
            counters.failed_produces += 1
            if not refusal.early and error not in WITHOUT_START:
                refusal = refusal._replace(log_start=hosted.log.earliest_offset)
            if error in TOO_LARGE:
                counters.bytes_rejected += batch.size
        if error.retriable:
            self.broker.refused_batches.add(batch.index, batch.view())
        batch.hosted, batch.refusal, self.failed = None, refusal, True

    def _refuse_all(self, error: ErrorCode) -> None:
        refusal = Appended(error, early=True)
        for batch in self.batches:
            self.refuse(batch, refusal)

    # -- answering -------------------------------------------------------------------------------

    def complete(self) -> Payload | None:
        """Every batch is settled or refused: respond now or later.

        With acks=0 there is no response, and a failure closes the connection.
        """
        broker, request = self.broker, self.request
        if broker.quotas.active:
            self.throttle_ms = broker.quotas.produced(request, answered=self.acks != ACKS_NONE)
        self.waiting -= 1
        if self.waiting:
            return None
        if self.acks == ACKS_NONE:
            if self.failed:
                request.close("a partition of a produce request with acks=0 failed")
            else:
                request.no_response()
        elif request.size > BULK_BYTES and any(
            each.refusal is not None and each.refusal.error in TOO_LARGE for each in self.batches
        ):
            request.exclusive = True
            broker.spawn(respond_after_throttle(self), request)
        else:
            return self._answer()
        return None

    def reached(self, hosted: HostedPartition, error: ErrorCode) -> None:
        """Record that one partition's append is acknowledged or has failed."""
        if error is not _NONE:
            late = self.late or {}
            late[hosted], self.late, self.failed = error, late, True
        self.waiting -= 1
        if not self.waiting and (payload := self._answer()) is not None:
            self.request.respond(payload)

    def _answer(self) -> Payload | None:
        if self.failed or not self.produced.ordinary:
            return respond_in_full(self)
        request = self.request
        return acknowledge(
            request.api_version, request.correlation_id, self.produced, self.throttle_ms
        )
