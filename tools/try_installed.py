"""Tries the Barnabas that is installed for this Python, as a user would.

    python tools/try_installed.py compiled|plain

The argument is the form that the kernels must have. `make dist`, the wheels workflow and the
tests run this in clean environments, so it uses only the standard library.
"""

import argparse
import json
import re
import signal
import subprocess
import sys
import sysconfig
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import metadata
from pathlib import Path

SOURCE = Path(__file__).resolve().parent.parent / "src" / "barnabas"
PROGRAM = Path(sysconfig.get_path("scripts"), "barnabas")
CODECS = ("gzip", "lz4", "none", "snappy", "zstd")
TIMEOUT_S = 300


def expect(what: str, found: object, wanted: object) -> None:
    """Exit with a message unless the two are equal."""
    if found != wanted:
        sys.exit(f"{what}: expected {wanted!r}, found {found!r}")


def barnabas(folder: str, *arguments: str, stdin: str = "") -> str:
    """The output of a command that must succeed."""
    done = subprocess.run(
        [PROGRAM, *arguments],
        cwd=folder,
        input=stdin,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
    )
    if done.returncode:
        sys.exit(f"barnabas {' '.join(arguments)} exited with {done.returncode}:\n{done.stderr}")
    return done.stdout


def check_files() -> None:
    """Every file of the sources is installed, including the console's pages and py.typed."""
    installed = Path(sysconfig.get_path("platlib"), "barnabas")
    names = (path.relative_to(SOURCE) for path in SOURCE.rglob("*") if path.is_file())
    missing = [
        str(name)
        for name in names
        if not any(part in ("__pycache__", "_native") or part[0] == "." for part in name.parts)
        and not (installed / name).is_file()
    ]
    expect(f"Files that are missing in {installed}", missing, [])


def check_version(folder: str, kernels: str) -> None:
    """The metadata and the command name the version of the sources."""
    (version,) = re.findall(r'__version__ = "(.+)"', (SOURCE / "__init__.py").read_text("utf-8"))
    expect("The version in the metadata", metadata.version("barnabas"), version)
    named, form = barnabas(folder, "--version").splitlines()
    expect("barnabas --version", named, f"barnabas, version {version}")
    if not form.startswith(f"kernels: {kernels}"):
        sys.exit(f"The kernels should be {kernels}, but barnabas --version says: {form}")


@contextmanager
def running_node(folder: str) -> Iterator[str]:
    """Yields the address of a new node. The node prints it once it is ready, so nothing polls."""
    command = [PROGRAM, "start", "--port", "0", "--log-format", "json", "--log-level", "warning"]
    # On Windows `terminate` kills. Ctrl-Break stops cleanly, and goes to a whole group of processes.
    group = {"creationflags": getattr(subprocess, "CREATE_NEW_PROCESS_GROUP", 0)}
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, **group) as node:
        watchdog = threading.Timer(TIMEOUT_S, node.kill)
        watchdog.start()
        try:
            started = node.stdout.readline()
            if not started:
                sys.exit(f"The node did not start, and exited with {node.wait()}.")
            yield json.loads(started)["address"]
        finally:
            node.send_signal(getattr(signal, "CTRL_BREAK_EVENT", signal.SIGTERM))
            node.wait()
            watchdog.cancel()
    expect("The exit code of the node", node.returncode, 0)


def check_round_trip(folder: str) -> None:
    """A record in each compression goes through a node."""
    with running_node(folder) as address:
        topic = ("greetings", "--bootstrap", address)
        barnabas(folder, "topics", "create", *topic, "--partitions", "3")
        for codec in CODECS:
            barnabas(folder, "produce", *topic, "--compression", codec, stdin=codec)
        read = barnabas(folder, "consume", *topic, "--from", "beginning", "--max", str(len(CODECS)))
        expect("The consumed records", sorted(read.split()), list(CODECS))


def main() -> None:
    """Exits with a message at the first check that fails."""
    parser = argparse.ArgumentParser(description="Try the Barnabas of this Python environment.")
    parser.add_argument("kernels", choices=("compiled", "plain"))
    kernels = parser.parse_args().kernels
    check_files()
    with tempfile.TemporaryDirectory() as folder:
        check_version(folder, kernels)
        check_round_trip(folder)


if __name__ == "__main__":
    main()
