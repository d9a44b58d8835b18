"""`check_events`: nothing is wrong with a clean history, and each planted fault is found."""

import random

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from barnabas.testing.checkers import (
    check_events,
    check_transformed,
    from_json,
    read_events,
    to_json,
)
from barnabas.testing.checkers.events import Event
from tests.testing.faults import FAULTS
from tests.testing.histories import clean_history

SEEDS = st.integers(0, 2**32)


def rules(events: list[Event]) -> set[str]:
    """The rules that are broken."""
    return {violation.rule for violation in check_events(events)}


@given(SEEDS)
def test_a_clean_history_has_no_violations(seed: int) -> None:
    assert check_events(clean_history(seed)) == []


@pytest.mark.parametrize("name", FAULTS)
@pytest.mark.slow
def test_each_fault_is_found(name: str) -> None:
    fault, rule = FAULTS[name]
    planted = 0
    for seed in range(40):
        spoilt = fault(clean_history(seed), random.Random(seed))
        if spoilt is not None:
            planted += 1
            assert rule in rules(spoilt), seed
    assert planted >= 10


@given(SEEDS, st.sampled_from(sorted(FAULTS)), SEEDS)
def test_faults_at_random_are_found(seed: int, name: str, chance: int) -> None:
    fault, rule = FAULTS[name]
    spoilt = fault(clean_history(seed), random.Random(chance))
    assume(spoilt is not None)
    assert spoilt is not None
    assert rule in rules(spoilt)


@pytest.mark.slow
@given(SEEDS)
def test_a_history_round_trips_through_json_lines(seed: int) -> None:
    events = clean_history(seed)
    assert read_events([to_json(event) for event in events]) == events


@pytest.mark.parametrize(
    "line",
    [
        "",
        "[]",
        "{}",
        '{"event":"stolen","client":"c","at":1}',
        '{"event":"crashed","client":"c"}',
        '{"event":"crashed","client":"c","at":"1"}',
        '{"event":"crashed","client":"c","at":1,"why":"?"}',
        '{"event":"begun","client":"c","at":1,"transaction":7}',
        '{"event":"revoked","client":"c","at":1,"group":"g","partitions":"t-0"}',
        '{"event":"revoked","client":"c","at":1,"group":"g","partitions":[["t"]]}',
    ],
)
def test_a_line_that_is_not_an_event_is_refused(line: str) -> None:
    with pytest.raises(ValueError, match="no event of a client"):
        from_json(line)


def test_unread_records_are_not_lost_in_an_incomplete_history() -> None:
    events = clean_history(3)
    last = max(event.at for event in events)
    lines = [
        f'{{"event":"produced","client":"p1","at":{last + 1},"topic":"orders","value":"late"}}',
        f'{{"event":"acked","client":"p1","at":{last + 2},"topic":"orders","partition":0,'
        '"offset":9999,"value":"late"}',
    ]
    events += read_events(lines)
    assert {each.rule for each in check_events(events)} == {"lost"}
    assert check_events(events, complete=False) == []


@pytest.mark.parametrize(
    ("outputs", "found"),
    [
        ([["A1", "A2"], ["B1"]], set()),
        ([["B1", "A1"], ["A2"]], set()),
        ([["A2", "A1"], ["B1"]], {"reordered"}),
        ([["A1"], ["B1"]], {"lost"}),
        ([["A1", "A2", "A2"], ["B1"]], {"duplicated"}),
        ([["A1", "A2"], ["B1", "C1"]], {"phantom"}),
    ],
)
def test_check_transformed_requires_the_output_to_match_the_input_exactly(
    outputs: list[list[str]], found: set[str]
) -> None:
    inputs = [["a1", "b1"], ["a2"]]
    checked = check_transformed(inputs, outputs, str.upper, lambda value: value[0])
    assert {violation.rule for violation in checked} == found


def test_a_late_revocation_is_excused_if_the_member_then_reports_lost_partitions() -> None:
    """An answer of before it was put out came late; a commit in between shows that it was in."""
    lines = [
        '{"event":"assigned","client":"a","at":1,"group":"g","generation":1,"partitions":[["t",0],["t",1]]}',
        '{"event":"assigned","client":"b","at":5,"group":"g","generation":2,"partitions":[["t",0],["t",1]]}',
        '{"event":"revoked","client":"a","at":6,"group":"g","partitions":[["t",0]]}',
        '{"event":"assigned","client":"a","at":7,"group":"g","generation":1,"partitions":[]}',
        '{"event":"lost","client":"a","at":9,"group":"g","partitions":[["t",1]]}',
    ]
    assert rules(read_events(lines)) == set()
    assert rules(read_events(lines[:-1])) == {"owned twice"}
    commit = '{"event":"committed","client":"a","at":8,"group":"g","begun":7,"offsets":[["t",1,1]]}'
    assert "owned twice" in rules(read_events([*lines, commit]))


