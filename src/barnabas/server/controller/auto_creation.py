"""Creates topics automatically, for a client (`auto.create.topics.enable`) or a coordinator.

Kafka responds with an error while the topic is being created, and the client retries. With
`barnabas.auto.create.wait.ms`, the client's request waits for the topic instead.
"""

import asyncio
from typing import TYPE_CHECKING, Final

from barnabas.server.config.own import AUTO_CREATE_WAIT_MS
from barnabas.server.controller.internal_topics import ensure_topic
from barnabas.server.controller.topic_creation import create
from barnabas.server.datapath.network.request import Origin
from barnabas.server.metadata.controller.decision import MAX_RECORDS_PER_USER_OPERATION
from barnabas.server.requests.quotas import Mutations
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.create_topics_request import CreatableTopic, CreateTopicsRequest

if TYPE_CHECKING:
    from collections.abc import Sequence

    from barnabas.ports import Clock
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.channel import ControllerChannel
    from barnabas.server.datapath.network.request import Request
    from barnabas.server.metadata.controller.decision import ControllerSettings

log = get_logger("barnabas.server")

#: The most creations that may be pending for all clients together. Clients that do not wait could
#: otherwise ask faster than the controller can create.
MAX_PENDING_CREATIONS: Final = MAX_RECORDS_PER_USER_OPERATION

#: At most `LINES` failed creations are logged in `LINES_MS`. The rest are counted in a later line.
LINES: Final = 10
LINES_MS: Final = 10_000

#: `failure` remembers why a creation failed for `FAILURE_MS`, for at most `FAILURES_MAX` topics.
FAILURE_MS: Final = 30_000
FAILURES_MAX: Final = 1_000
REASON_LENGTH: Final = 500

_EXISTS: Final = (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS)


class RecentFailures:
    """Logs failed topic creations.

    Clients choose the names and retry often, so a request gets at most one line, and the lines are
    rate-limited.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._since_ms = clock.monotonic_ms()
        self._lines = LINES
        self._suppressed = 0

    def report(self, count: int, name: str, reason: str | None) -> None:
        """Log that a request failed to create `count` topics, of which `name` is the first."""
        now_ms = self._clock.monotonic_ms()
        if now_ms - self._since_ms >= LINES_MS:
            self._since_ms, self._lines = now_ms, LINES
            if self._suppressed:
                log.warning("failed topic creations that were not logged: %d", self._suppressed)
                self._suppressed = 0
        if not self._lines:
            self._suppressed += count
            return
        self._lines -= 1
        others = f" and {count - 1} more" if count > 1 else ""
        log.warning("can't create topic %s%s: %s", name, others, reason)


class AutoCreation:
    """Creates topics on demand. Concurrent requests for the same topic share one creation."""

    def __init__(
        self, node: NodeContext, settings: ControllerSettings, channel: ControllerChannel
    ) -> None:
        self._node = node
        self._settings = settings
        self._channel = channel
        self._refusals = RecentFailures(node.clock)
        self._under_way: dict[str, asyncio.Future[None]] = {}
        self._failures: dict[str, tuple[int, str]] = {}

    async def create(self, names: Sequence[str], request: Request) -> None:
        """Create topics for a client, and charge them to its quota.

        Returns when the topics exist or are refused, or after `barnabas.auto.create.wait.ms`. In
        the last case the creation continues in the background.
        """
        config = self._node.config
        if len(names) > MAX_PENDING_CREATIONS:
            self._refusals.report(len(names), names[0], "they are too many at once")
            return
        # As in Kafka, use this broker's settings if they are set. -1 selects the controller's.
        partitions, factor = (
            config.get_int(name) if config.is_set(name) else -1
            for name in ("num.partitions", "default.replication.factor")
        )
        if self.start([CreatableTopic(name, partitions, factor) for name in names], request):
            await self._wait(names)

    def start(self, topics: Sequence[CreatableTopic], request: Request) -> bool:
        """Start creating topics in the background. Returns False if too many are pending.

        The caller must have checked that the client may create them.
        """
        node, loop = self._node, asyncio.get_running_loop()
        wanted = [topic for topic in topics if topic.name not in self._under_way]
        if len(wanted) + len(self._under_way) > MAX_PENDING_CREATIONS and wanted:
            self._refuse(wanted, "they are too many at once")
            return False
        if wanted:
            self._under_way.update(dict.fromkeys((t.name for t in wanted), loop.create_future()))
            origin = Origin(request.principal, request.client_host, request.client_id)
            mutations = Mutations(request.connection.quotas, node.clock, request, strict_from=0)
            node.spawn(self._create(wanted, origin, mutations))
        return True

    def failure(self, name: str) -> str | None:
        """Why a recent attempt to create this topic failed, if one did."""
        until_ms, reason = self._failures.get(name, (0, None))
        return reason if self._node.clock.monotonic_ms() < until_ms else None

    def _refuse(self, topics: Sequence[CreatableTopic], reason: str | None) -> None:
        self._refusals.report(len(topics), topics[0].name, reason)
        self._remember(topics[0].name, reason)

    def _remember(self, name: str, reason: str | None) -> None:
        until_ms = self._node.clock.monotonic_ms() + FAILURE_MS
        self._failures[name] = (until_ms, (reason or "it was refused")[:REASON_LENGTH])
        if len(self._failures) > FAILURES_MAX:
            del self._failures[next(iter(self._failures))]

    async def create_internal(self, name: str) -> None:
        """Like `create`, for a coordinator's topic. No quota is charged."""
        if name not in self._under_way:
            self._under_way[name] = asyncio.get_running_loop().create_future()
            self._node.spawn(self._create_internal(name))
        await self._wait([name])

    async def _wait(self, names: Sequence[str]) -> None:
        node = self._node
        wait_ms = node.config.get_int(AUTO_CREATE_WAIT_MS)
        if not wait_ms:
            return
        enough: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        left = dict.fromkeys(self._under_way[name] for name in names)

        def end() -> None:
            if not enough.done():
                enough.set_result(None)

        def made(one: asyncio.Future[None]) -> None:
            left.pop(one, None)
            if not left:
                end()

        for each in list(left):
            each.add_done_callback(made)
        timer = node.clock.call_later(wait_ms, end)
        try:
            await enough
        finally:
            timer.cancel()
            for each in left:
                each.remove_done_callback(made)

    async def _create(
        self, topics: list[CreatableTopic], origin: Origin, mutations: Mutations
    ) -> None:
        node, names = self._node, [topic.name for topic in topics]
        request = CreateTopicsRequest(topics=list(topics), validate_only=False)
        try:
            response = None
            if not node.metadata.active:
                from barnabas.server.controller.forwarding import forward_as

                response = await forward_as(
                    node, self._channel, origin, request, CreateTopicsRequest.VERSIONS[1]
                )
            response = response or await create(node, self._settings, request, mutations.take)
            _, refused = await node.slices.split(
                lambda topic: topic.error_code in _EXISTS, response.topics
            )
            if refused:
                self._refusals.report(len(refused), refused[0].name, refused[0].error_message)
                self._remember(refused[0].name, refused[0].error_message)
        except KafkaError as error:
            self._refuse(topics, error.message)
        finally:
            self._done(names)

    async def _create_internal(self, name: str) -> None:
        try:
            await ensure_topic(self._node, self._channel, name)
        except KafkaError as error:
            self._refusals.report(1, name, error.message or str(error))
        finally:
            self._done([name])

    def _done(self, names: list[str]) -> None:
        for done in dict.fromkeys(self._under_way.pop(name) for name in names):
            if not done.done():
                done.set_result(None)
