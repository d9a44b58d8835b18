"""Things that begin and end on a simulated node. Each function makes one, named by `name`.

Some are ended by their client. The others are left to expire.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import cache
from typing import Any

from barnabas.records.builder import build_batch
from barnabas.server.metadata.image.configs import TOPIC
from barnabas.wire.apis import API, keys
from barnabas.wire.errors import ErrorCode
from barnabas.wire.headers import request_frame
from barnabas.wire.message import Message
from barnabas.wire.messages import describe_configs_request as describing
from barnabas.wire.messages import incremental_alter_configs_request as altering
from barnabas.wire.messages import offset_commit_request as committing
from barnabas.wire.messages import share_fetch_request as sharing
from barnabas.wire.messages import streams_group_heartbeat_request as streams
from barnabas.wire.messages.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from barnabas.wire.messages.delete_groups_request import DeleteGroupsRequest
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.describe_producers_request import DescribeProducersRequest, TopicRequest
from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest, FetchTopic
from barnabas.wire.messages.heartbeat_request import HeartbeatRequest
from barnabas.wire.messages.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from barnabas.wire.messages.leave_group_request import LeaveGroupRequest
from barnabas.wire.messages.share_group_heartbeat_request import ShareGroupHeartbeatRequest
from barnabas.wire.messages.sync_group_request import SyncGroupRequest
from tests.server.calm import Session, records
from tests.server.hostile.served import first_requests
from tests.server.quotas.altering import alter
from tests.server.transacting import Transactor
from tests.sim.node_host import PORT
from tests.sim.streams import Recorder

SHORT_LIVES = {
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
    "group.initial.rebalance.delay.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
    "offsets.retention.minutes": "1",
    "offsets.retention.check.interval.ms": "10000",
    "transactional.id.expiration.ms": "20000",
    "transaction.remove.expired.transaction.cleanup.interval.ms": "10000",
    "producer.id.expiration.ms": "20000",
    "producer.id.expiration.check.interval.ms": "10000",
    "log.segment.delete.delay.ms": "1000",
    "log.retention.check.interval.ms": "20000",
    "log.cleaner.backoff.ms": "1000",
    "auto.create.topics.enable": "false",
    # Sessions that their clients have left stay until newer ones need their slots.
    "max.incremental.fetch.session.cache.slots": "4",
}
EXPIRED_MS = 150_000
"""After this time, everything has expired under `SHORT_LIVES`."""


async def ask(s: Session, request: Message, version: int | None = None) -> Any:
    return await s.ask(request, API[request.API_KEY].response, version)


async def granted(s: Session, request: Message, version: int | None = None) -> Any:
    response = await ask(s, request, version)
    assert not response.error_code, response
    return response


async def send_and_leave(s: Session, data: bytes, after_ms: int = 20) -> None:
    peer = Recorder()
    await s.host.ports.network.connect(s.node.host.address, PORT, peer.itself)
    peer.transport.write(data)
    await s.sleep(after_ms)
    peer.transport.abort()


def fetch_of(s: Session, topic: str, offset: int = 0, **fields: int) -> FetchRequest:
    wanted = FetchPartition(0, fetch_offset=offset, partition_max_bytes=1000)
    return FetchRequest(
        max_bytes=1000, topics=[FetchTopic(topic, s.ids[topic], [wanted])], **fields
    )


async def delete(s: Session, topic: str) -> None:
    response = await ask(s, DeleteTopicsRequest([DeleteTopicState(topic)], timeout_ms=5000))
    assert not response.responses[0].error_code
    del s.ids[topic]


async def commit(
    s: Session, group: str, topic: str = "t", epoch: int = -1, member: str = ""
) -> int:
    part = committing.OffsetCommitRequestPartition(0, 1)
    topics = [committing.OffsetCommitRequestTopic(topic, s.ids[topic], [part])]
    response = await ask(s, committing.OffsetCommitRequest(group, epoch, member, topics=topics))
    return int(response.topics[0].partitions[0].error_code)


async def delete_group(s: Session, name: str) -> None:
    assert not (await ask(s, DeleteGroupsRequest([name]))).results[0].error_code


async def topic(s: Session, name: str) -> None:
    await s.create(name, 2, cleanup_policy="delete")
    assert not (
        await s.produce(name, s.batch(b"x", base_sequence=0, **await s.identity()))
    ).error_code
    assert await s.values(name) == [b"x"]
    assert not await commit(s, "lasting", name)
    reader = Session(s.world, s.node)
    parked = asyncio.ensure_future(ask(reader, fetch_of(s, name, 1, min_bytes=1, max_wait_ms=9000)))
    await s.sleep(20)
    await delete(s, name)
    await parked
    reader.hang_up()


async def left_session(s: Session, name: str) -> None:
    """A topic is deleted while a fetch session that its client has left still names it."""
    await s.create(name)
    await granted(s, fetch_of(s, name, session_epoch=0, max_wait_ms=0))
    await delete(s, name)


async def compaction(s: Session, name: str) -> None:
    await s.create(name, cleanup_policy="compact", segment_ms="100", min_cleanable_dirty_ratio="0")
    for _ in range(3):
        await s.produce(name, bytes(build_batch([(b"key", b"x", s.now, ())])))
        await s.sleep(1000)
    await s.sleep(2000)
    assert len(await s.values(name)) == 1
    assert records((await s.fetch(name)).records)[0].offset == 1
    await delete(s, name)


async def fetch_session(s: Session, name: str) -> None:
    opened = await granted(s, fetch_of(s, "t", session_epoch=0, max_wait_ms=0))
    await ask(s, fetch_of(s, "t", session_id=opened.session_id, session_epoch=-1, max_wait_ms=0))
    for epoch in (0, -1):
        waits = fetch_of(s, "t", session_epoch=epoch, min_bytes=1000, max_wait_ms=600_000)
        await send_and_leave(s, bytes(request_frame(waits, 12, 1, name)))


async def classic_group(s: Session, name: str) -> None:
    for group in (name, f"{name}-expires"):
        protocols = [JoinGroupRequestProtocol("range", b"")]
        join = JoinGroupRequest(group, 10_000, 10_000, "", None, "other", protocols)
        joined = await granted(s, join, 3)
        who = (group, joined.generation_id, joined.member_id)
        await granted(s, SyncGroupRequest(*who), 2)
        await granted(s, HeartbeatRequest(*who))
        assert not await commit(s, group, "t", *who[1:])
        if group == name:
            await granted(s, LeaveGroupRequest(group, joined.member_id), 2)
            await delete_group(s, group)
    assert (await ask(s, join)).error_code == ErrorCode.MEMBER_ID_REQUIRED
    await send_and_leave(s, bytes(request_frame(join, 3, 1, name)))


async def consumer_group(s: Session, name: str) -> None:
    for group, names, regex in ((name, ["t", name], None), (f"{name}-expires", [], f"t|{name}")):
        join = ConsumerGroupHeartbeatRequest(
            group, name, 0, None, None, 9000, names, regex, None, []
        )
        joined = await granted(s, join)
        await commit(s, group, "t", joined.member_epoch, name)
    await granted(s, ConsumerGroupHeartbeatRequest(name, name, -1))
    await delete_group(s, name)


async def streams_group(s: Session, name: str) -> None:
    topology = streams.Topology(0, [streams.Subtopology("0", ["t"])])
    for group in (name, f"{name}-expires"):
        join = streams.StreamsGroupHeartbeatRequest(
            group, name, 0, 0, None, None, 9000, topology, [], [], [], name
        )
        await granted(s, join)
    await granted(s, streams.StreamsGroupHeartbeatRequest(name, name, -1))
    await delete_group(s, name)


async def share_group(s: Session, name: str) -> None:
    """One member acquires a record and disconnects. The group is then deleted."""
    worker, epoch = Session(s.world, s.node), 0
    while True:
        beat = ShareGroupHeartbeatRequest(name, name, epoch, None, None if epoch else ["t"])
        response = await granted(s, beat)
        epoch = response.member_epoch
        if response.assignment is not None and response.assignment.topic_partitions:
            break
        await s.sleep(200)
    topics = [sharing.FetchTopic(s.ids["t"], [sharing.FetchPartition(0)])]
    for session_epoch in range(2):
        poll = sharing.ShareFetchRequest(
            name, name, session_epoch, 50, min_bytes=1, max_records=10, topics=topics
        )
        response = await granted(worker, poll)
        await s.produce("t", s.batch(b"job"))
    assert response.responses[0].partitions[0].acquired_records
    worker.hang_up()
    await granted(s, ShareGroupHeartbeatRequest(name, name, -1))
    await delete_group(s, name)


async def transaction(s: Session, name: str) -> None:
    """One is committed, one aborted, and one times out."""
    producer = Transactor(s, name)
    await producer.init(5000)
    for outcome in (True, False, None):
        await producer.settled()
        assert not await producer.send("t", b"x")
        assert not await producer.commit_offset(1, group=name)
        if outcome is not None:
            assert not await producer.end(commit=outcome)


async def producer_id(s: Session, _name: str) -> None:
    identity = await s.identity()
    for sequence, error in ((0, 0), (0, 0), (5, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)):
        batch = s.batch(b"x", base_sequence=sequence, **identity)
        assert (await s.produce("t", batch)).error_code == error


async def quota(s: Session, name: str) -> None:
    """A client is throttled, and disconnects meanwhile."""
    rates = {"consumer_byte_rate": 20.0, "request_percentage": 50.0}
    assert not await alter(s, {"client-id": name}, dict(rates))
    await send_and_leave(
        s, bytes(request_frame(fetch_of(s, "t", session_epoch=-1), 12, 1, name)) * 3
    )
    assert not await alter(s, {"client-id": name}, dict.fromkeys(rates))


@cache
def _futile_requests() -> list[bytes]:
    """The latest version of each API, about things that do not exist. None creates anything."""
    creating = keys("InitProducerId", "CreateTopics", "CreateAcls", "AlterClientQuotas")
    latest = {int.from_bytes(frame[4:6]): frame for frame in first_requests()}
    return [frame for key, frame in latest.items() if key not in creating]


async def refusals(s: Session, _name: str) -> None:
    """Every API fails, for its contents or its client's rights, and for being cut short."""
    bad = altering.AlterConfigsResource(
        TOPIC, "t", [altering.AlterableConfig("retention.ms", 0, "x")]
    )
    assert (await ask(s, altering.IncrementalAlterConfigsRequest([bad]))).responses[0].error_code
    await ask(
        s, describing.DescribeConfigsRequest([describing.DescribeConfigsResource(TOPIC, "t")])
    )
    await ask(s, DescribeProducersRequest([TopicRequest("no name", [0])]))
    for frame in _futile_requests():
        short = (len(frame) - 6).to_bytes(4) + frame[4:-2]
        await send_and_leave(s, frame + short, 5)


async def bad_batches(s: Session, _name: str) -> None:
    batch = s.batch(b"x")
    for bad in (batch[:-1] + b"?", batch[:40], s.batch(bytes(1_100_000))):
        assert (await s.produce("t", bad)).error_code
    assert (await s.fetch("t", 1 << 40)).error_code


Life = Callable[[Session, str], Awaitable[None]]
LIVES: list[Life] = [
    topic,
    compaction,
    fetch_session,
    classic_group,
    consumer_group,
    streams_group,
    share_group,
    transaction,
    producer_id,
    quota,
    refusals,
    bad_batches,
]
