"""Reads standard input or a file in chunks, without blocking the event loop."""

import asyncio
import os
import shutil
import stat
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from barnabas.cli.common.output import note
from barnabas.host.system.stdio import Input
from barnabas.operations.exits import Exit, Failure
from barnabas.ports import Clock

CHUNK_BYTES = 256 * 1024
FIRST_BYTES = 1024 * 1024
FIRST_MS = 250


@contextmanager
def opened(path: str, *, twice: bool) -> Iterator[int]:
    """Open a file, or standard input for `-`, and provide its descriptor. Raises `Failure`.

    If the input is a pipe and must be read `twice`, it is first copied to a temporary file.
    """
    if path == "-" and sys.stdin is None:
        raise Failure("Standard input is closed.", Exit.USAGE)
    with ExitStack() as stack:
        try:
            file = sys.stdin.buffer if path == "-" else stack.enter_context(Path(path).open("rb"))
            if twice and size(file.fileno()) is None:
                note("waiting for the end of the input, to find the types of its columns")
                pipe, file = file, stack.enter_context(tempfile.TemporaryFile())
                shutil.copyfileobj(pipe, file)
                file.flush()
                os.lseek(file.fileno(), 0, os.SEEK_SET)
        except OSError as error:
            hint = "To send text: echo TEXT | barnabas produce TOPIC"
            raise Failure(f"Cannot read {path}: {error.strerror}.", Exit.USAGE, hint) from None
        yield file.fileno()


def start_of(path: str) -> bytes:
    """Return the first chunk of a regular file, or b"" for a pipe, which can be read only once."""
    # `opened` reports the error later.
    with suppress(OSError):
        if Path(path).is_file():
            with Path(path).open("rb") as file:
                return file.read(CHUNK_BYTES)
    return b""


def size(fd: int) -> int | None:
    """Return how many bytes are left in a regular file, or None if `fd` is not a regular file."""
    status = os.fstat(fd)
    if not stat.S_ISREG(status.st_mode):
        return None
    return max(status.st_size - os.lseek(fd, 0, os.SEEK_CUR), 0)


async def chunks(fd: int, clock: Clock) -> AsyncIterator[tuple[bytes, bool]]:
    """Yield chunks of input as they arrive, each with a flag that marks the last one.

    The first chunk collects input for up to `FIRST_MS`, or until it exceeds `FIRST_BYTES`. A small
    file that is piped in therefore arrives in one chunk, and can be validated before anything is
    sent.
    """
    source = Input(fd)
    first: bytearray | None = bytearray()
    deadline = 0
    while True:
        try:
            async with asyncio.timeout((deadline - clock.monotonic_ms()) / 1000 if first else None):
                data = await source.read(CHUNK_BYTES)
        except TimeoutError:
            yield bytes(first or b""), False
            first = None
            continue
        if first is not None and data and len(first) <= FIRST_BYTES:
            deadline = deadline or clock.monotonic_ms() + FIRST_MS
            first += data
            continue
        yield bytes(first or b"") + data, not data
        if not data:
            return
        first = None
        # Reading a regular file never waits, so let other tasks run.
        await clock.sleep(0)
