"""Gives up a connection whose response is overdue, once another broker says that it is useless.

A machine that freezes, or loses power or its network, closes no connection. The cluster replaces it
within seconds, but a request waits for `request.timeout.ms`. Silence alone proves nothing, because
a slow broker is silent too. So while a connection is `overdue`, the watchdog asks the brokers in
turn. The broker that it asks is the *witness*.

A connection is given up if the witness no longer lists its broker, or names another leader or
coordinator for what the connection waits for (`Awaited`). Its requests then fail with
`ConnectionLost`, and their callers retry as after any lost response.

The silent broker may have executed those requests, or may do so when it wakes up. Where that could do
harm, the connection is kept until its timeout:

* Records without sequence numbers would be stored twice, and those without a retry left would be
  reported as failed. Even a fenced broker may have stored them, and passed them to its followers.
* A share session is given up only if all its partitions have another leader.
* A broker forwards changes of the metadata to the controller, however late it reads them. A late
  DeleteTopics would delete a topic that was created again, and a late CreateTopics the reverse.
"""

from collections.abc import Callable, Collection, Iterable
from functools import partial
from typing import Final, NamedTuple, TypeAlias

from barnabas.client.background_tasks import BackgroundTasks
from barnabas.client.channel import OVERDUE_MS
from barnabas.client.connection import Connection
from barnabas.client.dialer import Dialer
from barnabas.client.errors import CannotConnect, ClientError
from barnabas.client.metadata import MetadataCache
from barnabas.ports import Ports
from barnabas.telemetry import get_logger
from barnabas.wire.addresses import Address
from barnabas.wire.apis import API
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from barnabas.wire.messages.metadata_request import MetadataRequest, MetadataRequestTopic
from barnabas.wire.messages.metadata_response import MetadataResponse
from barnabas.wire.messages.produce_request import ProduceRequest
from barnabas.wire.partitions import TopicPartition

MIN_PAUSE_MS: Final = 250
MAX_PAUSE_MS: Final = 2_000
"""The limits of the pause between two rounds.

It grows with the time since the first round, and with the time that the last witness took. So an
overloaded cluster is asked seldom. A round also waits up to `OVERDUE_MS` for the previous one.
"""
LINGER_MS: Final = 5_000
"""How long nothing must be overdue before the witnesses are disconnected, and the pause is reset."""
_CHANGES: Final = {api.key for api in API.values() if api.forwarded and not api.read_only}
_log = get_logger("barnabas.client")
Key: TypeAlias = tuple[int, str]
"""What a coordinator is looked up by: the key type, and the group id or transactional id."""


class Awaited(NamedTuple):
    """What a connection's requests need their broker to lead or to coordinate."""

    partitions: Collection[TopicPartition] = ()
    keys: Collection[Key] = ()
    is_repeatable: bool = True
    """Whether it is harmless to send the requests again to the same leader."""


class _Lateness:
    """Tells slow brokers from those that may be silent, so that an overloaded cluster is spared.

    A broker whose overdue response has come after all is excused for twice as long as that took.
    """

    def __init__(self) -> None:
        self._waiting: dict[Connection, tuple[int, int]] = {}
        """For each overdue connection: its count of responses, and when its wait began."""
        self._excused_until_ms: dict[Address, int] = {}

    def suspects(self, overdue: Collection[Connection], now_ms: int) -> list[int]:
        """Note the overdue connections. Return when the waits began that have no excuse."""
        waiting = {}
        for each, (responses, since_ms) in self._waiting.items():
            if each.responses != responses:
                excuse_ms = min(2 * (now_ms - since_ms), LINGER_MS)
                self._excused_until_ms[each.address] = now_ms + excuse_ms
            else:
                waiting[each] = responses, since_ms
        self._waiting = {
            each: waiting.get(each, (each.responses, now_ms - OVERDUE_MS)) for each in overdue
        }
        return [
            since_ms
            for each, (_, since_ms) in self._waiting.items()
            if self._excused_until_ms.get(each.address, 0) <= now_ms
        ]


