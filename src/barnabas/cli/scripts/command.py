"""`barnabas scripts`, which installs launchers with the names of Kafka's scripts.

pip does not install these names, because they could hide Kafka's real scripts on the PATH.
"""

import os
import shlex
import shutil
import sys
from pathlib import Path
from typing import Final

import click

from barnabas.cli.common.options import examples
from barnabas.cli.common.output import note
from barnabas.cli.scripts import SCRIPTS
from barnabas.cli.scripts.others import COUNTERPARTS, RUN_CLASS
from barnabas.operations.exits import Failure

_RUN: Final = "-P -m barnabas.cli.scripts"
"""Python's arguments in each launcher.

-P keeps modules in the current directory from shadowing those that the scripts import.
"""


@click.group("scripts")
def command() -> None:
    """Install replacements for Kafka's scripts, such as kafka-topics.sh."""


@command.command(
    epilog=examples("barnabas scripts install ~/.local/bin", "barnabas scripts install .venv/bin")
)
@click.argument(
    "directories", nargs=-1, required=True, type=click.Path(file_okay=False, path_type=Path)
)
@click.option("--cub", is_flag=True, help="Also install `cub`, as in Confluent's images.")
def install(directories: tuple[Path, ...], cub: bool) -> None:
    """Write scripts with Kafka's names, such as kafka-topics.sh, into DIRECTORIES.

    They run this installation of Barnabas, and need no Java. A script that Barnabas lacks names
    the command to use instead. Files of other programs are never replaced. To
    uninstall the scripts, delete them.
    """
    names = [name for name in SCRIPTS if cub or name != "cub"]
    files = launchers(names, sys.executable, windows=os.name == "nt")
    try:
        for path in (directory / name for directory in directories for name in files):
            if os.path.lexists(path) and not _is_ours(path):
                hint = "Nothing was installed. Choose another directory."
                raise Failure(f"{path} exists, and is not one of Barnabas's scripts.", hint=hint)
        other = shutil.which("kafka-topics") or shutil.which("kafka-topics.sh")
        if other is not None and not _is_ours(Path(other)):
            note(f"warning: {other} is on your PATH too; the one that comes first there will run")
        for directory in directories:
            directory.mkdir(parents=True, exist_ok=True)
            for name, text in (files | _stubs(directory)).items():
                # cmd.exe reads batch files in the console's code page.
                data = text.encode("oem") if name.endswith(".bat") else os.fsencode(text)
                (directory / name).write_bytes(data)
                (directory / name).chmod(0o755)
            click.echo(f"Installed {len(names)} scripts in {directory}")
    except OSError as error:
        raise Failure(f"Cannot write {error.filename}: {error.strerror}.") from None
    except UnicodeEncodeError:
        raise Failure(f"A batch file cannot name {sys.executable} in this code page.") from None


def _stubs(directory: Path) -> dict[str, str]:
    """The launchers of the other scripts, except those that would replace or hide a real one."""
    # The image has a real kafka-server-start.
    names = [name for name in (RUN_CLASS, *COUNTERPARTS) if name != "kafka-server-start"]
    found = {}
    for name, text in launchers(names, sys.executable, windows=os.name == "nt").items():
        paths = (directory / name, Path(shutil.which(name) or directory / name))
        if all(_is_ours(path) for path in paths if os.path.lexists(path)):
            found[name] = text
    return found


def launchers(names: list[str], python: str, *, windows: bool) -> dict[str, str]:
    """Return each launcher's text by file name. On Windows, the `.sh` files are for Git Bash."""
    files = {}
    for name in names:
        shell = f'#!/bin/sh\nexec {shlex.quote(python)} {_RUN} {name} "$@"\n'
        if windows:
            files[f"{name}.bat"] = f'@"{python.replace("%", "%%")}" {_RUN} {name} %*\r\n'
        else:
            files[name] = shell
        if name != "cub":
            files[f"{name}.sh"] = shell
    return files


def _is_ours(path: Path) -> bool:
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return _RUN.encode() in file.read(8192)
