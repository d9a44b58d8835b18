"""Python for Windows under Wine."""

import os
import subprocess
from contextlib import contextmanager

from tests.interop import outside
from tests.interop.installs import absent
from tests.support.paths import REPOSITORY
from tests.support.waiting import attempts

HOME = outside.WINDOWS.folder
PYTHON = ("wine", str(HOME / "python" / "python.exe"))


def environment():
    """What `PYTHON` needs to run this checkout."""
    if outside.WINDOWS not in outside.AHEAD:
        absent("an x86-64 processor, which Wine needs")
    outside.WINDOWS.need()
    kept = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
    return kept | {
        "WINEPREFIX": str(HOME / "prefix"),
        "WINEDEBUG": "-all",
        "WINEDLLOVERRIDES": "winedbg.exe,mscoree,mshtml=",
        "WINEPATH": f"Z:{HOME}/python;Z:{HOME}/python/Library/bin",
        "PYTHONPATH": f"Z:{REPOSITORY}/src",
        "PYTHONPYCACHEPREFIX": f"Z:{HOME}/bytecode",
    }


@contextmanager
def running():
    """Keep Wine's own services up during the block, and yield `environment()`.

    Otherwise the first program starts them, and they would hold its pipes open after its end.
    """
    env, null = environment(), subprocess.DEVNULL
    command = [*PYTHON, "-c", "print(flush=True); open(0).read()"]
    # A start can fail right after another test, whose Wine server may be shutting down.
    for _ in attempts("`wine cmd /c exit` to succeed"):
        if not subprocess.call(["wine", "cmd", "/c", "exit"], env=env, stdout=null, stderr=null):
            break
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": null}
    with subprocess.Popen(command, env=env, **pipes) as keeper:
        keeper.stdout.readline()
        yield env
