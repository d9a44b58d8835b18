"""What clients can make a node keep is bounded, comes free again, and is still counted after a start."""

from collections.abc import Awaitable, Callable

import pytest

from barnabas.server.replicas.producer_state_limit import IN_ORDER_MS, RECOUNT_MS, STRANGERS_SHARE
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from barnabas.wire.messages.consumer_group_heartbeat_response import ConsumerGroupHeartbeatResponse
from barnabas.wire.messages.delete_groups_request import DeleteGroupsRequest
from barnabas.wire.messages.delete_groups_response import DeleteGroupsResponse
from barnabas.wire.messages.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from barnabas.wire.messages.join_group_response import JoinGroupResponse
from barnabas.wire.messages.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from barnabas.wire.messages.offset_commit_response import OffsetCommitResponse
from barnabas.wire.messages.sync_group_request import SyncGroupRequest, SyncGroupRequestAssignment
from barnabas.wire.messages.sync_group_response import SyncGroupResponse
from barnabas.wire.messages.write_txn_markers_request import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)
from barnabas.wire.messages.write_txn_markers_response import WriteTxnMarkersResponse
from tests.server.calm import Session, calm
from tests.server.config.filling import FULL, LONG, NO_ROOM, fill
from tests.server.config.group_requests import find
from tests.server.transacting import Transactor, Who

pytestmark = pytest.mark.simulated

MEMBERS, OFFSETS = "barnabas.group.members.max.bytes", "barnabas.group.offsets.max.bytes"
TRANSACTIONS, PRODUCERS = "barnabas.transactions.max.bytes", "barnabas.producers.max.entries"
QUICK = {
    "group.initial.rebalance.delay.ms": "0",
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
    "producer.id.expiration.ms": "5000",
    "producer.id.expiration.check.interval.ms": "1000",
    "transactional.id.expiration.ms": "20000",
    "transaction.remove.expired.transaction.cleanup.interval.ms": "1000",
}
MADE_UP = 1 << 40


async def join(s: Session, group: str, said: int = 0, member: str = "") -> JoinGroupResponse:
    """JoinGroup with so many bytes of metadata."""
    protocols = [JoinGroupRequestProtocol("range", bytes(said))]
    request = JoinGroupRequest(group, 30_000, 30_000, member, None, "consumer", protocols)
    return await s.ask(request, JoinGroupResponse, 3)


async def classic(
    s: Session, group: str, said: int = 0, assigned: int = 0, member: str = ""
) -> int:
    """Join and sync."""
    joined = await join(s, group, said, member)
    shares = [SyncGroupRequestAssignment(joined.member_id, bytes(assigned))]
    sync = SyncGroupRequest(group, joined.generation_id, joined.member_id, assignments=shares)
    return joined.error_code or (await s.ask(sync, SyncGroupResponse, 3)).error_code


async def consumer(s: Session, group: str, topic: str = "t", rack: str | None = None) -> int:
    """Join a consumer group."""
    request = ConsumerGroupHeartbeatRequest(
        group, "m", 0, None, rack, 30_000, [topic], topic_partitions=[]
    )
    return (await s.ask(request, ConsumerGroupHeartbeatResponse)).error_code


async def commit(
    s: Session, group: str, metadata: str = "", index: int = 0, member: str = ""
) -> int:
    """One offset; of a `member` in its first generation."""
    part = OffsetCommitRequestPartition(index, 1, -1, metadata)
    topics = [OffsetCommitRequestTopic("t", s.ids["t"], [part])]
    request = OffsetCommitRequest(group, 1 if member else -1, member, topics=topics)
    return (await s.ask(request, OffsetCommitResponse)).topics[0].partitions[0].error_code


async def write(s: Session, producer_id: int, sequence: int = 0) -> int:
    """An idempotent Produce."""
    batch = s.batch(b"v", producer_id=producer_id, producer_epoch=0, base_sequence=sequence)
    return (await s.produce("t", batch)).error_code


