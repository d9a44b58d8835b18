"""The ordinary round of a Fetch: from the changed positions to a request, and from its response back.

A round visits only the partitions that `FetchCore.changes` names, and all of them only after a change
of the metadata. Connecting, errors and large responses are left to the `Fetcher`.

With `gather.ms`, the rounds of all nodes keep step while `Gathering` finds the traffic steady:

| state      | represented by        | requests                | ends when                            |
|------------|-----------------------|-------------------------|--------------------------------------|
| flowing    | no `_timer`           | long polls, at once     | the traffic is steady                |
| holding    | `_timer`              | none                    | it is time, or a long poll has records |
| collecting | `_timer` and `_asked` | one that does not wait  | all have answered, or an interval has passed |

A backlog or a seek ends holding too, and the rounds flow again. The application gets the records of
one collection together. It therefore wakes once. But a node that answers late includes newer records
than the others, so the order of arrival across nodes is lost.
"""

from collections.abc import Callable
from functools import partial
from typing import Final, Protocol, final

from barnabas.client.channel import Channel
from barnabas.client.cluster import Cluster
from barnabas.client.config import FetchConfig
from barnabas.client.exchange import Prepared
from barnabas.client.fetching.core import FetchCore, FetchState
from barnabas.client.fetching.fetch_codec import read_fetched, write_fetch
from barnabas.client.fetching.session import Asked, FetchLimits, FetchSession, OrdinaryFetch
from barnabas.client.gathering import Gathering
from barnabas.ports import Timer
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.fetch_request import FetchRequest
from barnabas.wire.messages.fetch_response import FetchResponse
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.spares import Spares

WAIT_WITH_DATA_MS: Final = 10
"""The longest `max_wait_ms` of a request that is sent while other partitions have buffered data.

Those partitions will soon need another fetch. Each node gets one request at a time, so a long poll
on an idle partition would delay that fetch.
"""
QUIET_INTERVALS: Final = 8
"""A node that has had no records for this many intervals of `gather.ms` always has a long poll."""
OMITS: Final = "the response omits some partitions"
NOT_REQUESTED: Final = "the response has a partition that was not requested"


@final
class Source:
    """A node that is read from. It is `busy` while it has a request, or is being connected to."""

    def __init__(self, node: int, session: FetchSession, now: int) -> None:
        self.node = node
        self.session = session
        self.title = f"Fetch from node {node}"
        self.busy = False
        self.channel: Channel | None = None
        self.version = 0
        self.last_records_ms = now


class RareEvents(Protocol):
    """What the `Fetcher` does for the rounds."""

    def connect(self, source: Source) -> None:
        """Open a connection, and then pump."""

    def refresh(self) -> None:
        """Refresh the metadata of the stale topics."""

    def unreachable(self, source: Source, why: object) -> None:
        """Back off the node's partitions."""

    def answered(self, source: Source, response: object, error: Exception | None) -> None:
        """Handle a failed request, or any response that is not an `OrdinaryFetch`."""


