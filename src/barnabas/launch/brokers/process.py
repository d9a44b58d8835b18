"""`BrokerProcess`: the supervisor's end of one broker's process.

Requests and responses are pickled frames on the child's standard input and output, so no secret is
on a command line and no further port is opened. The first frame is a `Launch`. Each later one is a
pair: a request's name, and its argument or result. The child logs to the node's standard error.
"""

import asyncio
import pickle
from contextlib import suppress
from typing import Any, Final, NamedTuple

from barnabas.host.subprocesses.parents import OWN_GROUP
from barnabas.host.subprocesses.protocol import LENGTH, frame, module_command
from barnabas.shielding import shield

#: The names of requests. Any other name is the path of a page of the metrics port.
START: Final = "start"
APPLY: Final = "apply"
AFTER_START: Final = "after start"
STOP: Final = "stop"


class Launch(NamedTuple):
    """What a broker's process needs in order to start."""

    properties: dict[str, str]
    cluster_id: str | None
    log_format: str
    log_level: str


class BrokerProcess:
    """One run of a broker. `ended` completes with its exit status.

    Invariant: at most one request of each name is pending, so none pile up for a broker that hangs.
    """

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process
        self._pending: dict[str, asyncio.Future[Any]] = {}
        self.pid = process.pid
        #: Whether it has ever responded. Until then it has no event loop and no signal handlers.
        self.responded = False
        self.ended = asyncio.create_task(self._read())

    @classmethod
    async def spawn(cls, launch: Launch) -> BrokerProcess:
        """Start the process. Its command line has the broker's id, for `ps`. Raises `OSError`."""
        command = module_command("barnabas.launch.brokers.child", launch.properties["node.id"])
        pipe = asyncio.subprocess.PIPE
        new = cls(
            await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe, **OWN_GROUP)
        )
        new._send(launch)
        return new

    async def request(self, name: str, argument: object = None) -> Any:
        """Return the result of a request, or None if the process ends first."""
        if self.ended.done():
            return None
        if name not in self._pending:
            self._pending[name] = asyncio.get_running_loop().create_future()
            self._send((name, argument))
        return await shield(self._pending[name])

    def stop(self) -> None:
        """Ask for a clean stop."""
        self._send((STOP, None))

    def kill(self) -> None:
        """End the process at once."""
        with suppress(ProcessLookupError):
            self._process.kill()

    def _send(self, message: object) -> None:
        assert self._process.stdin is not None
        if not self._process.stdin.is_closing():
            self._process.stdin.write(frame(pickle.dumps(message)))

    async def _read(self) -> int:
        stream, requests = self._process.stdout, self._process.stdin
        assert stream is not None
        assert requests is not None
        with suppress(asyncio.IncompleteReadError, OSError):
            while True:
                (size,) = LENGTH.unpack(await stream.readexactly(LENGTH.size))
                name, result = pickle.loads(await stream.readexactly(size))
                self.responded = True
                self._pending.pop(name).set_result(result)
        status = await self._process.wait()
        requests.close()
        for each in self._pending.values():
            each.set_result(None)
        return status
