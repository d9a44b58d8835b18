"""A project's folder, and `barnabas dev` in it."""

import json
import os
import re
import signal
import subprocess
import sys
from base64 import b64encode
from contextlib import suppress
from pathlib import Path
from urllib.request import Request, urlopen

import pytest

from barnabas import load_properties
from tests.support.node import BARNABAS
from tests.support.waiting import eventually

MARK = "DEV_TEST_FOLDER"


def real(test):
    """Mark a test that runs `barnabas dev`."""
    on_linux = pytest.mark.skipif(sys.platform != "linux", reason="it finds processes in /proc")
    return pytest.mark.processes(pytest.mark.slow(on_linux(test)))


class Dev:
    def __init__(self, folder):
        self.folder, self._log, self.process = folder, folder / "output.txt", None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self.process is not None:
            self.process.kill()
            self.process.wait()
        for pid in self.processes():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def write(self, name, text):
        (path := self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, "utf-8")

    def start(self, *options, **variables):
        environment = {k: v for k, v in os.environ.items() if k != "VIRTUAL_ENV"}
        with self._log.open("w") as log:
            self.process = subprocess.Popen(
                [*BARNABAS, "dev", "--port=0", *options],
                cwd=self.folder,
                env=environment | {MARK: str(self.folder), **variables},
                stdout=log,
                stderr=log,
            )

    @property
    def output(self):
        return self._log.read_text("utf-8")

    def count(self, pattern):
        return len(re.findall(pattern, self.output, re.MULTILINE))

    def shows(self, pattern, times=1):
        """Wait for the pattern's nth match, and return it."""
        eventually(lambda: self.count(pattern) >= times, lambda: f"{pattern} in {self.output}")
        return re.findall(pattern, self.output, re.MULTILINE)[times - 1]

    @property
    def address(self):
        return self.shows(r"The node is at (\S+)\. ")

    def console(self, operation):
        url = self.shows(r"Console: (\S+)", self.count("Console: ") or 1)
        headers = {"Content-Type": "application/json", "X-Requested-With": "barnabas"}
        if self.count("Log in to the console as admin"):
            settings = load_properties(self.shows(r"export BARNABAS_CLIENT_CONFIG=(\S+)"))
            password = re.search('password="(.*?)"', settings["sasl.jaas.config"])[1]
            headers["Authorization"] = f"Basic {b64encode(f'admin:{password}'.encode()).decode()}"
        with urlopen(Request(f"{url}api/{operation}", b"{}", headers)) as response:
            return json.load(response)

    def stop(self):
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(120)

    def processes(self):
        """Every process that this project has started, however it was detached."""
        found = []
        for path in Path("/proc").glob("[0-9]*/environ"):
            with suppress(OSError):
                if f"{MARK}={self.folder}\0".encode() in path.read_bytes():
                    found.append(int(path.parent.name))
        return found
