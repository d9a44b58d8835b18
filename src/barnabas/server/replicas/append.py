"""The leader's appends that are not on the fast path. Nothing here does I/O or waits.

This module appends the batches that the node builds itself. It also decides what happens to a
client's batch that does not continue its producer's sequence. `datapath/replicas/appending.py`
appends the batches that clients produce. Both end in `datapath/replicas/leading.py`.
"""

from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.records.batch import (
    HEADER_SIZE,
    BatchHeader,
    read_header,
)
from barnabas.server.datapath.log.held import Source
from barnabas.server.datapath.replicas.leading import OWN, OWN_UNLIMITED, append_as_leader
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.records.one_record import OneRecord
    from barnabas.server.datapath.replicas.appending import Appending
    from barnabas.server.datapath.replicas.produced_batch import ProducedBatch

_OUT_OF_ORDER: Final = int(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
NO_LEASE: Final = "Broker %d reaches no controller, and an unclean election may have replaced it."


class Appended(NamedTuple):
    """The result of an append: its offsets, or an error."""

    error: ErrorCode
    base_offset: int = -1
    #: The log append time in milliseconds, or -1 on topics with CreateTime.
    append_time: int = -1
    log_start: int = -1
    #: The end offset of the batch. The acknowledgement waits for all offsets below it.
    end_offset: int = -1
    message: str | None = None
    record_errors: tuple[tuple[int, str], ...] = ()
    #: The batch was refused before it reached the partition. As in Kafka, the response then omits
    #: the log start offset.
    early: bool = False


def append_own(hosted: HostedPartition, batch: bytearray, *, limited: bool = True) -> Appended:
    """Append a batch that this node has built, such as a coordinator's records or a marker.

    Sequence numbers are not checked. The errors are those of a Produce. With `limited=False` the
    batch may be larger than max.message.bytes.
    """
    error = hosted.error()
    if error:
        return Appended(error)
    base_offset, source = hosted.log.end_offset, OWN if limited else OWN_UNLIMITED
    try:
        append_as_leader(hosted, source, bytes(batch[:HEADER_SIZE]), 0, len(batch), Source(batch))
    except KafkaError as refused:  # includes `StorageError`
        return Appended(refused.code, message=refused.message)
    return Appended(ErrorCode.NONE, base_offset, end_offset=hosted.log.end_offset)


def append_one(hosted: HostedPartition, record: OneRecord, value: bytes, now_ms: int) -> int:
    """Like `append_own`, for a single record. Returns its offset, or -1 if it was not appended.

    The caller must have checked that this node is the leader.
    """
    base_offset = hosted.log.end_offset
    batch, _ = record.batch(value, now_ms, base_offset, hosted.replica.leader_epoch)
    try:
        append_as_leader(hosted, OWN, batch, 0, record.size, Source(batch))
    except KafkaError:  # includes `StorageError`
        return -1
    return base_offset


def judge_sequence(
    appending: Appending, hosted: HostedPartition, batch: ProducedBatch
) -> Appended | None:
    """Check the sequence of a batch that is its producer's first, a duplicate, or out of order.

    Returns the error result, or None if the batch is accepted. A duplicate is accepted too: `batch`
    gets the offsets of the stored copy, and the caller must not append it again.
    """
    header, producers = read_header(batch.data, batch.start), hosted.log.producers
    code, duplicate = producers.check(header, batch.guard, verify=batch.verified)
    if code == _OUT_OF_ORDER and hosted.replica.followers and not hosted.has_lease():
        # Without a lease (the controller's promise not to fence this broker for silence), this
        # leader may have been replaced. The new leader may have the missing batches.
        return Appended(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    unsure = code == _OUT_OF_ORDER if code else not producers.has_sequence(header.producer_id)
    if unsure and _may_overtake(appending, hosted, header, unknown=not code):
        return Appended(
            ErrorCode.NOT_ENOUGH_REPLICAS,
            message="The batch before this one may have been refused; send both again.",
        )
    if code:
        return Appended(ErrorCode(code))
    if duplicate is not None:
        batch.base_offset, batch.end_offset = duplicate.base_offset, duplicate.last_offset + 1
        batch.append_time, batch.log_start = duplicate.timestamp, hosted.log.earliest_offset
    return None


def _may_overtake(
    appending: Appending, hosted: HostedPartition, header: BatchHeader, *, unknown: bool
) -> bool:
    """Whether this batch may have overtaken its producer's previous batch.

    That is possible if this node refused the previous batch, or if a former leader may have refused
    or lost it. `refused_batches.py` has the reasons.
    """
    refused = appending.refused_batches
    if refused.precede(hosted.index, header):
        return True
    entry = hosted.log.producers.producers.get(header.producer_id)
    expected = entry.next_sequence if entry and entry.epoch == header.producer_epoch else -1
    return (
        (unknown or bool(hosted.replica.followers))
        and header.base_sequence > 0
        and (hosted.replica.leader_epoch > 0 or refused.overflowed)
        and refused.is_first_attempt(
            hosted.topic, hosted.index, header, expected, appending.node.coarse_ms
        )
    )
