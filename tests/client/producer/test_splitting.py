"""Batches that are too large for the node (KIP-126): one test per rule, and a model of it all."""

from collections import deque

import pytest
from hypothesis import given
from hypothesis import strategies as st

from barnabas.client.cluster import Cluster
from barnabas.client.config import ProducerConfig
from barnabas.client.errors import ConnectionLost, DeliveryFailed
from barnabas.client.producer.batches import BatchState, ProducerBatch
from barnabas.client.producer.core import ProducerCore
from barnabas.client.producer.deliveries import Deliveries, Delivery, RecordRange
from barnabas.client.producer.sender import Sender
from barnabas.client.producer.splitting import split
from barnabas.client.producer.transaction_core import TransactionCore
from barnabas.records.batch import HEADER_SIZE, read_header
from barnabas.records.compression import Codec
from barnabas.records.record import Headers, read_records
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.client.fake_node import FakeNode, refuse
from tests.client.producer.rig import NODE, Rig, stamp
from tests.client.simulated import play

TOO_LARGE = ErrorCode.MESSAGE_TOO_LARGE


def rig(**config: object) -> Rig:
    settings: dict[str, object] = {"batch_size": 4096, "linger_ms": 5, **config}
    found = Rig(ProducerConfig(**settings))  # type: ignore[arg-type]
    found.identify()
    return found


def gather(at: Rig, count: int, size: int = 100) -> ProducerBatch:
    """A closed batch of so many records, numbered."""
    batches = {at.add(b"%04d" % n + b"v" * (size - 4)) for n in range(count)}
    at.core.close_batches()
    (batch,) = batches
    return batch


def numbers(at: Rig, batch: ProducerBatch) -> list[int]:
    return [int((value or b"")[:4]) for value in at.values(batch)]


def sent_one_by_one(at: Rig) -> list[ProducerBatch]:
    """What goes out when every batch is acknowledged before the next is asked for."""
    sent: list[ProducerBatch] = []
    while some := at.drain():
        (batch,) = some
        sent.append(batch)
        at.acknowledge(batch, 1000 * len(sent))
    return sent


# -- the cut --


def test_a_batch_is_halved_and_the_parts_go_out_in_order_at_once() -> None:
    at = rig()
    whole = gather(at, 10)
    assert at.drain() == [whole]
    at.fail(whole, TOO_LARGE)
    assert [numbers(at, part) for part in whole.parts] == [[0, 1, 2, 3, 4], [5, 6, 7, 8, 9]]
    assert sent_one_by_one(at) == list(whole.parts)
    assert whole.done
    assert whole.error is None


def test_a_part_that_is_still_too_large_is_halved_again() -> None:
    at = rig()
    whole = gather(at, 8)
    at.drain()
    at.fail(whole, TOO_LARGE)
    (first,) = at.drain()
    at.fail(first, TOO_LARGE)
    sent = sent_one_by_one(at)
    assert [numbers(at, part) for part in sent if part.data] == []  # their bytes are gone
    assert [part.count for part in sent] == [2, 2, 4]
    assert whole.done
    assert whole.error is None


