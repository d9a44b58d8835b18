"""Worker processes for streamed jobs (`ports.Executor.stream`).

A streamed job runs Python code for minutes. In a thread it would compete with the event loop for
the GIL, so it gets a process. Processes are started on demand, and exit after `IDLE_S` without a
job. For each process, a thread in the parent communicates with it over pipes.
"""

import asyncio
import os
import pickle
import subprocess
import threading
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from typing import Any, TypeAlias

from barnabas.host.subprocesses.parents import OWN_GROUP
from barnabas.host.subprocesses.protocol import frame, frames, module_command
from barnabas.host.subprocesses.worker_main import END, ITEM
from barnabas.ports import WorkerLost

IDLE_S = 20.0
"""How long an idle process is kept for another job."""
JOIN_TIMEOUT_S = 5.0

_Item: TypeAlias = Callable[[Any], None]
_Done: TypeAlias = Callable[[BaseException | None], None]


class Workers:
    """The worker processes of one executor. Use it on the event loop only."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._workers: list[_Worker] = []

    def stream(
        self, job: object, item: _Item, done: _Done, bytes_per_second: float
    ) -> Callable[[], None]:
        """See `ports.Executor.stream`."""
        message = pickle.dumps((job, bytes_per_second))
        worker = next((one for one in self._workers if one.task is None), None)
        if worker is None:
            try:
                worker = _Worker(self._loop)
            except RuntimeError as error:
                self._loop.call_soon(done, WorkerLost(f"the process is out of threads: {error}"))
                return lambda: None
            self._workers.append(worker)
        return self._give(worker, _Task(message, item, done))

    def _give(self, worker: _Worker, task: _Task) -> Callable[[], None]:
        done = task.done

        def ended(error: BaseException | None) -> None:
            worker.task = None
            if worker.killed or isinstance(error, WorkerLost):
                self._drop(worker)
            else:
                worker.timer = self._loop.call_later(IDLE_S, self._drop, worker)
            done(error)

        def cancel() -> None:
            if worker.task is task:
                worker.kill()

        task.done = ended
        worker.take(task)
        return cancel

    def close(self) -> None:
        """Kill all processes."""
        for worker in list(self._workers):
            self._drop(worker)
            worker.kill()
            worker.thread.join(JOIN_TIMEOUT_S)

    def _drop(self, worker: _Worker) -> None:
        if worker in self._workers:
            self._workers.remove(worker)
            worker.close()


class _Task:
    """A pickled job and its callbacks."""

    __slots__ = ("done", "item", "message")

    def __init__(self, message: bytes, item: _Item, done: _Done) -> None:
        self.message = message
        self.item = item
        self.done = done


class _Worker:
    """One process and the thread that starts it. The process dies if that thread ends."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._tasks: SimpleQueue[_Task | None] = SimpleQueue()
        self.task: _Task | None = None
        self.killed = False
        self.timer: asyncio.TimerHandle | None = None
        self.process: subprocess.Popen[bytes] | None = None
        # A daemon thread, so that a worker that hangs on a dead disk doesn't keep this process
        # alive.
        self.thread = threading.Thread(target=self._run, name="barnabas-worker", daemon=True)
        self.thread.start()

    def take(self, task: _Task) -> None:
        """Queue a job."""
        self.task = task
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None
        self._tasks.put(task)

    def kill(self) -> None:
        """Kill the process. Its current job fails with `WorkerLost`."""
        self.killed = True
        # If the process has not started yet, `_start` sees `killed` and kills it.
        if self.process is not None:
            self.process.kill()

    def close(self) -> None:
        """Let the process exit after its current job."""
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None
        self._tasks.put(None)

    # -- on the thread ---------------------------------------------------------------------------

    def _run(self) -> None:
        try:
            while (task := self._tasks.get()) is not None:
                try:
                    self._do(task)
                except (OSError, EOFError, pickle.UnpicklingError) as error:
                    self._post(task.done, WorkerLost(f"the worker process ended: {error}"))
                    return
        finally:
            if self.process is not None:
                self._end(self.process)

    def _do(self, task: _Task) -> None:
        process = self.process or self._start()
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write(frame(task.message))
        process.stdin.flush()
        for data in frames(process.stdout):
            kind, value = data[:1], pickle.loads(data[1:])
            if kind != ITEM:
                self._post(task.done, None if kind == END else value)
                return
            self._post(task.item, value)
        raise EOFError("no more results")

    def _start(self) -> subprocess.Popen[bytes]:
        command = module_command("barnabas.host.subprocesses.worker_main", str(os.getpid()))
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, **OWN_GROUP
        )
        if self.killed:
            self.process.kill()
        return self.process

    def _post(self, callback: Callable[[Any], None], value: object) -> None:
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(callback, value)

    @staticmethod
    def _end(process: subprocess.Popen[bytes]) -> None:
        """Close the pipes, which makes the process exit, and wait for it."""
        for pipe in (process.stdin, process.stdout):
            with suppress(OSError):  # closing flushes, and the process may be dead
                if pipe is not None:
                    pipe.close()
        process.wait()
