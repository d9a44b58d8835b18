"""`FollowerRounds`: a follower's cycle of Fetch, append and sync on one connection, run by callbacks.

Under live traffic a round carries a record or two, so the cost of the round itself counts.

| state         | fields                   | it ends when                                     |
|---------------|--------------------------|--------------------------------------------------|
| fetching      | `_fetching`              | the response has arrived, and is appended        |
| waiting       | `_newest.left`           | its records are safe, or the rounds read ahead   |
| reading ahead | `_fetching`, `_newest`   | the response is appended; `_newest` is `_older`  |
| catching up   | `_older.left`            | the older response is safe; then it is `waiting` |
| ended         | `_ended` is done or None | never                                            |

The rounds end when `ReplicaFetcher` has something to do: a request has failed, a log start has
moved, the leader has refused a session, the connection is closed, or no partition is left to fetch.

Invariants:

* A Fetch acknowledges only what is safe. One that reads ahead says how far that is, and is never
  more than one response ahead (`server/replicas/read_ahead.py`).
* Everything is safe when the rounds end, also after a failure. The next connection may be to a
  leader that takes every fetch offset as an acknowledgement.
"""

import asyncio
from copy import copy
from typing import TYPE_CHECKING, Final, cast, final

from barnabas.client.errors import BrokeProtocol
from barnabas.client.exchange import Prepared
from barnabas.server.datapath.replicas.fetch_sessions import NO_SESSION, next_epoch
from barnabas.server.datapath.replicas.followed import Followed
from barnabas.server.datapath.replicas.following import Appends, FollowerSession, read_response
from barnabas.wire.errors import ErrorCode, KafkaError, ProtocolError
from barnabas.wire.message import Encoded
from barnabas.wire.messages.fetch_request import FetchRequest

if TYPE_CHECKING:
    from barnabas.client.connection import Connection
    from barnabas.server.context import NodeContext
    from barnabas.server.replicas.read_ahead import ReadAhead

LogStarts = list[tuple[Followed, int]]
"""The partitions whose leader has a higher log start offset, each with that offset."""

_FAILED: Final = ErrorCode.UNKNOWN_SERVER_ERROR


def error_name(code: int) -> str:
    """Say which error a leader has answered with."""
    try:
        return f"it answers {ErrorCode(code).name}"
    except ValueError:
        return f"it answers with error {code}"


def _locate(frame: bytes, start: int, _version: int) -> tuple[bytes, int]:
    return frame, start


@final
class FollowerRounds:
    """One run of rounds on the connection of `plan`. With `once`, it has only one round."""

    def __init__(
        self,
        node: NodeContext,
        session: FollowerSession,
        plan: ReadAhead,
        timeout_ms: int,
        once: bool,
    ) -> None:
        self._node = node
        self._session = session
        self._plan = plan
        self._connection: Connection = plan.connection
        self._version: int = plan.connection.version(FetchRequest)
        self._large_bytes: int = plan.large_bytes
        self._timeout_ms = timeout_ms
        self._ended: asyncio.Future[LogStarts] | None = None
        self._fetching = False
        self._sent_ns = 0
        #: The appends of the last two responses.
        self._older = self._newest = Appends()
        #: Whether the last response was large, and reading ahead of it is yet to be considered.
        self._large = False
        #: Whether no further Fetch is to be sent, and the outcome for `ReplicaFetcher`.
        self._last = once
        self._starts: LogStarts = []
        self._error: Exception | None = None

    def run(self) -> asyncio.Future[LogStarts]:
        """Begin the rounds. The future has their outcome, and cancelling it stops them."""
        self._ended = ended = asyncio.get_running_loop().create_future()
        self._fetch(ahead=False)
        return ended

    def _fetch(self, *, ahead: bool) -> None:
        node, version = self._node, self._version
        self._fetching, self._sent_ns = True, node.clock.monotonic_ns()
        try:
            body = self._session.request(version, node.node_id, node.broker_epoch, ahead)
            request = Prepared(FetchRequest, [body], _locate)
            self._connection.send(
                request, Encoded, self._answered, timeout_ms=self._timeout_ms, version=version
            )
        except Exception as error:
            self._answered(None, error)

    def _answered(self, reply: object, error: Exception | None) -> None:
        self._fetching = False
        if self._ended is None or self._ended.done():
            return
        if error is not None:
            # The connection keeps its error, so a traceback on that object would make a cycle.
            self._error = copy(error) if self._connection.closed else error
        else:
            try:
                self._take(reply)
            except Exception as failure:
                self._error = failure
        self._go_on()

    def _take(self, reply: object) -> None:
        """Append a response. The connection passes a large one as `Encoded`, without a copy."""
        session = self._session
        if isinstance(reply, tuple):
            frame, start = cast(tuple[bytes, int], reply)
        else:
            body = memoryview(cast(Encoded, reply).body)
            frame = cast(bytes, body.obj)
            start = len(frame) - len(body)
        try:
            error_code, session_id, partitions = read_response(frame, self._version, start)
        except ProtocolError as error:
            self._connection.close()
            raise BrokeProtocol(str(error)) from error
        if error_code:
            session.id = NO_SESSION
            raise KafkaError(_FAILED, error_name(error_code))
        session.id, session.epoch = session_id, next_epoch(session.epoch)
        self._older, self._newest = self._newest, Appends()
        self._starts = session.take(partitions, self._newest)
        self._last = self._last or session_id == NO_SESSION or len(self._starts) > 0
        self._large = len(frame) >= self._large_bytes
        if self._large:
            self._plan.measure(self._sent_ns, self._newest)

    def _go_on(self) -> None:
        """Send the next Fetch, end the rounds, or wait for the appends that are not safe yet."""
        ended = self._ended
        if self._fetching or ended is None or ended.done():
            return
        ends = self._last or self._error is not None or self._session.idle
        if self._older.left:
            self._older.when_safe(self._go_on)
        elif self._newest.left:
            large, self._large = self._large, False
            if large and not ends and self._plan.pays():
                self._fetch(ahead=True)
            else:
                self._newest.when_safe(self._go_on)
        elif not (ends or self._connection.closed):
            self._fetch(ahead=False)
        else:
            # An error's traceback refers to this object, which therefore must not keep it.
            error, self._error, self._ended = self._error, None, None
            if error is None:
                ended.set_result(self._starts)
            else:
                ended.set_exception(error)
