"""Standard input and output, which behave differently on Windows."""

import asyncio
import errno
import io
import os
import stat
import sys
import threading
from concurrent.futures import Future


def use_utf8() -> None:
    """Make standard output and error write UTF-8 to pipes and files.

    On Windows, Python would use a code page that lacks most characters. It already writes Unicode
    to a console.
    """
    if sys.platform == "win32":
        for stream in (sys.stdout, sys.stderr):
            if isinstance(stream, io.TextIOWrapper):
                stream.reconfigure(encoding="utf-8", errors=stream.errors)


def is_closed_pipe(error: BaseException) -> bool:
    """Whether a write failed because the reader closed the pipe. Windows reports EINVAL."""
    if sys.platform == "win32" and isinstance(error, OSError) and error.errno == errno.EINVAL:
        return error.winerror is None and error.filename is None
    return isinstance(error, BrokenPipeError)


def has_lost_reader(fd: int) -> bool:
    """Whether `fd` is a pipe that its reader has closed. Windows shows that only at a write."""
    if sys.platform == "win32":
        return False
    import select

    poller = select.poll()
    poller.register(fd, select.POLLOUT)
    return any(events & (select.POLLERR | select.POLLHUP) for _, events in poller.poll(0))


class Input:
    """Reads a file, pipe or terminal without blocking the event loop.

    Pipes and terminals are polled by the event loop, because a thread that blocks on one can't be
    interrupted. On Windows the loop can't poll them, so a daemon thread does each read.
    """

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._may_wait = not stat.S_ISREG(os.fstat(fd).st_mode)
        self._pending: Future[bytes] | None = None

    async def read(self, most: int) -> bytes:
        """Read up to `most` bytes. Returns b"" at EOF. Cancelling the call loses no input."""
        if self._may_wait and sys.platform == "win32":
            await asyncio.wait([asyncio.wrap_future(self._begin(most))])
            return self._finish()
        self._may_wait = self._may_wait and await self._readable()
        return os.read(self._fd, most)

    def read_within(self, most: int, seconds: float) -> bytes | None:
        """A blocking `read`, for a thread without an event loop. Returns None after `seconds`."""
        if sys.platform == "win32":
            try:
                self._begin(most).exception(seconds)
            except TimeoutError:
                return None
            return self._finish()
        import select

        return os.read(self._fd, most) if select.select([self._fd], [], [], seconds)[0] else None

    def _begin(self, most: int) -> Future[bytes]:
        def work(result: Future[bytes]) -> None:
            try:
                # `open` decodes a console's Unicode to UTF-8, which `os.read` does not.
                with open(os.dup(self._fd), "rb", buffering=0) as file:
                    result.set_result(file.read(most))
            except OSError as error:
                result.set_exception(error)

        if self._pending is None:
            self._pending = Future()
            threading.Thread(target=work, args=(self._pending,), daemon=True).start()
        return self._pending

    def _finish(self) -> bytes:
        done, self._pending = self._pending, None
        assert done is not None
        return done.result()

    async def _readable(self) -> bool:
        """Wait for input. Returns False if the loop can't poll the file, as with /dev/null."""
        loop = asyncio.get_running_loop()
        ready: asyncio.Future[None] = loop.create_future()
        try:
            loop.add_reader(self._fd, lambda: None if ready.done() else ready.set_result(None))
        except OSError, ValueError:
            return False
        try:
            await ready
        finally:
            loop.remove_reader(self._fd)
        return True
