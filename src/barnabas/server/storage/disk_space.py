"""`DiskSpace`: measures the volumes of the log directories, and logs when one fills up.

A node keeps a *reserve* of free space on each volume, and refuses more kinds of write the more of
it is used (`server/datapath/log/volume.py`). Other shortages use the same mechanism. If inodes run
low, a quota is reached, or a job waits for a resource, the volume is treated as if it had little
space left.

This module also decides when a volume needs *ballast*, a file that the node can delete to free
space (`ballast.py`).
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from barnabas.placement.disks import low_mark
from barnabas.ports import Clock, Executor, Timer
from barnabas.server.datapath.log.volume import reserve_bytes
from barnabas.server.log.creation import INODE_RESERVE
from barnabas.server.log.directory import LogDirectory
from barnabas.server.log.errors import DESCRIPTORS
from barnabas.server.log.shortage import (
    INODES,
    NO_INODES,
    QUOTA,
    SPACE,
    Shortage,
    Shortages,
    lacking,
)
from barnabas.server.storage.ballast import Ballast
from barnabas.telemetry import get_logger

log = get_logger("barnabas.server")

CHECK_INTERVAL_MS: Final = 1_000
#: The interval of measurements if the reserve is 0. Only the low-space warning needs them then.
WARNING_INTERVAL_MS: Final = 60_000
#: A volume gets ballast when it is low on space, or has less free space than this.
BALLAST_BELOW: Final = 1 << 30
#: A volume also gets ballast once appends have been charged more than this many bytes
#: (`Volume.charged`), because the node may be approaching a disk quota that it cannot see.
BALLAST_AFTER: Final = 16 << 20
ADVICE: Final = "Delete topics or records, shorten their retention, or enlarge the volume."


class _Measurement(NamedTuple):
    home: LogDirectory
    total: int
    usable: int
    inodes: int
    reserve: int
    charged_before: int


class DiskSpace:
    """Measures free space once a second, when a `Volume` requests it, and after a shortage.

    `reserve` is in bytes, or -1 for the default. A volume stops being logged as low or full only at
    a tenth above the threshold, so one that hovers there does not flood the node's log.

    The node's `brokers` cannot see each other's appends between measurements. So each counts on an
    equal part of the free space and of the reserve, and all find the volume full at the same level.
    """

    def __init__(
        self,
        directories: Sequence[LogDirectory],
        clock: Clock,
        executor: Executor,
        reserve: int,
        shortages: Shortages,
        brokers: int = 1,
    ) -> None:
        self._brokers = brokers
        self._directories = directories
        self._clock = clock
        self._executor = executor
        self._reserve = reserve
        self._shortages = shortages
        self._disk = shortages.bare_disk
        self._low: set[str] = set()
        self._full: set[str] = set()
        self._lacks: dict[str, str] = {}
        self._latest: dict[LogDirectory, _Measurement] = {}
        self._ballasts = {home: Ballast(self._disk, home.path, brokers) for home in directories}
        #: The directories in which a write has found no space since the last measurement.
        self._strained: dict[LogDirectory, str] = {}
        self._timer: Timer | None = None
        self._measuring = True
        self._stopped = False

    async def start(self) -> None:
        """Delete the previous run's ballast, measure now, and keep measuring until `stop`."""
        for home in self._directories:
            home.volume.on_stale = self._measure
        self._shortages.listeners.append(self._ran_out)

        def first() -> list[_Measurement | OSError]:
            for home, ballast in self._ballasts.items():
                if home.offline is None:
                    ballast.drop_at_start()
            return self._usage({})

        self._measured(await self._executor.run(first), None)

    def stop(self) -> None:
        """Stop measuring."""
        self._stopped = True
        self._report_estimates()
        if self._timer is not None:
            self._timer.cancel()

    def _ran_out(self, shortage: Shortage) -> None:
        kept_reserve = shortage.error.strerror == NO_INODES
        no_space = shortage.resource in (SPACE, INODES, QUOTA) and not kept_reserve
        for home in self._directories:
            if no_space and shortage.concerns(home.path):
                self._strained[home] = shortage.resource
                self._measure()
            self._hold_back(home)

    def _hold_back(self, home: LogDirectory) -> None:
        """Refuse all appends while a job waits for a resource. They would only pile up in memory."""
        for each in self._shortages.awaited:
            if each.concerns(home.path):
                home.volume.hold_down(-1, each.resource)
                # Without a reserve, the next measurement is up to a minute away.
                if not self._reserve:
                    self._measure()

    def _measure(self) -> None:
        if not (self._measuring or self._stopped):
            self._measuring = True
            strained, self._strained = self._strained, {}
            self._executor.submit(partial(self._usage, strained), self._measured)

    def _usage(self, strained: dict[LogDirectory, str]) -> list[_Measurement | OSError]:
        """Measure each live directory, and adjust its ballast. Runs on the executor.

        The result also includes any errors that show a lack of file descriptors.
        """
        found: list[_Measurement | OSError] = []
        for home, ballast in self._ballasts.items():
            if home.offline is not None:
                continue
            charged, inodes = home.volume.charged, -1
            try:
                inodes = self._disk.free_inodes(home.path)
            except OSError as error:
                found += [error] * (error.errno in DESCRIPTORS)
            with suppress(OSError):  # a write will report the error
                total, usable = self._disk.usage(home.path)
                reserve = reserve_bytes(total, self._reserve)
                wanted = usable < max(low_mark(total), BALLAST_BELOW) or charged > BALLAST_AFTER
                with suppress(OSError):
                    if reserve and home in strained:
                        ballast.strain(strained[home])
                        total, usable = self._disk.usage(home.path)
                    elif reserve and ballast.adjust(usable, reserve, inodes, wanted=wanted):
                        total, usable = self._disk.usage(home.path)
                found.append(_Measurement(home, total, usable, inodes, reserve, charged))
        return found

    def _measured(
        self, found: list[_Measurement | OSError] | None, error: BaseException | None
    ) -> None:
        if error is not None and not lacking(error):
            raise error
        if self._stopped:
            return
        self._report_estimates()
        for each in found or []:
            if isinstance(each, OSError):
                self._shortages.note(each)
            else:
                self._apply(each)
        self._measuring = False
        if self._timer is not None:
            self._timer.cancel()
        eager = self._reserve or any(self._lacks.values())
        interval_ms = CHECK_INTERVAL_MS if eager else WARNING_INTERVAL_MS
        self._timer = self._clock.call_later(interval_ms, self._measure)

    def _apply(self, found: _Measurement) -> None:
        home, reserve = found.home, -(-found.reserve // self._brokers)
        volume, self._latest[home] = home.volume, found
        volume.measured(found.usable // self._brokers, reserve, found.charged_before)
        if reserve and 0 <= found.inodes < INODE_RESERVE:
            volume.hold_down(reserve * found.inodes // INODE_RESERVE, INODES)
        if (lacks := self._ballasts[home].lacks) and found.usable >= found.reserve:
            volume.hold_down(reserve // 4, lacks)
        self._hold_back(home)
        before, self._lacks[home.path] = self._lacks.get(home.path, ""), volume.lacks
        if volume.lacks and volume.lacks != before:
            log.error("log directory %s refuses writes: it is out of %s", home.path, volume.lacks)
        elif before and not volume.full:
            log.info("log directory %s takes writes again", home.path)
        self._report(home.path, found.total, found.usable, found.reserve)

    def _report_estimates(self) -> None:
        """Log the volumes that appends have filled since their last measurement.

        Producers are refused by the `Volume`'s cautious estimate. The next measurement may find more
        space, so it would leave those refusals unexplained.
        """
        for home, latest in self._latest.items():
            if home.volume.full and not home.volume.lacks:
                usable = max(home.volume.usable, 0) * self._brokers
                self._report(home.path, latest.total, usable, latest.reserve)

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
