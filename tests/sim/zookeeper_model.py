"""A model of a ZooKeeper ensemble and its clients, behind `barnabas.server.metadata_store.zookeeper.port`.

It has sessions, ephemeral znodes, one-shot watches, the limit on a request's size, and connections
that break before or after a request is stored. It has no ACLs, and its reads are never stale.
"""

import asyncio
import contextvars
from random import Random

from barnabas.server.metadata_store.zookeeper.port import (
    Create,
    Delete,
    Disconnected,
    Reason,
    Rejected,
    SetData,
    Znode,
)

TICK_S = 0.1
MAX_REQUEST_BYTES = (1 << 20) - 1


class Ensemble:
    """`away`: no majority runs. `cut`: hosts that cannot reach it. `drop_rate`: of requests, the
    share whose connection breaks."""

    def __init__(self, loop, random: Random) -> None:
        self.loop, self.random = loop, random
        self.context = contextvars.copy_context()
        self.znodes = {"": Znode(b"", 0, 0)}
        self.away = False
        self.cut: set[str] = set()
        self.drop_rate = 0.0
        self.max_request_bytes = MAX_REQUEST_BYTES
        self.unknown_outcomes = 0
        """Multis that were stored while their client heard `Disconnected`."""
        self.on_multi = lambda _: None
        self.deadlines: dict[int, float] = {}
        self._children: dict[str, dict[str, None]] = {"": {}}
        self._watches: dict[tuple[str, str], dict[Client, int]] = {}
        self._sessions = 0

    async def run(self) -> None:
        """Ends sessions. Time in which the ensemble is away does not count against them."""
        while True:
            await asyncio.sleep(TICK_S)
            for session, deadline in list(self.deadlines.items()):
                if self.away:
                    self.deadlines[session] += TICK_S
                elif deadline < self.loop.time():
                    self.expire(session)

    def new_session(self) -> int:
        self._sessions += 1
        return self._sessions

    def expire(self, session: int) -> None:
        self.deadlines.pop(session, None)
        owned = [path for path, znode in self.znodes.items() if znode.owner == session]
        self.multi([Delete(path) for path in owned])

    def children(self, path: str) -> list[str] | None:
        return sorted(self._children[path]) if path in self.znodes else None

    def watch(self, kind: str, path: str, client: Client) -> None:
        self._watches.setdefault((kind, path), {})[client] = client.connection

    def multi(self, operations, session: int = 0) -> None:
        undo, fired = [], []
        try:
            for index, each in enumerate(operations):
                before = self.znodes.get(each.path)
                self._check(index, each, before)
                if isinstance(each, Create):
                    self._put(each.path, Znode(each.data, 0, session if each.ephemeral else 0))
                elif isinstance(each, SetData):
                    self._put(each.path, Znode(each.data, before.version + 1, before.owner))
                elif isinstance(each, Delete):
                    self._put(each.path, None)
                else:
                    continue
                undo.append((each.path, before))
                fired.append(("data", each.path))
                if not isinstance(each, SetData):
                    fired.append(("children", each.path.rpartition("/")[0]))
        except Rejected:
            for path, before in reversed(undo):
                self._put(path, before)
            raise
        self.on_multi(operations)
        for key in fired:
            for client, connection in self._watches.pop(key, {}).items():
                client.send(connection, lambda c=client, path=key[1]: c.on_change(path))

    def _check(self, index: int, operation, znode: Znode | None) -> None:
        if isinstance(operation, Create):
            if operation.path.rpartition("/")[0] not in self.znodes:
                raise Rejected(index, Reason.NO_NODE)
            if znode is not None:
                raise Rejected(index, Reason.EXISTS)
        elif znode is None:
            raise Rejected(index, Reason.NO_NODE)
        elif operation.version not in (-1, znode.version):
            raise Rejected(index, Reason.BAD_VERSION)
        elif isinstance(operation, Delete) and self._children[operation.path]:
            raise Rejected(index, Reason.NOT_EMPTY)

    def _put(self, path: str, znode: Znode | None) -> None:
        parent, _, name = path.rpartition("/")
        if znode is None:
            del self.znodes[path], self._children[path], self._children[parent][name]
        else:
            self.znodes[path] = znode
            self._children.setdefault(path, {})
            self._children[parent][name] = None


