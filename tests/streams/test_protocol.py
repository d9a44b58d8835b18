"""The messages of a rebalance have the fields that the last release reads."""

import json

from barnabas.client.membership import protocol as consumer
from barnabas.streams import protocol
from barnabas.streams.assignor import MemberState
from barnabas.streams.protocol import Assignment, Subscription, Topics
from barnabas.streams.topology.plan import Layout


def test_a_subscription_lets_a_leader_of_0_7_turn_on_sorting_and_pausing():
    state = MemberState("instance", 1, frozenset(), frozenset(), {})
    subscription = Subscription("join", "hash", None, state)
    data = protocol.encode_subscription(subscription, ["in"])
    fields = json.loads(consumer.decode_subscription(data).user_data)
    assert (fields["can_wait"], fields["can_resume"]) == (True, True)
    assert protocol.decode_subscription(data) == subscription


def test_an_assignment_lets_a_member_of_0_7_sort_and_pause():
    assignment = Assignment("join", topics=Topics(Layout({0: ("in",)}, {0: 1}, {"in": 1}), {}))
    data = protocol.encode_assignment(assignment)
    fields = json.loads(consumer.decode_member_assignment(data).user_data)
    assert (fields["may_sort"], fields["may_pause"]) == (True, True)
    assert protocol.decode_assignment(data) == assignment
