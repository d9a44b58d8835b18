"""Start offsets, lag, pause, unsubscribe and transactional commits of the consumer."""

import asyncio
import threading

import pytest

import barnabas
from barnabas import CommitRefused, GroupMetadata, KafkaError, OffsetAndMetadata
from barnabas.client.consumer.coordinator import Coordinator
from barnabas.client.consumer.member import Member
from barnabas.client.membership.events import CommitResponseReceived
from barnabas.sync import Admin, Consumer, Producer
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.join_group_response import JoinGroupResponse
from tests.client.consumer.consuming import PROTOCOLS, send, settings
from tests.support.waiting import attempts


def offsets(consumer, count):
    found = []
    for _ in attempts(lambda: f"{count} events: {found}", pause=0):
        if len(found) >= count:
            break
        found.extend((e.partition, e.offset) for e in consumer.get_many(count - len(found)))
    return found


def test_assign_takes_start_offsets_and_lag_follows_the_position(node, topic):
    send(node, topic, *range(10), partition=1)
    with Consumer(**settings(node, auto_offset_reset="none")) as consumer:
        consumer.assign({(topic, 1): 6})
        assert offsets(consumer, 1) == [(1, 6)]
        assert consumer.lag((topic, 1)) == 3
        assert offsets(consumer, 3)[-1] == (1, 9)
        assert consumer.lag((topic, 1)) == 0
        with pytest.raises(KafkaError, match="has partitions 0 to 3, not 4"):
            consumer.assign([(topic, 4)])


def test_a_pause_keeps_the_fetched_records(node, topic):
    for first in (0, 3):
        send(node, topic, *range(first, first + 3), partition=0)
    with (
        Consumer(**settings(node)) as consumer,
        Admin(bootstrap_servers=node.bootstrap_servers) as admin,
    ):
        consumer.assign([(topic, 0), (topic, 1)])
        assert offsets(consumer, 1) == [(0, 0)]
        consumer.pause((topic, 0))
        admin.delete_records({(topic, 0): 6})  # a second fetch would find nothing
        send(node, topic, 1, partition=1)
        assert offsets(consumer, 1) == [(1, 0)]
        consumer.resume((topic, 0))
        assert offsets(consumer, 5) == [(0, n) for n in range(1, 6)]


def test_paused_partitions_above_the_memory_limit_are_fetched_again(node, topic):
    for value in range(4):
        send(node, topic, value, partition=0)
    with Consumer(**settings(node, prefetch_bytes=100)) as consumer:
        consumer.assign([(topic, 0)])
        for offset in range(4):
            assert offsets(consumer, 1) == [(0, offset)]
            consumer.pause((topic, 0))
            assert consumer.get_many(timeout_ms=20) == []
            consumer.resume((topic, 0))


@PROTOCOLS
def test_unsubscribe_leaves_the_group_and_the_consumer_stays_usable(node, topic, protocol):
    send(node, topic, 0, 1, partition=0)
    with Consumer(topic, **settings(node, group_id=topic, group_protocol=protocol)) as consumer:
        assert offsets(consumer, 1) == [(0, 0)]
        consumer.commit()
        consumer.unsubscribe()
        assert consumer.assignment() == []
        assert consumer.group_metadata() == GroupMetadata(topic)
        consumer.subscribe([topic])
        assert offsets(consumer, 1) == [(0, 1)]


@pytest.mark.depends_on_broker
def test_a_transaction_commits_metadata_and_is_fenced_by_the_generation(node, topic):
    send(node, topic, 0, partition=0)
    with (
        Consumer(topic, **settings(node, group_id=topic, enable_auto_commit=False)) as consumer,
        Producer(bootstrap_servers=node.bootstrap_servers, transactional_id=topic) as producer,
    ):
        assert offsets(consumer, 1) == [(0, 0)]
        position, group = OffsetAndMetadata(1, "stream time", 0), consumer.group_metadata()
        producer.init_transactions()
        with producer.transaction():
            producer.send_offsets_to_transaction({(topic, 0): position}, group)
        assert consumer.committed((topic, 0)) == {(topic, 0): position}
        stale = group._replace(generation_id=group.generation_id + 1)
        with pytest.raises(KafkaError, match="ILLEGAL_GENERATION"), producer.transaction():
            producer.send_offsets_to_transaction({(topic, 0): 2}, stale)


@pytest.mark.parametrize("refusal_first", [True, False])
@pytest.mark.depends_on_broker
def test_a_commit_that_races_the_members_own_join_loses_nothing(
    node, topic, monkeypatch, refusal_first
):
    """They use two connections, so the commit can arrive in a generation that the member has not heard of."""
    feed, held, refusals, joined = Member.feed, [], [], threading.Event()

    def reordered(member, event):
        events = [event]
        if isinstance(getattr(event, "response", None), JoinGroupResponse) and not joined.is_set():
            held.append(events.pop())
            joined.set()
        elif isinstance(event, CommitResponseReceived) and held:
            refusals.append(event.code)
            events.insert(int(refusal_first), held.pop())
        for each in events:
            feed(member, each)

    send(node, topic, 0, 1, partition=0)
    node.create_topic(f"{topic}-more")
    own = {"partition_assignment_strategy": "cooperative-sticky", "enable_auto_commit": False}
    with Consumer(
        topic, **settings(node, group_id=topic, group_protocol="classic", **own)
    ) as consumer:
        assert offsets(consumer, 1) == [(0, 0)]
        monkeypatch.setattr(Member, "feed", reordered)
        consumer.subscribe([topic, f"{topic}-more"])
        assert joined.wait(60)
        consumer.commit()
        assert refusals == [ErrorCode.ILLEGAL_GENERATION]
        assert consumer.committed((topic, 0))[topic, 0].offset == 1
        assert offsets(consumer, 1) == [(0, 1)]


@pytest.mark.depends_on_broker
def test_a_commit_is_not_retried_after_the_partition_had_another_owner(node, topic, monkeypatch):
    commit, name = Coordinator.commit, (topic, 0)

    async def run():
        own = settings(node, group_id=topic, enable_auto_commit=False)
        async with barnabas.Consumer(**own) as consumer:

            async def overtaken(coordinator, _offsets, *member):
                monkeypatch.setattr(Coordinator, "commit", commit)
                await consumer.assign([(topic, 1)])
                await commit(coordinator, {name: OffsetAndMetadata(2)}, *member)
                await consumer.assign([name])
                return {name: ErrorCode.REBALANCE_IN_PROGRESS}

            await consumer.assign([name])
            await consumer.committed(name)
            monkeypatch.setattr(Coordinator, "commit", overtaken)
            with pytest.raises(CommitRefused):
                await consumer.commit({name: 1})
            assert (await consumer.committed(name))[name].offset == 2

    send(node, topic, 0, 1, partition=0)
    asyncio.run(run())
