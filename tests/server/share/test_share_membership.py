"""Share groups in the group coordinator: assignment, epochs, records, and the assignor."""

from collections import Counter
from random import Random

import pytest

from barnabas.server.coordinators.core.allowance import Allowance
from barnabas.server.coordinators.core.effects import Effects
from barnabas.server.coordinators.groups.consumer.topics import TopicMetadataView
from barnabas.server.coordinators.groups.context import RequestContext
from barnabas.server.coordinators.groups.settings import ShareGroupSettings
from barnabas.server.coordinators.groups.shard import GroupShard
from barnabas.server.coordinators.groups.share import partitions
from barnabas.server.coordinators.groups.share.assignor import assign
from barnabas.server.coordinators.groups.share.describe import outline
from barnabas.server.coordinators.groups.share.group import find_group
from barnabas.server.coordinators.groups.share.heartbeat import SOON_MS, check_request, heartbeat
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.join_group_request import JoinGroupRequest
from barnabas.wire.messages.share_group_heartbeat_request import ShareGroupHeartbeatRequest
from tests.server.coordinators.groups.harness import Harness

T, U = b"t" * 16, b"u" * 16
CONTEXT = RequestContext("client", "/host", 1)


class Topics:
    version = 0

    def __init__(self):
        self.sizes = {"t": 2}

    def by_name(self, name):
        size = self.sizes.get(name)
        return size and TopicMetadataView(name, name.encode() * 16, size)

    def by_id(self, topic_id):
        return self.by_name(topic_id[:1].decode())

    def names(self):
        return self.sizes.keys()

    def racks(self, *_):
        return ()


class Shares(Harness):
    def __init__(self, **settings):
        self.topics, self.epochs, self.assigned = Topics(), {}, {}
        super().__init__(share=ShareGroupSettings(**{"assignment_ms": 0, **settings}))

    def _new(self):
        return GroupShard(self.settings, str, self.topics)

    @property
    def share(self):
        return find_group(self.shard.state, "g")

    def decide(self, decide, *arguments):
        effects = Effects()
        result = decide(self.shard.state, "g", *arguments, effects)
        self._do(effects)
        return result

    def beat(self, member, epoch=None, names=None):
        epoch = self.epochs.get(member, 0) if epoch is None else epoch
        request = ShareGroupHeartbeatRequest(
            "g", member, epoch, None, names or (None if epoch else ["t"])
        )
        check_request(request)
        effects = Effects()
        response = heartbeat(self.shard.state, CONTEXT, request, effects, self.now)
        self._do(effects)
        self.epochs[member] = response.member_epoch
        if response.assignment is not None:
            self.assigned[member] = {
                t.topic_id: t.partitions for t in response.assignment.topic_partitions
            }
        return response

    def settle(self, *members):
        for member in members * 2:
            self.beat(member)
            self.decide(partitions.write_initialized, self.share.partitions.initializing)


def test_a_partition_is_assigned_only_once_it_is_initialized():
    h = Shares(assignment_ms=1_000)
    first = h.beat("a")
    assert (first.member_epoch, first.heartbeat_interval_ms, h.assigned["a"]) == (2, SOON_MS, {})
    h.reload()
    assert h.beat("a").assignment is None
    h.decide(partitions.write_initialized, {T: frozenset({1})})
    assert (h.beat("a").heartbeat_interval_ms, h.assigned["a"]) == (5_000, {T: [1]})
    h.settle("a")
    assert h.assigned["a"] == {T: [1]}, "not before the assignment interval is over"
    h.ms = 1_000
    h.beat("a")
    assert h.assigned["a"] == {T: [0, 1]}
    written = len(h.log)
    h.settle("a")
    assert len(h.log) == written


