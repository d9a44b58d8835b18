"""`DelayedProduce`: appends the batches of one Produce, and decides when to acknowledge them.

A request takes four steps. Usually all four run in one call. If a step has to wait, for example for
a log to open, `server/handlers/produce.py` runs the remaining steps in a task.

1. `find` looks up the partitions and checks the client's permissions. The request then waits if the
   disk or the replicas are too far behind (`waits_for_disk`, `waits_for_replicas`).
2. `begin_transaction` selects the batches that the transaction coordinator has to verify.
3. `append` checks each batch and appends it in memory. `settle` then queues the request at the
   batch's partition, to wait there until the batch may be acknowledged.
4. `complete` responds if there is nothing to wait for. Otherwise the last call of `reached` does.

When a batch is acknowledged depends on `acks` and on the topic's `barnabas.ack.mode`. "Written"
means that the batch is in a segment file or in the log directory's journal
(`datapath/log/journaling.py`), and survives a crash of the process. "Synced" means that it also
survives a power cut.

| acks | synced mode (the default)              | page-cache mode                         |
|------|----------------------------------------|-----------------------------------------|
| 0    | never: there is no response            | never: there is no response             |
| 1    | the leader has written it              | the leader has written it               |
| all  | every in-sync replica has synced it    | every in-sync replica has written it    |

With acks=all the request simply waits for the high watermark. The mode decides what the high
watermark counts (`datapath/replicas/partition.py`). A follower that runs Apache Kafka counts when
it has written the batch, in either mode. If the ISR is smaller than both `min.insync.replicas` and
the number of replicas, the batch is refused with NOT_ENOUGH_REPLICAS.

With acks=1 there are two exceptions. With `flush.messages=1` the leader must also have synced the
batch, as in Kafka. And a leader that may have been replaced (`datapath/state/lease.py`) also waits
for the high watermark, because its successor would truncate records that only the old leader has.

A duplicate batch is not appended again. It waits for the offsets of the original in the same way.

A wait fails if the request's timeout passes, if this node stops leading the partition, or if the
partition is deleted or goes offline. The append is not undone, so such a batch may still become
visible to consumers.

Invariant: `waiting` is the number of unfinished waits, plus one until `complete` is called. The
extra count keeps a fast partition from triggering the response while others are still being
appended.
"""

