"""The fetcher's rules: what is asked for, what is handed out, and what stays hidden."""

import pytest

from barnabas.client.config import FetchConfig
from barnabas.client.consumer.settings import consumer_settings
from barnabas.client.errors import ClientError
from barnabas.client.fetching.core import FetchCore, Lost
from barnabas.records.builder import build_batch
from barnabas.records.compression import Codec
from barnabas.records.control import EndMarker, build_marker
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.fetch_response import AbortedTransaction, EpochEndOffset, PartitionData

T0 = ("t", 0)


def batch(base: int, *values: bytes, producer: int = -1, txn: bool = False) -> bytes:
    records = [(None, value, 1000, ()) for value in values]
    return bytes(build_batch(records, base_offset=base, producer_id=producer, transactional=txn))


def marker(offset: int, producer: int, *, commit: bool) -> bytes:
    return bytes(build_marker(producer, 0, EndMarker(commit, 0), 1000, base_offset=offset))


def core(position: int = 0, *, committed: bool = False) -> FetchCore:
    made = FetchCore(FetchConfig(read_committed=committed))
    made.assign({T0: position})
    return made


def give(
    fetch: FetchCore, *batches: bytes, aborted: list[tuple[int, int]] | None = None, at: int = 0
) -> None:
    entries = [AbortedTransaction(producer_id=p, first_offset=o) for p, o in aborted or []]
    data = PartitionData(
        high_watermark=99, aborted_transactions=entries, records=memoryview(b"".join(batches))
    )
    fetch.received(T0, at, data, 0)


def wanted(fetch: FetchCore, now: int) -> list[tuple[tuple[str, int], int]]:
    return [(name, at) for name, at in fetch.positions().items() if fetch.wanted(name, now)]


def values(fetch: FetchCore) -> list[bytes | None]:
    found: list[bytes | None] = []
    while (taken := fetch.take()) is not None:
        found += [record.value for record in taken.records]
    return found


def test_records_come_in_order_and_move_the_position() -> None:
    fetch = core()
    give(fetch, batch(0, b"a", b"b"), batch(2, b"c"))
    assert fetch.has_data
    taken = fetch.take()
    assert taken is not None
    assert [(r.offset, r.value) for r in taken.records] == [(0, b"a"), (1, b"b"), (2, b"c")]
    assert fetch.positions() == {T0: 3}
    assert fetch.high_watermark(T0) == 99


def test_a_partition_is_fetched_again_once_its_records_are_consumed() -> None:
    fetch = core()
    assert wanted(fetch, 0) == [(T0, 0)]
    give(fetch, batch(0, b"a"))
    assert wanted(fetch, 0) == []
    values(fetch)
    assert wanted(fetch, 0) == [(T0, 1)]


def test_records_before_the_position_are_left_out() -> None:
    fetch = core(2)
    give(fetch, batch(0, b"a"), batch(1, b"b", b"c", b"d"), at=2)
    assert values(fetch) == [b"c", b"d"]


def test_a_response_for_another_offset_is_ignored() -> None:
    fetch = core(5)
    give(fetch, batch(0, b"a"), at=0)
    fetch.assign({("u", 0): 0})
    give(fetch, batch(5, b"a"), at=5)
    assert not fetch.has_data


def test_a_dropped_partition_is_forgotten() -> None:
    fetch = core()
    give(fetch, batch(0, b"a"))
    fetch.drop(*[T0])
    assert fetch.take() is None
    assert fetch.positions() == {}


def test_half_a_batch_at_the_end_is_left_for_later() -> None:
    fetch = core()
    give(fetch, batch(0, b"a"), batch(1, b"b")[:-1])
    assert values(fetch) == [b"a"]
    assert wanted(fetch, 0) == [(T0, 1)]


def test_compressed_batches_and_append_time() -> None:
    fetch = core()
    built = build_batch([(b"k", b"v", 1, ())], codec=Codec.ZSTD, log_append_time=777)
    give(fetch, bytes(built))
    taken = fetch.take()
    assert taken is not None
    assert (taken.records[0].timestamp, taken.time_type) == (777, "LogAppendTime")


# -- transactions --


def test_control_batches_are_hidden_but_advance_the_position() -> None:
    fetch = core()
    give(fetch, batch(0, b"a", producer=7, txn=True))
    assert values(fetch) == [b"a"]
    give(fetch, marker(1, 7, commit=False), at=1)
    assert values(fetch) == []
    assert fetch.positions() == {T0: 2}
    assert fetch.skipped


