"""The least that any producer has to do, to see what a machine allows: compress, checksum and write
records that were encoded and sorted before the clock runs."""

from __future__ import annotations

import os
import socket
from concurrent.futures import ThreadPoolExecutor
from itertools import repeat

from barnabas.records.column_builder import HEADER_ROOM, assemble_batch, encode_columns
from barnabas.records.compression import Codec, compress
from barnabas.sync import Admin
from barnabas.wire.headers import request_buffers
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from benchmarks import frames
from benchmarks.clients.scenes import BATCH_BYTES, Load, Meter

_TIMES = [(0, frames.TIMESTAMP)]
_ANSWER = len(frames.produce_response(frames.SAMPLE_TOPIC))


def _encoded(load: Load) -> list[tuple[int, bytearray]]:
    """Of each batch: how many records, and their bytes behind room for its header."""
    step = BATCH_BYTES * len(load.values) // sum(map(len, load.values))
    batches = []
    for start in range(0, len(load.values), step):
        some = slice(start, start + step)
        values: list[bytes | None] = [*load.values[some]]
        keys: list[bytes | None] | None = None if load.keys is None else [*load.keys[some]]
        pieces = encode_columns(values, keys, load.headers[some], _TIMES, nulls=False)
        batches.append((len(values), bytearray().join([HEADER_ROOM, *pieces])))
    return batches


def produce(load: Load, meter: Meter) -> None:
    """A thread for each core, each with a socket and its share of the batches, which keep no order."""
    with Admin(bootstrap_servers=load.address) as admin:
        topic_id = admin.describe_topics([load.topic])[load.topic].id
    batches, threads = _encoded(load), os.cpu_count() or 1
    shares = [batches[number::threads] for number in range(threads)]
    with ThreadPoolExecutor(threads) as pool, meter.running():
        list(pool.map(_send, repeat(load), repeat(topic_id), shares))


def _send(load: Load, topic_id: bytes, batches: list[tuple[int, bytearray]]) -> None:
    codec = Codec[load.scene.codec.upper()]
    host, _, port = load.address.partition(":")
    with socket.create_connection((host, int(port))) as node, node.makefile("rb") as answers:
        for number, (count, plain) in enumerate(batches):
            records = memoryview(plain)[len(HEADER_ROOM) :]
            pieces = [HEADER_ROOM, compress(codec, records)] if codec else [plain]
            batch = assemble_batch(pieces, count, _TIMES, codec=codec)
            data = PartitionProduceData(index=number % load.scene.partitions, records=batch)
            topic = TopicProduceData(topic_id=topic_id, partition_data=[data])
            request = ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=[topic])
            node.sendmsg(request_buffers(request, frames.PRODUCE_VERSION, 1, frames.CLIENT_ID))
        at = frames.SIZE_BYTES + frames.error_at()
        for _ in batches:
            assert answers.read(_ANSWER)[at : at + 2] == b"\0\0"
