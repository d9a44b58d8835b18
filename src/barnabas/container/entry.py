"""Runs a container's own command, and keeps the state that its health check reads.

The health check imports this module every few seconds, so it imports little.
"""

import os
import re
import shutil
import signal
from contextlib import suppress
from pathlib import Path
from typing import Final

from barnabas.launch.running import in_image
from barnabas.operations.exits import Exit, Failure

#: The file from which the health check learns the address of the node's metrics port. It holds
#: `EXPECTED` instead before the node starts, `STARTING` while it starts, and `NO_NODE` if there is
#: nothing to probe. For a registry or a worker, it holds a URL.
#: /dev/shm is private to each container, and empty when the container starts.
STATE_FILE: Final = Path("/dev/shm/barnabas-health")
PROC: Final = Path("/proc")
EXPECTED: Final = "expected"
#: How long the health check waits for a server that is only `EXPECTED`. That is a guess, so the
#: wait ends before the image's checks would mark the container unhealthy, at 80 s.
EXPECTED_FOR_S: Final = 75
STARTING: Final = "starting"
NO_NODE: Final = "none"
NOT_APPLIED: Final = "not-applied"
#: Matches a relative path that assumes the working directory `/`, such as `opt/kafka/`. Three of
#: the four Kafka images in `images/` run their commands in `/`.
_FROM_ROOT: Final = re.compile(r"(?<![\w/.$})-])(\./)?(opt/(kafka|bitnami)|usr/bin|etc/kafka)/")
_OWN_FOLDER: Final = "/var/lib/barnabas"
#: Matches a command that starts a server, or a loop that waits for a script, as Testcontainers' do.
_STARTS: Final = re.compile(
    r"\bbarnabas\s+(start|cluster up|container (run|serve))\b|\b(while|until)\b[^;\n]* -[efx] \S+\.sh\b"
)
_SCRIPT_BYTES: Final = 64 * 1024


def initial_state(command: str) -> str:
    """`EXPECTED` if the container's command seems to start a server, and otherwise `NO_NODE`.

    A command may do other work first, and must not count as healthy meanwhile. So this reads the
    command, the scripts that it names, and those that they name.
    """
    texts, folders, seen = [command], {"."}, set[str]()
    while texts:
        text = os.path.expandvars(re.sub(r"(?m)^[ \t]*#.*", "", texts.pop()))
        if _STARTS.search(text):
            return EXPECTED
        words = set(re.findall(r"[\w./-]+", text))
        folders.update(re.findall(r"\bcd\s+[\"']?([\w./-]+)", text))
        paths = {shutil.which(word) or os.path.join(at, word) for word in words for at in folders}
        for path in filter(os.path.isfile, paths - seen):
            with suppress(OSError), open(path, "rb") as file:
                if (data := file.read(_SCRIPT_BYTES)).startswith(b"#!") or path.endswith(".sh"):
                    texts.append(data.decode(errors="replace"))
        seen |= paths
    return NO_NODE


def record_state(state: str) -> None:
    """Record the address that `barnabas container health` should probe, or `STARTING` or `NO_NODE`."""
    if in_image():
        with suppress(OSError):
            STATE_FILE.write_text(state, "utf-8")


def record_if_awaited(state: str) -> None:
    """Record a node's state if the health check awaits one. A node started by hand is ignored."""
    if in_image() and _read_state() in (EXPECTED, STARTING):
        record_state(state)


def _read_state() -> str:
    with suppress(OSError):
        return STATE_FILE.read_text("utf-8") or STARTING
    with suppress(OSError):  # the entry point has not got that far, or was replaced
        return initial_state(os.fsdecode((PROC / "1/cmdline").read_bytes()).replace("\0", " "))
    return NO_NODE


def _container_age_s() -> float:
    """The age of the first process. Linux gives its start in hundredths of a second since boot."""
    with suppress(OSError):
        started = int((PROC / "1/stat").read_bytes().rpartition(b")")[2].split()[19]) / 100
        return float((PROC / "uptime").read_bytes().split()[0]) - started
    return EXPECTED_FOR_S


def recorded_state() -> str:
    """The address or URL to probe, or `NO_NODE`. Raises `Failure` if the service is not ready."""
    if (state := _read_state()) == EXPECTED:
        state = STARTING if 0 <= _container_age_s() < EXPECTED_FOR_S else NO_NODE
    if state == STARTING:
        raise Failure("The service is starting. Its log says what it waits for.")
    if state == NOT_APPLIED:
        raise Failure("The cluster refused the file of --apply. The node's log says why.")
    return state


def exec_program(words: tuple[str, ...]) -> None:
    """Replace this process with a program and its arguments. Raises `Failure`."""
    # Python ignores these signals, and the program would inherit that setting.
    for name in ("SIGPIPE", "SIGXFSZ"):
        if hasattr(signal, name):
            signal.signal(getattr(signal, name), signal.SIG_DFL)
    try:
        if in_image() and _FROM_ROOT.search(" ".join(words)) and os.getcwd() == _OWN_FOLDER:
            os.chdir("/")
        record_state(initial_state(" ".join(words)))
        os.execvp(words[0], words)
    except OSError as error:
        raise Failure(
            f"Cannot run {words[0]}: {error.strerror}.",
            Exit.NOT_FOUND,
            "The service's `command` is a program, or options of `barnabas start`.",
        ) from None


def install_scripts(root: Path) -> None:
    """Create the folders and start scripts of Kafka's images below `root`. Raises `Failure`."""
    from barnabas.container.environment import IMAGES

    try:
        for image in IMAGES:
            for folder in (*image.folders, *(each for each in image.data if "{" not in each)):
                (root / folder[1:]).mkdir(parents=True, exist_ok=True)
            for path, body in image.scripts.items():
                script = root / path[1:]
                script.parent.mkdir(parents=True, exist_ok=True)
                with script.open("x", encoding="utf-8") as file:
                    file.write(f"#!/bin/bash\n{body}\n")
                script.chmod(0o755)
    except OSError as error:
        raise Failure(f"Cannot write {error.filename}: {error.strerror}.") from None