@final
class Rounds:
    """Keeps each wanted partition in the session of one node, and one request in flight to each."""

    def __init__(
        self, cluster: Cluster, config: FetchConfig, rare: RareEvents, notify: Callable[[], object]
    ) -> None:
        self.core = FetchCore(config)
        self.notify = notify
        self.spares = Spares()
        self.closed = False
        self._cluster = cluster
        self._metadata = cluster.metadata
        self._metadata_version = -1
        self._clock = cluster.ports.clock
        self._now_ns: Callable[[], int] = cluster.ports.clock.monotonic_ns
        self._timeout_ms: int = cluster.config.request_timeout_ms
        self._config = config
        self._limits = FetchLimits(config)
        self._rare = rare
        self._sources: dict[int, Source] = {}
        self._routes: dict[TopicPartition, Source] = {}
        self._gathering = Gathering(config.gather_ms, config.fetch_min_bytes)
        self._timer: Timer | None = None
        self._asked: list[Source] = []

    def pump(self) -> bool:
        """Send a Fetch to every node that has none in flight, for the partitions that need data.

        Returns whether a partition is backing off. The caller must then pump again after a pause,
        because no response signals the end of a backoff.
        """
        if self.closed:
            return False
        core, now = self.core, self._now_ns() // 1_000_000
        if self._metadata_version != self._metadata.version:
            self._metadata_version = self._metadata.version
            core.change_all()
        recreated = False
        for name in core.changes(now):
            state, source = core.wanted(name, now), self._routes.get(name)
            if source is not None:
                if state is not None and state.is_routed:
                    last = source.session.wanted[name]
                    moved = Asked(
                        name, last.topic_id, state.position, last.leader_epoch, state.epoch
                    )
                    source.session.want(moved)
                    continue
                self._routes.pop(name).session.drop(name)
            if state is not None and not self._route(name, state, now):
                recreated = True
        if self._timer is not None and not self._asked and core.may_be_behind(now):
            self._gathering.hurry()
            self.flow()
        if flows := self._timer is None:
            core.jumped = False
        for source in list(self._sources.values()):
            if not source.busy and source.session.wanted and (flows or self._is_quiet(source, now)):
                self._send(source)
        if core.stale_topics:
            self._rare.refresh()
        if recreated:
            self.notify()
        return core.waiting(now)

    def _route(self, name: TopicPartition, state: FetchState, now: int) -> bool:
        """Put a partition into the session of its node. Returns False if its topic was recreated."""
        core, metadata = self.core, self._metadata
        topic, index = name
        topic_id: bytes = metadata.topic_id(topic)
        if not core.same_topic(name, topic_id, now):
            return False
        node = core.replica(name, now)
        if node not in metadata.nodes:
            if node >= 0:  # the preferred replica is missing from our metadata
                core.stale_topics.add(topic)
            node = metadata.leader(topic, index)
        if node < 0:
            core.stale_topics.add(topic)
            return True
        if node not in self._sources:
            self._sources[node] = Source(node, FetchSession(enabled=self._config.sessions), now)
        source = self._routes[name] = self._sources[node]
        epoch: int = metadata.leader_epoch(topic, index)
        source.session.want(Asked(name, topic_id, state.position, epoch, state.epoch))
        if state.high_watermark < 0:
            source.session.hear_again(name)
        state.is_routed = True
        return True

    def _send(self, source: Source) -> None:
        source.busy = True
        limits, channel = self._limits, source.channel
        if channel is None or channel.closed:
            source.channel = None
            if (channel := self._cluster.open_connection(source.node)) is None:
                self._rare.connect(source)
                return
            try:
                source.version = channel.version(FetchRequest)
            except KafkaError as error:  # the node supports no usable version of Fetch
                self.core.fails(error)
                self._rare.unreachable(source, error)
                return
            source.channel = channel
            channel.use_spares(self.spares)
        wait: int = 0 if source in self._asked else self._config.fetch_max_wait_ms
        limits.max_wait_ms = min(wait, WAIT_WITH_DATA_MS) if self.core.has_data else wait
        limits.partition_bytes = self.core.partition_bytes
        body = write_fetch(source.version, source.session.request(), limits)
        channel.send(
            Prepared(FetchRequest, [body], read_fetched),
            FetchResponse,
            partial(self._answered, source),
            timeout_ms=limits.max_wait_ms + self._timeout_ms,
            version=source.version,
            held_ms=limits.max_wait_ms,
        )

    def asked_of_leader(self, node: int) -> list[TopicPartition]:
        """Return the partitions that wait for `node`, except those read from it as a follower."""
        source, now = self._sources.get(node), self._now_ns() // 1_000_000
        if source is None or not source.busy:
            return []
        names = source.session.wanted if source.channel is None else source.session.asked
        return [name for name in names if self.core.replica(name, now) != node]

    def _answered(self, source: Source, response: object, error: Exception | None) -> None:
        if not isinstance(response, OrdinaryFetch):
            self._rare.answered(source, response, error)
            return
        session, now = source.session, self._now_ns() // 1_000_000
        names: dict[bytes, str] = self._metadata.names
        missing = len(session.asked) if session.full else 0
        session.answered(0, response.session_id)
        problem = ""
        for each in response.partitions:
            topic = each.topic if isinstance(each.topic, str) else names.get(each.topic, "")
            asked = session.asked.get((topic, each.index))
            if asked is None:
                problem = NOT_REQUESTED
                continue
            missing -= 1
            if each.records:
                source.last_records_ms = now
            self.core.arrived(asked.name, asked.offset, each, now)
        if missing > 0:
            self._rare.unreachable(source, OMITS)
        else:
            self.finish(source, problem, now)

    def finish(self, source: Source, problem: str, now: int) -> None:
        """End a round whose results the core has. `problem` is something to log, or empty.

        A leader that is cut off from its cluster looks idle, and may not know that it was replaced.
        So after `request.timeout.ms` without records, the metadata is refreshed from another node.
        """
        source.busy = False
        if now - source.last_records_ms >= self._timeout_ms and len(self._metadata.nodes) > 1:
            source.last_records_ms = now
            self._cluster.suspect(source.node)
            self.core.stale_topics.update([name[0] for name in source.session.asked])
        if problem:
            self._cluster.retry_log.failed(source.title, problem)
        else:
            self._cluster.retry_log.succeeded(source.title)
        if not self._gathering.interval_ms:
            self.notify()
        elif self._timer is None or self._asked:
            if not any(each.busy for each in self._asked):
                self._deliver()
        elif self.core.found:
            self._collect()
        else:
            self.notify()

    def _is_quiet(self, source: Source, now: int) -> bool:
        quiet_ms: int = QUIET_INTERVALS * self._config.gather_ms
        return now - source.last_records_ms > quiet_ms

    def flow(self) -> None:
        """Stop holding requests and records back."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._asked, self.core.withholds = None, [], False

    def _collect(self) -> None:
        """Ask the nodes for what they have now."""
        self.flow()
        now = self._now_ns() // 1_000_000
        self._asked = [s for s in self._sources.values() if not (s.busy or self._is_quiet(s, now))]
        self.pump()
        if any(each.busy for each in self._asked):
            self.core.withholds = True
            self._timer = self._clock.call_later(self._config.gather_ms, self._deliver)
        else:
            self._deliver()

    def _deliver(self) -> None:
        """Give the application what has arrived, and hold the next requests if traffic is steady."""
        self.flow()
        now = self._now_ns() // 1_000_000
        self._gathering.read(now, found=self.core.found)
        self.core.found = 0
        if not self.closed and (wait_ms := self._gathering.wait_ms(now)):
            self._timer = self._clock.call_later(wait_ms, self._collect)
        self.notify()
