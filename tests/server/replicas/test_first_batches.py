"""A new producer's first batches, while the partition changes its leader."""

import pytest

from barnabas.records.batch import read_header
from barnabas.records.builder import build_batch
from barnabas.server.replicas.refused_batches import CAPACITY, RETRY_MS, RefusedBatches
from barnabas.wire.errors import ErrorCode
from tests.sim.replica_faults import in_trio

pytestmark = pytest.mark.simulated


async def after_a_change_of_leaders(trio, count=3):
    """A session with the new leader, and batches of a producer that it does not know."""
    await trio.create()
    await trio.write(1, 10)
    me = await trio.sessions[2].identity()
    await trio.cluster[1].stop()
    assert await trio.cluster.until(lambda: trio.state.leader in (2, 3))
    await trio.seconds_until_writable()
    session = trio.sessions[trio.state.leader]
    return session, [session.batch(b"%d" % at, base_sequence=at, **me) for at in range(count)]


def test_no_batch_overtakes_one_that_the_former_leader_refused():
    async def scenario(trio):
        session, batches = await after_a_change_of_leaders(trio)
        for batch in batches[1:]:
            assert (await session.produce("t", batch)).error_code == ErrorCode.NOT_ENOUGH_REPLICAS
        for batch in batches:
            assert (await session.produce("t", batch)).error_code == ErrorCode.NONE
        values, _ = await trio.read(trio.state.leader)
        assert values[-3:] == [b"0", b"1", b"2"]

    in_trio(scenario)


def test_a_producer_whose_state_has_expired_continues_after_one_retry():
    async def scenario(trio):
        session, batches = await after_a_change_of_leaders(trio)
        codes = [(await session.produce("t", batch)).error_code for batch in batches[1:] * 2]
        assert codes == [ErrorCode.NOT_ENOUGH_REPLICAS] * 2 + [ErrorCode.NONE] * 2

    in_trio(scenario)


@pytest.mark.parametrize("filled", [True, False])
def test_a_sequence_gap_is_out_of_order_only_if_it_remains_at_the_retry(filled):
    async def scenario(trio):
        session, (first, second, third, _, fifth) = await after_a_change_of_leaders(trio, 5)
        assert (await session.produce("t", first)).error_code == ErrorCode.NONE
        assert (await session.produce("t", third)).error_code == ErrorCode.NOT_ENOUGH_REPLICAS
        if filled:
            assert (await session.produce("t", second)).error_code == ErrorCode.NONE
        expected = ErrorCode.NONE if filled else ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        assert (await session.produce("t", third)).error_code == expected
        codes = [(await session.produce("t", fifth)).error_code for _ in range(2)]
        assert codes == [ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER]

    in_trio(scenario)


def test_a_batch_of_the_former_leader_is_a_duplicate_after_any_number_of_later_ones():
    """Java's producer sends those while it still waits for the former leader's response."""

    async def scenario(trio):
        await trio.create()
        former = trio.sessions[1]
        me = await former.identity()
        batches = [former.batch(b"%d" % at, base_sequence=at, **me) for at in range(20)]
        offsets = [(await former.produce("t", batch)).base_offset for batch in batches[:7]]
        await trio.cluster[1].stop()
        assert await trio.cluster.until(lambda: trio.state.leader in (2, 3))
        await trio.seconds_until_writable()
        session = trio.sessions[trio.state.leader]
        for batch in batches[7:]:
            assert (await session.produce("t", batch)).error_code == ErrorCode.NONE
        before, _ = await trio.read(trio.state.leader)
        for batch, offset in zip(batches[2:7], offsets[2:], strict=True):
            response = await session.produce("t", batch)
            assert (response.error_code, response.base_offset) == (ErrorCode.NONE, offset)
        assert (await trio.read(trio.state.leader))[0] == before

    in_trio(scenario)


def batch_of(producer, sequence):
    return build_batch([(None, b"", 0, ())], producer_id=producer, base_sequence=sequence)


def is_refused(refused, producer, sequence, now_ms, expected=-1):
    return refused.is_first_attempt(
        "t", 0, read_header(batch_of(producer, sequence)), expected, now_ms
    )


def test_a_full_table_lets_no_batch_overtake_and_starves_no_producer():
    refused, producers = RefusedBatches(), range(CAPACITY + 10)
    assert all(is_refused(refused, each, 1, 0) for each in producers)
    assert [each for each in producers if is_refused(refused, each, 1, 9)] == [*producers[-10:]]
    assert not any(is_refused(refused, each, 1, 20) for each in producers[-10:])


def test_entries_of_batches_that_are_never_retried_expire():
    refused = RefusedBatches()
    assert all(is_refused(refused, each, 1, 0) for each in range(CAPACITY))
    times = (1, 2, RETRY_MS, RETRY_MS)
    assert [is_refused(refused, CAPACITY, 1, at) for at in times] == [True, True, True, False]


def test_only_the_lowest_sequence_is_accepted_until_its_retry_times_out():
    refused = RefusedBatches()
    assert [is_refused(refused, 1, at, 0) for at in (2, 1, 2, 2, 1)] == [True] * 4 + [False]
    assert is_refused(refused, 2, 1, 0)
    assert [is_refused(refused, 2, 2, RETRY_MS) for _ in range(2)] == [True, False]


def test_a_refused_batch_holds_back_later_ones_until_it_is_stored():
    refused = RefusedBatches()
    assert is_refused(refused, 1, 3, 0, expected=1)
    assert all(is_refused(refused, 1, 5, 0, expected) for expected in (2, 2, 3, 3, 4))
    assert not is_refused(refused, 1, 5, 0, expected=4)
    assert [is_refused(refused, 2, at, 0, expected=8) for at in (1, 9, 1)] == [True, True, False]


def test_no_batch_overtakes_a_refusal_that_was_pushed_out_of_the_table():
    async def scenario(trio):
        await trio.create()
        session, refused = trio.sessions[1], trio.broker(1).refused_batches
        me = await session.identity()
        refused.add(0, session.batch(b"0", base_sequence=0, **me))
        for other in range(CAPACITY):
            refused.add(other + 1, batch_of(1, 0))
        second = session.batch(b"1", base_sequence=1, **me)
        assert (await session.produce("t", second)).error_code == ErrorCode.NOT_ENOUGH_REPLICAS

    in_trio(scenario)
