"""The registry in a process of its own."""

import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.node import BARNABAS
from tests.support.waiting import eventually


@contextmanager
def running(log: Path, *arguments: str) -> Iterator[tuple[subprocess.Popen[bytes], str]]:
    """A command that serves a registry, and the registry's URL."""
    with log.open("wb") as out:
        process = subprocess.Popen([*BARNABAS, *arguments], stdout=out, stderr=out)
    try:
        eventually(lambda: "Schema registry: " in log.read_text() or process.poll() is not None)
        found = re.search(r"Schema registry: (\S+)", log.read_text())
        assert found, log.read_text()
        yield process, found[1]
    finally:
        process.terminate()
        process.wait()
    assert "Traceback" not in log.read_text()
