"""`Faults`: makes a test broker refuse, drop or delay requests, or move its leaders.

A fault replaces its API's entries in the listeners' dispatch tables, and restores them when it is
used up. A broker without faults therefore runs no code of this module.
"""

from collections.abc import Callable, Collection, Coroutine, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

from barnabas.server.controller.topics import INTERNAL_TOPICS
from barnabas.server.datapath.network.request import ApiRoute, Payload, Request
from barnabas.server.handlers.common.dispatch import lazy_entry
from barnabas.server.requests.responses import encode_response
from barnabas.testing.faults.late import answer_later
from barnabas.testing.faults.refusals import can_refuse, refusal
from barnabas.testing.faults.views import view
from barnabas.wire.apis import API, Api
from barnabas.wire.errors import ErrorCode, ProtocolError
from barnabas.wire.partitions import TopicPartition

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.network.listener import ListenerContext
    from barnabas.server.node import Node
    from barnabas.testing.faults.leaders import Leaders

T = TypeVar("T")
Table = dict[tuple[int, int], ApiRoute]
Act = Callable[["_Fault", ApiRoute, Request], Payload | None]

BY_PARTITION: Final = ("Produce", "Fetch", "ListOffsets", "OffsetForLeaderEpoch", "DeleteRecords")
"""The APIs that can fail for single partitions.

Their handlers all look partitions up in `Broker.partitions`, which `views.py` replaces.
"""
SESSION_ERRORS: Final = (
    ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
    ErrorCode.INVALID_FETCH_SESSION_EPOCH,
    ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
)
"""The errors that apply to a whole Fetch request, not to its partitions."""


class Call(Protocol):
    """Runs a coroutine function on the node's event loop, and waits for its result."""

    def __call__(self, work: Callable[[Node], Coroutine[Any, Any, T]], /) -> T: ...


class Faults:
    """Fault injection for one broker. Each API has at most one fault; a restart clears them all.

    APIs are named as in the protocol. An unknown API or a `times` below 1 raises `ValueError`.

    Example:
        broker.faults.fail("Produce", ErrorCode.NOT_ENOUGH_REPLICAS, times=2)
        broker.faults.delay("Heartbeat", 0.5)
        broker.faults.clear()
    """

    def __init__(self, call: Call) -> None:
        self._call = call
        self._set: dict[int, _Fault] = {}
        self._node: Node | None = None
        self._leaders: Leaders | None = None

    def fail(
        self,
        api: str,
        error: ErrorCode,
        *,
        times: int = 1,
        partitions: Collection[TopicPartition] | None = None,
    ) -> None:
        """Respond to the next `times` requests of `api` with `error`, without executing them.

        A response without a top-level error (OffsetCommit, CreateTopics, ...) reports it for each
        requested item, as do the APIs in `BY_PARTITION`.

        Args:
            partitions: For APIs in `BY_PARTITION`, the (topic, partition) pairs that fail. Others
                are served, and a request with none of these does not count.

        Raises:
            ValueError: The API's responses cannot carry the error, or not by partition.
        """
        found = _api(api)
        if api in BY_PARTITION and error not in SESSION_ERRORS:
            chosen = None if partitions is None else frozenset(partitions)
            self._put(found, partial(self._refuse_partitions, found, error, chosen), times)
            return
        if partitions is not None:
            raise ValueError(f"{api} does not fail by partition")
        if not can_refuse(found):
            raise ValueError(f"{api} responses have no place for a request-level error code")
        self._put(found, partial(_refuse, found, error), times)

    def drop(self, api: str, *, times: int = 1) -> None:
        """Close the connection on the next `times` requests of `api`, without executing them."""
        self._put(_api(api), _drop, times)

    def delay(self, api: str, seconds: float, *, times: int = 1) -> None:
        """Execute the next `times` requests of `api` immediately, but respond `seconds` later.

        The delay is in real time. Later requests on the same connection wait.

        Raises:
            ValueError: `seconds` is negative.
        """
        if seconds < 0:
            raise ValueError(f"seconds is {seconds}, must not be negative")
        self._put(_api(api), partial(self._delay, round(seconds * 1000)), times)

    def move_leader(self, topic: str, partition: int = 0) -> int:
        """Move the leadership of `partition` of `topic`, and return the new leader's id.

        Each move begins a new leader epoch. From the first move on, the broker also appears as a
        second node on another port. The node that is not the leader responds with
        NOT_LEADER_OR_FOLLOWER. Coordinators do not move.

        Raises:
            KafkaError: The partition does not exist.
            ValueError: The topic is internal.
        """
        if topic in INTERNAL_TOPICS:
            raise ValueError(f"{topic} does not move: its coordinators stay where they are")

        async def move(node: Node) -> int:
            leaders = self._leaders or await self._add_second_node(node)
            return await leaders.move(topic, partition)

        return self._call(move)

    def clear(self) -> None:
        """Remove all faults and move all leaders back."""
        if self._set or self._leaders is not None:
            self._call(self._clear)

    async def _clear(self, node: Node) -> None:
        del node
        for fault in self._set.values():
            fault.end()
        self._set.clear()
        if self._leaders is not None:
            await self._leaders.end()

    def _put(self, api: Api, act: Act, times: int) -> None:
        if times < 1:
            raise ValueError(f"times is {times}, must be positive")

        async def put(node: Node) -> None:
            self._node = node
            old = self._set.pop(api.key, None)
            if old is not None:
                old.end()
            fault = self._set[api.key] = _Fault(api, act, times)
            fault.begin(node.listeners)

        self._call(put)

    async def _add_second_node(self, node: Node) -> Leaders:
        """Open the second address and install handlers that see two nodes. Active faults stay."""
        from barnabas.testing.faults.leaders import Leaders

        leaders = Leaders(node)
        await leaders.open()
        for fault in self._set.values():
            fault.end()
        for context in node.listeners:
            leaders.seat_handlers(context)
        for fault in self._set.values():
            fault.begin(node.listeners)
        self._leaders = leaders
        return leaders

    # -- what a fault does -----------------------------------------------------------------------

    def _delay(self, ms: int, fault: _Fault, entry: ApiRoute, request: Request) -> Payload | None:
        fault.spend()
        later = self._broker_at(request).wait_for_peer
        return answer_later(entry, partial(later, ms), request)

    def _refuse_partitions(
        self,
        api: Api,
        error: ErrorCode,
        chosen: frozenset[TopicPartition] | None,
        fault: _Fault,
        entry: ApiRoute,
        request: Request,
    ) -> Payload | None:
        counted = False

        def refuse(topic: str, index: int) -> ErrorCode:
            nonlocal counted
            if chosen is not None and (topic, index) not in chosen:
                return ErrorCode.NONE
            if not counted:
                if fault.over:  # the fault ended while this request was waiting
                    return ErrorCode.NONE
                counted = True
                fault.spend()
            return error

        broker = self._broker_at(request)
        if api.name == "Fetch":
            _rebind_sessions(broker)
        return lazy_entry(view(broker, refuse), api, entry.flexible).handle(request)

    def _broker_at(self, request: Request) -> Broker:
        assert self._node is not None
        if self._leaders is not None:
            return self._leaders.at(request.connection.listener_name)
        return self._node.broker


