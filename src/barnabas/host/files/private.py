"""Keeps the files that hold passwords and keys from other accounts."""

import os
import stat
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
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


def close_to_others(path: Path) -> None:
    """Keep an existing file or directory from other accounts, as `closed_to_others` describes."""
    with suppress(OSError):
        if not path.is_symlink() and (mode := path.stat().st_mode) & stat.S_IRWXO:
            path.chmod(stat.S_IMODE(mode) & ~0o077)


@contextmanager
def closed_to_others(paths: Iterable[Path] = ()) -> Iterator[None]:
    """Keep `paths`, and all that this process creates during the block, from other accounts.

    A umask or a mode that shuts others out already is somebody's choice, perhaps for a group, and
    stays. So does a path that this account may not change. On Windows this has no effect.
    """
    if (before := os.umask(0o077)) & stat.S_IROTH:
        os.umask(before)
    try:
        for path in paths:
            close_to_others(path)
        yield
    finally:
        os.umask(before)