class Watchdog:
    """Watches the connections of one `Cluster`. It sends nothing while none is overdue.

    `give_up` is called with a useless connection, and whether its broker is fenced.
    """

    def __init__(
        self,
        ports: Ports,
        dialer: Dialer,
        metadata: MetadataCache,
        bootstrap: Iterable[Address],
        open_connection: Callable[[int], Connection | None],
        give_up: Callable[[Connection, bool], None],
    ) -> None:
        self._clock = ports.clock
        self._random = ports.random
        self._dialer = dialer
        self._metadata = metadata
        self._open_connection = open_connection
        self._give_up = give_up
        self._watched: dict[Connection, Callable[[], Awaited]] = {}
        self._tasks = BackgroundTasks(_log_failure)
        self._witnesses: dict[Address, Connection] = {}
        self._cluster_id: str | None = None
        self._brokers: list[Address] = []
        self._most_brokers = 0
        self._latency_ms = 0
        self._aliases = set(bootstrap)
        """The bootstrap addresses that no broker advertises, such as a load balancer's."""

    def watch(self, connection: Connection, awaited: Callable[[], Awaited] = Awaited) -> None:
        """Watch a connection. `awaited` says what its requests wait for at the time of the call."""
        self._watched = {each: its for each, its in self._watched.items() if not each.closed}
        self._watched[connection] = awaited
        connection.on_overdue = partial(self._tasks.start, "rounds", self._run)

    def learn(self, response: MetadataResponse) -> None:
        """Note the brokers that can be witnesses."""
        if response.brokers:
            self._cluster_id = response.cluster_id
            self._brokers = [(each.host, each.port) for each in response.brokers]
            self._most_brokers = max(self._most_brokers, len(self._brokers))
            self._aliases.difference_update(self._brokers)

    async def close(self) -> None:
        """Stop asking. The connections must be closed already."""
        self._watched.clear()
        await self._tasks.cancel()

    async def _run(self) -> None:
        began_ms = overdue_ms = due_ms = now_ms = self._clock.monotonic_ms()
        asked_ms: dict[Address, int] = {}
        lateness = _Lateness()
        self._latency_ms = 0
        while now_ms - overdue_ms < LINGER_MS:
            overdue = [each for each in self._watched if each.overdue]
            overdue_ms = now_ms if overdue else overdue_ms
            suspects = lateness.suspects(overdue, now_ms)
            is_waiting = any(
                self._tasks.named(str(witness)) and now_ms - at_ms < OVERDUE_MS
                for witness, at_ms in asked_ms.items()
            )
            silent = {each.address for each in overdue}
            if suspects and now_ms >= due_ms and not is_waiting:
                is_urgent = now_ms - min(suspects) >= LINGER_MS
                if candidates := self._candidates(silent, is_urgent):
                    witness = min(candidates, key=lambda each: asked_ms.get(each, began_ms - 1))
                    asked_ms[witness] = now_ms
                    self._tasks.start(str(witness), partial(self._ask, witness, silent - {witness}))
                pause_ms = max((now_ms - began_ms) // 10, 10 * self._latency_ms)
                due_ms = now_ms + min(pause_ms, MAX_PAUSE_MS - MIN_PAUSE_MS)
            await self._clock.sleep(MIN_PAUSE_MS)
            now_ms = self._clock.monotonic_ms()
        while self._witnesses:
            self._witnesses.popitem()[1].close()

    def _candidates(self, silent: set[Address], is_urgent: bool) -> list[Address]:
        """Return the brokers that may be asked now.

        An overdue broker is asked only after a long silence. It is overloaded, or its writes wait
        for a silent follower, and then it answers them as soon as the cluster has fenced that one.
        Two witnesses are enough, and one is not: it may be cut off from the cluster.
        """
        free = [
            address
            for address in self._brokers
            if self._most_brokers > 1
            and (address not in silent or (is_urgent and len(silent) > 1))
            and not self._tasks.named(str(address))
        ]
        connected = [each for each in free if each in self._witnesses or self._borrow(each)]
        if len(connected) > 1:
            return connected
        # The order is random, so that the clients of a large cluster don't all ask the same broker.
        return sorted(free, key=lambda each: (each in silent, self._random.below(1 << 30)))

    async def _ask(self, address: Address, silent: set[Address]) -> None:
        """Ask the witness at `address` about the connections to the `silent` addresses."""
        responses = {each: each.responses for each in self._watched if each.address in silent}
        awaited = [self._awaited(each) for each in responses if each.overdue]
        names = sorted({topic for each in awaited for topic, _ in each.partitions})
        topics = [MetadataRequestTopic(name=name) for name in names]
        request = MetadataRequest(topics=topics, allow_auto_topic_creation=False)
        borrowed = None if address in self._witnesses else self._borrow(address)
        try:
            witness = borrowed or self._witnesses.pop(address, None)
            witness = witness or await self._dialer.open_now(*address)
        except CannotConnect:
            return
        try:
            sent_ms = self._clock.monotonic_ms()
            response = await witness.request(request, MetadataResponse)
            self._latency_ms = self._clock.monotonic_ms() - sent_ms
            wanted = sorted({key for each in awaited for key in each.keys})
            coordinators = await _find_coordinators(witness, wanted)
        except ClientError, KafkaError:
            if borrowed is None:
                witness.close()
            return
        if borrowed is None:
            self._witnesses[address] = witness
        cluster = MetadataCache()
        cluster.update(response, 0)
        if cluster.cluster_id != self._cluster_id or address not in _addresses(cluster):
            return  # The witness belongs to another cluster, or is fenced itself.
        self.learn(response)
        # A connection that has had a response in the meantime is not silent.
        quiet = [each for each, count in responses.items() if each.responses == count]
        silent = {each.address for each in quiet if each.overdue}
        for each in quiet:
            if each.address in silent and self._is_useless(each, cluster, coordinators):
                self._note_leaders(self._awaited(each).partitions, cluster)
                self._give_up(each, each.address not in self._brokers)

    def _borrow(self, address: Address) -> Connection | None:
        """Return the client's own connection to `address`, if no request there waits on purpose.

        A new connection costs a broker more than the question does, and far more with a login.
        """
        for node in self._metadata.nodes.values():
            found = self._open_connection(node.id) if (node.host, node.port) == address else None
            if (
                found
                and not found.overdue
                and set(found.outstanding_keys) <= {ProduceRequest.API_KEY}
            ):
                return found
        return None

    def _note_leaders(self, partitions: Iterable[TopicPartition], cluster: MetadataCache) -> None:
        """Keep the witness's leaders, or a broker with old metadata could send the client back."""
        for name in partitions:
            known, said = self._metadata.topics.get(name[0]), cluster.topics.get(name[0])
            if known is not None and said is not None and known.id == said.id:
                self._metadata.moved(*name, cluster.leader(*name), cluster.leader_epoch(*name))

    def _awaited(self, connection: Connection) -> Awaited:
        return self._watched.get(connection, Awaited)()

    def must_keep(self, connection: Connection) -> bool:
        """Whether only this connection's response can say what has become of a request."""
        keys = connection.outstanding_keys
        has_records = ProduceRequest.API_KEY in keys and not self._awaited(connection).is_repeatable
        return has_records or not _CHANGES.isdisjoint(keys)

    def _is_useless(
        self, connection: Connection, cluster: MetadataCache, coordinators: dict[Key, Address]
    ) -> bool:
        """Apply the module's rule to what a witness has said."""
        address, awaited = connection.address, self._awaited(connection)
        moved = [self._has_moved(name, address, cluster) for name in awaited.partitions]
        if self.must_keep(connection) or not (awaited.is_repeatable or all(moved)):
            return False
        if address in self._aliases:
            # The missing broker may be another than the one behind this address. That costs one
            # repeated lookup, which then goes to an advertised address.
            return len(cluster.nodes) < self._most_brokers
        if address not in _addresses(cluster):
            return True
        return connection.overdue and (
            any(moved) or any(coordinators.get(key, address) != address for key in awaited.keys)
        )

    def _has_moved(self, name: TopicPartition, address: Address, cluster: MetadataCache) -> bool:
        leader = cluster.nodes.get(cluster.leader(*name))
        is_current = cluster.leader_epoch(*name) >= self._metadata.leader_epoch(*name)
        return leader is not None and is_current and (leader.host, leader.port) != address


def _addresses(cluster: MetadataCache) -> set[Address]:
    return {(each.host, each.port) for each in cluster.nodes.values()}


async def _find_coordinators(witness: Connection, wanted: Iterable[Key]) -> dict[Key, Address]:
    """Return the coordinators that the witness knows. A denied lookup is left out too."""
    found = {}
    for kind, key in wanted:
        request = FindCoordinatorRequest(key_type=kind, coordinator_keys=[key])
        for each in (await witness.request(request, FindCoordinatorResponse)).coordinators:
            if not each.error_code:
                found[kind, key] = each.host, each.port
    return found


def _log_failure(error: BaseException | None) -> None:
    if error is not None:
        _log.error("Checking on a silent broker failed", exc_info=error)
