"""Classic and KIP-848 members in one group, which is upgraded and downgraded meanwhile.

As in `test_consumer_invariants`, the clients' own view is checked. G1: no member is assigned what
another may still own. G2: a member's generation or epoch never falls. G4: well-behaved members soon
own everything, whichever protocols remain.
"""

from collections.abc import Callable

import pytest
from hypothesis import seed as seeded
from hypothesis import settings, strategies
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from barnabas.server.coordinators.groups.consumer.embedded import read_assignment, read_subscription
from barnabas.server.coordinators.groups.settings import ConsumerGroupSettings
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.join_group_response import JoinGroupResponse
from barnabas.wire.messages.sync_group_response import SyncGroupResponse
from tests.server.coordinators.groups.consumer_harness import ConsumerHarness
from tests.server.coordinators.groups.harness import FakeTicket
from tests.server.coordinators.groups.memory_recount import check_weights
from tests.server.coordinators.groups.migration_harness import assignment, subscription

NAMES = ("a", "b", "c")
SESSION_MS, REBALANCE_MS = 45_000, 30_000
ROUNDS, STEPS = 40, 3
GONE_MS = 120_000
"""Until the dead are out: a session, and where the group is a classic one then, a rebalance that waits
for static members, and the time that these have to ask for their assignment."""
PUT_OUT = (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.ILLEGAL_GENERATION)

who = strategies.sampled_from(NAMES)


class Client:
    """One client's view. Each `step` sends one request or handles one response."""

    def __init__(self, harness: ConsumerHarness, name: str, instance: str | None = None) -> None:
        self.harness = harness
        self.name, self.instance = name, instance
        self.owned: set[int] = set()
        self.generation = -1
        self.heard_ms = harness.ms
        """When it sent the last request whose response confirmed its membership."""

    def moved_to(self, generation: int) -> None:
        """Record a new generation or epoch."""
        assert generation >= self.generation, "G2"
        self.generation = generation

    def step(self, *, deaf: bool = False) -> None:
        """Do one step. With `deaf`, the response is lost."""
        raise NotImplementedError

    def node_died(self) -> None:
        """Drop the pending request, and the state that was not in the log."""

    def leave(self) -> None:
        """Go for good."""
        raise NotImplementedError


class New(Client):
    """A member by heartbeats."""

    def step(self, *, deaf: bool = False) -> None:
        """`Client`."""
        self.harness.advance(1)
        sent_ms = self.harness.ms
        answer = self.harness.beat(
            self.name,
            max(0, self.generation),
            owned={"t": sorted(self.owned)} if self.owned else {},
            rebalance_timeout_ms=REBALANCE_MS,
            subscribed_topic_names=["t"],
            instance_id=self.instance,
        )
        if deaf:
            return
        # Meanwhile it was put out, and the group may have become one of the others' protocol.
        # Or the member before it, of its instance, still has its session.
        if answer.error_code in (
            *PUT_OUT,
            ErrorCode.GROUP_ID_NOT_FOUND,
            ErrorCode.UNRELEASED_INSTANCE_ID,
        ):
            self.owned, self.generation = set(), -1
            return
        assert not answer.error_code, answer.error_message
        self.moved_to(answer.member_epoch)
        self.heard_ms = sent_ms
        if answer.assignment is not None:
            self.owned = set(self.harness.named(answer).get("t", []))

    def leave(self) -> None:
        """`Client`."""
        if self.generation >= 0:
            self.harness.beat(self.name, -1, instance_id=self.instance)