class _Fault:
    """One active fault. It replaces an API's dispatch entries until `times` requests have hit it."""

    def __init__(self, api: Api, act: Act, times: int) -> None:
        self._api = api
        self._act = act
        self._left = times
        self._replaced: list[tuple[Table, tuple[int, int], ApiRoute, ApiRoute]] = []

    @property
    def over(self) -> bool:
        """Whether the fault is used up or was removed."""
        return not self._replaced

    def begin(self, listeners: Sequence[ListenerContext]) -> None:
        """Replace the API's dispatch entries in `listeners`, unless the fault is used up."""
        if not self._left:
            return
        for table in [each.table for each in listeners]:
            for at in [at for at in table if at[0] == self._api.key]:
                real = table[at]
                handle = partial(self._act, self, real)
                table[at] = stand_in = ApiRoute(handle, real.flexible, real.times)
                self._replaced.append((table, at, real, stand_in))

    def spend(self) -> None:
        """Count one affected request."""
        self._left -= 1
        if not self._left:
            self.end()

    def end(self) -> None:
        """Restore the original dispatch entries. It is safe to call this twice."""
        for table, at, real, stand_in in self._replaced:
            real.count += stand_in.count
            table[at] = real
        self._replaced.clear()


def _api(name: str) -> Api:
    for api in API.values():
        if api.name == name:
            return api
    raise ValueError(f"there is no API {name!r}")


def _refuse(
    api: Api, error: ErrorCode, fault: _Fault, entry: ApiRoute, request: Request
) -> Payload:
    fault.spend()
    answer = refusal(api, request.api_version, request.decode(api.request), error)
    return encode_response(request, answer, entry.flexible)


def _drop(fault: _Fault, entry: ApiRoute, request: Request) -> Payload:
    del entry, request
    fault.spend()
    raise ProtocolError("a fault of the test")


def _rebind_sessions(broker: Broker) -> None:
    """Make fetch sessions drop their cached partition objects, and look them up again."""
    for session in [*broker.sessions, *broker.sessions.kept]:
        for partition in list(session.partitions.values()):
            partition.bind(None)
            session.notify(partition)
