"""The coordinators' runtime over a toy shard and a fake log."""

from collections.abc import Awaitable, Callable

from barnabas.server.controller.internal_topics import CONSUMER_OFFSETS, ensure_topic
from barnabas.server.coordinators.core.effects import Effects, Now, Origin, Ticket, TimerKey
from barnabas.server.coordinators.core.framing import AnyRecord
from barnabas.server.coordinators.groups.record_types import GROUP_RECORDS
from barnabas.server.coordinators.groups.records.offset_commit_key import OffsetCommitKey
from barnabas.server.coordinators.groups.records.offset_commit_value import OffsetCommitValue
from barnabas.server.coordinators.runtime import CoordinatorRuntime, Settings
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from tests.server.calm import Session, calm


class RecordingTicket:
    """A ticket that records its responses and errors."""

    def __init__(self) -> None:
        self.answers: list[Message] = []
        self.errors: list[ErrorCode] = []

    def answer(self, response: Message) -> None:
        """Remember it."""
        self.answers.append(response)

    def fail(self, error: ErrorCode) -> None:
        """Remember it."""
        self.errors.append(error)

    @property
    def done(self) -> bool:
        """Whether it has a response or an error."""
        return bool(self.answers or self.errors)


class NumbersShard:
    """The shard."""

    def __init__(self) -> None:
        self.numbers: dict[str, int] = {}
        self.markers: list[tuple[int, bool]] = []
        self.waiting: list[Ticket] = []
        self.rung: list[TimerKey] = []
        self.replayed = 0

    def put(self, name: str, number: int, ticket: Ticket, padding: str = "") -> Effects:
        """Decide that `name` has a number."""
        effects = Effects()
        effects.write(
            OffsetCommitKey("g", name, 0), OffsetCommitValue(offset=number, metadata=padding), 3
        )
        return effects.reply(ticket, OffsetCommitValue(offset=number))

    def get(self, name: str, ticket: Ticket) -> Effects:
        """The number of `name`."""
        return Effects().reply(ticket, OffsetCommitValue(offset=self.numbers.get(name, -1)))

    def replay(self, record: AnyRecord, origin: Origin) -> None:
        """Take it over."""
        del origin
        self.replayed += 1
        key, value = record.key, record.value
        assert isinstance(key, OffsetCommitKey)
        if value is None:
            self.numbers.pop(key.topic, None)
        else:
            assert isinstance(value, OffsetCommitValue)
            self.numbers[key.topic] = value.offset

    def replay_marker(self, producer_id: int, producer_epoch: int, *, commit: bool) -> None:
        """Remember it."""
        del producer_epoch
        self.markers.append((producer_id, commit))

    def activate(self, now: Now) -> Effects:
        """Begin a timer."""
        effects = Effects()
        effects.set_timer("bell", now.monotonic + 50)
        return effects

    def timer(self, key: TimerKey, now: Now) -> Effects:
        """Remember it."""
        del now
        self.rung.append(key)
        return Effects()

    def unload(self) -> list[Ticket]:
        """Whoever waits."""
        return self.waiting


class RuntimeDriver:
    """A runtime on the node of a session, and tickets that wait for it."""

    def __init__(self, s: Session) -> None:
        assert s.node.node is not None
        self.s = s
        self.broker = s.node.node.broker
        settings = Settings(partitions=lambda: 2, codec=0, write_timeout_ms=5_000)
        self.runtime: CoordinatorRuntime[NumbersShard] = CoordinatorRuntime(
            self.broker.context,
            self.broker.coordinators._parts.logs,
            CONSUMER_OFFSETS,
            GROUP_RECORDS,
            lambda _: NumbersShard(),
            settings,
            lambda number, order: self.orders.append((number, order)),
        )
        self.orders: list[tuple[int, object]] = []

    async def completed(self, ticket: RecordingTicket) -> RecordingTicket:
        """Wait until the ticket has a response or an error."""
        for _ in range(10_000):
            if ticket.done:
                return ticket
            await self.s.sleep(1)
        raise AssertionError("nobody answers")

    def put(
        self, name: str, number: int, padding: str = "", order: str | None = None
    ) -> RecordingTicket:
        """Ask for it."""
        ticket = RecordingTicket()

        def decide(shard: NumbersShard, _: Now) -> Effects:
            effects = shard.put(name, number, ticket, padding)
            return effects if order is None else effects.order(order)

        self.runtime.run(name, decide, ticket)
        return ticket

    def run(self, name: str, decide: Callable[[NumbersShard, Now], Effects]) -> RecordingTicket:
        """Any decision."""
        ticket = RecordingTicket()
        self.runtime.run(name, decide, ticket)
        return ticket

    def get(self, name: str) -> RecordingTicket:
        """Ask for it."""
        ticket = RecordingTicket()
        self.runtime.run(name, lambda shard, _: shard.get(name, ticket), ticket)
        return ticket

    async def number(self, name: str) -> int:
        """What the shard answers."""
        (value,) = (await self.completed(self.get(name))).answers
        assert isinstance(value, OffsetCommitValue)
        return value.offset


OVERRIDES = {"offsets.topic.num.partitions": "2"}


def with_runtime(scenario: Callable[[RuntimeDriver], Awaitable[None]]) -> None:
    """Run `scenario` on a node that has the internal topic."""

    async def run(s: Session) -> None:
        driver = RuntimeDriver(s)
        await ensure_topic(driver.broker.context, driver.broker.controller, CONSUMER_OFFSETS)
        await scenario(driver)
        if s.node.node is not None and s.node.node.broker is driver.broker:
            driver.runtime.stop()

    calm(run, OVERRIDES)