def test_members_follow_topics_and_a_reload_changes_nothing():
    h = Shares()
    h.beat("a", names=["t", "u"])
    h.settle("a", "b")
    assert sorted(h.assigned[m][T] for m in "ab") == [[0], [1]]
    h.topics.sizes = {"u": 1}
    h.shard.topics_changed(["t", "u"], created=True)
    h.settle("a", "b")
    assert h.assigned == {"a": {U: [0]}, "b": {}}
    assert h.share.partitions.topic_ids == [U]
    group, members = outline(h.shard.state, "g")
    before = (group, list(members), h.shard.state.weights.account.total, len(h.log))
    h.reload()
    h.settle("a", "b")
    group, members = outline(h.shard.state, "g")
    assert (group, list(members), h.shard.state.weights.account.total, len(h.log)) == before


def test_epochs_and_limits():
    h = Shares(max_size=2)
    with pytest.raises(KafkaError, match="GROUP_ID_NOT_FOUND"):
        h.beat("a", 1)
    h.settle("a", "b")
    current, previous = h.epochs["a"], h.share.members["a"].previous_epoch
    assert h.beat("a", previous).assignment is not None, "the last response was lost"
    for member, epoch, error in [
        ("a", current + 1, "FENCED_MEMBER_EPOCH"),
        ("c", 1, "UNKNOWN_MEMBER_ID"),
        ("c", 0, "GROUP_MAX_SIZE_REACHED"),
        ("a", -2, "INVALID_REQUEST"),
    ]:
        with pytest.raises(KafkaError, match=error):
            h.beat(member, epoch)
    join = JoinGroupRequest("g", 10_000, 10_000, protocol_type="consumer")
    refused = h.run(lambda ticket: h.shard.join_group(CONTEXT, join, ticket, h.now)).response
    assert refused.error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL


def test_a_silent_member_is_removed_after_a_reload_too():
    h = Shares()
    h.settle("a", "b")
    h.reload()
    h.advance(44_999)
    h.beat("a")
    assert len(h.share.members) == 2
    h.advance(1)
    h.beat("a")
    assert (list(h.share.members), h.assigned["a"]) == (["a"], {T: [0, 1]})


def test_a_group_is_deleted_after_its_state_and_returns_its_memory():
    h = Shares()
    h.settle("a")
    with pytest.raises(KafkaError, match="NON_EMPTY_GROUP"):
        h.decide(partitions.begin_deletion, None)
    h.beat("a", -1)
    assert h.decide(partitions.begin_deletion, None) == [T]
    assert h.share.check_delete is ErrorCode.GROUP_DELETION_FAILED
    h.decide(partitions.write_deleted, [T])
    h.run(lambda ticket: h.shard.delete_group("g", ticket, len(h.log)))
    state = h.shard.state
    assert (state.groups, state.offsets.account.total, state.weights.account.total) == ({}, 0, 0)
    assert all(value is None for value in {key: value for key, value, _ in h.log}.values())
    state.offsets.account.allowance = Allowance(100)
    with pytest.raises(KafkaError, match="COORDINATOR_NOT_AVAILABLE"):
        h.beat("a", 0)


def test_assignments_are_complete_balanced_and_sticky(seed):
    random, previous = Random(seed), {}
    for _ in range(300):
        members = random.sample("abcdefghijkl", random.randrange(1, 13))
        topics = {topic: frozenset(range(random.randrange(1, 7))) for topic in (T, U)}
        subscriptions = {member: {T, U} for member in members}
        previous = assign(subscriptions, topics, previous)
        held = [
            [(t, p) for t, each in target.items() for p in each] for target in previous.values()
        ]
        holders = Counter(partition for each in held for partition in each)
        assert holders.keys() == {(t, p) for t, each in topics.items() for p in each}
        assert 1 <= min(map(len, held)) >= max(map(len, held)) - 1
        assert assign(subscriptions, topics, previous) == previous
    mixed = assign({"a": {T}, "b": {T, U}, "c": set()}, {T: frozenset({0}), U: frozenset({0})}, {})
    assert mixed == {"a": {T: {0}}, "b": {T: {0}, U: {0}}, "c": {}}
