"""A decision says what the new result is, and covers no other. Pure.

A decision that only named an observation would accept whatever a later fault made of it. So each
has one of the outcomes below, and none of these lets a decision run its own code on the new result.
"""

import json
import re
from collections.abc import Callable
from dataclasses import dataclass

from tests.compare.differences import NOTHING, Difference, as_text


@dataclass(frozen=True)
class Is:
    """The new result is this value."""

    value: object

    def holds(self, difference):
        return difference.kind == "result" and difference.new == as_text(self.value)


@dataclass(frozen=True)
class Right:
    """The new result is the one that the scenario gave to `seen.checked` as right."""

    def holds(self, difference):
        return difference.is_right


@dataclass(frozen=True)
class FromOld:
    """The new result is what this function makes of the old one."""

    function: Callable

    def holds(self, difference):
        if difference.kind != "result" or difference.old == NOTHING:
            return False
        return Is(self.function(json.loads(difference.old))).holds(difference)


@dataclass(frozen=True)
class AtMost:
    """The new count is no higher than this."""

    limit: int

    def __post_init__(self):
        if not isinstance(self.limit, int):
            raise TypeError(f"{self.limit} is not a whole number")

    def holds(self, difference):
        return difference.kind == "count" and int(difference.new) <= self.limit


@dataclass(frozen=True)
class _Message:
    """The whole text of a message. Each `{}` in it stands for one word, such as a column's name."""

    text: str

    def __post_init__(self):
        words = self.text.split()
        if 2 * sum("{}" in each for each in words) >= len(words):
            raise ValueError(f"most words of a message must be given: {self.text!r}")

    def matches(self, text):
        return bool(re.fullmatch(r"\S+".join(map(re.escape, self.text.split("{}"))), text))


class Warns(_Message):
    """This warning is new."""

    def holds(self, difference):
        return difference.kind == "warnings" and self.matches(difference.new)


class NoLongerWarns(_Message):
    """This warning is gone."""

    def holds(self, difference):
        return difference.kind == "warnings" and self.matches(difference.old)


class Fails(_Message):
    """The work now fails with this error."""

    def holds(self, difference):
        return difference.kind == "error" and self.matches(difference.new)


type Outcome = Is | Right | FromOld | AtMost | Warns | NoLongerWarns | Fails


@dataclass(frozen=True)
class Decision:
    """Differences that we mean. They first show against the release `since`.

    `reason` says in a sentence why users gain by them, and `outcome` is what the new code
    promises. `names` are the observations' names, in which a `*` stands for any text.
    """

    since: str
    reason: str
    names: tuple[str, ...]
    outcome: Outcome

    def __post_init__(self):
        if type(self.outcome) not in Outcome.__value__.__args__:
            raise TypeError(f"say what the new result is, with one of {Outcome.__value__}")

    def covers(self, difference: Difference):
        patterns = (".*".join(map(re.escape, each.split("*"))) for each in self.names)
        is_named = any(re.fullmatch(each, difference.name) for each in patterns)
        return is_named and self.outcome.holds(difference)