from typing import TYPE_CHECKING, Final, final

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.controller.topics import INTERNAL_TOPICS
from barnabas.server.datapath.handlers.produce_codec import acknowledge
from barnabas.server.datapath.handlers.produce_request import Produced, ProducedTopic
from barnabas.server.datapath.network.request import Payload, Request
from barnabas.server.datapath.replicas.appending import ACKS_ALL, Appending
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.datapath.replicas.produced_batch import ProducedBatch
from barnabas.server.datapath.state.pace import Pace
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
#: The first Produce version in which a write adds its partition to the transaction (KIP-890).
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
    """One Produce request in progress.

    It queues itself as a `Waiter` at each partition that it waits for, which then calls `reached`.
    """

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
        #: The batches of all topics in the request.
        self.batches: list[ProducedBatch] = []
        for topic in produced.topics:
            self.batches.extend(topic.batches)
        coarse_ms: int = broker.context.coarse_ms
        self.deadline_ms = coarse_ms + produced.timeout_ms
        self.failed = False
        #: The number of batches that wait for their acknowledgement, plus one until `complete`.
        self.waiting = 1
        #: The errors of partitions that failed after the append, for example by a timeout.
        self.late: dict[HostedPartition, ErrorCode] | None = None
        self.throttle_ms = 0

    def prepare(self) -> bool:
        """Run the steps before `append`. Returns False if one of them has to wait."""
        topics, ready = self.broker.metadata.image.topics, True
        for topic in self.produced.topics:
            if self.find(topics, topic):
                ready = False
        if not ready or self.waits_for_disk() or self.waits_for_replicas():
            return False
        return not self.begin_transaction()

    # -- finding ---------------------------------------------------------------------------------

    def find(self, topics: TopicsImage, topic: ProducedTopic) -> list[tuple[str, int]]:
        """Look up the partition of each batch of a topic, or refuse the batch.

        Returns the partitions whose logs have to be opened first.
        """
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
        """Check that the client may write to a topic, which `key` gives by name or id.

        Returns the topic's name, and the error for all of its partitions or None. The name is "" if
        the id is unknown or the client is not authorised.
        """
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
        """Whether the request has to wait because too many bytes are queued for a slow disk.

        Kafka gets the same backpressure from handler threads that block in the write.
        """
        for batch in self.batches:
            hosted = batch.hosted
            if hosted is not None and (hosted.log.sync.busy or hosted.log.sync.waits):
                return not self.broker.writer.admits(self.request.size)
        return False

    def waits_for_replicas(self) -> bool:
        """Whether the request has to wait because replicas have too much left to copy.

        `server/replicas/pacing.py` decides, but only a full pace is worth a call to it.
        """
        directory = ""
        for batch in self.batches:
            hosted = batch.hosted
            if hosted is None or not hosted.replica.followers:
                continue
            full = hosted.replica.congested
            if not full and hosted.synced and hosted.log.directory is not directory:
                directory = hosted.log.directory
                disk: Pace = self.broker.writer.syncer.disks[directory].pace
                full = disk.full
            if full:
                return not self.broker.replication.pacing.lets_through(self)
        return False

    def begin_transaction(self) -> list[ProducedBatch]:
        """Authorise the request's transaction, and return the batches that need verification.

        These are the batches for partitions where the transaction is not open yet. The caller
        verifies them with the coordinator. Each gets a verification guard (KIP-890), a token by
        which the append can tell that the verification still applies.
        """
        batches = [batch for batch in self.batches if batch.transactional]
        if not batches:
            return batches
        broker, name = self.broker, self.produced.transactional_id
        if name is None or not broker.allowed.resource(
            self.request, _WRITE, _TRANSACTIONAL_ID, name
        ):
            self.refuse_all(ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
            return []
        batches = [batch for batch in batches if batch.producer_id >= 0]
        for batch in batches:
            first = batches[0]
            if (
                batch.producer_id != first.producer_id
                or batch.producer_epoch != first.producer_epoch
            ):
                self.refuse_all(ErrorCode.INVALID_PRODUCER_ID_MAPPING)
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
        """Check and append the batches. Returns those whose check is too slow for the event loop."""
        broker, version = self.broker, self.request.api_version
        appending: Appending = broker.appending
        now_ms: int = broker.checked_clock.wall_ms()
        left: list[ProducedBatch] = []
        for batch in self.batches:
            hosted = batch.hosted
            if hosted is None:
                continue
            admitted = not hosted.gated or (
                not hosted.config.events_partitions
                and broker.schemas.passes(hosted, batch.view(), version)
            )
            if admitted and appending.append(hosted, batch, version, self.acks, now_ms, False):
                self.settle(hosted, batch, now_ms)
            else:
                left.append(batch)
        return left

    def settle(self, hosted: HostedPartition, batch: ProducedBatch, now_ms: int = -1) -> None:
        """Handle the result of an append: refuse the batch, or wait for it as `acks` requires.

        Call this directly after the append, before the partition's leader can change. A caller that
        has just read the wall clock passes it as `now_ms`.
        """
        end = batch.end_offset
        if batch.refusal is not None:
            self.refuse(batch, batch.refusal)
            return
        if now_ms < 0:
            now_ms = self.broker.checked_clock.wall_ms()
        # The header doesn't show a batch's oldest timestamp, so the first one stands for it.
        if hosted.expiry_ms >= 0 and 0 <= batch.first_timestamp < now_ms - hosted.expiry_ms:
            hosted.log.late.note(batch.base_offset, end, now_ms, hosted.expiry_ms)
        if self.acks == ACKS_ALL:
            if end > hosted.replica.high_watermark:
                self.waiting += 1
                hosted.wait_committed(end, self)
        elif self.acks == ACKS_LEADER and (
            end > hosted.log.written_offset or end > hosted.local_offset
        ):
            self.waiting += 1
            hosted.wait_local(end, self)
            hosted.log.sync.prompt_offset = end
            if hosted.log.sync.waits:
                self.broker.writer.wake()

    def refuse(self, batch: ProducedBatch, refusal: Appended) -> None:
        """Mark a batch as refused, so that the response has this error for its partition."""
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

    def refuse_all(self, error: ErrorCode) -> None:
        """Refuse every batch with `error`, before any is appended."""
        refusal = Appended(error, early=True)
        for batch in self.batches:
            self.refuse(batch, refusal)

    # -- answering -------------------------------------------------------------------------------

    def complete(self) -> Payload | None:
        """Respond if no batch still waits. Call it after every batch has been settled or refused.

        Returns the response, or None if it is sent later. With acks=0 there is no response, and a
        failure closes the connection.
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
        """End the wait at one partition, with or without an error. The last one sends the response."""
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
