"""Runs one script. As in Java's tools, every failure has the exit code 1."""

import io
import os
import sys
from importlib import import_module
from typing import NoReturn

from barnabas.cli.scripts import SCRIPTS
from barnabas.cli.scripts.flags import Finished
from barnabas.cli.scripts.others import CLASSES, RUN_CLASS, advice
from barnabas.cli.scripts.output import error_text, warn
from barnabas.host.system.stdio import use_utf8
from barnabas.operations.exits import Exit


def main() -> NoReturn:
    """Run the script that the first argument names, and exit."""
    use_utf8()
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
    code = run(sys.argv[1] if sys.argv[1:] else "", sys.argv[2:])
    # All output has been flushed. Redirect stdout to the null device, because after a failed write
    # the interpreter's final flush would fail again.
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
    sys.exit(code)


def run(name: str, arguments: list[str]) -> int:
    """Run a script and return its exit code. An exception escapes only if it indicates a bug."""
    if name == RUN_CLASS and arguments and arguments[0].startswith(("kafka.", "org.apache.kafka.")):
        name, arguments = CLASSES.get(arguments[0].rpartition(".")[2], name), arguments[1:]
    if name not in SCRIPTS:
        warn(advice(name))
        return Exit.FAILED
    try:
        return int(import_module(SCRIPTS[name]).main(arguments))
    except Finished as finished:
        return finished.code
    except KeyboardInterrupt:
        return Exit.INTERRUPTED
    except Exception as error:
        warn(error_text(error))
        return Exit.FAILED
