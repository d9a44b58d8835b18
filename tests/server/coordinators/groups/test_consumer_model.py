"""Consumer groups (KIP-848) against a naive model: every response, and the state after each step.

This comparison is exact. test_consumer_invariants.py checks G1 to G4 from the clients' view.
"""

import copy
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

from barnabas.server.coordinators.groups.consumer.assignors import ASSIGNORS
from barnabas.server.coordinators.groups.consumer.assignors.spec import GroupSpec, MemberSpec
from barnabas.server.coordinators.groups.consumer.group import Resolved
from barnabas.server.coordinators.groups.consumer.member import Epochs, Partitions
from barnabas.server.coordinators.groups.settings import UNLIMITED, ConsumerGroupSettings
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.consumer_group_describe_response import DescribedGroup
from barnabas.wire.messages.consumer_group_heartbeat_response import ConsumerGroupHeartbeatResponse
from tests.server.coordinators.groups.consumer_harness import ConsumerHarness, World
from tests.server.coordinators.groups.consumer_model import (
    JOIN,
    LEAVE,
    LEFT_TEMPORARILY,
    Beat,
    ConsumerGroupModel,
    Outcome,
    Place,
)
from tests.server.coordinators.groups.harness import START_MS
from tests.server.coordinators.groups.memory_recount import check_weights
from tests.server.coordinators.groups.subscription_model import LOOK_AGAIN_MS, Found, Row

#: Members by id, and the instances that they speak for: c and d are one instance, now and then.
INSTANCES = {"a": None, "b": None, "c": "i", "d": "i", "e": "j"}
TOPICS = {"t": 3, "u": 2}
SUBSCRIPTIONS = (("t",), ("t",), ("t", "u"), ("u",), (), ("t", "v"))
REGEXES = ("t|u", "[tv]", ".*", "x+")
HIDDEN = {"b": "u"}
"""Topics that a member may not see: what it asks for is found without them."""
REFUSAL = ErrorCode.NOT_COORDINATOR

member = strategies.sampled_from((*INSTANCES, "a", "b", "c", "d"))
epoch = strategies.sampled_from(("its", "its", "its", "its", "its", "former", "next", "far"))
owned = strategies.sampled_from(
    ("nothing said", "assigned", "assigned", "assigned", "all", "one", "none", "foreign")
)
subscription = strategies.sampled_from(SUBSCRIPTIONS)
names = strategies.one_of(strategies.none(), subscription)
regex = strategies.sampled_from(REGEXES)
said = strategies.sampled_from((None, None, None, None, "", *REGEXES, "("))
assignor = strategies.sampled_from((None, None, None, "uniform", "range"))
#: The log takes the records, refuses them, or loses them with the node.
TAKEN, REFUSED, LOST = "taken", "refused", "lost"
fate = strategies.sampled_from((TAKEN,) * 8 + (REFUSED, LOST))


def places(held: Epochs | Partitions) -> set[Place]:
    """(Topic, partition) of what the shard has by topic id."""
    return {(topic.rstrip(b"\0").decode(), p) for topic, parts in held.items() for p in parts}


def since(held: Epochs) -> dict[Place, int]:
    """The same, with the epochs."""
    return {
        (topic.rstrip(b"\0").decode(), p): at
        for topic, parts in held.items()
        for p, at in parts.items()
    }


def assign(
    name: str, members: dict[str, Row], target: dict[str, set[Place]], topics: dict[str, int]
) -> dict[str, set[Place]]:
    """The assignor as a function of what the model knows."""
    specs = {}
    for key, each in members.items():
        former: dict[bytes, tuple[int, ...]] = {}
        for topic, part in sorted(target.get(key, ())):
            topic_id = World.id_of(topic)
            former[topic_id] = (*former.get(topic_id, ()), part)
        read = [World.id_of(topic) for topic in sorted(each["reads"]) if topic in topics]
        specs[key] = MemberSpec(read, former, each["instance"], each["rack"])
    all_read = {name for each in members.values() for name in each["reads"]}
    counts = {World.id_of(n): topics[n] for n in all_read if n in topics}
    said = {(each["regex"], each["names"]) for each in members.values()}
    # Names combined with an expression make a group heterogeneous, even if all have both.
    alike = len(said) == 1 and not all(said.copy().pop())
    found = ASSIGNORS[name](GroupSpec(specs, counts, alike))
    return {key: places(found.get(key, {})) for key in specs}


