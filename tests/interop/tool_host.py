"""One JVM for many short programs: what costs a second or two alone takes a tenth of one here."""

import contextlib
import json
import subprocess
import tempfile
import threading


class ToolHost:
    """The process of tests/interop/java/ToolHost.java, from the first program until `close`."""

    def __init__(self, command: list[str]) -> None:
        self._log = tempfile.TemporaryFile()  # noqa: SIM115
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._log
        )
        self._lock = threading.Lock()

    def run(
        self, main_class: str, arguments: tuple[str, ...], stdin: str, timeout: float
    ) -> subprocess.CompletedProcess[str]:
        """Run a main class to its end, one at a time.

        Raises `EOFError` with what the JVM said when it ended, or was ended after `timeout` seconds.
        """
        asked = json.dumps({"main": main_class, "arguments": arguments, "stdin": stdin})
        with self._lock:
            timer = threading.Timer(timeout, self._process.kill)
            timer.start()
            try:
                answer = json.loads(self._exchange(asked))
            except BaseException:
                self._process.kill()  # its answer would be taken for that of the next program
                self._process.wait()
                raise
            finally:
                timer.cancel()
        return subprocess.CompletedProcess(
            [main_class, *arguments], answer["code"], answer["stdout"], answer["stderr"]
        )

    def _exchange(self, asked: str) -> bytes:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        with contextlib.suppress(BrokenPipeError):
            self._process.stdin.write(asked.encode() + b"\n")
            self._process.stdin.flush()
        line = self._process.stdout.readline()
        if not line:
            self._log.seek(0)
            raise EOFError(self._log.read().decode(errors="replace"))
        return line

    @property
    def runs(self) -> bool:
        """Whether it can take another program."""
        return self._process.poll() is None

    def close(self) -> None:
        """End it."""
        self._process.kill()
        with contextlib.suppress(BrokenPipeError):
            self._process.communicate()
        self._log.close()
