"""Checks subscriptions' regular expressions, and matches them against topic names (KIP-848).

The expressions have RE2's syntax, and match in linear time (`core/expressions.py`).
"""

from collections.abc import Iterable, Iterator
from typing import Final

from barnabas.server.coordinators.core.expressions import (
    BadExpression,
    check_expression,
    whole_matcher,
)
from barnabas.wire.errors import ErrorCode, KafkaError

#: How many (expression, name) pairs are matched before yielding to the event loop. They take about
#: 5 ms.
PAIRS_AT_ONCE: Final = 3_000
#: Matching takes up to one step (25 ns) for each character of the name and each instruction of the
#: pattern. This many steps count as one more pair towards `PAIRS_AT_ONCE`.
STEPS_OF_PAIR: Final = 200


def check_regex(regex: str) -> None:
    """Raise `KafkaError` INVALID_REGULAR_EXPRESSION if the expression is invalid or too large."""
    try:
        check_expression(regex)
    except BadExpression as error:
        raise KafkaError(
            ErrorCode.INVALID_REGULAR_EXPRESSION,
            f"SubscribedTopicRegex `{regex[:100]}` is not a valid regular expression: {error}",
        ) from error


def _steps(regex: str) -> int:
    """The most matching steps that the expression takes per character.

    An expression that another release accepted may exceed this release's limits. It is given a cost
    so high that the matching yields after every name.
    """
    try:
        return check_expression(regex)
    except BadExpression:
        return PAIRS_AT_ONCE * STEPS_OF_PAIR


def resolve_in_steps(
    regexes: Iterable[str], names: Iterable[str], found: dict[str, set[str]]
) -> Iterator[None]:
    """Store each expression's matching names in `found`. Yields every few milliseconds.

    An expression that does not compile (another release may have accepted it) matches nothing.
    """
    names = list(names)
    tried = 0
    for regex in regexes:
        matches = found[regex] = set()
        # Yield after compiling each expression, because clients control how expensive that is.
        try:
            matcher = whole_matcher(regex)
        except BadExpression:
            yield
            continue
        steps = _steps(regex)
        yield
        for name in names:
            for matched in matcher(name):
                if matched:
                    matches.add(name)
                else:
                    yield
            tried += 1 + steps * len(name) // STEPS_OF_PAIR
            if tried >= PAIRS_AT_ONCE:
                tried = 0
                yield