class AgainstModel(RuleBasedStateMachine):
    """One group, with heartbeats from any member, in any epoch and with any fields."""

    @initialize(
        interval=strategies.sampled_from((0, 1_000)),
        most=strategies.sampled_from((UNLIMITED, UNLIMITED, UNLIMITED, 3)),
        there=strategies.sampled_from((("a", "b", "c"), ("a", "c"), ("b",), ())),
        regexes=strategies.lists(strategies.sampled_from((None, "t|u", "[tv]")), min_size=3),
    )
    def begin(
        self, interval: int, most: int, there: tuple[str, ...], regexes: list[str | None]
    ) -> None:
        """Start with two topics and some established members."""
        self.harness = ConsumerHarness(
            TOPICS,
            ConsumerGroupSettings(
                assignment_ms=interval, max_size=most, regex_refresh_ms=LOOK_AGAIN_MS
            ),
            offsets_check_ms=10**12,
        )
        self.model = ConsumerGroupModel(
            dict(TOPICS), assign, START_MS, interval_ms=interval, most=most
        )
        self.deleted: set[str] = set()
        self.answers: list[dict[str, Found]] = []
        """Resolutions that have not been delivered yet."""
        for each, regex in zip(there, regexes, strict=False):
            names = ("t", "u") if regex is None else None
            beat = Beat(each, JOIN, INSTANCES[each], None, 10_000, names, None, frozenset())
            self._beat(beat._replace(regex=regex))
        for _ in there:
            self.a_resolution_is_due(ms=1_000, late=False)

    # -- heartbeats ------------------------------------------------------------------------------

    def _row(self, member: str) -> Row:
        group = self.model.group
        nobody = {"epoch": 3, "previous": 2, "assigned": {}, "revoking": {}}
        row: Row = nobody if group is None else group["members"].get(member, nobody)
        return row

    def _epoch(self, member: str, which: str) -> int:
        row = self._row(member)
        epoch = int(row["epoch"]) if row["epoch"] > 0 else 1
        if which == "former":
            return max(int(row["previous"]), 1)
        return epoch + {"its": 0, "next": 1, "far": 7}[which]

    def _owned(self, member: str, which: str) -> frozenset[Place] | None:
        assigned, revoking = self._row(member)["assigned"], self._row(member)["revoking"]
        return {
            "nothing said": None,
            "assigned": frozenset(assigned),
            "all": frozenset({*assigned, *revoking}),
            "one": frozenset(sorted(assigned)[:1]),
            "none": frozenset(),
            "foreign": frozenset({("t", 0), ("u", 1)}),
        }[which]

    def _beat(self, beat: Beat, fate: str = TAKEN) -> None:
        """Send the heartbeat to the shard and the model, and compare the responses."""
        harness, model = self.harness, self.model
        before, group = len(harness.log), copy.deepcopy(model.group)
        harness.refuse = model.refuse = REFUSAL if fate == REFUSED else None
        parts: dict[str, list[int]] | None = None
        if beat.owned is not None:
            parts = {}
            for topic, part in sorted(beat.owned):
                parts.setdefault(topic, []).append(part)
        answer = harness.beat(
            beat.member,
            beat.epoch,
            owned=parts,
            instance_id=beat.instance,
            rack_id=beat.rack,
            rebalance_timeout_ms=beat.timeout_ms,
            subscribed_topic_names=None if beat.names is None else list(beat.names),
            server_assignor=beat.assignor,
            subscribed_topic_regex=beat.regex,
            version=beat.version,
            may_describe=lambda name: HIDDEN.get(beat.member) != name,
        )
        asked = model.asked
        reported = model.beat(beat)
        harness.refuse = model.refuse = None
        if answer is None:  # a leave whose write failed: the runtime sends the error
            assert reported.error == REFUSAL
        else:
            assert self._told(answer) == reported
        looked_up = [
            {k: Found(*each) for k, each in found.items()} for _, found in harness.look_up()
        ]
        assert looked_up == ([] if model.asked in (None, asked) else [model.look_up(HIDDEN)])
        self.answers += looked_up
        if fate == LOST:
            self.answers.clear()
            del harness.log[before:]
            harness.reload()
            model.crash(group)

    def _told(self, answer: ConsumerGroupHeartbeatResponse) -> Outcome:
        if answer.error_code:
            return Outcome(answer.error_code)
        assert answer.heartbeat_interval_ms == 5_000 or answer.member_epoch < 0
        parts = None
        if answer.assignment is not None:
            parts = frozenset(
                places(
                    {
                        each.topic_id: tuple(each.partitions)
                        for each in answer.assignment.topic_partitions
                    }
                )
            )
        return Outcome(0, answer.member_epoch, parts)

    @rule(
        member=member,
        names=subscription,
        timeout_ms=strategies.sampled_from((10_000, 60_000)),
        assignor=assignor,
        fate=fate,
    )
    def join(
        self, member: str, names: tuple[str, ...], timeout_ms: int, assignor: str | None, fate: str
    ) -> None:
        """Join, or join again."""
        beat = Beat(member, JOIN, INSTANCES[member], None, timeout_ms, names, assignor, frozenset())
        self._beat(beat, fate)

    @rule(member=member, regex=regex, names=names, fate=fate)
    def join_by_regex(
        self, member: str, regex: str, names: tuple[str, ...] | None, fate: str
    ) -> None:
        """Join with a regular expression, and perhaps names."""
        beat = Beat(member, JOIN, INSTANCES[member], None, 10_000, names, None, frozenset())
        self._beat(beat._replace(regex=regex), fate)

    @precondition(lambda self: self.answers)
    @rule(fate=fate)
    def answer_comes(self, fate: str) -> None:
        """Deliver a resolution. Topics and members may have changed since it was computed."""
        harness, model = self.harness, self.model
        found, before, group = self.answers.pop(0), len(harness.log), copy.deepcopy(model.group)
        harness.refuse = model.refuse = REFUSAL if fate == REFUSED else None
        harness.tell("g", {regex: Resolved(*each) for regex, each in found.items()})
        model.found(found)
        harness.refuse = model.refuse = None
        if fate == LOST:
            del harness.log[before:]
            harness.reload()
            model.crash(group)

    @rule(ms=strategies.sampled_from((0, 10_000, 10_001, 40_000)), late=strategies.booleans())
    def a_resolution_is_due(self, ms: int, late: bool) -> None:
        """Let members heartbeat for `ms`, with resolutions delivered at once or late."""
        self.time_passes(ms)
        self.heartbeat_round()
        while self.answers and not late:
            self.answer_comes(TAKEN)
            self.heartbeat_round()

    @rule(member=member, owned=owned)
    def go_on(self, member: str, owned: str) -> None:
        """A heartbeat as they mostly are."""
        epoch = self._epoch(member, "its")
        self._beat(Beat(member, epoch, INSTANCES[member], owned=self._owned(member, owned)))

    @precondition(lambda self: self.model.group is not None)
    @rule()
    def heartbeat_round(self) -> None:
        """A round of heartbeats from well-behaved members."""
        if self.model.group is None:
            return
        for each in [*self.model.group["members"]]:
            epoch, owned = self._epoch(each, "its"), self._owned(each, "assigned")
            self._beat(Beat(each, epoch, INSTANCES[each], owned=owned))

    @rule(member=strategies.sampled_from(("a", "b", "c")), say=strategies.booleans(), owned=owned)
    def an_answer_is_lost(self, member: str, say: bool, owned: str) -> None:
        """The member repeats its last heartbeat, in its previous epoch."""
        epoch, parts = self._epoch(member, "its"), self._owned(member, owned)
        for _ in range(2):
            self._beat(Beat(member, epoch, INSTANCES[member], owned=parts if say else None))

    @rule(
        member=strategies.sampled_from(("a", "b", "c")),
        subscription=names,
        regex=said,
        owned=owned,
    )
    def reads_other_topics(
        self, member: str, subscription: tuple[str, ...] | None, regex: str | None, owned: str
    ) -> None:
        """A member changes its subscription, which affects the others."""
        epoch, parts = self._epoch(member, "its"), self._owned(member, owned)
        beat = Beat(member, epoch, INSTANCES[member], names=subscription, owned=parts)
        self._beat(beat._replace(regex=regex))

    @rule(
        back=strategies.sampled_from(("c", "d")),
        subscription=subscription,
        ms=strategies.sampled_from((0, 11_000)),
    )
    def an_instance_restarts(self, back: str, subscription: tuple[str, ...], ms: int) -> None:
        """It leaves for a while, and is back under the same id or another."""
        members = {} if self.model.group is None else self.model.group["members"]
        for each in {"c", "d"} & members.keys():
            self._beat(Beat(each, LEFT_TEMPORARILY, "i"))
            self.time_passes(ms)
        self._beat(Beat(back, JOIN, "i", None, 10_000, subscription, None, frozenset()))

    @rule(
        member=member,
        epoch=epoch,
        dynamic=strategies.booleans(),
        owned=owned,
        names=names,
        timeout_ms=strategies.sampled_from((-1, -1, 10_000, 60_000)),
        assignor=assignor,
        rack=strategies.sampled_from((None, None, "r")),
        regex=said,
        fate=fate,
    )
    def beat(
        self,
        member: str,
        epoch: str,
        dynamic: bool,
        owned: str,
        names: tuple[str, ...] | None,
        timeout_ms: int,
        assignor: str | None,
        rack: str | None,
        regex: str | None,
        fate: str,
    ) -> None:
        """A heartbeat with anything."""
        beat = Beat(
            member,
            self._epoch(member, epoch),
            None if dynamic else INSTANCES[member],
            rack,
            timeout_ms,
            names,
            assignor,
            self._owned(member, owned),
            regex=regex,
        )
        self._beat(beat, fate)

    @rule(member=member, epoch=strategies.sampled_from((LEAVE, LEFT_TEMPORARILY)), fate=fate)
    def leave(self, member: str, epoch: int, fate: str) -> None:
        """For good, or for a while."""
        self._beat(Beat(member, epoch, INSTANCES[member]), fate)

    @rule(
        beat=strategies.builds(
            Beat,
            member=strategies.sampled_from(("", "a")),
            epoch=strategies.sampled_from((-3, -2, -1, 0, 1)),
            instance=strategies.sampled_from((None, "")),
            rack=strategies.sampled_from((None, "")),
            timeout_ms=strategies.sampled_from((-1, 10_000)),
            names=names,
            assignor=strategies.sampled_from((None, "sticky")),
            owned=strategies.sampled_from((None, frozenset(), frozenset({("t", 0)}))),
            version=strategies.just(1),
            regex=strategies.sampled_from((None, "", "(")),
        )
    )
    def nonsense(self, beat: Beat) -> None:
        """Requests with missing or invalid fields."""
        self._beat(beat)

    # -- what happens to them --------------------------------------------------------------------

    @rule(ms=strategies.sampled_from((1, 500, 999, 1_000, 5_000, 10_000, 45_000)))
    def time_passes(self, ms: int) -> None:
        """Sessions end."""
        self.harness.advance(ms)
        self.model.advance(ms)

    @rule(
        name=strategies.sampled_from(("t", "u", "v")),
        count=strategies.sampled_from((None, 1, 4, 5)),
    )
    def topic(self, name: str, count: int | None) -> None:
        """A topic is created, grows, or is deleted; another of its name would have another id."""
        there = self.model.topics.get(name)
        if name in self.deleted:
            return
        if count is None:
            if there is None:
                return
            self.deleted.add(name)
        elif count <= (there or 0):
            return
        self.model.topic(name, count)
        self.harness.topic(name, count)

    @rule()
    def crash(self) -> None:
        """Another process reads the log."""
        self.answers.clear()
        self.harness.reload()
        self.model.crash(self.model.group)

    # -- the same --------------------------------------------------------------------------------

    @invariant()
    def memory_is_counted(self) -> None:
        check_weights(self.harness.shard.state)

    @invariant()
    def same_group(self) -> None:
        """Everything that is known of the group and its members."""
        if not hasattr(self, "harness"):
            return
        found, model = self.harness.shard.state.consumer("g"), self.model.group
        assert (found is None) == (model is None)
        if found is None or model is None:
            return
        assert (found.epoch, found.assignment_epoch, found.assignment_ms) == (
            model["epoch"],
            model["assigned at"],
            model["when"],
        )
        ours: dict[str, Any] = {}
        for key, each in found.members.items():
            ours[key] = {
                "id": each.member_id,
                "instance": each.instance_id,
                "rack": each.rack_id,
                "epoch": each.epoch,
                "previous": each.previous_epoch,
                "state": each.state,
                "timeout": each.rebalance_timeout_ms,
                "names": each.names,
                "regex": each.regex,
                "assignor": each.assignor,
                "assigned": since(each.assigned),
                "revoking": since(each.revoking),
            }
        assert ours == model["members"]
        assert found.resolved == model["found"]
        assert found.topics == {name for row in ours.values() for name in self.model.reads(row)}
        targets = {key: places(found.target_of(key)) for key in found.members}
        assert targets == {key: model["target"].get(key, set()) for key in model["members"]}

    @invariant()
    def same_description(self) -> None:
        """ConsumerGroupDescribe."""
        if not hasattr(self, "harness"):
            return
        reported, model = self.harness.describe_consumer_group("g"), self.model.group
        assert isinstance(reported, DescribedGroup)
        if model is None:
            assert reported.error_code == ErrorCode.GROUP_ID_NOT_FOUND
            return
        assert (reported.group_state, reported.group_epoch) == (self.model.state(), model["epoch"])
        assert reported.assignment_epoch == model["assigned at"]
        for each in reported.members:
            row = model["members"][each.member_id]
            parts = {
                (t.topic_name, p) for t in each.assignment.topic_partitions for p in t.partitions
            }
            held = {*row["assigned"], *row["revoking"]}
            assert parts == {place for place in held if place[0] in self.model.topics}
            assert each.member_epoch == row["epoch"]


def test_a_regex_omitted_by_a_failed_write_is_resolved_again() -> None:
    """It is older than the other one, and its age counts."""
    life = AgainstModel()
    life.begin(interval=0, most=UNLIMITED, there=("a", "b"), regexes=["[tv]", "t|u"])
    life.a_resolution_is_due(ms=10_001, late=False)
    life.time_passes(ms=10_001)
    life.join_by_regex(member="b", regex=".*", names=None, fate=REFUSED)
    life.topic(name="v", count=1)
    life.answer_comes(fate=TAKEN)
    life.heartbeat_round()
    assert [set(each) for each in life.answers] == [{"[tv]", "t|u"}]


@pytest.mark.timeout(900)  # shrinking a failure takes up to five minutes
@pytest.mark.slow
@pytest.mark.seeds
def test_random_groups_match_the_model(seed: int) -> None:
    run_state_machine_as_test(
        seeded(seed)(AgainstModel), settings=settings(max_examples=100, stateful_step_count=40)
    )


@pytest.mark.release
def test_many_groups_match_the_model() -> None:
    run_state_machine_as_test(
        AgainstModel, settings=settings(max_examples=500, stateful_step_count=60)
    )
