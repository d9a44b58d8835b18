"""The quorum's state machine under any sequence of requests, answers and timeouts."""

import struct
from collections.abc import Iterator

from barnabas.records.builder import build_batch
from barnabas.server.metadata_store.raft import events
from barnabas.server.metadata_store.raft.effects import Append, Respond, Send, Truncate
from barnabas.server.metadata_store.raft.election import ElectionState
from barnabas.server.metadata_store.raft.errors import QuorumError
from barnabas.server.metadata_store.raft.messages import (
    LeaderView,
    build_begin_epoch_request,
    build_end_epoch_request,
    build_fetch_request,
    build_vote_request,
    build_vote_response,
)
from barnabas.server.metadata_store.raft.types import Endpoint, OffsetAndEpoch, ReplicaKey
from barnabas.wire import codec
from barnabas.wire.errors import ErrorCode, ProtocolError
from barnabas.wire.messages.fetch_response import (
    EpochEndOffset,
    FetchableTopicResponse,
    FetchResponse,
    LeaderIdAndEpoch,
    PartitionData,
)
from tests.fuzz.targets import Target
from tests.server.metadata_store.raft.quorum import CLUSTER, FakeLog, elect, key, node

STEP = struct.Struct(">BH")
"""Which message or timer, and the length of the message's body."""
END = OffsetAndEpoch(10, 3)
THERE = (Endpoint("CONTROLLER", "h2", 9093),)
TIMERS = tuple(events.Timer)


def fetched(**fields) -> FetchResponse:
    partition = PartitionData(high_watermark=8, current_leader=LeaderIdAndEpoch(2, 4), **fields)
    return FetchResponse(responses=[FetchableTopicResponse(partitions=[partition])])


BATCH = bytes(build_batch([(None, b"v", 1, ())], base_offset=10, leader_epoch=4))
USUAL = (
    build_vote_request(CLUSTER, key(1), key(2), 6, END, pre_vote=False),
    build_begin_epoch_request(CLUSTER, key(1), 2, 6, THERE),
    build_end_epoch_request(CLUSTER, 2, 4, [key(3), key(1)], THERE),
    build_fetch_request(CLUSTER, key(3), 5, END, high_watermark=0, max_bytes=1, max_wait_ms=0),
    build_vote_response(ErrorCode.NONE, LeaderView(2, 4, THERE), 2, granted=True),
    fetched(records=BATCH),
    fetched(diverging_epoch=EpochEndOffset(3, 9)),
)
REQUESTS = 4


def quorum(data: bytes) -> None:
    """No request stops the node; all it says can be encoded; its epoch never falls; it appends only
    what continues its log, and never cuts what is committed."""
    if not data:
        return
    log = FakeLog(END.offset, [(END.epoch, 0)])
    member, _ = node(1, 2, 3, log=log, election=ElectionState(4, 2 if data[0] & 1 else -1))
    if data[0] & 3 == 2:
        elect(member)
    position = 1
    while position + STEP.size <= len(data):
        kind, size = STEP.unpack_from(data, position)
        position += STEP.size + size
        kind %= len(USUAL) + len(TIMERS)
        event = _event(member, kind, data[position - size : position])
        epoch, committed = member.epoch, member.committed
        try:
            effects = [] if event is None else member.step(event)
        except QuorumError:
            assert REQUESTS <= kind < len(USUAL), "only what a peer answers may be fatal"
            return
        assert member.epoch >= epoch
        assert committed <= member.committed
        for effect in effects:
            _carry_out(log, effect, committed)
        assert member.committed <= log.end_offset


def _event(member, kind: int, body: bytes):
    if kind >= len(USUAL):
        return events.TimerExpired(TIMERS[kind - len(USUAL)], 0)
    cls = type(USUAL[kind])
    version = cls.VERSIONS[1]
    try:
        message = codec.decode(cls, version, body)
    except ProtocolError:
        return None
    if kind < 3:
        asked = (events.VoteRequested, events.BeginEpochRequested, events.EndEpochRequested)[kind]
        return asked(1, version, message)
    if kind == 3:
        for wanted in (p for topic in message.topics for p in topic.partitions):
            replica = ReplicaKey(message.replica_state.replica_id, wanted.replica_directory_id)
            position = (wanted.fetch_offset, wanted.last_fetched_epoch)
            return events.FetchRequested(1, replica, wanted.current_leader_epoch, *position, 0)
    elif kind == 4:
        return events.VoteAnswered(2, member.epoch, len(body) % 2 == 0, message)
    else:
        for found in (p for topic in message.responses for p in topic.partitions):
            told = LeaderView(
                found.current_leader.leader_id, found.current_leader.leader_epoch, THERE
            )
            return events.FetchAnswered(member.epoch, member.log_end, True, told, found)
    return None


def _carry_out(log: FakeLog, effect, committed: int) -> None:
    if isinstance(effect, Respond | Send):
        codec.encode(effect[1], effect[1].VERSIONS[1])
    elif isinstance(effect, Truncate):
        assert committed <= effect.offset < log.end_offset
        log.end_offset = effect.offset
        log.epochs = [each for each in log.epochs if each[1] < effect.offset]
    elif isinstance(effect, Append):
        for _, header in effect.batches:
            assert header.base_offset == log.end_offset
            assert header.leader_epoch >= log.last_epoch
            log.epochs.append((header.leader_epoch, header.base_offset))
            log.end_offset = header.next_offset


def seeds() -> Iterator[bytes]:
    """Each usual message in each role, followed by all timeouts."""
    timeouts = b"".join(STEP.pack(len(USUAL) + n, 0) for n in range(len(TIMERS)))
    for role in range(3):
        for kind, message in enumerate(USUAL):
            body = bytes(codec.encode(message, message.VERSIONS[1]))
            yield bytes([role]) + STEP.pack(kind, len(body)) + body + timeouts


TARGETS = {"quorum": Target(quorum, seeds)}
