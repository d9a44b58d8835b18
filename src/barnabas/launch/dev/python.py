"""Chooses the `python` and the `barnabas` that the programs' commands find."""

import os
import shutil
import sys
import sysconfig
from collections.abc import Iterable
from pathlib import Path


def put_on_path(commands: Iterable[str]) -> str | None:
    """Put this environment first on PATH, unless it is there or a virtual environment is active.

    Returns a note if one of the `commands` may then run under another Python than in the user's
    shell. An active conda environment does not come first, as conda activates one in every shell.
    """
    ours, path, commands = sysconfig.get_path("scripts"), os.get_exec_path(), list(commands)
    theirs = shutil.which("python") or shutil.which("python3")
    is_first = ours not in path and "VIRTUAL_ENV" not in os.environ
    if ours not in path:
        os.environ["PATH"] = os.pathsep.join([ours, *path] if is_first else [*path, ours])
    if not theirs or not commands or _is_ours(Path(theirs)):
        return None
    advice = (
        f"under {sys.executable}, not under your {theirs}. To use yours, install Barnabas in it"
    )
    if is_first:
        return f"Programs run {advice} and run that one, or write that path in their commands."
    is_used = any("barnabas" in each.split() for each in commands)
    is_found = Path(shutil.which("barnabas") or "").resolve().parent == Path(ours).resolve()
    return f"`barnabas` commands run {advice}." if is_used and is_found else None


def _is_ours(python: Path) -> bool:
    """A virtual environment's Python is a link to its base, so only its folder identifies it."""
    if sys.prefix != sys.base_prefix or (python.parent.parent / "pyvenv.cfg").exists():
        return python.parent.samefile(Path(sys.executable).parent)
    return python.samefile(sys.executable)
