"""The tests' own way to wait fails when it should, and says why."""

import asyncio

import pytest

from tests.support import waiting
from tests.support.waiting import attempts, eventually, eventually_async


def test_the_first_true_result_is_returned_and_ignored_errors_are_passed():
    results = iter([lambda: 0, lambda: 1 / 0, lambda: "found"])
    assert eventually(lambda: next(results)(), ignoring=ZeroDivisionError) == "found"
    with pytest.raises(ZeroDivisionError):
        eventually(lambda: 1 / 0, ignoring=KeyError)


def test_expiry_names_the_subject_and_the_last_result(monkeypatch):
    with pytest.raises(AssertionError, match=r"for a leader; the last result was \[\]"):
        eventually(list, lambda: "a leader", seconds=0.01)
    with pytest.raises(AssertionError, match="for a leader"):
        list(attempts("a leader", seconds=0.01))

    async def never():
        return False

    monkeypatch.setattr(waiting, "PATIENCE_S", 0.01)
    with pytest.raises(AssertionError, match="for a leader"):
        asyncio.run(eventually_async(never, "a leader"))
