"""The cost of subscribed topic names: time for other members, and memory."""

import tracemalloc

from barnabas.server.coordinators.groups.consumer.member import FEW_NAMES
from barnabas.server.coordinators.groups.consumer.topics import TopicMetadataView
from barnabas.wire.errors import ErrorCode
from tests.server.coordinators.groups.consumer_harness import ConsumerHarness
from tests.server.coordinators.groups.migration_harness import (
    MigrationHarness,
    assignment,
    subscription,
)

MANY = 2_000
NOWHERE = [f"nowhere{number}" for number in range(MANY)]


def test_names_of_topics_that_do_not_exist_cost_other_members_nothing() -> None:
    harness = ConsumerHarness()
    harness.settle("named it all", topics=["t", *NOWHERE])
    asked = []
    by_name = harness.world.by_name

    def count(name: str) -> TopicMetadataView | None:
        asked.append(name)
        return by_name(name)

    harness.world.by_name = count  # type: ignore[method-assign]
    harness.settle("other")
    harness.live("named it all", "other")
    assert harness.held("other")
    assert set(asked) == {"t"}


def test_a_topic_created_later_is_found_among_many_subscribed_names() -> None:
    harness = ConsumerHarness()
    harness.settle("a", topics=["t", *NOWHERE])
    harness.topic(NOWHERE[7], 2)
    harness.live("a")
    assert harness.held("a", NOWHERE[7]) == [0, 1]


def test_at_the_memory_limit_only_known_subscriptions_are_accepted() -> None:
    harness = ConsumerHarness()
    harness.settle("a", topics=NOWHERE)
    refused = harness.start("b", NOWHERE[1:], is_full=lambda _: True)
    assert refused.error_code == ErrorCode.GROUP_MAX_SIZE_REACHED
    assert harness.start("c", NOWHERE, is_full=lambda _: True).error_code == ErrorCode.NONE
    assert (
        harness.start("d", NOWHERE[:FEW_NAMES], is_full=lambda _: True).error_code == ErrorCode.NONE
    )
    assert set(harness.consumers().members) == {"a", "c", "d"}


def test_equal_subscriptions_share_their_memory_even_after_a_load() -> None:
    harness = ConsumerHarness()
    harness.settle("a", topics=NOWHERE)
    once = harness.shard.state.subscribed_bytes
    assert once > MANY * len(NOWHERE[0])
    harness.settle("b", topics=NOWHERE)
    for _ in range(2):
        assert harness.shard.state.subscribed_bytes == once
        assert harness.member("a").names is harness.member("b").names
        harness.reload()
    for member in ("a", "b"):
        harness.beat(member, -1)
    assert harness.shard.state.subscribed_bytes == 0


def test_an_upgrade_is_no_way_around_the_bound_on_names() -> None:
    harness = MigrationHarness()
    harness.classic(metadata=subscription(NOWHERE))
    assert (
        harness.start("new", is_full=lambda _: True).error_code == ErrorCode.GROUP_MAX_SIZE_REACHED
    )
    assert len(harness.group().members) == 2


def test_an_upgrade_counts_the_names_that_it_brings() -> None:
    harness = MigrationHarness()
    harness.classic(metadata=subscription(NOWHERE))
    refused = harness.start("new", is_full=lambda more: more > MANY)
    assert refused.error_code == ErrorCode.GROUP_MAX_SIZE_REACHED


def test_an_upgrade_keeps_no_made_up_partitions() -> None:
    harness = MigrationHarness()
    harness.classic(assignment({"t": list(range(-1, MANY))}))
    harness.start("new")
    assert [list(each) for each in harness.member(harness.owner).assigned.values()] == [
        list(range(6))
    ]


def test_former_instance_ids_of_a_member_are_not_kept() -> None:
    harness = ConsumerHarness()
    for instance_id in "xyz":
        harness.start("a", instance_id=instance_id)
    assert harness.consumers().static_ids == {"z": "a"}


def test_a_classic_groups_subscriptions_take_less_memory_than_their_metadata() -> None:
    harness, response = MigrationHarness(), subscription(NOWHERE)
    harness.classic(metadata=response)
    group = harness.group()
    assert not group.is_subscribed("t")
    group.note_subscriptions()
    tracemalloc.start()
    try:
        assert all(map(group.is_subscribed, NOWHERE))
        assert tracemalloc.get_traced_memory()[0] < len(response)
    finally:
        tracemalloc.stop()
