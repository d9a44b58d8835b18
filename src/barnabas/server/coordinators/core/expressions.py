"""Compiles clients' regular expressions, with RE2's syntax, linear matching time and size limits.

The RE2 library is used if it is installed, and `barnabas.automata` otherwise. The cost of matching
is measured in *steps*: one step is one instruction of the compiled pattern, run for one character.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final

from barnabas.automata.matching import Pattern

try:
    import re2
except ImportError:
    re2 = None

#: Limits on a pattern's length and on its Unicode classes. Compiling blocks the event loop, and
#: these keep the worst known case near 10 ms. A long pattern is slow to parse, and each Unicode
#: class (`\pL` has hundreds of ranges) takes 0.25 ms.
BYTES_MAX: Final = 8_192
UNICODE_CLASSES_MAX: Final = 32
#: RE2's `max_mem` when a pattern is checked. It allows about 3,000 instructions, and a plain
#: character takes one. The size is limited because a chain of `a?` takes quadratic time.
PROGRAM_BYTES: Final = 40 << 10
#: These two apply without RE2. `GROWTH_MAX` limits how many instructions the repeats in a pattern
#: may add. `STEP_COST` is how many RE2 steps take as long as one step of `barnabas.automata`.
GROWTH_MAX: Final = 4_000
STEP_COST: Final = 20
_ERRORS: Final = (ValueError,) if re2 is None else (ValueError, re2.error)


class BadExpression(ValueError):
    """The expression does not compile or is too large."""


def check_expression(regex: str) -> int:
    """Check an expression against the limits, and return its worst-case steps per character.

    Raises `BadExpression`.
    """
    try:
        if len(regex.encode()) > BYTES_MAX:
            raise BadExpression(f"longer than {BYTES_MAX} bytes")
        if regex.count(r"\p") + regex.count(r"\P") > UNICODE_CLASSES_MAX:
            raise BadExpression(f"more than {UNICODE_CLASSES_MAX} classes of Unicode characters")
        if re2 is None:
            return Pattern(regex, GROWTH_MAX).steps * STEP_COST
        options = _options()
        options.max_mem = PROGRAM_BYTES
        size: int = re2.compile(regex, options).programsize
    except _ERRORS as error:
        reason = error.args[0]
        raise BadExpression(
            reason.decode(errors="replace") if isinstance(reason, bytes) else str(error)
        ) from error
    return size


def whole_matcher(regex: str) -> Callable[[str], Iterable[bool]]:
    """Compile `regex` into a function that tests whether it matches an entire name.

    The function returns an iterable. Each False in it marks a point where the caller may pause, and
    a final True means that the name matches.

    With RE2 the pattern is compiled as a set of one, because the library's `fullmatch` allocates
    objects and costs ten times as much. The set keeps RE2's default memory budget, because it would
    match more slowly with less. Raises `BadExpression`.
    """
    try:
        if re2 is None:
            return Pattern(regex).scan
        matcher = re2.Set.FullMatchSet(_options())
        matcher.Add(regex)
        matcher.Compile()
    except _ERRORS as error:
        raise BadExpression(str(error)) from error
    return lambda name: (True,) if matcher.Match(name) else ()


def _options() -> Any:
    options = re2.Options()
    options.log_errors = False
    return options
