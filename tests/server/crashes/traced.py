"""A node under strace, and one crash of it."""

import contextlib
import os
import shutil
import signal
from collections.abc import Mapping
from pathlib import Path

from tests.interop import outside
from tests.interop.kafka import ToolError
from tests.server.crashes.script import ROUNDS, Journal, Script
from tests.server.crashes.verdict import check_files, check_node
from tests.server.hostile.target import Target

KINDS = {
    "sync": "fdatasync,fsync,syncfs",
    "write": "pwrite64,pwritev,pwritev2,ftruncate",
    "rename": "rename,renameat,renameat2,unlink,mkdir",
}
MODES = ("synced", "page-cache")


class TracedNode(Target):
    """A node under strace, which interferes as `injection` says (strace's own words)."""

    def __init__(
        self, directory: Path, kind: str, injection: str, settings: Mapping[str, str]
    ) -> None:
        super().__init__(directory, dict(settings))
        self._kind = kind
        self._injection = injection
        #: Interfere with calls on this file alone; they are counted by thread.
        self.only: Path | None = None

    def command(self) -> list[str]:
        """The node's command behind strace."""
        strace = outside.STRACE.need()
        calls = KINDS[self._kind]
        inject = f"inject={calls}:{self._injection}"
        options = ["-f", "-o", os.devnull, "-e", f"trace={calls}", "-e", inject]
        if self.only is not None:
            options += ["-P", str(self.only)]
        return [strace, *options, *super().command()]

    def stop(self) -> int:
        """SIGTERM to the node itself: strace would keep it."""
        if self.process is None:
            return 0
        if self.process.poll() is None:
            self._signal(signal.SIGTERM)
        return self.process.wait(90)

    def kill(self) -> None:
        """SIGKILL to the node and to strace."""
        if self.process is not None and self.process.poll() is None:
            self._signal(signal.SIGKILL)
        super().kill()

    def _signal(self, number: int) -> None:
        children = Path(f"/proc/{self.pid}/task/{self.pid}/children").read_text().split()
        for child in children:
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(child), number)


def live(node: Target, journal: Journal, rounds: int) -> None:
    """Play the script until its end or until the node is killed."""
    try:
        node.start()
    except ToolError:
        return  # killed before its first answer
    try:
        with node.connect() as client:
            client.socket.settimeout(30)
            Script(client, journal, rounds).play()
        node.stop()
    except OSError, AssertionError:
        assert node.process is not None
        assert node.process.wait(60) != 0, "the node lives, and did not answer as it should"


def crash(killed: Target, rounds: int = ROUNDS) -> bool:
    """One crash of a node that something kills, and what comes after it; false when the script ended
    before that."""
    journal = Journal()
    live(killed, journal, rounds)
    died = killed.process is None or killed.process.wait() != 0
    node = Target(killed.directory, killed.settings)
    node.port = killed.port
    logs: list[dict[str, list[bytes]]] = []
    for _ in range(2):  # the second start finds what the first one left
        with node, node.connect() as client:
            check_node(client, journal)
        logs.append(check_files(node.data))
    for name, batches in logs[1].items():
        assert batches == logs[0][name][-len(batches) :], "a clean restart changed a log"
    assert "Traceback" not in node.log_path.read_text()
    shutil.rmtree(killed.directory)
    return died
