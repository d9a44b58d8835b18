"""Shows a build's progress. `hatch_build.py` uses it too, so it needs only the standard library."""

from contextlib import AbstractContextManager
from typing import TextIO


class Progress(AbstractContextManager["Progress"]):
    """Redraws one line on a terminal, or adds a line to a log now and then."""

    def __init__(self, display: TextIO) -> None:
        self._display, self._ticks = display, 0

    def show(self, stage: str) -> None:
        """Call this about once a second."""
        if not self._ticks:
            print("Compiling Barnabas, which takes one to four minutes", file=self._display)
        if self._display.isatty():
            print(f"  {stage:44}", end="\r", file=self._display, flush=True)
        elif self._ticks % 10 == 0 or stage.endswith("100 %"):
            print(f"  {stage}", file=self._display, flush=True)
        self._ticks += 1

    def __exit__(self, *_: object) -> None:
        if self._ticks and self._display.isatty():
            print(file=self._display)
