"""Plans of `barnabas cluster rebalance`."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from barnabas.cli.cluster.rebalance_plan import TOLERANCE, plan


def assignments(brokers, factor):
    replicas = st.permutations(brokers).map(lambda order: order[:factor])
    keys = st.tuples(st.sampled_from("abc"), st.integers(0, 12))
    return st.dictionaries(keys, replicas, min_size=1)


def spread(brokers, held):
    counts = Counter(held)
    return max(counts[b] for b in brokers) - min(counts[b] for b in brokers)


@given(
    st.integers(1, 3).flatmap(lambda n: assignments([1, 2, 3, 4], n)), st.sampled_from([None, 1, 3])
)
def test_brokers_end_up_even_and_a_second_plan_changes_nothing(current, factor):
    racks = dict.fromkeys([2, 3, 4, 5, 6])
    after = plan(current, racks, factor)
    for key, replicas in after.items():
        assert len(set(replicas)) == len(replicas) == (factor or len(current[key]))
        assert set(replicas) <= racks.keys()
    assert spread(racks, [b for each in after.values() for b in each]) <= 1
    for topic in "abc":
        assert spread(racks, [b for k, each in after.items() if k[0] == topic for b in each]) <= 1
    assert plan(after, racks, factor) == after


@given(assignments([1, 2, 3, 4, 5], 2))
def test_no_partition_loses_a_rack(current):
    racks = {1: "a", 2: "a", 3: "a", 4: "b", 5: "c", 6: "a"}
    for key, replicas in plan(current, racks).items():
        assert len({racks[b] for b in replicas}) >= len({racks[b] for b in current[key]})


def test_a_new_broker_gets_its_share_and_nothing_else_moves():
    current = {("t", n): [1 + (n + k) % 3 for k in range(3)] for n in range(12)}
    after = plan(current, dict.fromkeys([1, 2, 3, 4]))
    assert Counter(b for key in after for b in after[key] if b not in current[key]) == {4: 9}
    assert Counter(each[0] for each in after.values()) == {1: 3, 2: 3, 3: 3, 4: 3}


def test_leadership_is_passed_along_a_chain():
    current = {("t", 0): [1, 2], ("t", 1): [1, 2], ("t", 2): [2, 3]}
    assert sorted(each[0] for each in plan(current, {1: "a", 2: "b", 3: "a"}).values()) == [1, 2, 3]


def stored(layout, sizes, broker):
    return sum(sizes[key] for key, each in layout.items() if broker in each)


@given(st.integers(1, 3).flatmap(lambda n: assignments([1, 2, 3, 4], n)), st.data())
def test_by_bytes_no_single_move_would_even_out_more(current, data):
    racks = dict.fromkeys([1, 2, 3, 4, 5])
    sizes = {key: data.draw(st.integers(0, 1_000)) for key in current}
    after = plan(current, racks, sizes=sizes)
    held = {broker: stored(after, sizes, broker) for broker in racks}
    assert max(held.values()) <= max(stored(current, sizes, broker) for broker in racks)
    for key, replicas in after.items():
        assert len(set(replicas)) == len(current[key])
        for source in replicas:
            for target in racks.keys() - set(replicas):
                gap = held[source] - held[target]
                assert not 0 < sizes[key] < gap or gap <= TOLERANCE * held[source]
    assert plan(after, racks, sizes=sizes) == after


def test_by_bytes_partitions_are_swapped_where_no_move_helps():
    current = {("t", 0): [1], ("t", 1): [1], ("t", 2): [2], ("t", 3): [2]}
    sizes = dict(zip(current, (10, 10, 6, 6), strict=True))
    after = plan(current, {1: None, 2: None}, sizes=sizes)
    assert [stored(after, sizes, broker) for broker in (1, 2)] == [16, 16]


@given(assignments([1, 2, 3, 4, 5], 2), st.booleans())
def test_a_closed_broker_gets_no_new_replicas_and_racks_are_kept(current, by_bytes):
    racks = {1: "a", 2: "a", 3: "a", 4: "b", 5: "c", 6: "a"}
    sizes = {key: 1 + key[1] for key in current} if by_bytes else None
    for key, replicas in plan(current, racks, closed={2, 6}, sizes=sizes).items():
        assert {2, 6}.intersection(replicas) <= set(current[key])
        assert len({racks[b] for b in replicas}) >= len({racks[b] for b in current[key]})


@given(assignments([1, 2, 3, 4], 2))
def test_without_evening_out_only_the_leaving_brokers_replicas_move(current):
    for key, replicas in plan(current, dict.fromkeys([2, 3, 4, 5]), even_out=False).items():
        kept = [broker for broker in current[key] if broker != 1]
        assert replicas[: len(kept)] == kept
        assert len(set(replicas) - {1}) == 2


def test_too_few_brokers():
    with pytest.raises(ValueError, match="t needs 3 replicas, and 2 brokers"):
        plan({("t", 0): [1]}, {1: None, 2: None}, 3)
