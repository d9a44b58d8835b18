"""The task assignor, alone and over rounds of rebalances."""

from dataclasses import replace
from random import Random

import pytest

from barnabas.streams.assignor import MemberState, TaskId, assign
from barnabas.streams.config import StreamsConfig

CONFIG = StreamsConfig()
BIG = 1_000_000
TASKS = [TaskId(0, n) for n in range(4)]


def owner_of(tasks, instance="a", generation=1):
    return MemberState(instance, generation, frozenset(tasks), frozenset(tasks))


def test_a_task_is_revoked_before_it_is_reassigned():
    members = {"a": owner_of(TASKS), "b": MemberState("b")}
    first = assign(dict.fromkeys(TASKS), members, CONFIG)
    assert (len(first["a"].active), first["a"].rejoin, first["b"].active) == (2, True, set())
    second = assign(dict.fromkeys(TASKS), members | {"a": owner_of(first["a"].active)}, CONFIG)
    assert second["a"].active == first["a"].active
    assert second["b"].active == set(TASKS) - first["a"].active


def test_large_state_is_warmed_up_before_its_task_moves():
    ends = dict.fromkeys(TASKS, BIG)
    members = {"a": owner_of(TASKS), "b": MemberState("b")}
    first = assign(ends, members, replace(CONFIG, max_warmup_replicas=1))
    assert (first["a"].active, first["a"].rejoin) == (set(TASKS), False)
    (warming,) = first["b"].warmup
    members["b"] = MemberState("b", offsets={warming: BIG - 10})
    assert assign(ends, members, CONFIG)["a"].active == set(TASKS) - {warming}


def test_the_tasks_of_a_crashed_member_go_to_their_standby():
    members = {
        "b": MemberState("b", 1, frozenset(TASKS[:2]), frozenset(TASKS)),
        "c": MemberState("c"),
    }
    result = assign(dict.fromkeys(TASKS, BIG), members, CONFIG)
    assert (result["b"].active, len(result["c"].warmup)) == (set(TASKS), 2)


def test_after_a_full_restart_tasks_return_to_their_state():
    members = {
        "x": MemberState("x", offsets=dict.fromkeys(TASKS[1::2], 50)),
        "y": MemberState("y", offsets=dict.fromkeys(TASKS[::2], 50)),
    }
    result = assign(dict.fromkeys(TASKS, 50), members, CONFIG)
    assert (result["x"].active, result["y"].active) == (set(TASKS[1::2]), set(TASKS[::2]))


def test_of_two_claims_the_later_generation_wins():
    members = {"a": owner_of(TASKS[:1], "a", 3), "b": owner_of(TASKS[:1], "b", 5)}
    result = assign({TASKS[0]: BIG}, members, CONFIG)
    assert (result["a"].active, result["b"].active) == (set(), {TASKS[0]})


def test_standbys_avoid_the_other_processes_of_the_same_instance():
    members = {name: MemberState(name[0]) for name in ("a1", "a2", "b1", "b2")}
    result = assign(dict.fromkeys(TASKS, 0), members, replace(CONFIG, num_standby_replicas=1))
    for task in TASKS:
        (active,) = [name for name, each in result.items() if task in each.active]
        (standby,) = [name for name, each in result.items() if task in each.standby]
        assert active[0] != standby[0]


@pytest.mark.parametrize("number", range(8))
def test_any_group_settles_in_balance_and_no_task_ever_has_two_owners(number):
    random = Random(number)
    for _ in range(25):
        ends = {
            TaskId(sub, n): end
            for sub in range(random.randint(1, 4))
            for end in [random.choice((None, 5, BIG))]
            for n in range(random.randint(1, 7))
        }
        config = replace(CONFIG, num_standby_replicas=random.randrange(3))
        members = {}
        for _ in range(4):
            for name in random.sample("abcde", 2):
                if members.pop(name, None) is None:
                    members[name] = MemberState(name)
            if members:
                members = settle(ends, members, config)


def settle(ends, members, config):
    for _ in range(40):
        result = assign(ends, members, config)
        for name, share in result.items():
            others = {t for other, each in members.items() if other != name for t in each.active}
            assert not share.active & (others | share.standby)
        members = {
            name: MemberState(name, 1, frozenset(s.active), frozenset(s.active | s.standby))
            for name, s in result.items()
        }
        if not any(share.rejoin or share.warmup for share in result.values()):
            break
    else:
        pytest.fail("it does not settle")
    assert sorted(task for share in result.values() for task in share.active) == sorted(ends)
    loads = [len(share.active) for share in result.values()]
    assert max(loads) - min(loads) <= 1
    again = assign(ends, members, config)
    assert all(again[name].active == share.active for name, share in result.items())
    return members
