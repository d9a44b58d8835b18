"""The share coordinator's shard: merging, fencing, snapshots and pruning."""

from itertools import pairwise
from random import Random

import pytest

from barnabas.server.coordinators.core.allowance import Allowance
from barnabas.server.coordinators.share import apis
from barnabas.server.coordinators.share.ranges import ACKNOWLEDGED, AVAILABLE, StateRange, merge
from barnabas.server.coordinators.share.shard import PRUNE, REFRESH
from barnabas.wire.errors import KafkaError
from tests.server.share.store import KEY, NOW, Store


def by_offset(ranges, start):
    found = {}
    for each in ranges:
        for offset in range(max(start, each.first), each.last + 1):
            found[offset] = max(found.get(offset, ()), (each.deliveries, each.state, each.due_ms))
    return found


def random_ranges(random, count):
    firsts = (random.randrange(30) for _ in range(count))
    return [
        StateRange(
            first,
            first + random.randrange(-1, 9),
            random.choice((0, 2, 3, 4)),
            random.randrange(3),
            random.choice((0, 7)),
        )
        for first in firsts
    ]


def test_merging_takes_the_highest_count_and_state_of_each_offset(seed):
    random = Random(seed)
    for _ in range(300):
        ranges, start = random_ranges(random, random.randrange(8)), random.randrange(-1, 20)
        merged = merge(ranges, start)
        assert by_offset(merged, -1) == by_offset(ranges, start)
        for one, other in pairwise(merged):
            assert one.last < other.first
            assert one.last + 1 < other.first or one[2:] != other[2:]


def test_state_is_the_same_after_snapshots_pruning_and_reloads(seed):
    random, store, written, start = Random(seed), Store(), [], 0
    idle = KEY._replace(partition=1)
    store.initialize()
    store.initialize(17, key=idle)
    for _ in range(150):
        ranges, start = random_ranges(random, 2), start + (random.random() < 0.1)
        store.write(start, ranges)
        written += ranges
        if random.random() < 0.3:
            store.do(store.shard.timer(random.choice((PRUNE, REFRESH)), NOW))
        if random.random() < 0.1:
            store.reload()
        assert store.read() == (start, merge(written, start))
        assert store.read(key=idle) == (17, [])


def test_an_idle_partition_does_not_block_pruning_and_an_idle_log_stops_growing():
    store = Store(100)
    store.initialize(key=KEY._replace(partition=1))
    store.initialize()
    store.write(5, [])
    for timer in (REFRESH, REFRESH, PRUNE):
        store.do(store.shard.timer(timer, NOW))
    assert (store.log_start, len(store.log)) == (3, 5)
    for _ in range(3):
        store.do(store.shard.timer(REFRESH, NOW))
    assert len(store.log) == 5


def test_earlier_leaders_and_earlier_states_are_fenced():
    store = Store()
    with pytest.raises(KafkaError, match="INVALID_REQUEST"):
        store.read()
    store.initialize()
    store.read(leader_epoch=4)
    store.reload()
    with pytest.raises(KafkaError, match="FENCED_LEADER_EPOCH"):
        store.write(9, [], leader_epoch=3)
    store.initialize(2, epoch=2)
    with pytest.raises(KafkaError, match="FENCED_STATE_EPOCH"):
        store.write(9, [], leader_epoch=4)
    assert store.read(leader_epoch=-1) == (2, [])


def test_late_writes_and_initializations_do_not_roll_back_state():
    store = Store()
    store.initialize(-1)
    store.write(5, [StateRange(7, 7, ACKNOWLEDGED, 2)], 1)
    store.write(3, [StateRange(3, 7, AVAILABLE, 1)], 0)
    store.initialize(-1)
    assert store.read() == (5, [StateRange(5, 6, AVAILABLE, 1), StateRange(7, 7, ACKNOWLEDGED, 2)])
    assert store.call(apis.SUMMARY).delivery_complete_count == 1


def test_memory_is_limited_and_returned_when_a_topic_is_deleted():
    store = Store()
    store.initialize()
    store.write(0, [StateRange(1, 1, ACKNOWLEDGED, 1)])
    store.shard.account.allowance = Allowance(100)
    with pytest.raises(KafkaError, match="COORDINATOR_NOT_AVAILABLE"):
        store.initialize(key=KEY._replace(partition=1))
    store.topics.clear()
    store.do(store.shard.timer(REFRESH, NOW))
    assert (store.shard.stored, store.shard.account.total) == ({}, 0)
