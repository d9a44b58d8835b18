"""What a machine allows a producer: records that were encoded and sorted before the clock runs are
compressed, checksummed and written, without a copy, in no order, and without sequence numbers."""

from __future__ import annotations

import os
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

import cramjam

from barnabas.records.batch import ATTRIBUTES_OFFSET, HEADER_SIZE, LOG_OVERHEAD, write_crc
from barnabas.records.column_builder import HEADER_ROOM, assemble_batch, encode_columns
from barnabas.records.compression import LZ4_LONG_BLOCK, Codec
from barnabas.records.frames import LZ4_END, lz4_start
from barnabas.sync import Admin
from barnabas.wire.headers import request_buffers
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from benchmarks import frames
from benchmarks.clients.scenes import BATCH_BYTES, KEY_BYTES, Load, Meter

THREADS = (os.cpu_count() or 1) + 1
"""Each has one request in flight. With lz4 that was faster than fewer threads with more requests."""
AROUND_VALUE = 12
"""Bytes of a record beside its key and value, about."""
_TIMES = [(0, frames.TIMESTAMP)]
_ANSWER = len(frames.produce_response(frames.SAMPLE_TOPIC))
_ERROR_AT = frames.SIZE_BYTES + frames.error_at()
_LZ4_START = lz4_start(LZ4_LONG_BLOCK)


class Share(NamedTuple):
    """What one thread sends, and where to."""

    node: socket.socket
    batches: list[bytearray]


def produce(load: Load, meter: Meter) -> None:
    """Each thread has a socket and its share of the batches."""
    with Admin(bootstrap_servers=load.address) as admin:
        topic_id = admin.describe_topics([load.topic])[load.topic].id
    batches = _encoded(load)
    host, _, port = load.address.partition(":")
    send = partial(_send, load, topic_id)
    with ExitStack() as stack, ThreadPoolExecutor(THREADS) as pool:
        shares = []
        for number in range(THREADS):
            node = stack.enter_context(socket.create_connection((host, int(port))))
            node.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            shares.append(Share(node, batches[number::THREADS]))
        list(pool.map(send, [Share(node, batches[:1]) for node, _ in shares]))  # to warm up
        with meter.running():
            list(pool.map(send, shares))


def _encoded(load: Load) -> list[bytearray]:
    """Batches that are not compressed."""
    around = AROUND_VALUE + (0 if load.keys is None else KEY_BYTES)
    step = BATCH_BYTES // (sum(map(len, load.values)) // len(load.values) + around)
    batches = []
    for start in range(0, len(load.values), step):
        some = slice(start, start + step)
        values: list[bytes | None] = [*load.values[some]]
        keys: list[bytes | None] | None = None if load.keys is None else [*load.keys[some]]
        pieces = encode_columns(values, keys, load.headers[some], _TIMES, nulls=False)
        batches.append(assemble_batch([HEADER_ROOM, *pieces], len(values), _TIMES))
    return batches


def _send(load: Load, topic_id: bytes, share: Share) -> None:
    room = memoryview(bytearray(2 * BATCH_BYTES))
    for number, plain in enumerate(share.batches):
        batch = memoryview(plain) if load.scene.codec == "none" else _lz4(memoryview(plain), room)
        write_crc(batch, 0, len(batch))
        data = PartitionProduceData(index=number % load.scene.partitions, records=batch)
        topic = TopicProduceData(topic_id=topic_id, partition_data=[data])
        request = ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=[topic])
        share.node.sendmsg(request_buffers(request, frames.PRODUCE_VERSION, 1, frames.CLIENT_ID))
        answer = share.node.recv(_ANSWER, socket.MSG_WAITALL)
        assert answer[_ERROR_AT : _ERROR_AT + 2] == b"\0\0", answer


def _lz4(plain: memoryview, room: memoryview) -> memoryview:
    """The batch compressed, at the beginning of `room`, without its CRC."""
    end = HEADER_SIZE + len(_LZ4_START)
    room[:end] = bytes(plain[:HEADER_SIZE]) + _LZ4_START
    for start in range(HEADER_SIZE, len(plain), LZ4_LONG_BLOCK):
        block = plain[start : start + LZ4_LONG_BLOCK]
        size = cramjam.lz4.compress_block_into(block, room[end + 4 :], store_size=False)
        room[end : end + 4] = size.to_bytes(4, "little")
        end += 4 + size
    room[end : end + len(LZ4_END)] = LZ4_END
    end += len(LZ4_END)
    room[LOG_OVERHEAD - 4 : LOG_OVERHEAD] = (end - LOG_OVERHEAD).to_bytes(4)
    room[ATTRIBUTES_OFFSET + 1] = Codec.LZ4
    return room[:end]
