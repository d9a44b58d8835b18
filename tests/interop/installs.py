"""Gets an outside program when a test first needs it. `outside.py` lists the programs.

A `Cached` program is installed into this checkout, without root. A `System` program belongs to the
machine, which only `INSTALL_SYSTEM_PACKAGES=true` allows us to change; `.ci/run` sets that. Otherwise
a test that lacks one is skipped, with the command that installs it. With `CI=true` it fails instead.

The demo imports this module where pytest is not installed.
"""

import hashlib
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NoReturn

from tests.support.paths import REPOSITORY

CACHE = (REPOSITORY / ".cache").resolve()
INSTALL_S = 1800
_APT_INSTALL = "apt-get install -y --no-install-recommends"
_ENVIRONMENT = dict(os.environ)
"""As it was before any test changed it."""


def absent(what: str) -> NoReturn:
    """End the test, or the benchmark, for something that this machine lacks."""
    message = f"This machine lacks {what}"
    if "PYTEST_CURRENT_TEST" not in os.environ:
        sys.exit(message)
    import pytest

    if os.environ.get("CI") == "true":
        pytest.fail(message, pytrace=False)
    pytest.skip(message)


@contextmanager
def one_at_a_time(name: str) -> Iterator[None]:
    """Keep other workers from installing the same thing. The test's time-out pauses meanwhile."""
    import fcntl  # Windows lacks it, and collects tests that import this module.

    CACHE.mkdir(exist_ok=True)
    timer = signal.setitimer(signal.ITIMER_REAL, 0)
    try:
        with (CACHE / f"{name}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield
    finally:
        if any(timer):
            signal.setitimer(signal.ITIMER_REAL, *timer)


def _run(what: str, script: str, **variables: str) -> None:
    print(f"Installing {what}", file=sys.__stderr__, flush=True)
    done = subprocess.run(
        ["bash", "-euo", "pipefail", "-c", script],
        cwd=REPOSITORY,
        env=_ENVIRONMENT | variables,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
        timeout=INSTALL_S,
    )
    if done.returncode:
        raise RuntimeError(f"Installing {what} failed:\n{done.stdout[-4000:]}")


def _find(file: str) -> str | None:
    if file.startswith("/"):
        return max(map(str, Path("/").glob(file[1:])), default=None)
    return shutil.which(file) or shutil.which(file, path="/usr/sbin:/sbin")


class System:
    """A part of the machine. Its `files` are names of programs, or patterns of absolute paths.

    They come from the packages `debian`. If Debian has none that will do, `advice` says what does.
    """

    def __init__(self, *files: str, debian: str = "", advice: str = "") -> None:
        self.files, self.debian, self.advice = files, debian, advice

    def lacking(self) -> list[System]:
        return [] if all(map(_find, self.files)) else [self]

    def need(self) -> str:
        """Return the path of the first file."""
        require([self])
        return _find(self.files[0])


class Cached:
    """A folder that the shell commands `steps` fill. They get its path in `$TO`, and `$PYTHON`.

    It is made again after an interruption, and when the steps or the files that match `inputs` have
    changed. It `uses` other programs whenever it runs, and its `tools` only to be installed.
    """

    def __init__(
        self,
        folder: str | Path,
        *steps: str,
        inputs: Iterable[str] = (),
        uses: Iterable[System | Cached] = (),
        tools: Iterable[System] = (),
    ) -> None:
        self.folder = CACHE / folder
        self._script = "\n".join(steps)
        self._inputs, self._uses, self._tools = inputs, uses, tools
        self._failure: RuntimeError | None = None

    def _stamp(self) -> Path:
        digest = hashlib.sha256(f"{sys.version_info[:2]} {self._script}".encode())
        for path in sorted(path for each in self._inputs for path in REPOSITORY.glob(each)):
            digest.update(path.read_bytes())
        return self.folder / f".made-{digest.hexdigest()[:16]}"

    def is_installed(self) -> bool:
        return self._stamp().exists()

    def lacking(self) -> list[System]:
        needed = [*self._uses, *(() if self.is_installed() else self._tools)]
        return [found for each in needed for found in each.lacking()]

    def need(self) -> Path:
        """Return the folder. Nothing is fetched for a program that could not run here."""
        require([self])
        for each in self._uses:
            each.need()
        # A step may run the program that it is installing.
        if not self.is_installed() and os.environ.get("TO") != str(self.folder):
            with one_at_a_time(self.folder.name):
                if not self.is_installed():
                    self._install()
        return self.folder

    def _install(self) -> None:
        if self._failure:  # Without a network, each further test would wait for the same time-out.
            raise self._failure
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir(parents=True)
        name = os.path.relpath(self.folder, REPOSITORY)
        try:
            _run(name, self._script, TO=str(self.folder), PYTHON=sys.executable)
        except RuntimeError as error:
            self._failure = error
            raise
        self._stamp().touch()


def _lacking(programs: list[System | Cached]) -> list[System]:
    return list(dict.fromkeys(found for each in programs for found in each.lacking()))


def _packages(programs: list[System | Cached]) -> str:
    return " ".join(each.debian for each in _lacking(programs) if each.debian)


def install_system_packages(programs: list[System | Cached]) -> None:
    """Install the Debian packages that `programs` lack, if that is allowed."""
    if os.environ.get("INSTALL_SYSTEM_PACKAGES") != "true" or not _packages(programs):
        return
    with one_at_a_time("apt"):
        if (packages := _packages(programs)) and _find("apt-get"):
            root = f"{'sudo -n' if os.geteuid() else ''} env DEBIAN_FRONTEND=noninteractive"
            install = f"{_APT_INSTALL} -o DPkg::Lock::Timeout=300 {packages}"
            _run(packages, f"{root} apt-get update\n{root} {install}")


def require(programs: list[System | Cached]) -> None:
    """Call `absent`, with all that is to be done, unless the machine has what `programs` need."""
    install_system_packages(programs)
    if lacking := _lacking(programs):
        names = ", ".join(file for each in lacking for file in each.files if not _find(file))
        advice = [each.advice for each in lacking if each.advice]
        if packages := _packages(programs):
            advice.append(f"On Debian, run `sudo {_APT_INSTALL} {packages}`.")
        absent(f"{names}. {' '.join(advice)}")
