"""The producer's rules, one by one: when batches go out, in which order, and what failures do."""

from random import Random

import pytest

from barnabas.client.config import ProducerConfig
from barnabas.client.errors import ConnectionLost, DeliveryFailed, RecordTooLarge
from barnabas.client.producer.batches import BatchState, ProducerBatch
from barnabas.records.compression import Codec
from barnabas.records.record import read_records
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.client.producer.rig import NODE, Rig, one_node, ready, stamp

# -- gathering --


def test_a_batch_goes_out_when_it_has_lingered() -> None:
    rig = ready()
    batch = rig.add()
    assert rig.drain() == []
    assert rig.core.wait_ms(rig.now) == 5
    rig.now = 5
    assert rig.drain() == [batch]


def test_a_full_batch_goes_out_at_once() -> None:
    rig = ready()
    first, second = rig.add(), rig.add()
    assert first is not second
    assert rig.drain() == [first]


def test_records_share_a_batch_in_order() -> None:
    rig = ready()
    batch = rig.add(b"a")
    assert rig.add(b"b") is batch
    rig.core.close_batches()
    rig.drain()
    assert batch.data is not None
    assert [r.value for r in read_records(batch.data, limit=1000)] == [b"a", b"b"]


def test_keyless_records_switch_partition_when_their_batch_is_full() -> None:
    rig = Rig(partitions=2)
    first = rig.add(partition=None)
    second = rig.add(partition=None)
    assert first.partition != second.partition


def test_a_chosen_partition_is_kept_when_its_batch_is_full() -> None:
    rig = Rig(partitions=2)
    batches = [rig.add(partition=at) for at in (0, 0, 0, 1, 1)]
    assert [batch.partition for batch in batches] == [0, 0, 0, 1, 1]


def test_a_record_beyond_the_request_size_is_refused() -> None:
    rig = Rig(ProducerConfig(max_request_size=1000))
    with pytest.raises(RecordTooLarge):
        rig.add(b"x" * 1000)
    assert rig.core.records.buffered_bytes == 0


def test_memory_is_counted_until_the_batch_is_done() -> None:
    rig = Rig(ProducerConfig(batch_size=200, buffer_memory=300))
    rig.identify()
    batches = rig.full_batches(2)
    assert rig.is_full()
    rig.drain_all()
    rig.acknowledge(batches[0])
    assert not rig.is_full()
    rig.acknowledge(batches[1])
    assert rig.core.records.buffered_bytes == 0


def test_a_full_buffer_sends_lingering_batches() -> None:
    rig = Rig(ProducerConfig(batch_size=10_000, buffer_memory=90, linger_ms=1000))
    rig.identify()
    assert rig.drain() == []
    batch = rig.add()
    assert rig.drain() == [batch]


# -- sending --


def test_nothing_goes_out_without_a_producer_id() -> None:
    rig = Rig()
    [batch] = rig.full_batches(1)
    assert rig.drain() == []
    assert rig.wants_identity()
    rig.identify()
    assert not rig.wants_identity()
    assert rig.drain() == [batch]
    assert stamp(batch) == (101, 0, 0)


def test_sequences_follow_each_other_per_partition() -> None:
    rig = Rig(partitions=2)
    rig.identify()
    zero = [rig.add(b"a"), rig.add(b"b")][0]
    one = rig.add(partition=1)
    rig.core.close_batches()
    rig.drain()
    [third] = rig.full_batches(1)
    rig.drain()
    assert [stamp(b)[2] for b in (zero, one, third)] == [0, 0, 2]


def test_only_one_batch_is_in_flight_until_the_node_knows_the_producer() -> None:
    rig = ready()
    rig.proven = False
    first, second, third = rig.full_batches(3)
    assert rig.drain_all() == [first]
    rig.fail(first, ErrorCode.NOT_LEADER_OR_FOLLOWER)
    rig.now = first.retry_ms
    assert rig.drain_all() == [first]
    rig.acknowledge(first)
    assert rig.drain_all() == [second, third]


