"""The planner's goals, on generated layouts and against exhaustive search."""

from collections import Counter
from itertools import combinations, product
from random import Random

import pytest

from barnabas.placement.disks import Disk, Space, plan_disks
from barnabas.placement.nodes import Nodes
from barnabas.placement.planner import (
    Layout,
    Scope,
    crowding,
    next_step,
    plan,
    planning,
)


def striped(topic, partitions, brokers, factor=3):
    return {(topic, n): [1 + (n + k) % brokers for k in range(factor)] for n in range(partitions)}


def no_racks(brokers):
    return dict.fromkeys(range(1, brokers + 1))


def stored(layout, broker):
    return sum(layout.sizes.get(k, 0) for k, each in layout.replicas.items() if broker in each)


def applied(layout, found):
    after = layout._replace(replicas={**layout.replicas, **found.changes})
    space = {
        b: Space(total, used + stored(after, b) - stored(layout, b))
        for b, (total, used) in layout.space.items()
    }
    return after._replace(space=space)


def counts(replicas, topic=None, first=None):
    return Counter(b for k, each in replicas.items() if topic in (None, k[0]) for b in each[:first])


def spread(found, brokers):
    return max(found[b] for b in brokers) - min(found[b] for b in brokers)


def generate(pick):
    def sometimes():
        return pick.randrange(3) == 0

    old = range(1, pick.randint(2, 8))
    names = pick.choice([[None], [None], "ab", "abc", ["a", "b", "c", None]])
    racks = {b: pick.choice(names) for b in range(1 + sometimes(), len(old) + pick.randint(2, 4))}
    replicas, sizes = {}, {}
    for topic in "tuvwxy"[: pick.randint(1, 6)]:
        factor, scale = pick.randint(1, min(5, len(old))), pick.choice((0, 10, 1000))
        for n in range(pick.choice((1, 1, 2, 3, 6, 12, 25))):
            replicas[topic, n] = pick.sample(old, factor)
            sizes[topic, n] = pick.randint(0, scale)
    layout = Layout(replicas, racks, pick.sample([*racks], sometimes()), sizes)
    if sometimes():
        used = {b: stored(layout, b) + pick.randrange(2000) for b in racks}
        space = {b: Space(int(n / pick.uniform(0.1, 1)) + 1, n) for b, n in used.items()}
        layout = layout._replace(space=space)
    return layout._replace(fixed={k for k in replicas if k[0] == "u"} if sometimes() else ())


def check_partitions(layout, after, found, scope, factor):
    racks = layout.racks
    for key, new in after.replicas.items():
        old = layout.replicas[key]
        able = [b for b in racks if b not in layout.closed or b in new]
        assert len(set(new)) == len(new)
        assert set(new) - set(old) <= racks.keys() - layout.closed
        if key in layout.fixed:
            assert new == old
        elif key in found.unplaced:
            assert len(new) >= min(len(old), factor or len(old))
            assert layout.space or len(able) < (factor or len(old))
        else:
            assert len(new) == (factor or len(old))
            assert set(new) <= racks.keys()
            if scope is Scope.DRAIN:
                assert factor or set(old) & racks.keys() <= set(new)
            elif crowding(new, racks) and len(set(racks.values())) > 1:
                best = min(crowding(each, racks) for each in combinations(able, len(new)))
                assert (crowding(new, racks) > best) == (key in found.unspread)
            while not factor and list(old) != new:
                step = next_step(old, new, racks, Nodes())
                assert len(set(step) - set(old)) == len(set(old) - set(step)) <= 1
                assert crowding(step, racks) <= max(crowding(old, racks), crowding(new, racks))
                old = step


def check_disks(layout, after, found, scope, factor):
    holders = counts(layout.replicas).keys()
    forced = factor or holders - layout.racks.keys() or len(set(layout.racks.values())) > 1
    high = found.marks.high
    for broker, (total, used) in after.space.items():
        limit = found.marks.repair if forced else high
        assert used <= layout.space[broker].used or used / total <= limit
        if used / total <= high or forced or scope is Scope.DRAIN:
            continue
        for key, each in after.replicas.items():
            if broker in each and key not in layout.fixed and (size := layout.sizes[key]):
                for other in after.space.keys() - {*each, *layout.closed}:
                    assert (after.space[other].used + size) / after.space[other].total > high


def check(seed):
    pick = Random(seed)
    layout = generate(pick)
    scope = pick.choice([*Scope, Scope.EVEN, Scope.EVEN])
    factor, by_bytes = pick.choice((None, None, None, 1, 3)), pick.randrange(4) == 0
    found = plan(layout, scope, factor=factor, by_bytes=by_bytes)
    after = applied(layout, found)
    check_partitions(layout, after, found, scope, factor)
    check_disks(layout, after, found, scope, factor)
    assert not plan(after, scope, factor=factor, by_bytes=by_bytes).changes
    assert layout.space or scope is Scope.DRAIN or not found.unspread
    limited = layout.closed or layout.space or found.unplaced or len({*layout.racks.values()}) > 1
    if scope is Scope.EVEN and not limited:
        for topic in {key[0] for key in layout.replicas if key not in layout.fixed}:
            assert spread(counts(after.replicas, topic), layout.racks) <= 1
            assert spread(counts(after.replicas, topic, 1), layout.racks) <= 1
        if not by_bytes and not layout.fixed:
            assert spread(counts(after.replicas), layout.racks) <= 1
            if len(set(map(len, after.replicas.values()))) == 1:
                assert spread(counts(after.replicas, None, 1), layout.racks) <= 1


