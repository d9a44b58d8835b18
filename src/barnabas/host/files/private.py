"""Writes the files that hold passwords and keys."""

import os
from functools import partial
from pathlib import Path

from barnabas.host.files.calls import open_descriptor, replace, sync_data


def write_private(path: Path, text: str, mode: int = 0o600) -> None:
    """Replace a file atomically. By default only its owner can read it, even while it is written."""
    new = path.with_name(f"{path.name}.{os.getpid()}.new")
    opener = partial(open_descriptor, mode=mode)
    with open(new, "x", encoding="utf-8", newline="\n", opener=opener) as file:
        file.write(text)
        file.flush()
        sync_data(file.fileno())
    replace(new, path)
