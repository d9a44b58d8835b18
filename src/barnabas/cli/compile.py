"""`barnabas compile`."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

import click

from barnabas.cli.common.options import examples
from barnabas.cli.compile_progress import Progress
from barnabas.host.subprocesses.protocol import module_command
from barnabas.launch.compiling import builds, form
from barnabas.launch.compiling.toolchain import CannotCompile
from barnabas.native import DOES_NOT_LOAD, NO_SOURCES, SWITCHED_OFF
from barnabas.operations.exits import Failure

NODE_MB: Final = 100
"""The memory that a background build leaves free for the node that started it."""
NICENESS: Final = 10
"""Gives the build a tenth of a normal process's CPU share. At a lower priority, a build on a busy
machine takes seconds even to stop.
"""


@click.command("compile", epilog=examples("barnabas compile"))
@click.option(
    "--beside-node", is_flag=True, help="Run quietly at low priority, and leave memory for a node."
)
def command(beside_node: bool) -> None:
    """Compile this installation, for full speed.

    It needs a C compiler and Python's headers, and downloads mypy unless that is installed. The
    build is kept in your cache, so the same sources are compiled only once for a Python version.
    Running programs use it after their next start.
    """
    reason = form.why_plain() or ""
    if reason in (SWITCHED_OFF, NO_SOURCES):
        raise Failure(f"Barnabas stays plain Python: {form.obstacle(reason)}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if sys.platform != "win32" and signal.getsignal(signal.SIGHUP) is signal.SIG_DFL:  # not nohup
        signal.signal(signal.SIGHUP, signal.default_int_handler)
    try:
        with Progress(sys.stderr) as progress:
            request = builds.Request(progress.show, again=DOES_NOT_LOAD in reason)
            if beside_node:
                _yield_to_others()
                request = request._replace(progress=lambda _stage: None, reserved_mb=NODE_MB)
            builds.install(request)
    except CannotCompile as error:
        why, _, output = str(error).partition("\n")
        hint = "The node keeps running. `barnabas compile` tries again." if beside_node else output
        raise Failure(f"Barnabas stays plain Python: {why}.", hint=hint or None) from None
    # This process has imported the plain modules, so only a new one can try the build.
    tried = subprocess.run(module_command("barnabas", "--version"), capture_output=True)
    if b"kernels: compiled" not in tried.stdout:
        output = (tried.stdout + tried.stderr).decode(errors="replace").strip()
        raise Failure("The build was made, but Python can't use it.", hint=output)
    which = "the node" if beside_node else "running nodes"
    click.echo(f"Barnabas is compiled. Restart {which} for full speed.")


def _yield_to_others() -> None:
    """Take a low priority for the processor and for memory. Child processes inherit it."""
    if sys.platform == "win32":
        import ctypes

        this_process = ctypes.c_void_p(-1)
        ctypes.windll.kernel32.SetPriorityClass(
            this_process, subprocess.BELOW_NORMAL_PRIORITY_CLASS
        )
        return
    with suppress(OSError):
        os.nice(NICENESS)
        Path("/proc/self/oom_score_adj").write_text("1000")
        # With autogroups, Linux shares the CPU equally between sessions and ignores `nice` across
        # them. So lower the session's priority too, if this process leads it.
        if os.getsid(0) == os.getpid():
            Path("/proc/self/autogroup").write_text(str(NICENESS))