@given(st.lists(st.integers(0, 300), min_size=2, max_size=30), st.sampled_from(list(Codec)))
def test_a_split_keeps_records_and_size_and_gives_at_least_two_parts(
    sizes: list[int], codec: Codec
) -> None:
    at = rig(batch_size=1 << 16, compression=codec)
    keys = (None, b"", b"key")
    some: tuple[Headers, ...] = ((), (("h", b"1"), ("ü", None)))
    for n, size in enumerate(sizes):
        value = None if size == 0 else b"v" * size
        at.core.records.append("t", 0, keys[n % 3], value, 10 + n % 4, some[n % 2], 0, n % 5 == 0)
    at.core.close_batches()
    (whole,) = at.drain()
    assert whole.data is not None
    before = read_records(whole.data, limit=1 << 20)
    parts = split(whole)
    assert len(parts) >= 2
    assert sum(part.size - HEADER_SIZE for part in parts) == whole.size - HEADER_SIZE
    after = []
    for part in parts:
        at.core._stamp(part, at.core.identity, 0)
        assert part.data is not None
        after += read_records(part.data, limit=1 << 20)
        assert [part.timestamp_of(n) for n in range(part.count)] == [
            record.timestamp for record in after[-part.count :]
        ]
    assert [record[1:] for record in after] == [record[1:] for record in before]
    largest = max(map(len, map(bytes, (record.value or b"" for record in before))))
    assert all(
        part.count == 1 or part.size <= HEADER_SIZE + max(whole.size // 2, largest + 100)
        for part in parts
    )


def test_batches_with_large_timestamp_deltas_are_split_too() -> None:
    """Their times take more bytes than what they count for in memory."""
    at = rig(batch_size=1 << 16)
    month_ms = 30 * 24 * 3_600_000
    at.core.records.append("t", 0, None, b"old", 10, (), 0, True)
    for _ in range(300):
        at.core.records.append("t", 0, b"k" * 70, b"v" * 100, 10 + month_ms, (), 0)
    at.core.close_batches()
    (whole,) = at.drain()
    at.fail(whole, TOO_LARGE)
    assert sum(part.count for part in sent_one_by_one(at)) == 301
    assert whole.done
    assert whole.error is None


def test_parts_keep_the_codec_and_the_delivery_deadline() -> None:
    at = rig(compression=Codec.ZSTD)
    whole = gather(at, 10)
    at.drain()
    at.fail(whole, TOO_LARGE)
    for part in whole.parts:
        assert part.data is not None
        assert read_header(part.data).codec == Codec.ZSTD
        assert (part.due_ms, part.deadline_ms) == (whole.due_ms, whole.deadline_ms)


def test_a_single_oversized_record_fails_with_advice() -> None:
    at = rig()
    whole = gather(at, 1)
    at.drain()
    at.fail(whole, TOO_LARGE)
    assert isinstance(whole.error, KafkaError)
    assert whole.error.code is TOO_LARGE
    assert "raise the topic's max.message.bytes" in str(whole.error)
    assert not whole.parts


def test_a_split_does_not_count_as_a_retry() -> None:
    at = rig(retries=0)
    whole = gather(at, 16)
    at.drain()
    at.fail(whole, TOO_LARGE)
    for _ in range(3):
        (part,) = at.drain()
        assert part.attempts == 1
        at.fail(part, TOO_LARGE)
    assert all(part.error is None for part in sent_one_by_one(at))


def test_parts_expire_at_the_delivery_timeout() -> None:
    at = rig(delivery_timeout_ms=1000)
    whole = gather(at, 4)
    at.drain()
    at.now = 1000
    at.fail(whole, TOO_LARGE)
    assert at.drain() == []
    assert isinstance(whole.error, DeliveryFailed)
    assert whole.lost == 4


# -- sequences --


def test_parts_carry_the_sequences_of_their_records() -> None:
    at = rig()
    gather(at, 3)
    (before,) = at.drain()
    at.acknowledge(before)
    whole = gather(at, 10)
    at.drain()
    at.fail(whole, TOO_LARGE)
    assert [stamp(part) for part in whole.parts] == [(101, 0, 3), (101, 0, 8)]
    sent_one_by_one(at)
    gather(at, 1)
    assert [stamp(each) for each in at.drain()] == [(101, 0, 13)]


def test_sequences_of_parts_wrap_around() -> None:
    at = rig()
    gather(at, 1)
    (first,) = at.drain()
    at.acknowledge(first)
    (queue,) = at.core._queues.values()
    queue.next_sequence = 0x7FFFFFFF - 4
    whole = gather(at, 10)
    at.drain()
    at.fail(whole, TOO_LARGE)
    assert [stamp(part)[2] for part in whole.parts] == [0x7FFFFFFF - 4, 0]


def test_later_batches_wait_for_the_parts_and_keep_their_sequence() -> None:
    at = rig()
    whole, behind = gather(at, 10), gather(at, 3)
    assert at.drain_all() == [whole, behind]
    at.fail(whole, TOO_LARGE)
    at.fail(behind, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
    assert sent_one_by_one(at) == [*whole.parts, behind]
    assert stamp_of(behind) == (101, 10)


def stamp_of(batch: ProducerBatch) -> tuple[int, int]:
    return 101, batch.base_sequence


def test_a_split_batch_keeps_its_position_in_the_queue() -> None:
    at = rig()
    first, whole, last = gather(at, 1), gather(at, 4), gather(at, 1)
    assert at.drain_all() == [first, whole, last]
    at.fail(first, ConnectionLost())
    at.fail(whole, TOO_LARGE)
    at.fail(last, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
    at.now += 10_000
    assert sent_one_by_one(at) == [first, *whole.parts, last]


def test_after_a_gap_the_parts_restart_with_the_next_epoch() -> None:
    at = rig()
    whole, behind = gather(at, 2), gather(at, 4)
    assert at.drain_all() == [whole, behind]
    at.fail(whole, ErrorCode.CORRUPT_MESSAGE)
    at.now += 10_000
    at.core.failed(behind, KafkaError(TOO_LARGE), at.now)  # cut while the other one waits
    at.core.request_done(NODE)
    (again,) = at.drain()
    at.fail(again, ErrorCode.INVALID_RECORD)  # the hole
    sent: list[tuple[int, int, int]] = []
    while some := at.drain():
        sent += map(stamp, some)
        at.acknowledge(some[0])
    assert sent == [(101, 1, 0), (101, 1, 2)]
    assert behind.done
    assert behind.error is None


def test_a_batch_that_may_be_written_is_not_duplicated_by_its_parts() -> None:
    at = rig()
    whole = gather(at, 4)
    at.drain()
    at.fail(whole, ConnectionLost())
    at.now += 10_000
    assert at.drain() == [whole]
    at.fail(whole, TOO_LARGE)  # the limit was lowered meanwhile; the first attempt may be there
    while parts := at.drain():
        at.fail(parts[0], ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)  # it is
    assert isinstance(whole.error, DeliveryFailed)
    assert whole.error.maybe_written
    assert whole.lost == 4


def test_without_idempotence_parts_are_sent_before_later_batches() -> None:
    at = rig(enable_idempotence=False)
    whole, behind = gather(at, 10), gather(at, 3)
    at.drain_all()
    at.fail(whole, TOO_LARGE)
    at.fail(behind, ErrorCode.NOT_LEADER_OR_FOLLOWER)
    at.now += 10_000
    assert sent_one_by_one(at) == [*whole.parts, behind]
    assert all(part.base_sequence == -1 for part in whole.parts)


# -- transactions --


def in_transaction() -> tuple[Rig, TransactionCore]:
    at, transaction = rig(), TransactionCore()
    at.core = ProducerCore(at.config, lambda n: n // 2, None, transaction)
    at.core.records.learn("t", 1)
    at.identify()
    transaction.ready()
    transaction.begin(implicit=True)
    return at, transaction


def test_parts_belong_to_the_transaction() -> None:
    at, transaction = in_transaction()
    whole = gather(at, 4)
    at.drain()
    at.fail(whole, TOO_LARGE)
    for part in whole.parts:
        assert part.data is not None
        assert read_header(part.data).is_transactional
    sent_one_by_one(at)
    transaction.commit()


def test_a_failed_part_fails_the_transaction() -> None:
    at, transaction = in_transaction()
    whole = gather(at, 2)
    at.drain()
    at.fail(whole, TOO_LARGE)
    (part,) = at.drain()
    at.fail(part, TOO_LARGE)
    with pytest.raises(KafkaError, match="MESSAGE_TOO_LARGE"):
        transaction.commit()


def test_a_batch_of_an_aborted_transaction_is_not_split() -> None:
    at, transaction = in_transaction()
    whole = gather(at, 4)
    at.drain()
    transaction.abort()
    at.fail(whole, TOO_LARGE)
    assert not whole.parts
    assert whole.error is not None


# -- those who ask --


def test_each_record_gets_its_own_offset() -> None:
    at = rig()
    whole = gather(at, 4)
    deliveries = Deliveries()
    deliveries.pieces.append((whole, 1, 3))
    fates = [Delivery(whole, n) for n in range(4)]
    at.drain()
    at.fail(whole, TOO_LARGE)
    (first,) = at.drain()
    at.acknowledge(first, 7)
    assert not fates[0].done()
    assert not deliveries.done()
    (second,) = at.drain()
    at.acknowledge(second, 20)
    assert [fate.result().offset for fate in fates] == [7, 8, 20, 21]
    assert deliveries.result() == [RecordRange("t", 0, 8, 1), RecordRange("t", 0, 20, 2)]


def test_an_oversized_record_does_not_fail_the_rest_of_its_batch() -> None:
    at = rig()
    whole = gather(at, 2)
    deliveries = Deliveries()
    deliveries.pieces.append((whole, 0, 2))
    at.drain()
    at.fail(whole, TOO_LARGE)
    (first,) = at.drain()
    at.fail(first, TOO_LARGE)
    (second,) = at.drain()
    at.acknowledge(second, 5)
    assert isinstance(Delivery(whole, 0).exception(), KafkaError)
    assert Delivery(whole, 1).result().offset == 5
    assert deliveries.failed() == whole.lost == 1


def test_all_buffer_memory_is_released_after_a_split() -> None:
    at = rig()
    whole = gather(at, 9)
    at.drain()
    at.fail(whole, TOO_LARGE)
    sent_one_by_one(at)
    assert at.core.records.buffered_bytes == 0


@pytest.mark.simulated
def test_flush_waits_for_the_parts_and_deliveries_report_them() -> None:
    async def work(cluster: Cluster, node: FakeNode) -> None:
        async with Sender(cluster, ProducerConfig(batch_size=4096)) as sender:
            many = await sender.send_many("t", [b"%04d" % n + b"v" * 96 for n in range(12)])
            waiting = sender.try_send("t", b"single")
            assert waiting is not None
            await sender.flush()
            assert many.done()
            assert waiting.done()
            assert sum(each.records for each in many.result()) == 12
            assert (await waiting).offset == 12
        assert [len(record.value or b"") for record in node.records(0)] == [100] * 12 + [6]

    def prepare(node: FakeNode) -> None:
        node.faults.extend([refuse(TOO_LARGE)] * 3)

    play(work, prepare=prepare)


def test_closing_fails_the_parts() -> None:
    at = rig()
    whole = gather(at, 4)
    at.drain()
    at.fail(whole, TOO_LARGE)
    at.drain()
    at.core.abandon(DeliveryFailed("closed", maybe_written=False))
    assert whole.done
    assert whole.lost == 4
    assert at.core.records.buffered_bytes == 0
    assert all(part.state is BatchState.DONE for part in whole.parts)


# -- the model --


class Log:
    """A partition's leader by Kafka's rules: size first, then sequences (five remembered batches)."""

    def __init__(self) -> None:
        self.limit = 1 << 20
        self.values: list[int] = []
        self.recent: deque[tuple[int, int, int]] = deque(maxlen=5)
        self.epoch = 0

    def append(self, at: Rig, batch: ProducerBatch) -> int | ErrorCode:
        assert batch.data is not None
        header = read_header(batch.data)
        if len(batch.data) > self.limit:
            return TOO_LARGE
        if header.producer_epoch > self.epoch:
            self.epoch = header.producer_epoch
            self.recent.clear()
        first, last = header.base_sequence, header.last_sequence
        for known in self.recent:
            if known[:2] == (first, last):
                return known[2]
        if first != (self.recent[-1][1] + 1 if self.recent else 0):
            return ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        offset = len(self.values)
        self.values += numbers(at, batch)
        self.recent.append((first, last, offset))
        return offset


Step = tuple[str, int]
STEPS = st.lists(
    st.tuples(
        st.sampled_from(("add", "add", "add", "answer", "answer", "lose", "limit", "wait")),
        st.integers(0, 400),
    ),
    max_size=60,
)


@given(STEPS, st.sampled_from((Codec.NONE, Codec.LZ4)))
def test_each_record_is_stored_once_in_order_while_the_size_limit_changes(
    steps: list[Step], codec: Codec
) -> None:
    at, log = rig(batch_size=1024, compression=codec), Log()
    at.proven = False
    added: list[Delivery] = []
    flying: deque[tuple[ProducerBatch, int | ErrorCode]] = deque()

    def send() -> None:
        while batches := at.drain():
            flying.extend((batch, log.append(at, batch)) for batch in batches)

    def answer(outcome: int | ErrorCode | Exception, batch: ProducerBatch) -> None:
        if isinstance(outcome, ErrorCode | Exception):
            at.fail(batch, outcome)
        else:
            at.acknowledge(batch, outcome)

    for step, number in steps:
        if step == "add":
            batch = at.add(b"%04d" % len(added) + bytes(number))
            added.append(Delivery(batch, batch.count - 1))
        elif step == "limit":
            log.limit = 150 + 4 * number
        elif step == "wait":
            at.now += 10 * number
        elif flying:
            batch, outcome = flying.popleft()
            answer(ConnectionLost() if step == "lose" else outcome, batch)
        send()
    at.core.close_batches()
    while True:
        send()
        if flying:
            batch, outcome = flying.popleft()
            answer(outcome, batch)
        elif at.core.unfinished():
            at.now += 1000
        else:
            break
    assert log.values == sorted(set(log.values))
    assert at.core.records.buffered_bytes == 0
    for number, fate in enumerate(added):
        error = fate.exception()
        if error is None:
            assert log.values[fate.result().offset] == number
        elif not (isinstance(error, DeliveryFailed) and error.maybe_written):
            assert number not in log.values