class Old(Client):
    """A consumer that gives everything back before it joins again; a leader shares out by turns."""

    def __init__(self, harness: ConsumerHarness, name: str, instance: str | None = None) -> None:
        super().__init__(harness, name, instance)
        self.member_id = ""
        self._joined = False
        self._kept = -1
        """Its last generation that the log has: a classic group writes it with its assignment."""
        self._paper: FakeTicket | None = None
        self._then: Callable[[FakeTicket], None] = self._see_join
        self._sent_ms = 0

    def step(self, *, deaf: bool = False) -> None:
        """`Client`."""
        self.harness.advance(1)
        if self._paper is None:
            self._sent_ms = self.harness.ms
            if self._joined:
                self._beat(deaf=deaf)
                return
            meta = {"range": subscription(["t"], {})}
            self._then = self._see_join
            self._paper = self.harness.join(
                self.member_id,
                instance=self.instance,
                protocols=meta,
                session_ms=SESSION_MS,
                rebalance_ms=REBALANCE_MS,
            )
        if self._paper.done:
            ticket, self._paper = self._paper, None
            if not deaf:
                self._then(ticket)

    def node_died(self) -> None:
        """`Client`."""
        self._paper = None
        self.generation = self._kept

    def leave(self) -> None:
        """`Client`."""
        if self.member_id:
            self.harness.leave((self.member_id, self.instance))

    def _again(self, error: ErrorCode) -> None:
        """It has to join again; under another id when it was put out."""
        self.owned, self._joined = set(), False
        if error == ErrorCode.UNKNOWN_MEMBER_ID:
            self.member_id, self.generation, self._kept = "", -1, -1

    def _beat(self, *, deaf: bool) -> None:
        error = self.harness.heartbeat(self.member_id, self.generation, instance=self.instance)
        if deaf:
            return
        if error:
            assert error in (*PUT_OUT, ErrorCode.REBALANCE_IN_PROGRESS)
            self._again(error)
        else:
            self.heard_ms = self._sent_ms

    def _see_join(self, ticket: FakeTicket) -> None:
        answer = ticket.response
        assert isinstance(answer, JoinGroupResponse)
        error = ErrorCode(answer.error_code)
        if error == ErrorCode.MEMBER_ID_REQUIRED:
            self.member_id = answer.member_id
            return
        if error:
            assert error in (*PUT_OUT, ErrorCode.REBALANCE_IN_PROGRESS)
            self._again(error)
            return
        self.member_id = answer.member_id
        if self._sent_ms - self.heard_ms >= REBALANCE_MS:
            # It may have been put out unheard. A consumer group takes its id as that of a new member,
            # and one that follows an empty classic group counts its epochs from the beginning.
            self.generation = self._kept = -1
        self.moved_to(answer.generation_id)
        if not answer.leader:  # a consumer group writes its epochs before it returns them
            self._kept = self.generation
        shares = {}
        if answer.leader == self.member_id:
            readers = [each.member_id for each in answer.members]
            assert all(read_subscription(each.metadata).topics == ["t"] for each in answer.members)
            count = self.harness.world.topics["t"]
            for at, each in enumerate(readers):
                shares[each] = assignment({"t": list(range(at, count, len(readers)))})
        self._sent_ms = self.harness.ms
        self._then = self._see_sync
        self._paper = self.harness.sync(
            self.member_id, self.generation, shares, instance=self.instance
        )

    def _see_sync(self, ticket: FakeTicket) -> None:
        answer = ticket.response
        assert isinstance(answer, SyncGroupResponse)
        error = ErrorCode(answer.error_code)
        if error:
            assert error in (*PUT_OUT, ErrorCode.REBALANCE_IN_PROGRESS)
            self._again(error)
            return
        self._joined, self.heard_ms, self._kept = True, self._sent_ms, self.generation
        given = read_assignment(bytes(answer.assignment)).assigned_partitions
        self.owned = {number for part in given for number in part.partitions}


