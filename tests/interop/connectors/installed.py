"""Runs the programs that connectors are tested against."""

import contextlib
import shlex
import subprocess
import sys


def command(folder, script, python=sys.executable):
    """A script of a folder of packages, which sees no other packages."""
    home = folder.need()
    return shlex.join(
        [
            "env",
            "-uPYTHONDONTWRITEBYTECODE",
            f"PYTHONPATH={home}",
            str(python),
            "-S",
            str(home / "bin" / script),
        ]
    )


@contextlib.contextmanager
def running(arguments, log, **options):
    with (
        log.open("ab") as file,
        subprocess.Popen(arguments, stdout=file, stderr=file, **options) as process,
    ):
        try:
            yield process
        finally:
            process.kill()
