"""A client's view of a cluster: a connection per node, metadata, and requests with retries."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import Final, TypeVar

from barnabas.client.background_tasks import cancel_all
from barnabas.client.channel import OVERDUE_MS
from barnabas.client.config import ClientConfig
from barnabas.client.connection import Connection
from barnabas.client.dialer import Dialer
from barnabas.client.errors import (
    AuthenticationFailed,
    CannotConnect,
    ClientError,
    ConnectionLost,
    RequestTimedOut,
    broker_error,
    error_code,
)
from barnabas.client.health import Outages
from barnabas.client.known_nodes import known_nodes
from barnabas.client.metadata import MetadataCache, TopicState
from barnabas.client.reachability import Reachability
from barnabas.client.retry_log import RetryLog
from barnabas.client.staggered import STAGGER_MS, first_success, in_background
from barnabas.client.timeout import within
from barnabas.client.watchdog import Awaited, Watchdog
from barnabas.host import HostPorts
from barnabas.ports import Ports
from barnabas.shielding import shield
from barnabas.telemetry import get_logger
from barnabas.wire.addresses import Address
from barnabas.wire.apis import keys
from barnabas.wire.backoff import backoff_ms
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages.metadata_request import MetadataRequest, MetadataRequestTopic
from barnabas.wire.messages.metadata_response import MetadataResponse

Response = TypeVar("Response", bound=Message)
Result = TypeVar("Result")
OTHER_LOOP = (
    "this client belongs to the event loop, thread and process in which it was started: start "
    "another one here, or use barnabas.sync"
)

_ANY = -1
"""The key in `Cluster._opening` for a connection attempt that may use any node."""
_LOOKUPS: Final = keys("Metadata", "FindCoordinator", "InitProducerId")
"""The requests for any node that may be sent to several at once."""
_LEAST_MS: Final = OVERDUE_MS
"""A shorter time limit ends retries, but no first attempt. So `max.block.ms=0` can still work."""
_log = get_logger("barnabas.client")


class Cluster:
    """Connections to the nodes of one cluster, opened when needed.

    Use it as an async context manager; entering connects to one bootstrap address.
    """

    def __init__(
        self, ports: Ports, bootstrap: Sequence[Address], config: ClientConfig | None = None
    ) -> None:
        self.ports = ports
        self.config = config or ClientConfig()
        self.metadata = MetadataCache()
        self.outages = Outages(ports.clock)
        self.retry_log = RetryLog(self.outages)
        self._bootstrap = tuple(bootstrap)
        # Simulated clients stand for separate processes, so they share nothing.
        self._shared = known_nodes(bootstrap) if isinstance(ports, HostPorts) else None
        self._cluster_id: str | None = None
        self._connections: dict[int, Connection] = {}
        self._opening: dict[int, asyncio.Task[Connection]] = {}
        self._seed: Connection | None = None
        self._suspect: int | None = None
        self._dialer = Dialer(ports, self.config)
        self._reachability = Reachability(ports, self.metadata, self._any_open)
        self._watchdog = Watchdog(
            ports, self._dialer, self.metadata, bootstrap, self.open_connection, self._give_up
        )
        self.users: list[Callable[[int], Awaited]] = []
        """Each tells the watchdog what one part of the client awaits on a node's `connection`."""
        self._closed = False
        self._loop: asyncio.AbstractEventLoop | None = None

    async def __aenter__(self) -> Cluster:
        try:
            await self.any_connection()
        except BaseException:
            await self.close()
            raise
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close all connections, including those of `own_connection`."""
        self._closed, self._shared = True, None
        await cancel_all(self._opening.values())
        self._dialer.close()
        await self._watchdog.close()

    # -- connections --

    @property
    def login_error(self) -> AuthenticationFailed | None:
        """The error if a node has refused this client's logins for several seconds, else None."""
        return self._dialer.login_error

    @property
    def refusal(self) -> AuthenticationFailed | None:
        """Like `login_error`, but from the first refusal on, and only while it keeps recurring."""
        error, until_ms = self._dialer.refusal
        return error if self.ports.clock.monotonic_ms() < until_ms else None

    @property
    def connections_opened(self) -> int:
        """The total number of connections that this client has opened."""
        return self._dialer.opened

    def on_login_error(self, callback: Callable[[AuthenticationFailed], None]) -> None:
        """Call `callback` at each refused login while there is a `login_error`."""
        self._dialer.on_login_error = callback

    def _check_loop(self) -> None:
        """Raise `RuntimeError` if the client is used on a second event loop.

        Sockets belong to the event loop that opened them, so on another one no response would
        arrive.
        """
        loop = asyncio.get_running_loop()
        if self._loop is None:
            self._loop = loop
        elif loop is not self._loop:
            raise RuntimeError(OTHER_LOOP)

    def open_connection(self, node: int) -> Connection | None:
        """The connection to a node if it is open right now."""
        connection = self._connections.get(node)
        return connection if connection is not None and not connection.closed else None

    async def connection(self, node: int) -> Connection:
        """The connection to a node, opened if need be. Raises `CannotConnect`."""
        self._check_loop()
        connection = self.open_connection(node)
        if connection is not None:
            return connection
        task = self._opening.get(node)
        if task is None or task.done():  # It may have been cancelled before it began.
            address = self.metadata.nodes.get(node)
            if address is None or self._closed:
                raise CannotConnect(f"node {node} is not in the cluster's metadata")
            task = self._opening[node] = in_background(self._open(node, address.host, address.port))
        # Shield the task, so that cancelling one caller doesn't cancel it for the others.
        return await shield(task)

    async def _open(self, node: int, host: str, port: int) -> Connection:
        try:
            seed, awaited = self._seed, partial(self._awaited_from, node)
            if seed is not None and not seed.closed and (seed.host, seed.port) == (host, port):
                self._seed = None
                connection = seed
                self._watchdog.watch(seed, awaited)
            else:
                connection = await self._dial(host, port, awaited)
            self._connections[node] = connection
            return connection
        finally:
            self._opening.pop(node, None)

    async def _dial(
        self, host: str, port: int, awaited: Callable[[], Awaited] = Awaited
    ) -> Connection:
        opening = self._dialer.open(host, port, partial(self._watchdog.watch, awaited=awaited))
        return await self._reachability.watch(host, port, opening)

    async def own_connection(
        self, host: str, port: int, awaited: Callable[[], Awaited] = Awaited
    ) -> Connection:
        """A new connection to a node, for the caller alone. Raises `CannotConnect`.

        `awaited` tells the watchdog what its requests wait for.
        """
        watch = partial(self._watchdog.watch, awaited=awaited)
        opening = self._dialer.open_now(host, port, None, watch)
        return await self._reachability.watch(host, port, opening)

    def _awaited_from(self, node: int) -> Awaited:
        parts = [awaited_from(node) for awaited_from in self.users]
        return Awaited(
            [name for each in parts for name in each.partitions],
            [key for each in parts for key in each.keys],
            all(each.is_repeatable for each in parts),
        )

    def _give_up(self, connection: Connection, is_fenced: bool) -> None:
        """Close a connection for the watchdog, and keep the retries away from its node."""
        for node in list(self.metadata.nodes.values()):
            if (node.host, node.port) == connection.address:
                self.suspect(node.id)
                if is_fenced:
                    del self.metadata.nodes[node.id]
                    self.metadata.version += 1
        self._dialer.failed(*connection.address)
        why = (
            f"{connection.host}:{connection.port} does not answer, and the cluster has replaced it"
        )
        _log.info("A connection is given up: %s", why)
        connection.give_up(ConnectionLost(why))

    def _any_open(self) -> Connection | None:
        """Return an open connection, if possible not an overdue one, nor one to a fenced node."""
        listed = [each for node, each in self._connections.items() if node in self.metadata.nodes]
        known = (*listed, self._seed, *self._connections.values())
        usable = (each for each in known if each is not None and not each.closed)
        return min(usable, key=lambda each: each.overdue, default=None)

    async def any_connection(self) -> Connection:
        """Return an open connection to any node, opening one if needed.

        Raises `CannotConnect`, at the latest after `api_timeout_ms`.
        """
        self._check_loop()
        if (connection := self._any_open()) is not None:
            return connection
        if self._closed:
            raise CannotConnect("the client is closed")
        limit_ms = max(self.config.api_timeout_ms, _LEAST_MS)
        task = self._opening.get(_ANY)
        if task is None or task.done():
            # Every bootstrap address gets its turn within the limit.
            stagger_ms = min(STAGGER_MS, limit_ms / max(len(self._bootstrap), 1))
            task = self._opening[_ANY] = in_background(self._open_any(stagger_ms))
        with suppress(TimeoutError):
            async with within(self.ports.clock, limit_ms):
                return await shield(task)
        given = ", ".join(f"{host}:{port}" for host, port in self._bootstrap)
        raise CannotConnect(
            f"{given} did not answer within {limit_ms / 1000:g} s{self.config.origin}"
        )

    async def _open_any(self, stagger_ms: float) -> Connection:
        """Try the client's own addresses, and only when all have failed, those of `KnownNodes`.

        An address that is only slow may lead to another cluster by now, and the former one must get
        neither the login nor the records.
        """
        known = [(node.host, node.port) for node in self.metadata.nodes.values()]
        again = self._bootstrap if self.config.rebootstrap or not known else ()
        own = sorted(dict.fromkeys([*known, *again]), key=self._dialer.rests_until)
        is_new = self._shared is not None and self.metadata.updated_ms < 0
        cluster_id, others = self._shared.cluster if self._shared and is_new else (None, ())
        addresses = list(dict.fromkeys([*own, *sorted(others, key=self._dialer.rests_until)]))
        self._dialer.forget(set(addresses))
        failures: list[str] = []
        opened: list[Connection] = []
        refused = False

        async def attempt(address: Address) -> Connection:
            nonlocal refused
            try:
                opened.append(connection := await self._dial(*address))
            except CannotConnect as error:
                refused = refused or isinstance(error, AuthenticationFailed)
                failures.append(str(error).removesuffix(self.config.origin))
                raise
            # Only other clients gain by the last own address's answer, so it must not delay this one.
            is_last = address in own and not set(addresses).intersection(own)
            wait_s = _LEAST_MS / 2000 if is_last else None
            found_id = await self._identify(connection, wait_s) if is_new else None
            if address not in own and found_id != cluster_id:
                raise CannotConnect("another cluster has taken over the address")
            return connection

        def another() -> Awaitable[Connection] | None:
            all_failed = len(failures) >= len(own) and not refused
            may_try = addresses and (addresses[0] in own or all_failed)
            return attempt(addresses.pop(0)) if may_try else None

        try:
            with suppress(CannotConnect):
                if (first := another()) is not None:
                    self._seed = await first_success(first, another, stagger_ms)
                    opened.remove(self._seed)
                    return self._seed
        finally:
            self._opening.pop(_ANY, None)
            for connection in opened:
                connection.close()
        kind = AuthenticationFailed if refused else CannotConnect
        raise kind(("; ".join(failures) or "no bootstrap address") + self.config.origin)

    async def _identify(self, connection: Connection, wait_s: float | None) -> str | None:
        """Learn a node's cluster. Return its id, or None after a failure or after `wait_s`."""
        found: asyncio.Future[str | None] = asyncio.get_running_loop().create_future()

        def answered(response: MetadataResponse, error: Exception | None) -> None:
            if error is None:
                self._share(connection, response)
            found.set_result(None if error else response.cluster_id)

        with suppress(ClientError, KafkaError):
            connection.send(MetadataRequest(topics=[]), MetadataResponse, answered)
            await asyncio.wait([found], timeout=wait_s)
        return found.result() if found.done() else None

    def _share(self, source: Connection, response: MetadataResponse) -> None:
        """Update `KnownNodes`. Only news from a bootstrap address makes it stand for another cluster.

        An old connection to that address still leads to the former cluster, which is no news.
        """
        self._watchdog.learn(response)
        if self._shared is None or not response.cluster_id or not response.brokers:
            return
        is_news, self._cluster_id = response.cluster_id != self._cluster_id, response.cluster_id
        is_same = response.cluster_id == self._shared.cluster[0]
        if is_same or (is_news and source.address in self._bootstrap):
            nodes = tuple((each.host, each.port) for each in response.brokers)
            self._shared.cluster = response.cluster_id, nodes

    def _forget_nodes(self) -> None:
        """Restart from the bootstrap addresses, because a node requested it (KIP-1102)."""
        self.metadata.nodes.clear()
        self.metadata.version += 1
        connections = [*self._connections.values(), self._seed]
        self._connections.clear()
        self._seed = None
        for connection in connections:
            if connection is not None:
                connection.close()

    # -- calls --

    async def ask(
        self,
        request: Message,
        response: type[Response],
        *,
        node: int | None = None,
        timeout_ms: int | None = None,
    ) -> Response:
        """Send one request to `node` (default: any node) and return the response, without retries."""
        connection = await (self.any_connection() if node is None else self.connection(node))
        send = partial(
            Connection.request, request=request, response=response, timeout_ms=timeout_ms
        )
        is_lookup = node is None and request.API_KEY in _LOOKUPS
        return await (self._look_up(connection, send) if is_lookup else send(connection))

    async def _look_up(
        self, connection: Connection, send: Callable[[Connection], Awaitable[Result]]
    ) -> Result:
        """Call `send` with `connection`, and with up to two other nodes' while that is overdue."""
        nodes = self.metadata.nodes.values()
        if len(nodes) < 2:
            return await send(connection)
        others = [each.id for each in nodes if (each.host, each.port) != connection.address][:2]

        async def at(node: int) -> Result:
            return await send(await self.connection(node))

        return await first_success(
            send(connection), lambda: at(others.pop()) if others and connection.overdue else None
        )

    async def retrying(
        self, attempt: Callable[[], Awaitable[Result]], timeout_ms: int | None = None
    ) -> Result:
        """Like `repeating`, but the time limit also cancels the attempt that is running.

        Raises the last error then, or `RequestTimedOut` if there was none.
        """
        limit_ms = self.config.api_timeout_ms if timeout_ms is None else timeout_ms
        most_ms = max(limit_ms, _LEAST_MS)
        last: list[Exception] = [RequestTimedOut(f"no answer within {most_ms / 1000:g} s")]

        async def noted() -> Result:
            try:
                return await attempt()
            except (KafkaError, ClientError) as error:
                last[0] = error
                raise

        try:
            async with within(self.ports.clock, most_ms):
                return await self.repeating(noted, limit_ms)
        except TimeoutError:
            raise last[0] from last[0].__cause__
        finally:
            last.clear()  # An error's traceback refers to this frame.

    async def repeating(
        self, attempt: Callable[[], Awaitable[Result]], timeout_ms: int | None = None
    ) -> Result:
        """Repeat `attempt` after retriable errors and lost connections, with exponential backoff.

        Raises the last error after `timeout_ms` (default `api_timeout_ms`). `AuthenticationFailed`
        and errors that are not retriable are raised immediately. An attempt may take any time, so
        this is for jobs of many requests.
        """
        clock = self.ports.clock
        limit = self.config.api_timeout_ms if timeout_ms is None else timeout_ms
        deadline = clock.monotonic_ms() + limit
        failures = 0
        while True:
            try:
                return await attempt()
            except KafkaError as error:
                if not error.code.retriable or clock.monotonic_ms() >= deadline:
                    raise
            except ClientError as error:
                if isinstance(error, AuthenticationFailed) or clock.monotonic_ms() >= deadline:
                    raise
            await clock.sleep(self.pause_ms(failures))
            failures += 1

    def pause_ms(self, failures: int) -> int:
        """How long to wait after the given number of earlier failures."""
        config = self.config
        return backoff_ms(
            failures, config.retry_backoff_ms, config.retry_backoff_max_ms, self.ports.random.below
        )

    # -- metadata --

    async def refresh(
        self, topics: Iterable[str] | None = (), *, create: bool = False
    ) -> MetadataResponse:
        """Fetch the metadata of `topics` (None: all). `create` allows automatic topic creation."""
        wanted = None if topics is None else [MetadataRequestTopic(name=name) for name in topics]
        request = MetadataRequest(topics=wanted, allow_auto_topic_creation=create)
        response = await self._request_metadata(request)
        if response.error_code == ErrorCode.REBOOTSTRAP_REQUIRED and self.config.rebootstrap:
            self._forget_nodes()
            raise ConnectionLost("the node asks its clients to bootstrap again")
        if response.error_code != ErrorCode.NONE:
            raise KafkaError(error_code(response.error_code), "no metadata")
        self.metadata.update(response, self.ports.clock.monotonic_ms())
        for node, connection in list(self._connections.items()):
            now = self.metadata.nodes.get(node)
            has_moved = now is not None and (now.host, now.port) != connection.address
            if has_moved and not self._watchdog.must_keep(connection):
                # The node's address has changed, and another node may be at the old one.
                del self._connections[node]
                connection.close()
        return response

    def suspect(self, node: int) -> None:
        """Make the next metadata refresh avoid `node`.

        Call this when a leader could not complete a write, or returns no records. It may be cut off
        from the cluster, and unaware that it was replaced.
        """
        self._suspect = node

    async def _metadata_source(self) -> Connection:
        suspect, self._suspect = self._suspect, None
        others = [node for node in self.metadata.nodes if node != suspect]
        if suspect is not None and others:
            with suppress(CannotConnect):
                return await self.connection(others[self.ports.random.below(len(others))])
        return await self.any_connection()

    async def _request_metadata(self, request: MetadataRequest) -> MetadataResponse:
        """Request metadata from any node. A node that fails is tried last next time."""
        connection = await self._metadata_source()
        for node, each in list(self._connections.items()):
            # Move this connection to the end, so that the next refresh uses another node. This
            # node's metadata may be stale.
            if each is connection:
                self._connections[node] = self._connections.pop(node)
        return await self._look_up(connection, partial(self._metadata_from, request))

    async def _metadata_from(
        self, request: MetadataRequest, source: Connection
    ) -> MetadataResponse:
        try:
            response = await source.request(request, MetadataResponse)
        except ClientError:
            self._dialer.failed(source.host, source.port)
            raise
        self._share(source, response)
        return response

    async def topic(
        self, name: str, *, create: bool = False, reads: bool = False, timeout_ms: int | None = None
    ) -> TopicState:
        """Fetch a topic's metadata, waiting for its partitions if the topic is being created.

        Raises `KafkaError`. Without `create`, UNKNOWN_TOPIC_OR_PARTITION is raised without retries.
        With it, a denial advises the rights of a producer, unless the caller only `reads`.
        """
        needs = "Write (and Create, if it is new)" if create and not reads else "Read"

        async def attempt() -> TopicState:
            await self.refresh([name], create=create)
            state = self.metadata.topics.get(name)
            if state is None:
                raise KafkaError(ErrorCode.UNKNOWN_SERVER_ERROR, f"no answer about topic {name!r}")
            missing = state.error == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            if state.error != ErrorCode.NONE and (create or not missing):
                raise broker_error(state.error, f"topic {name!r}", needs)
            if not state.partitions and not missing:
                raise KafkaError(
                    ErrorCode.LEADER_NOT_AVAILABLE, f"the node names no partition of topic {name!r}"
                )
            return state

        state = await self.retrying(attempt, timeout_ms)
        if state.error != ErrorCode.NONE:
            raise KafkaError(state.error, f"topic {name!r} does not exist")
        return state

    async def leader(self, topic: str, partition: int) -> int:
        """The node that leads a partition. Raises `KafkaError` LEADER_NOT_AVAILABLE."""
        node = self.metadata.leader(topic, partition)
        if node < 0:
            await self.refresh([topic])
            node = self.metadata.leader(topic, partition)
        if node < 0:
            raise KafkaError(
                ErrorCode.LEADER_NOT_AVAILABLE, f"partition {topic}-{partition} has no leader"
            )
        return node
