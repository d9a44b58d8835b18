"""Consumer groups (KIP-848) under any order of heartbeats, lost responses, crashes and silence.

There is no model of the algorithm: the clients' own view is checked against the invariants. G1: a
partition moves only after its owner released it or may have been fenced. G2: epochs never fall, and
wrong epochs have no effect. G3: committed offsets are kept. G4: well-behaved members soon own
everything.
"""

from typing import Any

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

from barnabas.server.coordinators.groups.settings import ConsumerGroupSettings
from barnabas.wire.errors import ErrorCode
from tests.server.coordinators.groups.committing import commit, fetched
from tests.server.coordinators.groups.consumer_harness import ConsumerHarness

NAMES = ("a", "b", "c")
TOPICS = ("t", "u")
SESSION_MS, REBALANCE_MS = 45_000, 30_000
CONVERGES_WITHIN = 12
#: The outcomes of a heartbeat: a response; a slow revocation; a lost response; a crash before the
#: write.
ANSWERED, SLOWLY, UNANSWERED, DIED = "answered", "slowly", "unanswered", "died"
NOT_MINE = (ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID)

who = strategies.sampled_from(NAMES)
fate = strategies.sampled_from((ANSWERED, ANSWERED, SLOWLY, UNANSWERED, DIED))
subscription = strategies.sampled_from((("t",), ("t",), ("u",), ("t", "u")))


class Client:
    """What one client believes."""

    def __init__(self, member_id: str, topics: tuple[str, ...], now_ms: int) -> None:
        self.member_id = member_id
        self.topics = topics
        self.epoch = 0
        self.told: set[tuple[str, int]] = set()
        self.owned: set[tuple[str, int]] = set()
        """The partitions that it was assigned and has not released."""
        self.heard_ms = now_ms
        self.unanswered = False
        """After a lost response a client sends all fields, and gets its full assignment."""

    def parts(self) -> dict[str, list[int]]:
        """The partitions that it reports as owned."""
        found: dict[str, list[int]] = {}
        for topic, number in sorted(self.owned):
            found.setdefault(topic, []).append(number)
        return found


