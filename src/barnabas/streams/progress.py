"""Shows the progress of restores: as a bar in a terminal, and otherwise as periodic log lines."""

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from barnabas.host.clock import monotonic_ms
from barnabas.streams.restore import RestoreProgress
from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from rich.progress import Progress

LOG_EVERY_MS: Final = 5_000
_log = get_logger("barnabas.streams")


class RestoreDisplay:
    """The progress display for all restores of an instance.

    Call `show` regularly with the restores in progress, and finally with an empty list.
    """

    def __init__(self) -> None:
        self._bar: Progress | None = None
        self._logged_ms = -LOG_EVERY_MS

    def show(self, restoring: Sequence[RestoreProgress]) -> None:
        """Update the display, or remove it if nothing is left to restore.

        Progress is counted in offsets, because the number of records is known only afterwards.
        """
        total = sum(each.end - each.start for each in restoring)
        done = sum(min(each.position, each.end) - each.start for each in restoring)
        if done >= total:
            if self._bar is not None:
                self._bar.stop()
            self._bar = None
            return
        stores = ", ".join(sorted({each.store for each in restoring if not each.done}))
        if sys.stderr.isatty():
            bar = self._bar or self._open()
            bar.update(bar.task_ids[0], description=stores, total=total, completed=done)
        elif monotonic_ms() - self._logged_ms >= LOG_EVERY_MS:
            self._logged_ms = monotonic_ms()
            _log.info("Restoring %s: %d of %d offsets.", stores, done, total)

    def _open(self) -> Progress:
        from rich import progress
        from rich.console import Console

        bar = self._bar = progress.Progress(
            progress.TextColumn("Restoring {task.description}", markup=False),
            progress.BarColumn(),
            progress.MofNCompleteColumn(),
            progress.TimeRemainingColumn(),
            console=Console(stderr=True),
            transient=True,
            redirect_stdout=False,
        )
        bar.add_task("")
        bar.start()
        return bar