@pytest.mark.slow
@pytest.mark.parametrize("layouts", [300, pytest.param(10_000, marks=pytest.mark.release)])
def test_the_goals_hold_on_generated_layouts(layouts):
    for seed in range(layouts):
        try:
            check(seed)
        except AssertionError as error:
            raise AssertionError(f"seed {seed}") from error


def test_no_layout_with_racks_is_more_even_than_the_plan():
    def unevenness(replicas):
        squares = [sum(n * n for n in counts(replicas, t).values()) for t in ("t", "u", None)]
        return squares[0] + squares[1], squares[2]

    for pick in map(Random, range(40)):
        racks = {b: pick.choice("abc") for b in range(4)}
        keys = [(pick.choice("tu"), n) for n in range(4)]
        layout = Layout({key: pick.sample(range(3), pick.randint(1, 3)) for key in keys}, racks)
        after = applied(layout, plan(layout)).replicas
        choices = [
            [c for c in combinations(racks, len(r)) if crowding(c, racks) <= crowding(r, racks)]
            for r in after.values()
        ]
        leaders = [[(b,) for b in each] for each in after.values()]
        for options, first in ((choices, None), (leaders, 1)):
            best = min(unevenness(dict(zip(keys, c, strict=True))) for c in product(*options))
            assert unevenness({key: each[:first] for key, each in after.items()}) == best


def test_a_join_copies_little_more_than_the_new_brokers_share():
    copied = needed = 0
    for pick in map(Random, range(100)):
        brokers, replicas = pick.randint(3, 6), {}
        for topic in "tuvw":
            replicas |= striped(topic, pick.choice((1, 3, 6, 12, 50)), brokers)
        layout = Layout(replicas, no_racks(brokers))
        layout = applied(layout, plan(layout))._replace(racks=no_racks(brokers + 1))
        changes = plan(layout).changes
        copied += sum(len(set(new) - set(layout.replicas[key])) for key, new in changes.items())
        needed += 3 * len(replicas) // (brokers + 1)
    assert copied <= 1.02 * needed


def test_the_smaller_partition_moves():
    layout = Layout(striped("t", 2, 1, 1), no_racks(2), sizes={("t", 0): 9, ("t", 1): 1})
    assert plan(layout).changes == {("t", 1): [2]}


@pytest.mark.parametrize("topics", ["tttt", "tuvw"])
def test_by_bytes_partitions_are_swapped_where_no_move_helps(topics):
    current = {(topic, n): [1 + n // 2] for n, topic in enumerate(topics)}
    layout = Layout(current, no_racks(2), sizes=dict(zip(current, (10, 10, 6, 6), strict=True)))
    after = applied(layout, plan(layout, by_bytes=True))
    assert [stored(after, broker) for broker in (1, 2)] == [16, 16]


@pytest.mark.parametrize("one_topic", [True, False])
def test_by_bytes_a_new_broker_leads_only_its_share_of_the_busy_partitions(one_topic):
    busy = {("b" if one_topic else f"b{n}", n): r for (_, n), r in striped("", 12, 3).items()}
    layout = Layout(busy | striped("quiet", 48, 3), no_racks(4), sizes=dict.fromkeys(busy, 1000))
    after = applied(layout, plan(layout, by_bytes=True)).replicas
    assert Counter(after[key][0] for key in busy) == {1: 3, 2: 3, 3: 3, 4: 3}


def test_nodes_that_share_a_nearly_full_volume_are_still_evened_out():
    replicas = striped("t", 4, 1, 1)
    space = dict.fromkeys((1, 2), Space(10_000, 9_300))
    assert (
        len(plan(Layout(replicas, no_racks(2), (), dict.fromkeys(replicas, 5), space)).changes) == 2
    )


def test_replicas_leave_a_disk_for_the_brokers_other_disks_and_then_for_other_brokers():
    sizes = {("t", 0): 50, ("t", 1): 30, ("t", 2): 5}
    disks = [Disk("a", 100, 85, False, sizes), Disk("b", 100, 45, False, {})]
    disks.append(Disk("cordoned", 100, 0, True, {}))
    assert plan_disks(disks) == {("t", 1): "b"}
    assert plan_disks(disks, fixed={("t", 1)}) == {("t", 2): "b"}
    assert plan_disks(disks, drain="a") == {("t", 1): "b", ("t", 2): "b"}
    layout = Layout(striped("t", 3, 1, 1), no_racks(2), evicted={("t", 0): [1]})
    assert plan(layout, Scope.DRAIN).changes == {("t", 0): [2]}


@pytest.mark.release
@pytest.mark.parametrize("topics", [1, 1_000, 100_000])
def test_a_large_cluster_is_planned_in_many_small_steps(topics):
    pick = Random(0)
    replicas = {(f"t{n % topics}", n): pick.sample(range(1, 96), 3) for n in range(100_000)}
    layout = Layout(replicas, no_racks(100))
    assert 100_000 < sum(1 for _ in planning(layout, Scope.EVEN)) < 5_000_000
    after = applied(layout, plan(layout)).replicas
    assert spread(counts(after), layout.racks) == spread(counts(after, None, 1), layout.racks) == 0
