"""Gives wheels and checkouts the compiled builds of src/barnabas/launch/compiling.

Hatchling runs it for each wheel and editable install. `python hatch_build.py` builds in a checkout.
After a failure Barnabas runs as plain Python, unless BARNABAS_KERNELS=compiled makes it fatal, as
releases and the container image do.
"""

import os
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from importlib import util
from pathlib import Path
from typing import Any, TextIO

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

sys.path.insert(0, str(Path(__file__).resolve().parent / "src"))
# This package's `__init__` needs Barnabas's dependencies, which a build lacks, so it is not run.
sys.modules.setdefault("barnabas.host", util.module_from_spec(util.find_spec("barnabas.host")))

from barnabas.cli.compile_progress import Progress  # noqa: E402
from barnabas.launch.compiling import builds  # noqa: E402
from barnabas.launch.compiling.toolchain import CannotCompile  # noqa: E402

WANTED = os.environ.get("BARNABAS_KERNELS")


@contextmanager
def _display() -> Iterator[TextIO]:
    """pip hides a build's output, so under pip the progress goes straight to the user's terminal."""
    with ExitStack() as stack:
        display = sys.stderr
        if sys.platform != "win32" and "PIP_BUILD_TRACKER" in os.environ:
            with suppress(OSError):
                terminal = stack.enter_context(Path("/dev/tty").open("w"))
                if os.tcgetpgrp(terminal.fileno()) == os.getpgrp():
                    print(file=terminal)  # pip has not ended its own line.
                    display = terminal
        yield display


@contextmanager
def _reported() -> Iterator[Progress]:
    """Show a build's progress, and its failure."""
    with _display() as display:
        try:
            with Progress(display) as progress:
                yield progress
        except CannotCompile as error:
            if WANTED == "compiled":
                sys.exit(f"Barnabas must be compiled (BARNABAS_KERNELS=compiled), but {error}")
            print(f"Barnabas will run as plain Python: {error}", file=display)
            print("`barnabas compile` compiles it later.", file=display)


class KernelsHook(BuildHookInterface):
    """Puts the compiled kernels into the wheel. With BARNABAS_KERNELS=plain it stays portable."""

    _scratch: tempfile.TemporaryDirectory[str] | None = None

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Called before hatchling collects the files."""
        if WANTED == "plain":
            return
        with _reported() as progress:
            request = builds.Request(progress.show, may_download=False)
            if version == "editable":
                # Adding an extra need not wait for the build that `make run` has begun here.
                if WANTED == "compiled" or not builds.is_under_way():
                    builds.install(request)
                return
            self._scratch = tempfile.TemporaryDirectory()
            copies = {}
            with builds.builds(request) as made:
                for unit, build in made.items():
                    copy = shutil.copytree(build, Path(self._scratch.name, unit.package))
                    copies[str(copy)] = "/".join([*unit.package.split("."), "_native", build.name])
            build_data["force_include"].update(copies)
            build_data.update(pure_python=False, infer_tag=True)

    def finalize(self, *_: object) -> None:
        """Called when the wheel is written."""
        if self._scratch is not None:
            self._scratch.cleanup()


if __name__ == "__main__" and WANTED != "plain":
    try:
        with _reported() as shown:
            builds.install(builds.Request(shown.show))
    except KeyboardInterrupt:
        sys.exit(130)