def test_read_committed_hides_aborted_transactions_only() -> None:
    fetch = core(committed=True)
    give(
        fetch,
        batch(0, b"plain"),
        batch(1, b"aborted", producer=7, txn=True),
        batch(2, b"committed", producer=8, txn=True),
        batch(3, b"idempotent", producer=7),
        marker(4, 7, commit=False),
        batch(5, b"next", producer=7, txn=True),
        marker(6, 8, commit=True),
        marker(7, 7, commit=True),
        aborted=[(7, 1)],
    )
    assert values(fetch) == [b"plain", b"committed", b"idempotent", b"next"]
    assert fetch.positions() == {T0: 8}


def test_read_committed_with_two_aborts_of_one_producer() -> None:
    fetch = core(committed=True)
    give(
        fetch,
        batch(0, b"no", producer=7, txn=True),
        marker(1, 7, commit=False),
        batch(2, b"yes", producer=7, txn=True),
        marker(3, 7, commit=True),
        batch(4, b"no", producer=7, txn=True),
        marker(5, 7, commit=False),
        aborted=[(7, 4), (7, 0)],
    )
    assert values(fetch) == [b"yes"]


def test_read_uncommitted_shows_everything() -> None:
    fetch = core()
    give(fetch, batch(0, b"a", producer=7, txn=True), aborted=[(7, 0)])
    assert values(fetch) == [b"a"]


# -- failures --


def test_a_retriable_error_pauses_the_partition_and_requests_metadata() -> None:
    fetch = core()
    error = PartitionData(error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER)
    fetch.received(T0, 0, error, 1000)
    assert fetch.stale_topics == {"t"}
    assert wanted(fetch, 1000) == []
    assert wanted(fetch, 1100) == [(T0, 0)]
    assert fetch.take() is None


def test_an_offset_out_of_range_is_reported() -> None:
    fetch = core(7)
    fetch.received(T0, 7, PartitionData(error_code=ErrorCode.OFFSET_OUT_OF_RANGE), 0)
    with pytest.raises(KafkaError, match="t-0 at offset 7") as caught:
        fetch.take()
    assert caught.value.code is ErrorCode.OFFSET_OUT_OF_RANGE
    assert fetch.take() is None


def test_good_records_come_before_the_failure_of_another_partition() -> None:
    fetch = FetchCore(FetchConfig())
    fetch.assign({T0: 0, ("t", 1): 0})
    fetch.received(("t", 1), 0, PartitionData(error_code=ErrorCode.UNKNOWN_SERVER_ERROR), 0)
    give(fetch, batch(0, b"a"))
    taken = fetch.take()
    assert taken is not None
    assert taken.records[0].value == b"a"
    with pytest.raises(KafkaError):
        fetch.take()


@pytest.mark.parametrize("position", [16, 17, 30, 61])
def test_damaged_data_is_reported_and_nothing_after_it_is_returned(position: int) -> None:
    fetch = core()
    damaged = bytearray(batch(0, b"a"))
    damaged[position] ^= 0xFF
    give(fetch, bytes(damaged), batch(1, b"b"))
    with pytest.raises(ClientError, match="damaged data at offset 0"):
        fetch.take()
    assert fetch.take() is None
    assert fetch.positions() == {T0: 0}


def test_a_batch_that_inflates_too_far_is_refused() -> None:
    fetch = FetchCore(FetchConfig(max_inflated_batch_bytes=1000))
    fetch.assign({T0: 0})
    give(fetch, bytes(build_batch([(None, bytes(5000), 1, ())], codec=Codec.GZIP)))
    with pytest.raises(ClientError, match="damaged data"):
        fetch.take()


def test_an_unreachable_node_postpones_its_partitions() -> None:
    fetch = core()
    fetch.postpone([T0, ("gone", 0)], 500)
    assert wanted(fetch, 499) == []
    assert wanted(fetch, 500) == [(T0, 0)]


# -- where to read: other leaders, closer replicas --


def refused(fetch: FetchCore, code: ErrorCode, now: int = 0, *, moved: bool = False) -> None:
    fetch.received(T0, 0, PartitionData(error_code=code), now, moved=moved)


def sent_to(fetch: FetchCore, replica: int, now: int = 0) -> None:
    fetch.received(T0, 0, PartitionData(preferred_read_replica=replica), now)


