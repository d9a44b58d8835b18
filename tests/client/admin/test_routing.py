"""Which node is asked about what, and what is asked again: two nodes in the simulator that say what
they are told to."""

import pytest

from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.offsets import OffsetSpec
from barnabas.client.admin.topics import NewTopic
from barnabas.client.errors import ClientError, RequestTimedOut
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.client.admin.two_nodes import Truth, TruthfulNode, play
from tests.client.fake_node import TOPIC_ID

pytestmark = pytest.mark.simulated


def test_a_controller_request_is_resent_to_the_controller_after_a_refusal() -> None:
    async def work(admin: Admin, _truth: Truth) -> None:
        assert list(await admin.create_topics([NewTopic("a"), NewTopic("b")])) == ["a", "b"]

    asked = [each for each in play(work).asked if each[1] == "create"]
    assert asked == [(1, "create", ["a", "b"]), (2, "create", ["a", "b"])]


def test_only_the_partition_whose_leader_moved_is_retried_at_the_new_leader() -> None:
    async def work(admin: Admin, truth: Truth) -> None:
        truth.leaders[1] = 2
        wanted = {("t", 0): OffsetSpec.LATEST, ("t", 1): OffsetSpec.LATEST}
        found = await admin.list_offsets(wanted)
        assert {name: at.offset for name, at in found.items()} == {("t", 0): 100, ("t", 1): 101}

    asked = [each for each in play(work).asked if each[1] == "offsets"]
    assert asked == [(1, "offsets", [0, 1]), (2, "offsets", [1])]


def test_leaders_that_are_known_are_not_looked_up_again() -> None:
    async def work(admin: Admin, _truth: Truth) -> None:
        await admin.list_offsets({("t", 0): OffsetSpec.LATEST})
        await admin.list_offsets({("t", 1): OffsetSpec.LATEST})

    assert [each[1] for each in play(work).asked] == ["metadata", "offsets", "offsets"]


def test_an_unknown_topic_fails_alone_and_before_the_time_out() -> None:
    async def work(admin: Admin, _truth: Truth) -> None:
        with pytest.raises(AdminError) as caught:
            await admin.list_offsets({("t", 0): OffsetSpec.LATEST, ("typo", 0): OffsetSpec.LATEST})
        (cause,) = caught.value.failures.values()
        assert isinstance(cause, KafkaError)
        assert cause.code is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert caught.value.results["t", 0].offset == 100

    asked = play(work).asked
    assert [each[2] for each in asked if each[1] == "offsets"] == [[0]]
    assert [each[1] for each in asked].count("metadata") == 5


def test_a_coordinator_that_moved_is_looked_up_again() -> None:
    async def work(admin: Admin, _truth: Truth) -> None:
        await admin.delete_consumer_groups(["g", "h"])

    asked = [each for each in play(work).asked if each[1] in ("find", "delete")]
    assert [each[:2] for each in asked] == [
        (1, "find"),
        (1, "delete"),
        (1, "find"),
        (2, "delete"),
    ]
    assert all(each[2] == ["g", "h"] for each in asked)


def test_only_the_item_missing_from_a_response_fails() -> None:
    async def work(admin: Admin, truth: Truth) -> None:
        truth.controller, truth.silent_about = 1, "b"
        with pytest.raises(AdminError, match="the response omits b") as caught:
            await admin.create_topics([NewTopic("a"), NewTopic("b")])
        assert list(caught.value.results) == ["a"]

    assert len(play(work).asked) == 1


def test_a_call_to_an_unresponsive_node_fails_exactly_at_the_timeout() -> None:
    async def work(admin: Admin, truth: Truth) -> None:
        clock = admin._calls().cluster.ports.clock
        truth.mute = True
        begun = clock.monotonic_ms()
        with pytest.raises(AdminError) as caught:
            await admin.create_topics([NewTopic("a")], timeout_ms=2_000)
        assert isinstance(caught.value.failures["a"], RequestTimedOut)
        assert clock.monotonic_ms() - begun == 2_000  # of the simulator's clock

    assert play(work).asked == []


def test_retries_stop_at_the_configured_limit() -> None:
    async def work(admin: Admin, truth: Truth) -> None:
        truth.controller = 9
        with pytest.raises(AdminError, match="a: NOT_CONTROLLER"):
            await admin.create_topics([NewTopic("a")])

    asked = [each for each in play(work, retries=2).asked if each[1] == "create"]
    assert len(asked) == 3


def test_pagination_that_makes_no_progress_fails() -> None:
    async def work(admin: Admin, _truth: Truth) -> None:
        with pytest.raises(AdminError, match="paging makes no progress") as caught:
            await admin.describe_topics(["t"])
        assert isinstance(caught.value.failures["t"], ClientError)

    asked = [each[2] for each in play(work, retries=0).asked if each[1] == "page"]
    assert asked == [False, True]


def test_describe_topics_falls_back_to_metadata_on_a_node_without_pagination() -> None:
    async def work(admin: Admin, _truth: Truth) -> None:
        found = (await admin.describe_topics(["t"]))["t"]
        assert (found.id, [each.leader for each in found.partitions]) == (TOPIC_ID, [1, 1])
        assert found.partitions[0].elr is None

    def older(nodes: list[TruthfulNode]) -> None:
        nodes[0].truth.pages = False

    assert [each[1] for each in play(work, prepare=older).asked] == ["metadata"]
