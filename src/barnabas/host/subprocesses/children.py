"""Starts `barnabas` commands as child processes that stop when their parent dies."""

import asyncio
import json
import os
import socket
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack

from barnabas.host.subprocesses.parents import LIFELINE, OWN_GROUP, VARIABLES
from barnabas.host.subprocesses.protocol import module_command

LINE_BYTES = 1 << 20


class Child:
    """A running child, with the parts of `asyncio.subprocess.Process` that a supervisor needs."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process
        self.pid, self.stdout, self.stderr = process.pid, process.stdout, process.stderr
        self.wait = process.wait

    @property
    def returncode(self) -> int | None:
        """The child's exit status, or None while it is running."""
        return self._process.returncode

    def terminate(self) -> None:
        """Ask the child to stop cleanly. May raise `ProcessLookupError` if it has exited."""
        # On Windows, `terminate` would kill the child. Closing its input makes it stop cleanly (see
        # `parents.watch_lifeline`).
        if sys.platform == "win32":
            assert self._process.stdin is not None
            self._process.stdin.close()
        else:
            self._process.terminate()


async def start_child(arguments: Sequence[str], defaults: Mapping[str, str] | None = None) -> Child:
    """Run `barnabas` with `arguments` in a child process, with its output going to pipes.

    `defaults` are environment variables for the child, used where ours are unset or empty. Ctrl-C
    in a terminal reaches only the parent. The child gets SIGTERM when the parent dies.
    """
    missing = {name: value for name, value in (defaults or {}).items() if not os.environ.get(name)}
    return await _start(module_command("barnabas", *arguments), missing)


async def start_command(command: str, variables: Mapping[str, str]) -> Child:
    """Like `start_child`, for a user's shell command. `terminate` ends all of its processes."""
    main = "barnabas.host.subprocesses.command_main"
    # The variables are passed on as one, because some of them would affect our own Python.
    return await _start(module_command(main, command), {VARIABLES: json.dumps(dict(variables))})


async def _start(arguments: Sequence[str], variables: Mapping[str, str]) -> Child:
    process = await asyncio.create_subprocess_exec(
        *arguments,
        env={**os.environ, **variables, LIFELINE: "1"},
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        limit=LINE_BYTES,
        **OWN_GROUP,
    )
    return Child(process)


def free_ports(count: int) -> list[int]:
    """Find `count` distinct loopback ports that are currently free."""
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in range(count)]
        for each in sockets:
            each.bind(("127.0.0.1", 0))
        return [each.getsockname()[1] for each in sockets]
