"""Compiles RE2's syntax to a nondeterministic automaton (Thompson's construction).

The automaton is a list of instructions. Jumps are relative, so parts of a program can be
concatenated and repeated as plain lists.
"""

import re
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from barnabas.automata.characters import ESCAPE, Predicate, bracketed, single

_NUMBER: Final = "(?:0|[1-9][0-9]{0,8})"
_TOKEN: Final = re.compile(
    rf"(?P<repeat>[*+?]|\{{{_NUMBER}(?:,{_NUMBER}?)?\}})(?P<lazy>\?)?"
    r"|\(\?P?<(?P<name>\w+)>|\(\?(?P<on>[imsU]*)(?:-(?P<off>[imsU]+))?[:)]|\(\?.?"
    rf"|\\Q(?P<quoted>.*?)(?:\\E|\Z)|{ESCAPE}|.",
    re.DOTALL,
)
_COUNTS: Final = {"*": "0,", "+": "1,", "?": "0,1"}
_COUNT_MAX: Final = 1_000
_DEPTH_MAX: Final = 200


class Instruction(NamedTuple):
    """One state of the automaton."""

    jumps: tuple[int, ...] = (1,)
    """The relative offsets of the possible next instructions, the preferred one first."""
    accepts: Predicate | None = None
    """If set, the instruction consumes one character, which must satisfy this predicate."""
    anchor: str = ""
    """If set, the instruction matches only where this anchor holds. It is one of `^$AzbB`."""
    slot: int | None = None
    """If set, the current position is saved in this slot. Group n uses slots 2n and 2n + 1."""


Code = list[Instruction]


@dataclass
class _Group:
    """A group whose `)` has not been read yet."""

    flags: frozenset[str]
    number: int | None
    branches: list[list[Code]] = field(default_factory=lambda: [[]])

    def code(self) -> Code:
        branches = [[each for piece in branch for each in piece] for branch in self.branches]
        code = branches[0]
        if len(branches) > 1:
            code, starts, end = [], [], sum(map(len, branches)) + len(branches)
            for branch in branches:
                starts.append(len(code) + 1)
                code += [*branch, Instruction((end - len(code) - len(branch),))]
            code.insert(0, Instruction(tuple(starts)))
        if self.number is None:
            return code
        return [Instruction(slot=2 * self.number), *code, Instruction(slot=2 * self.number + 1)]


class Program:
    """A compiled pattern. A match is a path from the first instruction to the end of `code`."""

    def __init__(self, text: str, growth_max: int) -> None:
        """Compile the pattern `text`. Raises `ValueError`.

        Expanding repetitions such as `x{100}` may add at most `growth_max` instructions.
        """
        self.groups = 0
        self.names: dict[str, int] = {}
        self._growth_left = growth_max
        self._open = [_Group(frozenset(), 0)]
        at, repeated = 0, False
        while token := _TOKEN.match(text, at):
            if repeated and token["repeat"]:
                raise ValueError(f"bad repetition operator: {token[0]}")
            at, repeated = self._read(token), bool(token["repeat"])
        if len(self._open) > 1:
            raise ValueError("missing )")
        self.code = self._open.pop().code()

    def _read(self, token: re.Match[str]) -> int:
        """Compile one token, and return the position of the next token."""
        word, end, group = token[0], token.end(), self._open[-1]
        pieces, ignore_case = group.branches[-1], "i" in group.flags
        if token["repeat"]:
            if not pieces:
                raise ValueError(f"no argument for repetition operator: {word}")
            lazy = bool(token["lazy"]) != ("U" in group.flags)
            pieces[-1] = self._repeat(pieces[-1], token["repeat"], lazy)
        elif word[0] == "(":
            self._begin(token)
        elif word == ")" and len(self._open) > 1:
            self._open[-2].branches[-1].append(self._open.pop().code())
        elif word in (")", "\\"):
            raise ValueError(f"unexpected {word}")
        elif word == "|":
            group.branches.append([])
        elif word in ("^", "$", r"\A", r"\z", r"\b", r"\B"):
            of_text = {} if "m" in group.flags else {"^": "A", "$": "z"}
            pieces.append([Instruction(anchor=of_text.get(word, word[-1]))])
        elif word == "[":
            accepts, end = bracketed(token.string, end, ignore_case)
            pieces.append([Instruction(accepts=accepts)])
        elif word == ".":
            pieces.append([Instruction(accepts=bool if "s" in group.flags else "\n".__ne__)])
        else:
            words = [word] if token["quoted"] is None else token["quoted"]
            pieces += ([Instruction(accepts=single(each, ignore_case))] for each in words)
        return end

    def _begin(self, token: re.Match[str]) -> None:
        flags = self._open[-1].flags.union(token["on"] or "").difference(token["off"] or "")
        if len(self._open) > _DEPTH_MAX:
            raise ValueError(f"more than {_DEPTH_MAX} nested groups")
        if token[0] == "(" or token["name"]:
            self.groups += 1
            if token["name"]:
                self.names.setdefault(token["name"], self.groups)
            self._open.append(_Group(flags, self.groups))
        elif token["on"] is None:
            raise ValueError(f"invalid perl operator: {token[0]}")
        elif token[0].endswith(":"):
            self._open.append(_Group(flags, None))
        else:
            self._open[-1].flags = flags

    def _repeat(self, code: Code, operator: str, lazy: bool) -> Code:
        def choice(again: int, leave: int) -> Instruction:
            return Instruction((leave, again) if lazy else (again, leave))

        counts = _COUNTS.get(operator, operator[1:-1]).split(",")
        least, size = int(counts[0]), len(code)
        copies = int(counts[-1] or least or 1)
        if not least <= copies <= _COUNT_MAX:
            raise ValueError(f"invalid repetition size: {operator}")
        self._growth_left -= max(copies - 1, 0) * size + copies - least
        if self._growth_left < 0:
            raise ValueError("pattern too large")
        if not counts[-1]:
            loop = [*code * copies, choice(-size, 1)]
            return loop if least else [choice(1, size + 2), *loop]
        repeated = code * least
        for left in range(copies - least, 0, -1):
            repeated += [choice(1, left * (size + 1)), *code]
        return repeated
