"""Random histories of consumer groups: the fast paths agree with the general ones."""

from unittest import mock

import pytest

from barnabas.server.coordinators.core.framing import decode_record
from barnabas.server.coordinators.groups.consumer import target_computation
from barnabas.server.coordinators.groups.consumer.group import ConsumerGroup
from barnabas.server.coordinators.groups.record_types import GROUP_RECORDS
from barnabas.server.coordinators.groups.shard import GroupShard
from tests.server.coordinators.groups.consumer_history import History

LIVES = 10
STEPS = 60


@pytest.mark.slow
def test_incremental_assignment_equals_the_full_one(seed: int) -> None:
    """The targets of the usual group are found from what is kept; else from the whole of it."""
    taken = 0

    def share(*given: object) -> object:
        nonlocal taken
        found = usual(*given)  # type: ignore[arg-type]
        taken += found is not None
        return found

    usual = target_computation.share
    for number in range(LIVES):
        name = f"{seed}-{number}"
        with mock.patch.object(target_computation, "share", share):
            short = History(name).live(STEPS)
        with mock.patch.object(target_computation, "share", return_value=None):
            long = History(name).live(STEPS)
        assert short.harness.log == long.harness.log
        assert short.answers == long.answers
    assert taken > LIVES


def read_from_log(life: History) -> ConsumerGroup | None:
    """The group as a new shard loads it from the log."""
    shard = GroupShard(life.harness.settings, str, life.harness.world)
    for key, value, origin in life.harness.log:
        record = decode_record(GROUP_RECORDS, key, value)
        assert record is not None
        shard.replay(record, origin)
    return shard.state.consumer("g")


def test_a_group_always_equals_its_replayed_log(seed: int) -> None:
    """Records that are replayed without their bytes do what their bytes would."""
    for number in range(LIVES):
        life = History(f"{seed}-{number}")
        for _ in range(6):
            life.live(STEPS // 6)
            group, read = life.harness.shard.state.consumer("g"), read_from_log(life)
            assert group is not None
            assert read is not None
            for name in ConsumerGroup.__slots__:
                # What memory alone knows is left out; `targets` have no equality of their own.
                if name not in ("refresh_at", "refresh_epoch", "joins_awaited", "targets"):
                    assert getattr(group, name) == getattr(read, name), name
            for name in type(group.targets).__slots__:
                assert getattr(group.targets, name) == getattr(read.targets, name), name
            assert [list(m.assigned) for m in group.members.values()] == [
                list(m.assigned) for m in read.members.values()
            ]
