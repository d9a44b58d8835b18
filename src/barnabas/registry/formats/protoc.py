"""Runs protoc in a child process, which starts at the first use and ends with its parent.

protoc reports errors on stderr and aborts on some input, so it must not run in a server's process.
The child runs this same file as a program. The file imports nothing from Barnabas, so that the
child starts quickly.
"""

import atexit
import faulthandler
import marshal
import os
import signal
import subprocess
import sys
import tempfile
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

FILE_NAME: Final = "barnabas-registry-schema.proto"
TIMEOUT_S: Final = 20


class CompileError(Exception):
    """protoc refused a file, crashed or timed out. The message has protoc's output, if any."""


class _Compiler:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._child: subprocess.Popen[bytes] | None = None
        self._pid = 0
        atexit.register(self._stop)

    def compile(self, text: str, imports: bytes) -> bytes:
        """Compile .proto text into a serialized FileDescriptorSet. Raises `CompileError`.

        `imports` is the serialized FileDescriptorSet of the files that the text imports.
        """
        with self._lock:
            if self._child is None or self._pid != os.getpid() or self._child.poll() is not None:
                self._stop()
                self._pid = os.getpid()
                self._child = subprocess.Popen(
                    [sys.executable, "-P", __file__],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    start_new_session=True,
                )
            assert self._child.stdin is not None
            assert self._child.stdout is not None
            try:
                marshal.dump((text.encode(), imports), self._child.stdin)
                self._child.stdin.flush()
                compiled, messages = marshal.load(self._child.stdout)
            except EOFError, OSError, ValueError:
                self._stop()
                raise CompileError(f"protoc crashed or took more than {TIMEOUT_S} s") from None
            except BaseException:
                self._stop()  # else the next call would read this call's response
                raise
        if compiled is None:
            raise CompileError(messages.decode(errors="replace"))
        return bytes(compiled)

    def _stop(self) -> None:
        child, self._child = self._child, None
        if child is not None and self._pid == os.getpid():
            child.kill()
            with suppress(OSError), child:
                pass


compile_file: Final = _Compiler().compile


def _serve() -> None:
    from grpc_tools import protoc

    signal.signal(signal.SIGINT, signal.SIG_IGN)  # on Windows, Ctrl-C reaches this process too
    while True:
        try:
            text, imports = marshal.load(sys.stdin.buffer)
        except EOFError:
            return
        with tempfile.TemporaryDirectory(prefix="barnabas-protoc-") as folder:
            os.chdir(folder)
            Path("source").mkdir()
            Path("source", FILE_NAME).write_bytes(text)
            Path("imports").write_bytes(imports)
            with Path("messages").open("wb") as messages:
                os.dup2(messages.fileno(), sys.stderr.fileno())
            arguments = ["-Isource", "--descriptor_set_in=imports", "--descriptor_set_out=out"]
            # This timer needs no signal, and ends the process even while protoc holds the GIL.
            faulthandler.dump_traceback_later(TIMEOUT_S, exit=True)
            failed = protoc.main(
                ["protoc", *arguments, "--include_source_info", "--retain_options", FILE_NAME]
            )
            faulthandler.cancel_dump_traceback_later()
            result = None if failed else Path("out").read_bytes()
            response = (result, Path("messages").read_bytes()[:10_000])
            # Windows can't delete the temporary folder while it is in use. So change to another
            # directory, and point stderr away from the file `messages`.
            os.chdir("/")
            with Path(os.devnull).open("wb") as null:
                os.dup2(null.fileno(), sys.stderr.fileno())
        marshal.dump(response, sys.stdout.buffer)
        sys.stdout.buffer.flush()


if __name__ == "__main__":
    _serve()
