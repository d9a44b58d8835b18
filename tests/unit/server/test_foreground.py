"""An event's turns of the loop are its own: whoever has time lets it pass, and not for ever."""

from __future__ import annotations

from barnabas.server.scheduling.foreground import PASSED
from tests.unit.server.test_crowd import Turning

TURNS = 4
"""Of an event: read, written, found, sent."""


def event(loop: Turning, turns: int = TURNS) -> None:
    """One that goes through so many, the one that begins included."""
    loop.done.append(-turns)
    if turns > 1:
        loop.foreground.soon(lambda: event(loop, turns - 1))


def test_an_event_passes_those_who_have_time() -> None:
    assert PASSED == TURNS - 1
    loop = Turning()
    for number in range(8):
        loop.add(number)
    assert loop.turn() == [0, 1]
    event(loop)
    assert [loop.turn() for _ in range(4)] == [[-3], [-2], [-1], [2, 3]]


def test_not_for_ever() -> None:
    loop = Turning()
    for number in range(8):
        loop.add(number)
    event(loop, 1_000)
    worked = [any(done >= 0 for done in loop.turn()) for _ in range(4 * (PASSED + 1))]
    assert worked == ([False] * PASSED + [True]) * 4


def test_what_one_does_oneself_is_nothing_to_wait_for() -> None:
    loop = Turning()
    for _ in range(8):
        loop.crowd.add(lambda: event(loop, 2))
    assert [loop.turn() for _ in range(3)] == [[-2, -2], [-1, -1, -2, -2], [-1, -1, -2, -2]]
