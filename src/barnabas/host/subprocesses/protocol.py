"""Code that parents and child processes share: the command line, framing and errors.

A frame is a four-byte length followed by the data.
"""

import pickle
import sys
from collections.abc import Callable, Iterator
from struct import Struct
from typing import IO, Final

from barnabas.ports import WorkerLost
from barnabas.telemetry import message_of

LENGTH: Final = Struct(">I")


class NotStarted(WorkerLost):
    """No process could be started to run a call. The call itself is not at fault."""


def module_command(module: str, *arguments: str) -> list[str]:
    """The command line that runs `module` in this Python.

    `-P` keeps the working directory out of the import path.
    """
    return [sys.executable, "-P", "-m", module, *arguments]


def frame(data: bytes) -> bytes:
    """Prefix `data` with its length."""
    return LENGTH.pack(len(data)) + data


def frames(stream: IO[bytes]) -> Iterator[bytes]:
    """Yield each frame's data until the stream ends. An incomplete last frame is dropped."""
    while len(head := stream.read(LENGTH.size)) == LENGTH.size:
        (size,) = LENGTH.unpack(head)
        if len(data := stream.read(size)) < size:
            return
        yield data


def portable(error: BaseException, substitute: Callable[[str], BaseException]) -> BaseException:
    """A copy of `error` if it survives pickling, else a `substitute` with its type and message."""
    try:
        copy: BaseException = pickle.loads(pickle.dumps(error))
    except Exception:
        return substitute(f"{type(error).__qualname__}: {message_of(error)}")
    return copy