def test_at_most_five_requests_are_in_flight() -> None:
    rig = ready()
    batches = rig.full_batches(7)
    assert rig.drain_all() == batches[:5]
    rig.acknowledge(batches[0])
    assert rig.drain_all() == [batches[5]]


def test_one_request_holds_one_batch_per_partition() -> None:
    rig = Rig(partitions=3)
    rig.identify()
    for partition in (0, 0, 1, 2):
        rig.full_batches(1, partition)
    calls = rig.core.drain(one_node, 0)
    assert sorted(batch.partition for batch in calls[NODE]) == [0, 1, 2]


def test_a_request_does_not_outgrow_its_limit_and_no_partition_starves() -> None:
    rig = Rig(ProducerConfig(batch_size=200, max_request_size=600, linger_ms=0), partitions=4)
    rig.identify()
    for partition in range(4):
        rig.full_batches(2, partition)
    sent = []
    for _ in range(4):
        [batches] = rig.calls().values()
        assert sum(batch.size for batch in batches) <= 600
        sent += batches
    assert {batch.partition for batch in sent} == {0, 1, 2, 3}


def test_batches_go_to_the_leader_of_their_partition() -> None:
    rig = Rig(partitions=2)
    rig.identify()
    rig.full_batches(1, 0)
    rig.full_batches(1, 1)
    calls = rig.core.drain(lambda _topic, partition: partition + 7, 0)
    assert {node: [b.partition for b in batches] for node, batches in calls.items()} == {
        7: [0],
        8: [1],
    }


def test_a_partition_without_a_leader_requests_metadata() -> None:
    rig = ready()
    [batch] = rig.full_batches(1)
    assert rig.drain(lambda _topic, _partition: -1) == []
    assert rig.core.stale_topics == {"t"}
    assert rig.drain() == [batch]


# -- outcomes --


def test_an_acknowledgement_finishes_a_batch() -> None:
    rig = ready()
    [batch] = rig.full_batches(1)
    told: list[ProducerBatch] = []
    batch.listeners.append(told.append)
    rig.drain()
    rig.acknowledge(batch, 42)
    assert told == [batch]
    assert (batch.done, batch.error, batch.base_offset) == (True, None, 42)
    assert rig.core.unfinished() == []


def test_a_retriable_error_repeats_the_same_bytes_later() -> None:
    rig = ready()
    [batch] = rig.full_batches(1)
    rig.drain()
    before = bytes(batch.data or b"")
    rig.fail(batch, ErrorCode.NOT_LEADER_OR_FOLLOWER)
    assert rig.core.stale_topics == {"t"}
    assert rig.drain() == []
    assert rig.core.wait_ms(rig.now) == 100
    rig.now += 100
    assert rig.drain() == [batch]
    assert bytes(batch.data or b"") == before


