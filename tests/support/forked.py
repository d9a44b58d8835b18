"""Commands in forks of one process that has imported them: processes of their own, without the half
second of processor time that an interpreter and its modules take.

`python -m tests.support.forked FD` is the process that forks.
"""

import gc
import json
import os
import signal
import socket
import subprocess
import sys
import threading
import traceback
from functools import cache
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryFile

from barnabas.cli.main import _COMMANDS, main
from tests.support.paths import REPOSITORY

PIPE_BYTES = 65_536
"""What a pipe takes before anybody reads."""


class Origin:
    """The process that forks. It ends with its socket, with this process at the latest."""

    def __init__(self) -> None:
        self._socket, theirs = socket.socketpair()
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-m", "tests.support.forked", str(theirs.fileno())],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
                cwd=REPOSITORY,
            )
        self._lock = threading.Lock()

    def run(
        self, arguments: tuple[str, ...], env: dict[str, str], stdin: bytes, timeout: float
    ) -> subprocess.CompletedProcess[bytes]:
        """Run `barnabas`; as `subprocess.run`."""
        asked = json.dumps([arguments, env, str(Path.cwd())]).encode() + b"\n"
        ours, theirs = socket.socketpair()
        with ours, TemporaryFile() as out, TemporaryFile() as err:
            source = _readable(stdin)
            with theirs, self._lock:
                streams = [source, out.fileno(), err.fileno()]
                socket.send_fds(self._socket, [asked], [*streams, theirs.fileno()])
            os.close(source)
            ours.settimeout(timeout)
            code = ours.recv(16)
            out.seek(0)
            err.seek(0)
            told = err.read()
            assert code, f"{arguments} died: {told.decode()}"
            return subprocess.CompletedProcess(arguments, int(code), out.read(), told)


def _readable(data: bytes) -> int:
    """A pipe with these bytes, or a file if they are many."""
    if len(data) > PIPE_BYTES:
        with TemporaryFile() as file:
            file.write(data)
            file.seek(0)
            return os.dup(file.fileno())
    end, begin = os.pipe()
    os.write(begin, data)
    os.close(begin)
    return end


@cache
def origin() -> Origin:
    """The one of this process."""
    return Origin()


def _fork(control: socket.socket) -> int:
    """Returns in each fork that is to run a command, with where to tell its exit code."""
    while True:
        asked, descriptors, _, _ = socket.recv_fds(control, 1 << 20, 4)
        if not asked:
            sys.exit()
        while not asked.endswith(b"\n"):
            asked += control.recv(1 << 20)
        if not os.fork():
            break
        for each in descriptors:
            os.close(each)
    control.close()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    *streams, result = descriptors
    for number, each in enumerate(streams):
        os.dup2(each, number)
        os.close(each)
    arguments, env, directory = json.loads(asked)
    sys.argv[1:] = arguments
    os.environ.clear()
    os.environ.update(env)
    os.chdir(directory)
    return result


def _serve(control: socket.socket) -> None:
    for found in _COMMANDS.values():
        import_module(found[0])
    import_module("barnabas.client.admin.api")
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # nobody waits for them
    gc.freeze()  # a collection would copy every page
    result = _fork(control)
    code = 1
    try:
        main()
    except SystemExit as end:
        code = int(end.code or 0)
    except BaseException:
        traceback.print_exc()
    sys.stdout.flush()
    sys.stderr.flush()
    os.write(result, b"%d" % code)
    os._exit(0)  # to take all modules apart takes longer than most commands


if __name__ == "__main__":
    with socket.socket(fileno=int(sys.argv[1])) as channel:
        _serve(channel)
