"""Apicurio Registry as a process: a schema registry that other people wrote, in memory."""

import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.interop import outside
from tests.interop.kafka import HOST, ToolError, free_port
from tests.support.waiting import attempts


@contextmanager
def apicurio(directory: Path) -> Iterator[str]:
    """The URL of its Confluent-compatible API. Raises `ToolError` when it does not start."""
    port = free_port()
    log = directory / "apicurio.log"
    command = [
        "java",
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
        f"-Dquarkus.http.host={HOST}",
        f"-Dquarkus.http.port={port}",
        "-jar",
        str(next(outside.APICURIO.need().glob("*-runner.jar"))),
    ]
    url = f"http://{HOST}:{port}/apis/ccompat/v6"
    with log.open("wb") as output:
        process = subprocess.Popen(command, cwd=directory, stdout=output, stderr=output)
    try:
        for _ in attempts(lambda: f"Apicurio Registry:\n{log.read_text()[-2000:]}", pause=0.2):
            if _answers(url):
                break
            if process.poll() is not None:
                raise ToolError(f"Apicurio Registry has ended:\n{log.read_text()[-2000:]}")
        yield url
    finally:
        process.kill()
        process.wait()


def _answers(url: str) -> bool:
    try:
        with urllib.request.urlopen(f"{url}/subjects", timeout=10) as answer:
            return bool(answer.status == 200)
    except urllib.error.URLError, OSError:
        return False
