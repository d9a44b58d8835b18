"""A TxnOffsetCommit of many partitions takes many turns of the loop, and is part of one transaction."""

from typing import Any

import pytest

from barnabas.records.control import EndMarker, build_marker
from barnabas.server.controller.internal_topics import CONSUMER_OFFSETS
from barnabas.server.coordinators.groups.shard import GroupShard
from barnabas.server.coordinators.markers import Marker, Sender
from barnabas.server.requests.chunking import AT_ONCE
from barnabas.server.scheduling import scheduler
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.offset_fetch_request import OffsetFetchRequest, OffsetFetchRequestGroup
from barnabas.wire.messages.offset_fetch_response import OffsetFetchResponse
from barnabas.wire.messages.txn_offset_commit_request import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from barnabas.wire.messages.txn_offset_commit_response import TxnOffsetCommitResponse
from tests.server.calm import Session, calm
from tests.server.transacting import GROUP, PLAIN_END, Transactor

pytestmark = pytest.mark.simulated

NONE = ErrorCode.NONE
MANY = 5 * AT_ONCE


async def commit(x: Transactor, version: int) -> list[ErrorCode]:
    """TxnOffsetCommit of all partitions of two topics, and of one that is not there."""
    topics = [
        TxnOffsetCommitRequestTopic(
            name,
            partitions=[
                TxnOffsetCommitRequestPartition(index, index) for index in range(MANY // 2)
            ],
        )
        for name in ("t", "u")
    ]
    topics[0].partitions.append(TxnOffsetCommitRequestPartition(MANY, 1))
    request = TxnOffsetCommitRequest(x.name, "g", *x.who, topics=topics)
    answer = await x.s.ask(request, TxnOffsetCommitResponse, version)
    assert [topic.name for topic in answer.topics] == ["t", "u"]
    codes = {(t.name, p.partition_index): p.error_code for t in answer.topics for p in t.partitions}
    assert codes.pop(("t", MANY)) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert len(codes) == MANY
    return [ErrorCode(code) for code in codes.values()]


async def begin(s: Session) -> Transactor:
    for name in ("t", "u"):
        await s.create(name, MANY // 2)
    x = Transactor(s)
    await x.find(GROUP)
    await x.init()
    return x


@pytest.mark.parametrize("version", [3, 5])
def test_all_chunks_take_effect_when_the_transaction_commits(
    version: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    sizes: list[int] = []
    plain = GroupShard.commit_in_transaction

    def counted(shard: GroupShard, request: TxnOffsetCommitRequest, *more: Any) -> Any:
        sizes.append(sum(len(topic.partitions) for topic in request.topics))
        return plain(shard, request, *more)

    monkeypatch.setattr(GroupShard, "commit_in_transaction", counted)

    async def committed(s: Session) -> int:
        request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup("g", topics=None)])
        answer = await s.ask(request, OffsetFetchResponse, 9)
        return sum(len(topic.partitions) for topic in answer.groups[0].topics)

    async def scenario(s: Session) -> None:
        x = await begin(s)
        if version < 5:
            assert await x.add_offsets() is NONE
        assert set(await commit(x, version)) == {NONE}
        assert sizes == [AT_ONCE] * 5
        assert await committed(s) == 0
        assert await x.end(version=5 if version == 5 else PLAIN_END) is NONE
        await x.settled()
        assert await committed(s) == MANY

    calm(scenario)


def test_chunks_after_the_end_marker_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """It would open a transaction that nobody ends."""
    decided = 0
    plain = GroupShard.commit_in_transaction

    async def scenario(s: Session) -> None:
        x = await begin(s)
        assert await x.add_offsets() is NONE
        number = s.broker.coordinators.groups.runtime.partition_of("g")

        def interrupted(shard: GroupShard, *arguments: Any) -> Any:
            nonlocal decided
            decided += 1
            effects = plain(shard, *arguments)
            if decided == 2:
                # It is appended before the third part is decided.
                s.world.loop.call_soon(end)
            return effects

        def end() -> None:
            marker = Marker(*x.who, False, 0, 1)
            batch = build_marker(*x.who, EndMarker(False, 0), s.now)
            assert (
                s.broker.coordinators.markers._append_one(
                    s.hosted(CONSUMER_OFFSETS, number), marker, batch, Sender.OWN_COORDINATOR
                )
                is NONE
            )

        monkeypatch.setattr(scheduler, "MAX_CHECKS", 1)
        monkeypatch.setattr(scheduler, "MAX_DEFERRED", 1)
        monkeypatch.setattr(GroupShard, "commit_in_transaction", interrupted)
        codes = await commit(x, 3)
        assert codes[:AT_ONCE] == [NONE] * AT_ONCE
        assert codes[-AT_ONCE:] == [ErrorCode.INVALID_TXN_STATE] * AT_ONCE
        producers = s.hosted(CONSUMER_OFFSETS, number).log.producers
        assert producers.transaction_start(*x.who) == -1

    calm(scenario, {"transaction.partition.verification.enable": "false"})
