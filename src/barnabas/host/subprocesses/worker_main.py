"""The child's side of `workers.Workers`: runs streamed jobs, one after another.

It reads pickled jobs from stdin, which only the parent can write to. It writes pickled results to
stdout, and exits when its input ends.

If the parent dies, this process must exit immediately. Its jobs write to a directory whose lock
only the parent holds.
"""

import os
import pickle
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import BinaryIO

from barnabas.host.files.disk import HostDisk, open_disk
from barnabas.host.subprocesses.parents import Parent
from barnabas.host.subprocesses.protocol import frame, frames, portable

ITEM, END, ERROR = b"i", b"e", b"x"
NICENESS = 5
"""Lowers the process's priority, because requests are more urgent than compaction."""
MAX_SLEEP_S = 1.0
MIN_SLEEP_S = 0.01


class WorkerBench:
    """The `ports.Bench` (disk and rate limiter) for a job in a worker process."""

    def __init__(self, disk: HostDisk, bytes_per_second: float, parent: Parent) -> None:
        self.disk = disk
        self._rate = bytes_per_second
        self._parent = parent
        self._due = time.monotonic()
        """The time at which the I/O counted so far would finish at the allowed rate."""

    def moved(self, nbytes: int) -> None:
        """Count `nbytes` of I/O, and sleep if the job is ahead of its rate limit.

        After a slow period, the job may catch up by at most one second's worth of bytes. This also
        exits the process if the parent has died.
        """
        if not self._parent.is_alive():
            os._exit(1)
        now = time.monotonic()
        self._due = max(self._due, now - MAX_SLEEP_S) + nbytes / self._rate
        while (ahead := self._due - time.monotonic()) > MIN_SLEEP_S:
            time.sleep(min(ahead, MAX_SLEEP_S))
            if not self._parent.is_alive():
                os._exit(1)


def main() -> None:
    """Serve until the input ends. `argv[1]` is the process id of the parent."""
    parent = Parent(int(sys.argv[1]))
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent decides when to stop
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    # This works only on Linux. Elsewhere, `WorkerBench.moved` checks that the parent is alive.
    parent.die_together()
    if not parent.is_alive():
        return
    if sys.platform != "win32":
        # A sandbox may refuse this. The job must run anyway.
        with suppress(OSError):
            os.nice(NICENESS)
    source = os.fdopen(os.dup(0), "rb")
    sink = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)  # send stray output to stderr, so that it isn't parsed as results
    for message in frames(source):
        serve(message, sink, parent)


def serve(message: bytes, sink: BinaryIO, parent: Parent) -> None:
    """Run one job. Write each item that it yields to `sink`, and then the job's end or error."""
    disk = open_disk(sync_threads=1)
    try:
        job: Callable[[WorkerBench], Iterator[object]]
        job, rate = pickle.loads(message)
        for item in job(WorkerBench(disk, rate, parent)):
            _write(sink, ITEM, item)
    except Exception as error:
        _write(sink, ERROR, portable(error, RuntimeError))
    else:
        _write(sink, END, None)
    finally:
        disk.close()


def _write(sink: BinaryIO, kind: bytes, value: object) -> None:
    sink.write(frame(kind + pickle.dumps(value)))
    sink.flush()


if __name__ == "__main__":
    main()