def test_a_late_revocation_is_excused_if_the_client_rejoins_as_a_new_member() -> None:
    """It learnt that it had been put out when it had nothing left to lose."""
    lines = [
        '{"event":"assigned","client":"a","at":1,"group":"g","partitions":[["t",0]]}',
        '{"event":"assigned","client":"b","at":5,"group":"g","partitions":[["t",0]]}',
        '{"event":"revoked","client":"a","at":6,"group":"g","partitions":[["t",0]]}',
        '{"event":"lost","client":"a","at":7,"group":"g","partitions":[]}',
        '{"event":"assigned","client":"a","at":8,"group":"g","partitions":[["t",1]]}',
    ]
    assert rules(read_events(lines)) == set()
    assert rules(read_events([*lines[:3], lines[4]])) == {"owned twice"}


def test_a_killed_member_may_have_been_evicted_before_its_crash() -> None:
    """It had no time to learn it; that it was a member still is shown by a commit alone."""
    mine = '"group":"g","partitions":[["t",0]]'
    lines = [
        f'{{"event":"assigned","client":"a","at":1,{mine}}}',
        f'{{"event":"assigned","client":"b","at":5,{mine}}}',
        '{"event":"crashed","client":"a","at":9}',
    ]
    assert rules(read_events(lines)) == set()
    assert rules(read_events(lines[:2])) == {"owned twice"}
    commit = '"group":"g","begun":6,"offsets":[["t",0,3]]'
    lines.append(f'{{"event":"committed","client":"a","at":7,{commit}}}')
    assert rules(read_events(lines)) == {"fenced"}


def test_an_assignment_that_is_reported_late_does_not_prove_membership() -> None:
    """A member wakes from a pause, finishes its old rebalance, and only then learns that it is out."""
    one, two = '"group":"g","partitions":[["t",0]]', '"group":"g","partitions":[["t",1]]'
    lines = [
        f'{{"event":"assigned","client":"a","at":1,{one},"generation":1}}',
        f'{{"event":"assigned","client":"b","at":2,{one},"generation":3}}',
        f'{{"event":"revoked","client":"a","at":3,{one}}}',
        f'{{"event":"assigned","client":"a","at":4,{two},"generation":2}}',
        f'{{"event":"lost","client":"a","at":5,{two}}}',
    ]
    assert rules(read_events(lines)) == set()
    assert rules(read_events(lines[:-1])) == {"owned twice"}
    lines[3] = lines[3].replace('"generation":2', '"generation":3')
    assert rules(read_events(lines)) == {"owned twice"}


def test_an_evicted_member_may_take_up_its_old_partitions_again() -> None:
    """It rewinds after an aborted transaction, before it has learnt that it is out."""
    mine = '"group":"g","partitions":[["t",0]]'
    lines = [
        f'{{"event":"assigned","client":"a","at":1,{mine},"generation":2}}',
        f'{{"event":"assigned","client":"b","at":2,{mine},"generation":4}}',
        f'{{"event":"revoked","client":"a","at":3,{mine}}}',
        f'{{"event":"assigned","client":"a","at":4,{mine},"generation":2}}',
        f'{{"event":"lost","client":"a","at":5,{mine}}}',
    ]
    assert rules(read_events(lines)) == set()
    assert rules(read_events(lines[:-1])) == {"owned twice"}
    lines[3] = lines[3].replace('"generation":2', '"generation":5')
    assert rules(read_events(lines)) == {"owned twice"}


def test_a_commit_without_a_response_may_take_effect_after_a_later_one() -> None:
    """That very offset, once its client has given up waiting."""

    def committed(at: int, offset: int) -> str:
        told = f'"group":"g","begun":{at - 1},"offsets":[["t",0,{offset}]]'
        return f'{{"event":"committed","client":"a","at":{at},{told}}}'

    unanswered = (
        '{"event":"unanswered","client":"a","at":3,"group":"g","offsets":[["t",0,5]]}',
        committed(5, 8),
    )
    taken_over = (
        '{"event":"assigned","client":"b","at":9,"group":"g","partitions":[["t",0]]}',
        '{"event":"consumed","client":"b","at":10,"topic":"t","partition":0,"records":[[5,"v"]],"group":"g"}',
    )
    late = read_events([*unanswered, committed(7, 5), *taken_over])
    assert not rules(late) & {"commit back", "commit lost"}
    assert rules(late[1:]) >= {"commit back", "commit lost"}
    assert "commit back" in rules(read_events([*unanswered, committed(7, 4)]))