class MixedGroups(RuleBasedStateMachine):
    """One group, its log, and clients of both protocols that come, go, and die."""

    @initialize(interval=strategies.sampled_from((0, 1_000)))
    def begin(self, interval: int) -> None:
        """Start with one topic and no members."""
        self.harness = ConsumerHarness({"t": 4}, ConsumerGroupSettings(assignment_ms=interval))
        self.clients: dict[str, Client] = {}
        self.made = 0

    @rule(name=who, kind=strategies.sampled_from((Old, New)), static=strategies.booleans())
    def start(self, name: str, kind: type[Client], static: bool = False) -> None:
        """A client starts; one that was there has crashed without a word."""
        self.made += 1
        self.clients[name] = kind(self.harness, f"{name}{self.made}", name if static else None)
        self.clients[name].step()

    @precondition(lambda self: self.clients)
    @rule(steps=strategies.lists(strategies.tuples(who, strategies.booleans()), max_size=12))
    def go_on(self, steps: list[tuple[str, bool]]) -> None:
        """Step the clients, and lose some responses."""
        for name, deaf in steps:
            if name in self.clients:
                self.clients[name].step(deaf=deaf)
                self.nothing_is_owned_twice()

    @precondition(lambda self: self.clients)
    @rule(name=who)
    def leave(self, name: str) -> None:
        """A client goes."""
        client = self.clients.pop(name, None)
        if client is not None:
            client.leave()

    @rule(ms=strategies.sampled_from((10, 1_000, 15_000, 31_000, 46_000)))
    def time_passes(self, ms: int) -> None:
        """Sessions and rebalances end."""
        self.harness.advance(ms)

    @rule()
    def crash(self) -> None:
        """Another process reads the log."""
        self.harness.reload()
        for client in self.clients.values():
            client.node_died()

    @precondition(lambda self: self.clients)
    @rule()
    def all_members_behave(self) -> None:
        """G4: after the silent ones are gone, all partitions are owned within some rounds."""
        for ms in [10_000] * (GONE_MS // 10_000) + [1_000] * ROUNDS:
            self.harness.advance(ms)
            for _ in range(STEPS):
                for client in self.clients.values():
                    client.step()
                    self.nothing_is_owned_twice()
        owned = [number for client in self.clients.values() for number in client.owned]
        assert sorted(owned) == list(range(self.harness.world.topics["t"])), "G4"

    @invariant()
    def memory_is_counted(self) -> None:
        check_weights(self.harness.shard.state)

    @invariant()
    def nothing_is_owned_twice(self) -> None:
        """G1, for clients that cannot have been fenced yet."""
        owners: dict[int, str] = {}
        for name, client in getattr(self, "clients", {}).items():
            if self.harness.ms - client.heard_ms < REBALANCE_MS:
                for number in client.owned:
                    assert owners.setdefault(number, name) == name, f"G1: {number}"


@pytest.mark.timeout(900)  # shrinking a failure takes up to five minutes
@pytest.mark.slow
@pytest.mark.seeds
def test_random_histories(seed: int) -> None:
    run_state_machine_as_test(
        seeded(seed)(MixedGroups), settings=settings(max_examples=100, stateful_step_count=30)
    )


@pytest.mark.release
def test_many_histories() -> None:
    run_state_machine_as_test(
        MixedGroups, settings=settings(max_examples=500, stateful_step_count=50)
    )


@pytest.mark.parametrize("kind", [Old, New])
def test_an_unfinished_generation_may_be_reused_after_a_crash(kind: type[Client]) -> None:
    """A scenario that the state machine rarely finds: two generations start, the leader assigns in
    neither, and the node crashes. Their numbers are reused, but nothing was assigned in them."""
    life = MixedGroups()
    life.begin(interval=0)

    def go_on(names: str) -> None:
        life.go_on(steps=[(name, False) for name in names])

    for name in "ab":
        life.start(name=name, kind=Old)
    go_on("ab" * 5)
    life.start(name="c", kind=Old)
    go_on("caabb")
    life.leave(name="c")
    go_on("aaabb")
    b = life.clients["b"]
    reported = b.generation
    life.crash()
    life.start(name="c", kind=kind)
    go_on("abc" * 3)
    assert b.generation < reported
    life.all_members_behave()