async def mark(s: Session, producer_id: int) -> int:
    """WriteTxnMarkers."""
    marker = WritableTxnMarker(producer_id, 0, False, [WritableTxnMarkerTopic("t", [0])], 0)
    answer = await s.ask(WriteTxnMarkersRequest([marker]), WriteTxnMarkersResponse)
    return answer.markers[0].topics[0].partitions[0].error_code


LARGE: dict[str, Callable[[Session, str], Awaitable[int]]] = {
    "metadata": lambda s, group: classic(s, group, said=20_000),
    "assignment": lambda s, group: classic(s, group, assigned=20_000),
    "group id": lambda s, group: classic(s, group + LONG),
    "topic": lambda s, group: consumer(s, group, topic=5 * LONG),
    "rack": lambda s, group: consumer(s, group, rack=LONG),
}


@pytest.mark.effect_of("barnabas.group.members.max.bytes")
@pytest.mark.parametrize("kind", LARGE)
def test_large_members_leave_capacity_for_ordinary_ones(
    kind: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def scenario(s: Session) -> None:
        await find(s)
        assert 1 < await fill(lambda n: LARGE[kind](s, f"g{n}")) < 8
        assert await LARGE[kind](s, "late") == FULL
        assert caplog.text.count(MEMBERS) == 1
        assert not await classic(s, "ordinary", 100, 100)
        assert not await consumer(s, "ordinary too")
        await s.restart()
        await s.sleep(1_000)
        assert await LARGE[kind](s, "later") == FULL
        await s.sleep(50_000)
        assert not await LARGE[kind](s, "last")

    calm(scenario, QUICK | {MEMBERS: "500000"})


def test_a_group_rebalances_on_a_full_node() -> None:
    async def scenario(s: Session) -> None:
        await find(s)
        member = (await join(s, "old")).member_id
        assert await fill(lambda n: consumer(s, f"g{n}"))
        assert not await classic(s, "old", 1_000, 1_000, member)
        assert await classic(s, "old", 50_000, 0, member) == FULL

    calm(scenario, QUICK | {MEMBERS: "100000"})


@pytest.mark.effect_of("barnabas.group.offsets.max.bytes")
@pytest.mark.parametrize(("name", "metadata"), [("", ""), (LONG[:1_000], ""), ("", LONG)], ids=len)
def test_committed_offsets_are_bounded(name: str, metadata: str) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", 2)
        await find(s)
        assert await fill(lambda n: commit(s, f"{n}{name}", metadata))
        await s.restart()
        await s.sleep(1_000)
        assert await commit(s, f"new{name}", metadata) == FULL
        assert not await commit(s, f"0{name}", metadata)
        assert not await commit(s, f"0{name}", index=1)
        assert await commit(s, "ordinary") == (0 if name or metadata else FULL)
        await s.ask(DeleteGroupsRequest([f"0{name}"]), DeleteGroupsResponse)
        assert not await commit(s, f"new{name}", metadata)

    calm(scenario, QUICK | {OFFSETS: "80000"})


def test_large_offsets_may_fill_only_an_eighth_of_the_memory_limit() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", 20)
        await find(s)
        assert 0 < await fill(lambda n: commit(s, "g", LONG[:1_000], n)) <= 10

    calm(scenario, QUICK | {OFFSETS: "80000"})


def test_a_refused_offset_is_also_refused_on_retry_and_in_a_transaction() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await find(s)
        member = (await join(s, "g")).member_id
        assert not await classic(s, "g", member=member)
        assert [await commit(s, "g", member=member) for _ in range(3)] == [FULL] * 3
        producer = Transactor(s)
        await producer.init()
        assert await producer.commit_offset(1) == FULL

    calm(scenario, QUICK | {OFFSETS: "1"})


@pytest.mark.effect_of("barnabas.transactions.max.bytes")
@pytest.mark.parametrize("name", ["", LONG[:1_000]], ids=len)
def test_transactional_ids_are_bounded(name: str) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        old = Transactor(s)
        await old.init()
        assert await fill(lambda n: Transactor(s, f"{n}{name}").try_init())
        await s.restart()
        await s.sleep(1_000)
        assert await Transactor(s, f"new{name}").try_init() == FULL
        assert await Transactor(s, "ordinary").try_init() == (0 if name else FULL)
        await old.init()
        assert not await old.add("t")
        assert not await old.end()
        await s.sleep(25_000)
        shards = s.broker.coordinators.transactions.runtime.shards
        assert {(each.state.account.total, each.state.account.excess) for each in shards} == {
            (0, 0)
        }
        assert not await Transactor(s, f"new{name}").try_init()

    calm(scenario, QUICK | {TRANSACTIONS: "20000"})


@pytest.mark.parametrize("send", [write, mark])
def test_made_up_producer_ids_are_bounded(send: Callable[[Session, int], Awaitable[int]]) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        assert await fill(lambda n: send(s, MADE_UP + n), NO_ROOM) == 4
        real = (await s.identity())["producer_id"]
        assert not await write(s, real)
        assert not await mark(s, real)
        await s.sleep(RECOUNT_MS)
        assert not await send(s, MADE_UP + 4)

    calm(scenario, QUICK | {PRODUCERS: str(4 * STRANGERS_SHARE)})


def test_no_state_is_kept_for_a_producer_with_an_empty_transactional_id() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await Transactor(s).init()
        nameless = Transactor(s, "")
        nameless.who = Who(MADE_UP, 0)
        assert await nameless.send("t", b"v") == ErrorCode.INVALID_REQUEST
        assert s.hosted("t").log.producers.entries == 0

    calm(scenario, QUICK)


@pytest.mark.effect_of("barnabas.producers.max.entries")
def test_known_producers_continue_and_transactions_end_on_a_full_node() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", 2)
        producer = Transactor(s)
        await producer.init()
        assert not await producer.add("t")
        assert await fill(lambda n: write(s, 10 + n), NO_ROOM) == 5
        assert await producer.add("t", 1) == FULL
        assert not await producer.end()
        assert await producer.settled() == "CompleteCommit"
        await s.restart()
        assert not await write(s, 10, 1)
        assert len(s.hosted("t").log.producers.producers) == 6
        assert await write(s, 20) == NO_ROOM
        await s.sleep(RECOUNT_MS)
        assert await write(s, 20, 1) == NO_ROOM, "it would overtake the refused batch"
        assert not await write(s, 20)
        await s.sleep(IN_ORDER_MS)
        assert await write(s, 10, 2) == NO_ROOM, "the restart began a leader epoch: one retry"
        assert not await write(s, 10, 2), "it was forgotten, and goes on"

    calm(scenario, QUICK | {PRODUCERS: "5"})


def test_a_transactional_offset_commit_at_the_producer_limit_gets_a_coordinator_error() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await find(s)
        producer = Transactor(s)
        await producer.init()
        assert await fill(lambda n: write(s, 10 + n), NO_ROOM)
        assert await producer.commit_offset(1) == FULL
        await s.sleep(RECOUNT_MS)
        assert not await producer.commit_offset(1)

    calm(scenario, QUICK | {PRODUCERS: "5"})


def test_some_transactions_replace_offsets_on_a_full_node() -> None:
    group = "g" * 30_000  # there is room for one copy, and each pending offset has its own

    async def scenario(s: Session) -> None:
        await s.create("t")
        await find(s)
        assert not await commit(s, group)
        producers = [Transactor(s, str(number)) for number in range(6)]
        for each in producers:
            await each.init()
        assert await fill(lambda n: producers[n].commit_offset(2, group=group)) == 5
        assert not await producers[0].end()
        assert await producers[0].settled() == "CompleteCommit"
        assert not await producers[5].commit_offset(3, group=group)

    calm(scenario, QUICK | {OFFSETS: "1000000"})


def test_the_log_explains_how_to_delete_a_very_large_group(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", 34)
        await find(s)
        for count, code in ((33, ErrorCode.NONE), (34, ErrorCode.UNKNOWN_SERVER_ERROR)):
            group = "g" * 30_000
            assert not any([await commit(s, group, index=index) for index in range(count)])
            deleted = await s.ask(DeleteGroupsRequest([group]), DeleteGroupsResponse)
            assert deleted.results[0].error_code == code

    calm(scenario, QUICK)
    assert "raise max.message.bytes of __consumer_offsets" in caplog.text
