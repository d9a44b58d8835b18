"""`CheckpointWriter`: writes the offset checkpoint files of all log directories.

Two writes of one file must not overlap, and older content must never replace newer content. So only
one write runs at a time for each file name. All requests that arrive meanwhile share the next
write.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from barnabas.server.log import names
from barnabas.server.log.directory import LogDirectory
from barnabas.wire.partitions import TopicPartition

if TYPE_CHECKING:
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.log.manager import LogManager

Done = Callable[[], None]


class CheckpointWriter:
    """Writes `recovery-point-offset-checkpoint` and the others. Used on the event loop."""

    def __init__(self, manager: LogManager) -> None:
        self._manager = manager
        self._running: set[str] = set()
        self._next: dict[str, list[Done]] = {}
        self._idle: list[Done] = []
        #: By file name: a token for the write that is running on the executor.
        self._begun: dict[str, object] = {}
        #: The end offsets of the logs in `names.IN_SYNC`, when that was last written.
        self.in_sync_ends: dict[TopicPartition, int] = {}

    @property
    def jobs(self) -> list[object]:
        """One object for each write that is waiting for the disk."""
        return list(self._begun.values())

    def write(self, name: str, done: Done | None = None) -> None:
        """Write the checkpoint `name` in every live directory.

        Calls `done` once each file is durable or its directory has failed.
        """
        waiting = [] if done is None else [done]
        if name in self._running:
            self._next.setdefault(name, []).extend(waiting)
        else:
            self._begin(name, waiting)

    def write_each(self, files: list[str], done: Done) -> None:
        """Write these checkpoints in order, each durable before the next begins. Then call `done`."""
        if files:
            self.write(files[0], lambda: self.write_each(files[1:], done))
        else:
            done()

    def when_idle(self, done: Done) -> None:
        """Call `done` once nothing is being written."""
        if self._running:
            self._idle.append(done)
        else:
            done()

    def offsets(self, name: str, home: LogDirectory) -> dict[TopicPartition, int]:
        """The offsets to write to the checkpoint `name` in the log directory `home`.

        A partition that is not open keeps the entry that it had.
        """
        former, of_log = _SOURCES[name]
        offsets = {key: at for key, at in former(home).items() if key in home.partitions}
        if of_log is None:
            return offsets
        for key in home.partitions:
            log = self._manager.logs.get(key)
            if log is None:
                continue
            offset = of_log(log)
            if offset is None:
                offsets.pop(key, None)
            else:
                offsets[key] = offset
        if name == names.HIGH_WATERMARKS:
            for key, committed in self._manager.replicas.incomplete.items():
                if key in home.partitions:
                    offsets[key] = max(committed, offsets.get(key, 0))
        return offsets

    def remember(self, log: Log, home: LogDirectory) -> None:
        """Save the offsets of a log that is being closed, so that later checkpoints keep them."""
        key = (log.topic, log.partition)
        for former, of_log in _SOURCES.values():
            if of_log is None:
                continue
            if (offset := of_log(log)) is None:
                former(home).pop(key, None)
            else:
                former(home)[key] = offset

    def write_all(self, home: LogDirectory) -> None:
        """Write a directory's checkpoints for the clean stop. Blocks. Raises `OSError`."""
        for name, (_, of_log) in _SOURCES.items():
            if of_log is not None:  # the others are written whenever they change
                home.checkpoint(name, self.offsets(name, home))

    def _begin(self, name: str, waiting: list[Done]) -> None:
        self._running.add(name)
        work = [(home, self.offsets(name, home)) for home in self._manager.live]

        def job() -> list[tuple[LogDirectory, OSError]]:
            self._begun[name] = object()
            errors = []
            for home, offsets in work:
                try:
                    home.checkpoint(name, offsets)
                except OSError as error:
                    errors.append((home, error))
            return errors

        def ended(
            errors: list[tuple[LogDirectory, OSError]] | None, error: BaseException | None
        ) -> None:
            self._running.discard(name)
            self._begun.pop(name, None)
            if error is not None:
                raise error
            for home, os_error in errors or []:
                self._manager.failed(home, os_error)
            again = self._next.pop(name, None)
            if again is not None:
                self._begin(name, again)
            for done in waiting:
                done()
            if not self._running:
                idle, self._idle = self._idle, []
                for done in idle:
                    done()

        self._manager.executor.submit(job, ended)


def _log_start(log: Log) -> int | None:
    """The log start to checkpoint, or None if the log needs no entry.

    As in Kafka, a log needs one only while its start is above the base of its oldest segment on
    disk. If the entry were dropped before those segments are gone, a crash would bring back deleted
    records. A tiered log always has an entry.
    """
    if log.tiered_start >= 0:
        return log.tiered_start
    return log.log_start_offset if log.log_start_offset > log.files.disk_base else None


_SOURCES: dict[
    str,
    tuple[Callable[[LogDirectory], dict[TopicPartition, int]], Callable[[Log], int | None] | None],
] = {
    names.RECOVERY_POINTS: (lambda home: home.recovery_points, lambda log: log.recovery_point),
    names.LOG_STARTS: (lambda home: home.log_starts, _log_start),
    names.HIGH_WATERMARKS: (lambda home: home.high_watermarks, lambda log: log.high_watermark),
    names.CLEANER_POINTS: (lambda home: home.cleaner_points, None),
    names.IN_SYNC: (lambda home: home.in_sync_ms, None),
}
"""Where each checkpoint file gets its offsets from, by file name.

The first function returns the offsets that the directory has stored, initially those read at
startup. The second returns the current offset of an open log. The last two have no second
function, because their current values are kept in the directory.
"""