class ConsumerGroups(RuleBasedStateMachine):
    """One group, its log, and clients that may be slow, deaf or dead."""

    @initialize(
        interval=strategies.sampled_from((0, 1_000)),
        assignor=strategies.sampled_from(("uniform", "range")),
    )
    def begin(self, interval: int, assignor: str) -> None:
        """Start with two topics and no members."""
        self.harness = ConsumerHarness(
            {"t": 3, "u": 2}, ConsumerGroupSettings(assignment_ms=interval), offsets_check_ms=10**12
        )
        self.assignor = assignor
        self.clients: dict[str, Client] = {}
        self.made = 0
        self.epochs = (0, 0)
        self.committed = -1

    # -- heartbeats ----------------------------------------------------------------------------------

    def _beat(self, name: str, what: str, **fields: Any) -> ErrorCode | None:
        """Send a heartbeat, and return the response's error, if any."""
        client, harness = self.clients[name], self.harness
        harness.advance(1)
        if client.unanswered:
            fields = {
                "rebalance_timeout_ms": REBALANCE_MS,
                "subscribed_topic_names": list(client.topics),
                **fields,
            }
        client.unanswered = what in (UNANSWERED, DIED)
        before = len(harness.log)
        sent_ms = harness.ms
        answer = harness.beat(client.member_id, client.epoch, owned=client.parts(), **fields)
        if what == DIED:
            del harness.log[before:]
            harness.reload()
        if what in (UNANSWERED, DIED):
            return None
        error = ErrorCode(answer.error_code)
        if error in NOT_MINE:
            del self.clients[name]
        elif not error:
            assert answer.member_epoch >= client.epoch, "G2"
            client.epoch, client.heard_ms = answer.member_epoch, sent_ms
            if answer.assignment is not None:
                told = harness.named(answer)
                client.told = {(topic, at) for topic, parts in told.items() for at in parts}
            client.owned = client.told | (client.owned if what == SLOWLY else set())
        return error

    @rule(name=who, topics=subscription, what=fate)
    def join(self, name: str, topics: tuple[str, ...], what: str) -> None:
        """A client starts; one that was there has crashed without a word."""
        self.made += 1
        self.clients.pop(name, None)
        self.clients[name] = Client(f"{name}{self.made}", topics, self.harness.ms)
        error = self._beat(
            name,
            what,
            rebalance_timeout_ms=REBALANCE_MS,
            subscribed_topic_names=list(topics),
            server_assignor=self.assignor,
        )
        assert not error
        if what in (UNANSWERED, DIED):
            del self.clients[name]  # it stops without leaving

    @precondition(lambda self: self.clients)
    @rule(beats=strategies.lists(strategies.tuples(who, fate), min_size=1, max_size=8))
    def beat(self, beats: list[tuple[str, str]]) -> None:
        """Clients go on."""
        for name, what in beats:
            if name in self.clients:
                self._beat(name, what)
                self.nothing_is_owned_twice()

    @precondition(lambda self: self.clients)
    @rule(name=who, topics=subscription)
    def subscribe_anew(self, name: str, topics: tuple[str, ...]) -> None:
        """To other topics."""
        if name in self.clients:
            self.clients[name].topics = topics
            self._beat(name, ANSWERED, subscribed_topic_names=list(topics))

    @precondition(lambda self: self.clients)
    @rule(name=who)
    def leave(self, name: str) -> None:
        """A client goes."""
        client = self.clients.pop(name, None)
        if client is not None:
            answer = self.harness.beat(client.member_id, -1)
            assert answer.error_code in (ErrorCode.NONE, ErrorCode.UNKNOWN_MEMBER_ID)

    @precondition(lambda self: self.clients)
    @rule(name=who, ahead=strategies.integers(1, 3))
    def forge(self, name: str, ahead: int) -> None:
        """G2: an epoch that was never given does nothing."""
        client = self.clients.get(name)
        if client is None:
            return
        before = len(self.harness.log)
        member = self.harness.consumers().member(client.member_id)
        epoch = ahead + (client.epoch if member is None else member.epoch)
        assert self.harness.error(client.member_id, epoch) in NOT_MINE
        refused = commit(self.harness, 1, member=client.member_id, generation=epoch)
        assert refused in (ErrorCode.STALE_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID)
        assert len(self.harness.log) == before

    @precondition(lambda self: self.clients)
    @rule(name=who)
    def commit_what_is_mine(self, name: str) -> None:
        """G3: commit as the certain owner of a partition."""
        client = self.clients.get(name)
        if client is None or ("t", 0) not in client.owned or not self._sure(client):
            return
        code = commit(
            self.harness, self.committed + 1, member=client.member_id, generation=client.epoch
        )
        if code == ErrorCode.NONE:
            self.committed += 1

    # -- the world -----------------------------------------------------------------------------------

    @rule(ms=strategies.sampled_from((10, 1_000, 15_000, 31_000, 46_000)))
    def time_passes(self, ms: int) -> None:
        """Sessions and revocations end."""
        self.harness.advance(ms)

    @rule()
    def crash(self) -> None:
        """Another process reads the log."""
        self.harness.reload()

    @rule(topic=strategies.sampled_from(TOPICS))
    def topic_grows(self, topic: str) -> None:
        """Partitions are added."""
        self.harness.topic(topic, min(6, self.harness.world.topics[topic] + 1))

    def _sure(self, client: Client) -> bool:
        """Whether the client cannot have been fenced."""
        return self.harness.ms - client.heard_ms < REBALANCE_MS

    @precondition(lambda self: self.clients)
    @rule()
    def all_members_behave(self) -> None:
        """G4: after the silent ones are gone, all partitions are owned within some rounds."""
        for _ in range(5):  # members whose clients are gone
            self.harness.advance(SESSION_MS // 4)
            self._round()
        for _ in range(CONVERGES_WITHIN):
            self.harness.advance(1_000)
            self._round()
        wanted = {
            (topic, at)
            for client in self.clients.values()
            for topic in client.topics
            for at in range(self.harness.world.topics[topic])
        }
        owned = [place for client in self.clients.values() for place in client.owned]
        assert sorted(owned) == sorted(wanted), "G4"

    def _round(self) -> None:
        for name in list(self.clients):
            client = self.clients[name]
            error = self._beat(name, ANSWERED)
            if error in NOT_MINE:
                self.join(name, client.topics, ANSWERED)

    # -- what must hold ------------------------------------------------------------------------------

    @invariant()
    def nothing_is_owned_twice(self) -> None:
        """G1 and G2."""
        if not hasattr(self, "harness"):
            return
        owners: dict[tuple[str, int], str] = {}
        for name, client in self.clients.items():
            if self._sure(client):
                for place in client.owned:
                    assert owners.setdefault(place, name) == name, f"G1: {place}"
        group = self.harness.shard.state.consumer("g")
        if group is not None:
            epochs = (group.epoch, group.assignment_epoch)
            assert epochs[1] <= epochs[0], "G2"
        if self.committed >= 0:
            assert fetched(self.harness, topic_id=bytes(16)) == (self.committed, 0), "G3"


@pytest.mark.slow
@pytest.mark.seeds
def test_random_histories(seed: int) -> None:
    run_state_machine_as_test(
        seeded(seed)(ConsumerGroups), settings=settings(max_examples=100, stateful_step_count=40)
    )


@pytest.mark.release
def test_many_histories() -> None:
    run_state_machine_as_test(
        ConsumerGroups, settings=settings(max_examples=500, stateful_step_count=60)
    )


def test_an_unreleased_partition_is_not_reassigned() -> None:
    """A scenario that the state machine rarely finds."""
    life = ConsumerGroups()
    life.begin(interval=0, assignor="uniform")
    for name in ("a", "b"):
        life.join(name=name, topics=("t",), what=ANSWERED)
    slow = [("a", SLOWLY), ("a", SLOWLY), ("b", ANSWERED), ("b", ANSWERED)]
    life.beat(beats=slow)
    assert len(life.clients["a"].owned) == 3
    life.beat(beats=[("a", ANSWERED), ("a", ANSWERED), ("b", ANSWERED)])
    assert len(life.clients["a"].owned) == 2
    assert len(life.clients["b"].owned) == 1
