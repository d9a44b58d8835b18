"""Lets Streams applications tell `barnabas dev` and its console where they are, or why they failed.

`dev` gives each program a folder in `STREAMS_FOLDER`, and gives their parent to the console. A
program's log would not do, because the program decides its format and its level.
"""

import json
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote

from barnabas.host.files.private import write_private

STREAMS_FOLDER: Final = "BARNABAS_STREAMS_FOLDER"
STREAMS_STATE: Final = "BARNABAS_STREAMS_STATE"
"""The default of Streams' `state.dir` under `barnabas dev`."""


class StreamsFailure(NamedTuple):
    """Why an application has stopped, and whether a reset would let it start again."""

    application_id: str
    error: str
    needs_reset: bool = False


@contextmanager
def announced(folder: str, url: str) -> Iterator[None]:
    """Keep `url` in a file of `folder` during the block."""
    os.makedirs(folder, exist_ok=True)
    descriptor, path = tempfile.mkstemp(".url", dir=folder)
    with open(descriptor, "w", encoding="utf-8") as file:
        file.write(url)
    try:
        yield
    finally:
        Path(path).unlink(missing_ok=True)


def announce_failure(folder: str | None, name: str, failure: StreamsFailure | None) -> None:
    """Note the failure of the application `name` in `folder`, if there is one. None withdraws it."""
    if folder:
        path = Path(folder, f"{quote(name, safe='')[:200]}.failed")
        with suppress(OSError):  # That must not hide the failure itself.
            if failure is None:
                path.unlink()
            else:
                os.makedirs(folder, exist_ok=True)
                write_private(path, json.dumps(failure))


def announcements(folder: str | None) -> list[str]:
    """The URLs in `folder`, if there is one, and in the folders below it."""
    return _texts(folder, "*.url")


def failures(folder: str | None) -> list[StreamsFailure]:
    """Like `announcements`, for the applications that have failed."""
    return [StreamsFailure(*json.loads(each)) for each in _texts(folder, "*.failed")]


def withdraw(folder: str | None, pattern: str) -> None:
    """Delete the files of a program that has ended."""
    for path in Path(folder).glob(pattern) if folder else ():
        path.unlink(missing_ok=True)


def _texts(folder: str | None, pattern: str) -> list[str]:
    found = []
    with suppress(OSError):  # A process has just ended, and the next call will be right.
        for path in sorted(Path(folder).rglob(pattern)) if folder else ():
            found.append(path.read_text(encoding="utf-8"))
    return list(filter(None, found))
