"""A producer's batches when leadership moves: what the old leader may have appended, and what is behind."""

import pytest

from barnabas.client.errors import DeliveryFailed
from barnabas.wire.errors import ErrorCode
from tests.client.producer.rig import ready, stamp


def test_not_leader_errors_do_not_fail_the_batches_after_an_invalid_one() -> None:
    """No node has appended what the leader finds invalid, nor what came behind it."""
    rig = ready()
    bad, good, last = rig.full_batches(3)
    rig.drain_all()
    for batch in (bad, good, last):
        rig.fail(batch, ErrorCode.NOT_LEADER_OR_FOLLOWER)
    rig.now = 1000
    assert rig.drain() == [bad]
    rig.fail(bad, ErrorCode.INVALID_RECORD)
    assert rig.drain() == [good]
    assert stamp(good) == (101, 0, 1)
    rig.fail(good, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
    assert rig.drain_all() == [good, last]
    assert [stamp(good), stamp(last)] == [(101, 1, 0), (101, 1, 1)]


@pytest.mark.parametrize("taken", [True, False])
def test_batches_after_one_in_doubt_from_a_leader_change_keep_their_sequences(taken: bool) -> None:
    """The old leader had appended both, or neither: the new one's answer to the second tells."""
    rig = ready()
    late, unsure, behind = rig.full_batches(3)
    late.deadline_ms = 1000
    for batch in (late, unsure):
        assert rig.drain() == [batch]
    for batch in (late, unsure):
        rig.fail(batch, ErrorCode.NOT_LEADER_OR_FOLLOWER)
    rig.now = 1000
    assert rig.drain() == [unsure]
    assert isinstance(late.error, DeliveryFailed)
    assert late.error.maybe_written
    assert stamp(unsure) == (101, 0, 1)
    if taken:
        rig.acknowledge(unsure, 8)
        assert (unsure.error, unsure.base_offset) == (None, 8)
    else:
        rig.fail(unsure, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
        assert isinstance(unsure.error, DeliveryFailed)
        assert unsure.error.maybe_written
    assert rig.drain() == [behind]
    assert stamp(behind) == (101, 1, 0)
