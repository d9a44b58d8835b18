"""Checks a value that one client at a time changes, such as a config or a topic's existence."""

from typing import Generic, TypeVar

from barnabas.testing.checkers.history import Violation

T = TypeVar("T")


class Register(Generic[T]):
    """Tracks which values a setting may have, given that some changes to it got no response.

    Args:
        name: The name used in violations.
        value: The initial value.

    Example:
        register = Register("retention.ms", 1000)
        register.attempt(2000)
        assert register.observe(2000) == []
    """

    __slots__ = ("_possible", "name")

    def __init__(self, name: str, value: T) -> None:
        self.name = name
        self._possible = {value}

    def attempt(self, value: T) -> None:
        """Record a change to `value` whose outcome is not known yet."""
        self._possible.add(value)

    def acknowledged(self, value: T) -> None:
        """Record that the change to `value` was acknowledged. It becomes the only possible value."""
        self._possible = {value}

    def refused(self, before: set[T]) -> None:
        """Record that a change was refused, and restore the values possible `before` it."""
        self._possible = before

    @property
    def possible(self) -> set[T]:
        """A copy of the set of possible values."""
        return set(self._possible)

    def observe(self, value: T) -> list[Violation]:
        """Check a `value` that was read while no change was in flight.

        It becomes the only possible value.
        """
        possible, self._possible = self._possible, {value}
        if value in possible:
            return []
        return [Violation("metadata", f"{self.name} is {value!r}, possible: {possible!r}")]
