"""Lets the processes of one machine find each other's URLs, through files in a folder.

`barnabas dev` gives each program a folder in `STREAMS_FOLDER`, and gives their parent to the console.
"""

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

STREAMS_FOLDER: Final = "BARNABAS_STREAMS_FOLDER"
STREAMS_STATE: Final = "BARNABAS_STREAMS_STATE"
"""The default of Streams' `state.dir` under `barnabas dev`."""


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


def announcements(folder: str | None) -> list[str]:
    """The URLs in `folder`, if there is one, and in the folders below it."""
    found = []
    with suppress(OSError):  # A process has just ended, and the next call will be right.
        for path in sorted(Path(folder).rglob("*.url")) if folder else ():
            found.append(path.read_text(encoding="utf-8"))
    return list(filter(None, found))