def test_after_a_failure_one_batch_at_a_time_oldest_first() -> None:
    rig = ready()
    batches = rig.full_batches(4)
    rig.drain_all()
    for batch in (batches[1], batches[0]):
        rig.fail(batch, ErrorCode.NOT_LEADER_OR_FOLLOWER)
    rig.now += 5000
    assert rig.drain() == []  # 2 and 3 are still in flight
    for batch in batches[2:]:
        rig.fail(batch, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
    rig.now += 5000
    order = []
    while sent := rig.drain_all():
        assert len(sent) == 1
        order += sent
        rig.acknowledge(sent[0])
    assert order == batches
    assert all(batch.error is None for batch in batches)


def test_a_refused_batch_fails_and_the_rest_gets_the_next_epoch() -> None:
    rig = ready()
    bad, good = rig.full_batches(2)
    rig.drain_all()
    rig.fail(bad, ErrorCode.INVALID_RECORD)
    assert isinstance(bad.error, KafkaError)
    rig.fail(good, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
    assert rig.drain() == [good]
    assert stamp(good) == (101, 1, 0)
    assert rig.values(good) == [b"v" * 150]


def test_other_partitions_keep_their_epoch() -> None:
    rig = Rig(partitions=2)
    rig.identify()
    [bad] = rig.full_batches(1, 0)
    [steady] = rig.full_batches(1, 1)
    rig.drain_all()
    rig.core.request_done(NODE)
    rig.core.failed(bad, KafkaError(ErrorCode.INVALID_RECORD), 0)
    rig.core.acknowledged(steady, 0, -1)
    [later] = rig.full_batches(1, 1)
    [fresh] = rig.full_batches(1, 0)
    rig.drain()
    assert stamp(later) == (101, 0, 1)
    assert stamp(fresh) == (101, 1, 0)


def test_a_batch_that_may_be_written_never_gets_a_second_sequence() -> None:
    rig = ready()
    bad, good, unsure = rig.full_batches(3)
    rig.drain_all()
    rig.fail(unsure, ConnectionLost("gone"))
    rig.fail(good, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
    rig.fail(bad, ErrorCode.INVALID_RECORD)
    assert isinstance(unsure.error, DeliveryFailed)
    assert unsure.error.maybe_written
    assert rig.drain() == [good]


@pytest.mark.parametrize(
    "error",
    [
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ],
)
def test_an_ambiguous_error_marks_the_batch_as_maybe_written(error: ErrorCode) -> None:
    rig = ready()
    [batch] = rig.full_batches(1)
    rig.drain()
    rig.fail(batch, error)
    rig.now += 1000
    assert rig.drain() == [batch]
    rig.fail(batch, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
    assert isinstance(batch.error, DeliveryFailed)
    assert batch.error.maybe_written


def test_unknown_producer_id_resends_the_oldest_batch_with_a_new_epoch() -> None:
    rig = ready()
    [batch] = rig.full_batches(1)
    rig.drain()
    rig.fail(batch, ErrorCode.UNKNOWN_PRODUCER_ID)
    assert batch.state is BatchState.READY
    assert rig.drain() == [batch]
    assert stamp(batch) == (101, 1, 0)


def test_an_id_whose_epochs_are_used_up_is_replaced() -> None:
    rig = Rig()
    rig.core.identified(7, 32_766)
    [batch] = rig.full_batches(1)
    rig.drain()
    rig.fail(batch, ErrorCode.UNKNOWN_PRODUCER_ID)
    assert rig.drain() == []
    assert rig.wants_identity()
    rig.identify()
    assert rig.drain() == [batch]
    assert stamp(batch) == (101, 0, 0)


def test_a_leader_named_in_the_response_is_tried_at_once() -> None:
    rig = ready()
    [batch] = rig.full_batches(1)
    rig.drain()
    rig.core.request_done(NODE)
    error = KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    rig.core.failed(batch, error, rig.now, moved=True)
    assert rig.core.stale_topics == set()
    assert rig.drain(lambda _topic, _partition: 2) == [batch]


def test_retries_are_counted_and_reported() -> None:
    rig = Rig(ProducerConfig(retries=1, batch_size=200))
    rig.identify()
    [batch] = rig.full_batches(1)
    for _ in range(2):
        rig.drain()
        rig.fail(batch, ErrorCode.NOT_ENOUGH_REPLICAS)
        rig.now += 1000
    assert isinstance(batch.error, DeliveryFailed)
    assert batch.error.attempts == 2
    assert not batch.error.maybe_written
    assert "t-0 was given up, 2 attempts; the last: NOT_ENOUGH_REPLICAS" in str(batch.error)
    assert isinstance(batch.error.__cause__, KafkaError)


def test_an_unsent_batch_expires_at_the_delivery_timeout() -> None:
    rig = Rig(ProducerConfig(delivery_timeout_ms=1000, linger_ms=0))
    batch = rig.add()
    rig.now = 999
    rig.drain()
    assert not batch.done
    rig.now = 1000
    rig.drain()
    assert isinstance(batch.error, DeliveryFailed)
    assert not batch.error.maybe_written
    assert rig.core.records.buffered_bytes == 0


def test_an_in_flight_batch_expires_as_maybe_written() -> None:
    rig = Rig(ProducerConfig(delivery_timeout_ms=1000, linger_ms=0))
    rig.identify()
    [batch] = rig.full_batches(1)
    rig.drain()
    rig.now = 1500
    assert not batch.done  # the answer decides
    rig.fail(batch, ConnectionLost("gone"))
    assert isinstance(batch.error, DeliveryFailed)
    assert batch.error.maybe_written


def test_wait_ms_is_the_time_to_the_next_linger_or_delivery_deadline() -> None:
    rig = Rig(ProducerConfig(linger_ms=20, delivery_timeout_ms=100))
    assert rig.core.wait_ms(0) is None
    rig.add()
    assert rig.core.wait_ms(0) == 20
    assert rig.core.wait_ms(30) == 70


def test_without_idempotence_batches_have_no_producer_id_and_are_still_retried() -> None:
    rig = Rig(ProducerConfig(acks=1, enable_idempotence=False, linger_ms=0))
    [batch] = rig.full_batches(1)
    assert rig.drain() == [batch]
    assert not rig.core.wants_identity
    assert stamp(batch) == (-1, -1, -1)
    rig.fail(batch, ConnectionLost("gone"))
    rig.now = 1000
    assert rig.drain() == [batch]
    rig.acknowledge(batch, 3)
    assert batch.error is None


@pytest.mark.parametrize("works", [True, False])
def test_a_batch_waits_while_another_thread_compresses_it(works: bool) -> None:
    rig = Rig(ProducerConfig(batch_size=200, linger_ms=5, compression=Codec.LZ4))
    rig.identify()
    first, second = rig.full_batches(2)
    assert rig.core.records.closed == [first, second]
    work = first.pack(Codec.LZ4, None)
    assert rig.drain() == []
    packed = work()
    first.pack_ended(b"other bytes" if works else None)
    assert rig.drain_all() == [first, second]
    assert first.data is not None
    assert first.data.endswith(b"other bytes" if works else packed)
    assert rig.values(second) == [b"v" * 150]


def test_abandon_fails_all_unfinished_batches() -> None:
    rig = ready()
    batches = [*rig.full_batches(3), rig.add()]
    rig.drain()
    rig.core.abandon(RuntimeError("over"))
    assert all(isinstance(batch.error, RuntimeError) for batch in batches)
    assert rig.core.unfinished() == []
    assert rig.core.records.buffered_bytes == 0


@pytest.mark.parametrize(
    ("settings", "complaint"),
    [
        ({"acks": 2}, "acks"),
        ({"acks": 1}, "idempotent"),
        ({"max_in_flight": 6}, "in flight"),
    ],
)
def test_contradictory_settings_are_refused(settings: dict[str, int], complaint: str) -> None:
    with pytest.raises(ValueError, match=complaint):
        ProducerConfig(**settings)  # type: ignore[arg-type]


@pytest.mark.parametrize("number", range(20))
def test_an_unfinished_batch_stays_among_the_five_that_a_broker_remembers(number: int) -> None:
    """Results come in any order when the requests went over several connections."""
    chance, rig = Random(number), ready()
    batches, flying = rig.full_batches(40), []
    while unfinished := [batch for batch in batches if not batch.done]:
        rig.now += 100
        flying += rig.drain_all()
        assert all(batches.index(each) < batches.index(unfinished[0]) + 5 for each in flying)
        if flying:
            batch = flying.pop(chance.randrange(len(flying)))
            if chance.random() < 0.2:
                rig.fail(batch, ConnectionLost("gone"))
            else:
                rig.acknowledge(batch)
    assert not any(batch.error for batch in batches)
