"""Finds the source files of a program, without running it.

They are the scripts and Python modules that its command names, and the modules that those import
from the same project. Data files don't count, because a program may write them itself and would
then restart for ever. Imports that are made by name at run time can't be seen.
"""

import ast
import glob
import hashlib
import re
import warnings
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from importlib.util import cache_from_source
from os.path import isdir, isfile
from pathlib import Path
from typing import Final, TypeAlias

from barnabas.host.clock import wall_ms

Stamp: TypeAlias = tuple[int, int, bytes]
"""A file's time of change, its size, and a hash of its first MiB. It differs after each save."""
_COARSE_S: Final = 3
"""Two saves within this time may leave a file the same times. FAT counts in steps of 2 s."""
_SCRIPTS: Final = (".py", ".sh", ".js", ".mjs", ".ts", ".rb", ".go")


def stamps(paths: Iterable[Path]) -> dict[Path, Stamp]:
    """The stamps of those paths that exist."""
    found = {}
    for path in paths:
        with suppress(OSError):
            status = path.stat()
            is_recent = wall_ms() / 1000 - max(status.st_mtime, status.st_ctime) < _COARSE_S
            digest = _digest.__wrapped__ if is_recent else _digest
            head = digest(path, status.st_mtime_ns, status.st_ctime_ns)
            found[path] = status.st_mtime_ns, status.st_size, head
    return found


@lru_cache(maxsize=65_536)
def _digest(path: Path, *_times: int) -> bytes:
    if not isfile(path):  # Some password managers make .env a pipe.
        return b""
    with path.open("rb") as file:
        return hashlib.sha256(file.read(1 << 20)).digest()


def forget_bytecode(sources: Iterable[Path]) -> None:
    """Delete the cached bytecode that may be of an earlier save.

    Python takes bytecode for current if its source has the same size and the same whole second.
    """
    for path in (each for each in sources if each.suffix == ".py"):
        with suppress(OSError):
            saved = max((status := path.stat()).st_mtime, status.st_ctime)
            folder = Path(cache_from_source(path)).parent
            for cached in folder.glob(f"{glob.escape(path.stem)}.*.pyc"):
                if cached.stat().st_mtime < saved + _COARSE_S:
                    cached.unlink()


def sources_of(folder: Path, command: str, patterns: Sequence[str] = ()) -> dict[Path, Stamp]:
    """The sources of a command that runs in `folder`, and the files that match `patterns`."""
    quoted = re.findall(r"""["']([^"']+)["']""", command)
    words = [*quoted, *re.findall(r"[\w./\\-]+", command)]
    # A folder in a command is usually where it imports from, as in `cd api && uvicorn main:app`.
    roots = [folder, folder / "src", *(folder / each for each in words if isdir(folder / each))]
    left = [r / w for r in roots for w in words if w.endswith(_SCRIPTS) and isfile(r / w)]
    roots += [script.parent for script in left]
    for word in words:
        left += _modules(roots, f"{word}.__main__")
    found: set[Path] = set()
    while left:
        if (path := left.pop().resolve()) in found:
            continue
        found.add(path)
        for level, name in _imports(path, stamps([path]).get(path)):
            left += _modules(path.parents[level - 1 : level] if level else roots, name)
    for pattern in patterns:
        found.update(_matches(folder, pattern))
    return stamps(found)


def _modules(roots: Iterable[Path], name: str) -> Iterator[Path]:
    """The files that importing `name` runs: the module and its parent packages."""
    parts = name.split(".")
    for root in roots if all(map(str.isidentifier, parts)) else ():
        for count in range(1, len(parts) + 1):
            place = root.joinpath(*parts[:count])
            yield from filter(isfile, (place / "__init__.py", place.with_suffix(".py")))


@lru_cache(maxsize=8192)
def _imports(path: Path, _stamp: Stamp | None) -> list[tuple[int, str]]:
    """Each name that a Python file may import, with its number of leading dots."""
    try:
        with warnings.catch_warnings(action="ignore"):
            tree = ast.parse(path.read_bytes() if path.suffix == ".py" else b"")
    except OSError, SyntaxError, ValueError, RecursionError:
        return []  # The program reports the mistake, and the fix is a save of this file.
    found = []
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            found += [(0, each.name) for each in node.names]
        elif isinstance(node, ast.ImportFrom):
            prefix = f"{node.module}." if node.module else ""
            found += [(node.level, prefix + each.name.replace("*", "_")) for each in node.names]
    return found


def _matches(folder: Path, pattern: str) -> Iterator[Path]:
    """The files that match. A folder stands for all of its files, except hidden ones and caches."""
    for path in folder.glob(str(Path(pattern, "**", "*")) if isdir(folder / pattern) else pattern):
        skipped = (p for p in path.relative_to(folder).parts if p[0] == "." or p == "__pycache__")
        if isfile(path) and all(each in Path(pattern).parts for each in skipped):
            yield path
