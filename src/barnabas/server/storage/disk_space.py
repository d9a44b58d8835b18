"""`DiskSpace`: measures the volumes of the log directories, and logs when one fills up.

`server/datapath/log/volume.py` says what is refused when. Another process can fill a volume whatever this node
refuses, so a volume that runs low gets a ballast file. It is deleted when the reserve is half used
and at each start, which leaves the node enough to start and to delete topics.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from barnabas.ports import Clock, Executor, Timer
from barnabas.server.datapath.log.volume import reserve_bytes
from barnabas.server.log.directory import LogDirectory

log = logging.getLogger("barnabas.server")

CHECK_INTERVAL_MS: Final = 1_000
#: Without a reserve only the warning depends on it.
WARNING_INTERVAL_MS: Final = 60_000
LOW_PART: Final = 10
#: A tenth of a volume is low, but on a large volume this much is enough.
LOW_BYTES: Final = 10 << 30
BALLAST: Final = "barnabas.ballast"
MAX_BALLAST_BYTES: Final = 16 << 20
#: A volume with less free space than this gets its ballast, however small the volume is.
BALLAST_BELOW: Final = 1 << 30
ADVICE: Final = "Delete topics or records, shorten their retention, or enlarge the volume."


def low_mark(total: int) -> int:
    """The usable bytes below which a volume of `total` bytes is about to be full."""
    return min(total // LOW_PART, LOW_BYTES)


def drop_ballast(home: LogDirectory) -> None:
    """Delete the ballast of a locked directory, if it has one. Blocks."""
    with suppress(OSError):  # a write will report the error
        if home.offline is None and home.disk.exists(f"{home.path}/{BALLAST}"):
            home.disk.unlink(f"{home.path}/{BALLAST}")


class _Measurement(NamedTuple):
    home: LogDirectory
    total: int
    usable: int
    reserve: int
    charged_before: int


class DiskSpace:
    """Measures once a second, and whenever a `Volume` asks. `reserve`: bytes, or -1 for the default.

    A state is left only a tenth above its mark, so a volume that hovers there does not fill the log.
    """

    def __init__(
        self, directories: Sequence[LogDirectory], clock: Clock, executor: Executor, reserve: int
    ) -> None:
        self._directories = directories
        self._clock = clock
        self._executor = executor
        self._reserve = reserve
        self._low: set[str] = set()
        self._full: set[str] = set()
        self._ballasted: set[str] = set()
        """Used on the executor alone."""
        self._timer: Timer | None = None
        self._measuring = False
        self._stopped = False

    async def start(self) -> None:
        """Measure now, and from then on until `stop`."""
        for home in self._directories:
            home.volume.on_stale = self._measure
        self._measured(await self._executor.run(self._usage), None)

    def stop(self) -> None:
        """Stop measuring."""
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()

    def _measure(self) -> None:
        if not (self._measuring or self._stopped):
            self._measuring = True
            self._executor.submit(self._usage, self._measured)

    def _usage(self) -> list[_Measurement]:
        found = []
        for home in self._directories:
            if home.offline is not None:
                continue
            charged = home.volume.charged
            with suppress(OSError):  # a write will report the error
                total, usable = home.disk.usage(home.path)
                reserve = reserve_bytes(total, self._reserve)
                if reserve and self._adjust_ballast(home, total, usable, reserve):
                    total, usable = home.disk.usage(home.path)
                found.append(_Measurement(home, total, usable, reserve, charged))
        return found

    def _adjust_ballast(self, home: LogDirectory, total: int, usable: int, reserve: int) -> bool:
        """Make or delete the ballast; true if either was done. Raises `OSError`."""
        if home.path in self._ballasted:
            if usable >= reserve // 2:
                return False
            self._ballasted.discard(home.path)
            drop_ballast(home)
            return True
        size = min(reserve // 4, MAX_BALLAST_BYTES)
        if not reserve + 2 * size < usable < max(low_mark(total), BALLAST_BELOW):
            return False
        self._ballasted.add(home.path)
        file = home.disk.open(f"{home.path}/{BALLAST}", create=True)
        try:
            file.pwritev([bytes(size)], 0)
        finally:
            file.close()
        return True

    def _measured(self, found: list[_Measurement] | None, error: BaseException | None) -> None:
        self._measuring = False
        if error is not None:
            raise error
        if self._stopped:
            return
        for each in found or []:
            each.home.volume.measured(each.usable, each.reserve, each.charged_before)
            self._report(each.home.path, each.total, each.usable, each.reserve)
        if self._timer is not None:
            self._timer.cancel()
        interval_ms = CHECK_INTERVAL_MS if self._reserve else WARNING_INTERVAL_MS
        self._timer = self._clock.call_later(interval_ms, self._measure)

    def _report(self, path: str, total: int, usable: int, reserve: int) -> None:
        mark = max(low_mark(total), reserve)
        if path not in self._full and usable < reserve:
            self._full.add(path)
            self._low.add(path)
            text = (
                "the volume of log directory %s is full: %d MiB are left of %d, less than the "
                "reserve of %d. Writes are refused until there is space; reading goes on. %s"
            )
            log.error(text, path, usable >> 20, total >> 20, reserve >> 20, ADVICE)
        elif path in self._full and usable >= reserve + reserve // 10:
            self._full.discard(path)
            log.info("log directory %s takes writes again: %d MiB are left", path, usable >> 20)
        elif path not in self._low and usable < mark:
            self._low.add(path)
            text = (
                "the volume of log directory %s has %d MiB left of %d; below %d MiB writes are "
                "refused. %s"
            )
            log.warning(text, path, usable >> 20, total >> 20, reserve >> 20, ADVICE)
        elif path in self._low and usable >= mark + mark // 10:
            self._low.discard(path)
            log.info("the volume of log directory %s has %d MiB left again", path, usable >> 20)
