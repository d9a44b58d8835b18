"""The `.snapshot` file of a partition's producers."""

import pytest

from barnabas.server.datapath.state.producer_entry import (
    RECENT_PRODUCERS,
    CorruptSnapshot,
    ProducerEntry,
    SentBatch,
    decode_snapshot,
    encode_snapshot,
)

# Written by Kafka 4.3.1: one producer with an open transaction, one with only a marker.
KAFKA_SNAPSHOT = bytes.fromhex(
    "0001190b8d5100000002"
    "00000000000003e8000500000007000000000000005a000000040000018bcfe56800000000030000000000000056"
    "0000000000000004ffffffffffffffffffffffffffff00000000ffffffffffffffffffffffffffffffffffffffff"
)


def entries() -> list[ProducerEntry]:
    """What `KAFKA_SNAPSHOT` holds."""
    first = ProducerEntry(1000)
    first.epoch = 5
    first.coordinator_epoch = 3
    first.last_timestamp = 1_700_000_000_000
    first.txn_first_offset = 86
    first.batches.append(SentBatch(3, 7, 86, 90, 1_700_000_000_000))
    return [first, ProducerEntry(4)]


def test_the_bytes_are_kafkas() -> None:
    assert encode_snapshot(entries()) == KAFKA_SNAPSHOT


def test_a_kafka_snapshot_round_trips() -> None:
    read = decode_snapshot(memoryview(KAFKA_SNAPSHOT))
    assert encode_snapshot(read) == KAFKA_SNAPSHOT
    assert [entry.next_sequence for entry in read] == [8, -1]
    assert decode_snapshot(encode_snapshot([])) == []


def test_a_sequence_that_wrapped() -> None:
    entry = entries()[0]
    entry.batches[:] = [SentBatch(2**31 - 2, 2, 80, 84, 5)]
    entry.last_timestamp = 5
    read = decode_snapshot(encode_snapshot([entry]))[0]
    (batch,) = read.batches
    assert (batch.first_sequence, batch.last_sequence) == (2**31 - 2, 2)
    assert (batch.base_offset, batch.last_offset, batch.timestamp) == (80, 84, 5)


def test_earlier_batches_are_entries_that_kafka_replaces_by_the_last() -> None:
    entry = entries()[0]
    entry.batches.insert(0, SentBatch(0, 2, 80, 82, 1))
    data = encode_snapshot([entry, ProducerEntry(4)])
    assert data[10 + 46 :] == KAFKA_SNAPSHOT[10:]
    read, _ = decode_snapshot(data)
    assert [(b.first_sequence, b.base_offset) for b in read.batches] == [(0, 80), (3, 86)]
    assert (read.next_sequence, read.txn_first_offset) == (8, 86)


def test_only_recent_producers_keep_their_earlier_batches() -> None:
    producers = [ProducerEntry(number) for number in range(RECENT_PRODUCERS + 5)]
    for each in producers:
        for sequence in range(2):
            each.add(0, sequence, 0, 2 * each.producer_id + sequence, 1)
    kept = [len(each.batches) for each in decode_snapshot(encode_snapshot(producers))]
    assert kept == [1] * 5 + [2] * RECENT_PRODUCERS


def test_any_flipped_truncated_or_extra_byte_is_detected() -> None:
    for at in range(len(KAFKA_SNAPSHOT)):
        broken = bytearray(KAFKA_SNAPSHOT)
        broken[at] ^= 1
        with pytest.raises(CorruptSnapshot):
            decode_snapshot(broken)
    for end in range(len(KAFKA_SNAPSHOT)):
        with pytest.raises(CorruptSnapshot):
            decode_snapshot(KAFKA_SNAPSHOT[:end])
    with pytest.raises(CorruptSnapshot):
        decode_snapshot(KAFKA_SNAPSHOT + b"\0")
