"""Matches a text against a compiled `Program`, in linear time.

A *path* is one possible way through the program. All paths advance together, one character at a
time, so there is no backtracking.

Whether a text matches is decided by a lazy DFA. Its state is the set of instructions that the paths
have reached, and its transitions are cached. Finding the groups takes a second, slower pass (Pike's
VM), which runs only when a group is requested. In that pass, each path carries *slots*: the start
and end position of each group.
"""

import string
from collections.abc import Callable, Iterator
from functools import cache, cached_property
from itertools import takewhile
from typing import Final

from barnabas.automata.characters import Predicate
from barnabas.automata.program import Program

#: `scan` yields after this many steps, so that its caller can do other work. A step is at most one
#: visit to an instruction.
STEPS_AT_ONCE: Final = 10_000
#: The cache of transitions is cleared when it exceeds this size, counting both the transitions and
#: the instructions in their states.
CACHE_MAX: Final = 50_000
#: The kinds of character that anchors distinguish: a word character ("w"), a newline, the start or
#: end of the text (""), and any other character (" ").
_KINDS: Final = {"": "", "\n": "\n"} | dict.fromkeys(f"{string.ascii_letters}{string.digits}_", "w")

_Slots = tuple[int, ...]
#: The live paths, in order of preference. Each maps its next instruction's index to its slots.
_Paths = dict[int, _Slots]
#: The instruction index of a path that has reached the end of the program.
_MATCHED: Final = -1
_State = frozenset[int]


@cache
def _anchors(before: str, after: str) -> str:
    """The anchors (letters of `^$AzbB`) that match between characters of these two kinds."""
    boundary = "b" if (before == "w") != (after == "w") else "B"
    return boundary + {"": "A^", "\n": "^"}.get(before, "") + {"": "z$", "\n": "$"}.get(after, "")


class Pattern:
    """A compiled regular expression, with the subset of `re.Pattern`'s API that Barnabas uses."""

    def __init__(self, text: str, growth_max: int = 100_000) -> None:
        """Compile the pattern `text`. Raises `ValueError`.

        Expanding repetitions such as `x{100}` may add at most `growth_max` instructions.
        """
        program = Program(text, growth_max)
        self.pattern, self.groups, self.groupindex = text, program.groups, program.names
        self.steps = len(program.code) + len(text)
        """An upper bound on the steps per input character.

        The pattern's length is added to account for testing the members of character classes.
        """
        self._code = program.code
        self._transitions: dict[tuple[_State, str, str, bool], tuple[_State, str, bool]] = {}
        self._cached = 0

    def fullmatch(self, text: str) -> Match | None:
        """Match the whole text, or return None."""
        return self._find(text, 0, whole=True)

    def match(self, text: str, at: int = 0) -> Match | None:
        """Match starting at the position `at`, or return None."""
        return self._find(text, at)

    def search(self, text: str) -> Match | None:
        """Find the leftmost match, or return None."""
        return self._find(text, 0, anywhere=True)

    def _find(
        self, text: str, at: int, whole: bool = False, anywhere: bool = False
    ) -> Match | None:
        if any(self.scan(text, at, whole, anywhere)):
            return Match(self, text, lambda: self._slots(text, at, whole, anywhere))
        return None

    def scan(
        self, text: str, at: int = 0, whole: bool = True, anywhere: bool = False
    ) -> Iterator[bool]:
        """Match incrementally. Yields False every `STEPS_AT_ONCE` steps, and True on a match.

        If the text doesn't match, the iterator ends without yielding True.
        """
        state, kind, steps = frozenset([0]), _KINDS.get(text[at - 1 : at], " "), 0
        for position in range(at, len(text) + 1):
            key = state, kind, (char := text[position : position + 1]), anywhere
            if (transition := self._transitions.get(key)) is None:
                transition = self._transitions[key] = self._transition(*key)
                steps += self.steps
            state, kind, matched = transition
            if matched and not (whole and char):
                yield True
                return
            if not state:
                return
            steps += len(state)
            if steps >= STEPS_AT_ONCE:
                steps = 0
                yield False

    def _transition(
        self, state: _State, kind: str, char: str, anywhere: bool
    ) -> tuple[_State, str, bool]:
        """Compute one DFA transition. `kind` is the kind of the previous character.

        Returns the state after `char`, the kind of `char`, and whether a match ends before `char`.
        """
        paths = self._advance(dict.fromkeys(state, ()), kind, char, 0)
        matched = paths.pop(_MATCHED, None) is not None
        self._cached += 10 + len(paths)
        if self._cached > CACHE_MAX:
            self._cached = 0
            self._transitions.clear()
        return frozenset([*paths, 0] if anywhere else paths), _KINDS.get(char, " "), matched

    def _slots(self, text: str, at: int, whole: bool, anywhere: bool) -> _Slots:
        """The groups' positions in the preferred match."""
        best = unset = (-1,) * (2 * self.groups + 2)
        paths = {0: unset}
        for position in range(at, len(text) + 1):
            kind = _KINDS.get(text[position - 1 : position], " ")
            paths = self._advance(paths, kind, text[position : position + 1], position)
            if _MATCHED in paths:
                best, anywhere = paths[_MATCHED], False
                if whole:
                    del paths[_MATCHED]
                else:
                    paths = dict(takewhile(lambda path: path[0] != _MATCHED, paths.items()))
            if anywhere:
                paths[0] = unset
            elif not paths:
                break
        return best

    def _advance(self, paths: _Paths, kind: str, char: str, position: int) -> _Paths:
        """Advance all paths over `char`. Where paths merge, keep only the preferred one."""
        anchors = _anchors(kind, _KINDS.get(char, " "))
        pending, seen = list(reversed(paths.items())), set()
        verdicts: dict[Predicate, bool] = {}
        after: _Paths = {}
        while pending:
            index, slots = pending.pop()
            if index in seen:
                continue
            seen.add(index)
            if index == len(self._code):
                after[_MATCHED] = slots
                continue
            jumps, accepts, anchor, slot = self._code[index]
            if accepts is not None:
                if accepts not in verdicts:
                    verdicts[accepts] = bool(char) and accepts(char)
                if verdicts[accepts]:
                    after[index + 1] = slots
            elif not anchor or anchor in anchors:
                if slots and slot is not None:
                    slots = (*slots[:slot], position, *slots[slot + 1 :])
                pending += [(index + jump, slots) for jump in reversed(jumps)]
        return after


class Match:
    """A successful match, with the subset of `re.Match`'s API that Barnabas uses."""

    def __init__(self, pattern: Pattern, text: str, find_slots: Callable[[], _Slots]) -> None:
        self._names, self._text, self._find_slots = pattern.groupindex, text, find_slots

    @cached_property
    def _slots(self) -> _Slots:
        return self._find_slots()

    def span(self, group: int | str = 0) -> tuple[int, int]:
        """The start and end of a group. Both are -1 if the group took no part in the match."""
        slot = 2 * (self._names[group] if isinstance(group, str) else group)
        return self._slots[slot], self._slots[slot + 1]

    def groups(self) -> tuple[str | None, ...]:
        """The texts of all groups, starting with group 1."""
        return tuple(map(self.group, range(1, len(self._slots) // 2)))

    def group(self, group: int | str = 0) -> str | None:
        """The text of a group, or None if it took no part in the match."""
        start, end = self.span(group)
        return None if start < 0 else self._text[start:end]