def test_a_new_leader_named_in_a_response_is_fetched_from_at_once() -> None:
    fetch = core()
    refused(fetch, ErrorCode.NOT_LEADER_OR_FOLLOWER, moved=True)
    assert wanted(fetch, 0) == [(T0, 0)]
    assert not fetch.stale_topics


def test_repeated_leader_redirects_back_off() -> None:
    fetch = core()
    refused(fetch, ErrorCode.NOT_LEADER_OR_FOLLOWER, moved=True)
    refused(fetch, ErrorCode.NOT_LEADER_OR_FOLLOWER, moved=True)
    assert wanted(fetch, 0) == []
    assert fetch.stale_topics == {"t"}
    give(fetch)  # a good answer: the next hint counts again
    refused(fetch, ErrorCode.FENCED_LEADER_EPOCH, 1_000, moved=True)
    assert wanted(fetch, 1_000) == [(T0, 0)]


def test_the_preferred_read_replica_is_used_until_it_expires() -> None:
    fetch = FetchCore(FetchConfig(client_rack="b", replica_max_age_ms=1_000))
    fetch.assign({T0: 0})
    assert fetch.replica(T0, 0) == -1
    sent_to(fetch, 2)
    assert wanted(fetch, 0) == [(T0, 0)]
    assert fetch.replica(T0, 999) == 2
    assert fetch.replica(T0, 1_000) == -1
    assert fetch.replica(("other", 0), 0) == -1


def test_offset_out_of_range_at_a_follower_falls_back_to_the_leader() -> None:
    fetch = FetchCore(FetchConfig(reset_out_of_range=True))
    fetch.assign({T0: 0})
    sent_to(fetch, 2)
    refused(fetch, ErrorCode.OFFSET_OUT_OF_RANGE)
    assert fetch.replica(T0, 0) == -1
    assert wanted(fetch, 0) == [(T0, 0)]
    assert not fetch.out_of_range
    refused(fetch, ErrorCode.OFFSET_OUT_OF_RANGE)  # the leader's word counts
    assert fetch.out_of_range == {T0: Lost(0)}


@pytest.mark.parametrize("reset", [False, True])
def test_a_truncated_log_is_reported(reset: bool) -> None:
    fetch = FetchCore(FetchConfig(reset_out_of_range=reset))
    fetch.add(T0, 0, 3)
    assert fetch.epoch(T0) == 3
    give(fetch, bytes(build_batch([(None, b"a", 1000, ())] * 5, leader_epoch=4)))
    values(fetch)
    assert (wanted(fetch, 0), fetch.epoch(T0)) == ([(T0, 5)], 4)
    fetch.received(T0, 5, PartitionData(diverging_epoch=EpochEndOffset(3, 2)), 0)
    if reset:
        assert fetch.out_of_range == {T0: Lost(5, 2)}
    else:
        with pytest.raises(KafkaError, match="cut back to 2"):
            fetch.take()


@pytest.mark.parametrize("moved", [False, True])
def test_an_error_from_a_follower_falls_back_to_the_leader(moved: bool) -> None:
    fetch = core()
    sent_to(fetch, 2)
    refused(fetch, ErrorCode.NOT_LEADER_OR_FOLLOWER, moved=moved)
    assert fetch.replica(T0, 0) == -1


def test_an_unresponsive_follower_falls_back_to_the_leader() -> None:
    fetch = core()
    sent_to(fetch, 2)
    fetch.postpone([T0], 500)
    assert fetch.replica(T0, 500) == -1


@pytest.mark.parametrize(
    ("given", "partitions", "asked"),
    [
        ({}, 1, 4 << 20),
        ({"prefetch.bytes": 1 << 30}, 1, 4 << 20),
        ({}, 2, 2 << 20),
        ({}, 100, 1 << 20),
        ({"prefetch.bytes": 1_000}, 1, 1 << 20),
        ({"max.partition.fetch.bytes": "1048576"}, 1, 1 << 20),
        ({"max.partition.fetch.bytes": 300}, 1, 300),
    ],
)
def test_few_partitions_get_a_larger_fetch_size_unless_a_limit_is_set(
    given: dict[str, object], partitions: int, asked: int
) -> None:
    fetch = FetchCore(consumer_settings(given, {}).config.fetching())
    fetch.assign({("t", index): 0 for index in range(partitions)})
    assert fetch.partition_bytes == asked