class Client:
    """A `ZooKeeperClient`. It lives in the process that makes it: it stops pinging with that."""

    problem = "the model is away"

    def __init__(self, ensemble: Ensemble, host: str, settings) -> None:
        self.on_change = lambda _: None
        self.session = self.connection = 0
        self._ensemble, self._loop, self._host = ensemble, ensemble.loop, host
        self._timeout_s = settings.session_timeout_ms / 1000
        self._context = contextvars.copy_context()
        self._id = 0
        self._broken = False
        self._pending: dict[asyncio.Future, None] = {}
        self._arrival = self._delivery = 0.0
        self._pinging = asyncio.ensure_future(self._ping())

    @property
    def _reachable(self) -> bool:
        return not self._ensemble.away and self._host not in self._ensemble.cut

    async def _ping(self) -> None:
        ensemble = self._ensemble
        while True:
            alive = self._id in ensemble.deadlines
            if self.session and (self._broken or not alive or not self._reachable):
                self._disconnect()
            elif self._reachable:
                self._id = self._id if alive else ensemble.new_session()
                ensemble.deadlines[self._id] = self._loop.time() + self._timeout_s
                if not self.session:
                    self.session, self._broken = self._id, False
                    self.connection += 1
                    self.on_change(None)
            await asyncio.sleep(TICK_S)

    def _disconnect(self) -> None:
        self.session = 0
        for answer in self._pending:
            if not answer.done():
                answer.set_result(Disconnected())
        self.on_change(None)

    def _later(self, previous: float) -> float:
        latency = self._ensemble.random.choice((0.0003, 0.001, 0.001, 0.001, 0.01))
        return max(previous + 0.000002, self._loop.time() + latency)

    def send(self, connection: int, callback) -> None:
        """From the ensemble to the client, in order."""

        def deliver() -> None:
            if connection == self.connection and self.session and not self._broken:
                callback()

        self._broken |= not self._reachable
        self._delivery = self._later(self._delivery)
        self._loop.call_at(self._delivery, deliver, context=self._context)

    async def _ask(self, work, *, size: int = 0):
        ensemble, connection, session = self._ensemble, self.connection, self.session
        if not session:
            raise Disconnected
        answer = self._loop.create_future()

        def serve() -> None:
            if connection != self.connection or self._broken:
                return
            dropped = ensemble.random.random() < ensemble.drop_rate
            lost = size > ensemble.max_request_bytes or (dropped and ensemble.random.randrange(2))
            if lost or session not in ensemble.deadlines or not self._reachable:
                self._broken = True
                return
            try:
                result = work()
                ensemble.unknown_outcomes += bool(size and dropped)
            except Rejected as error:
                result = error
            self._broken = dropped
            self.send(connection, lambda: answer.done() or answer.set_result(result))

        self._arrival = self._later(self._arrival)
        self._loop.call_at(self._arrival, serve, context=ensemble.context)
        self._pending[answer] = None
        try:
            result = await answer
        finally:
            del self._pending[answer]
        if isinstance(result, Exception):
            raise result
        return result

    async def get(self, path, *, watch=False):
        def work():
            if watch:
                self._ensemble.watch("data", path, self)
            return self._ensemble.znodes.get(path)

        return await self._ask(work)

    async def children(self, path, *, watch=False):
        def work():
            if watch and path in self._ensemble.znodes:
                self._ensemble.watch("children", path, self)
            return self._ensemble.children(path)

        return await self._ask(work)

    async def multi(self, operations):
        size = sum(len(each.path) + len(getattr(each, "data", b"")) for each in operations)
        await self._ask(lambda: self._ensemble.multi(operations, self._id), size=size)

    async def sync(self):
        await self._ask(lambda: None)

    async def close(self):
        self._pinging.cancel()
        if self.session and self._reachable:
            self._ensemble.expire(self._id)
        self.session = 0
