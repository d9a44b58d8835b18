"""Progress bars on stderr, for work that takes longer than a second."""

import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from types import TracebackType
from typing import TYPE_CHECKING

from barnabas.cli.common.output import note
from barnabas.host.clock import monotonic_ms

if TYPE_CHECKING:
    from rich.progress import Progress, TaskID

PATIENCE_MS = 1000


class ProgressBar:
    """A progress bar that appears once the work has taken a second. Use it as a context manager.

    It does nothing unless stderr is a terminal. If `total` is None, it shows only the amount done
    so far. `now_ms` is a monotonic clock. Set `hidden` if the command prints its data to the
    terminal meanwhile.
    """

    def __init__(
        self,
        title: str,
        total: int | None,
        now_ms: Callable[[], int],
        *,
        as_bytes: bool,
        hidden: bool,
    ) -> None:
        self._title = title
        self._total = total
        self._as_bytes = as_bytes
        self._wanted = sys.stderr.isatty() and not hidden
        self._now_ms = now_ms
        self._begun = now_ms()
        self._done = 0
        self._bar: Progress | None = None
        self._task: TaskID | None = None

    def __enter__(self) -> ProgressBar:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._bar is not None:
            self._bar.stop()

    def advance(self, amount: int) -> None:
        """Report that `amount` more units of work are done."""
        if not self._wanted:
            return
        self._done += amount
        if self._bar is None and self._now_ms() - self._begun > PATIENCE_MS:
            self._show()
        if self._bar is not None and self._task is not None:
            self._bar.update(self._task, completed=self._done)

    def _show(self) -> None:
        from rich import progress
        from rich.console import Console

        amount = progress.DownloadColumn() if self._as_bytes else progress.MofNCompleteColumn()
        self._bar = progress.Progress(
            progress.TextColumn("{task.description}"),
            progress.BarColumn(),
            amount,
            progress.TimeElapsedColumn(),
            console=Console(stderr=True),
            transient=True,
        )
        self._task = self._bar.add_task(self._title, total=self._total)
        self._bar.start()


class ProgressBars(ExitStack):
    """A progress callback that takes (title, done, total). Use it as a context manager.

    Each new title replaces the previous bar with a new one.
    """

    def __init__(self, now_ms: Callable[[], int]) -> None:
        super().__init__()
        self._now_ms = now_ms
        self._title: str | None = None

    def __call__(self, title: str, done: int, total: int) -> None:
        if title != self._title:
            self.close()
            bar = ProgressBar(title, total, self._now_ms, as_bytes=False, hidden=False)
            self._title, self._bar, self._done = title, self.enter_context(bar), 0
        self._bar.advance(done - self._done)
        self._done = done


class TerminalProgress:
    """Shows an operation's `Progress` on stderr."""

    def note(self, text: str) -> None:
        """Print a line."""
        note(text)

    @contextmanager
    def counting(
        self, title: str, total: int | None, *, as_bytes: bool = False
    ) -> Iterator[Callable[[int], None]]:
        """Show a progress bar during the block."""
        with ProgressBar(title, total, monotonic_ms, as_bytes=as_bytes, hidden=False) as bar:
            yield bar.advance
