"""How an operation reports what it is doing."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Protocol


class Progress(Protocol):
    """Receives an operation's reports. Each front end shows them in its own way."""

    def note(self, text: str) -> None:
        """Report a step or a warning, in one line for people."""

    def counting(
        self, title: str, total: int | None, *, as_bytes: bool = False
    ) -> AbstractContextManager[Callable[[int], None]]:
        """Surround long work. The block calls the yielded function with each amount that is done."""
