"""Random logs on a fake node, and what a consumer reads from them."""

import asyncio
import re
from contextlib import contextmanager
from random import Random
from typing import NamedTuple

from barnabas.client.errors import ClientError
from barnabas.host import open_ports
from barnabas.host.background import LoopThread
from barnabas.records.batch import assign, read_header, write_crc
from barnabas.records.builder import build_batch, rebuild_batch
from barnabas.records.control import EndMarker, build_marker
from barnabas.records.record import Record
from barnabas.sync import Consumer
from barnabas.wire.messages.fetch_request import FetchRequest
from barnabas.wire.messages.fetch_response import (
    AbortedTransaction,
    FetchableTopicResponse,
    FetchResponse,
    PartitionData,
)
from barnabas.wire.messages.metadata_response import MetadataResponse
from tests.client.fake_node import TOPIC_ID, FakeConnection, FakeNode

NAME = "t", 0
LIMIT = 200_000
CONTENT = "bit", "count", "bomb"
"""Kinds of damage that show when a batch is unpacked."""
FRAMING = "magic", "length", "control", "backwards"
"""Kinds that show in its header."""


class Stored(NamedTuple):
    data: bytes
    base: int
    end: int
    epoch: int
    time_type: str
    records: list[Record]
    is_aborted: bool
    is_damaged: bool


class Log:
    """Batches of all codecs, with transactions, compaction's gaps, new leaders and damage."""

    def __init__(self, seed):
        self.draw = draw = Random(seed)
        self.batches, self.aborts, self.end, self.epoch = [], [], 0, 0
        self.is_committed, self.is_append_time = draw.random() < 0.7, False
        transactions = {}
        for _ in range(draw.randint(5, 80)):
            self.epoch += draw.random() < 0.1
            self.is_append_time ^= draw.random() < 0.1
            self.end += draw.choice((0,) * 9 + (7, 2**33))
            producer = draw.choice((-1, -1, 1, 2))
            if producer in transactions and draw.random() < 0.4:
                self.mark(producer, *transactions.pop(producer))
            elif producer > 0:
                _, aborts = transactions.setdefault(producer, (self.end, draw.random() < 0.5))
                self.append(producer, aborts, None)
            else:
                damage = draw.choice(CONTENT + FRAMING) if draw.random() < 0.06 else None
                self.append(-1, False, damage)
        for producer, transaction in transactions.items():
            self.mark(producer, *transaction)
        self.start = draw.choice((0, draw.choice(self.batches).end - 1))
        self.store(build_batch([(None, b"", 1, ())]), [Record(self.end, 1, None, b"", ())])

    def string(self):
        return self.draw.choice((None, b"", self.draw.randbytes(9) * self.draw.randrange(30)))

    def append(self, producer, aborts, damage):
        draw, fixed = self.draw, self.draw.randrange(2**41) if self.is_append_time else None
        rows = [
            (
                self.string(),
                self.string(),
                draw.randrange(2**41),
                (("é", self.string()),) * draw.choice((0, 0, 2)),
            )
            for _ in range(draw.choice((1, 1, 2, 3, 5, 40)))
        ]
        if damage == "bomb" or draw.random() < 0.05:
            rows[0] = None, bytes(LIMIT if damage == "bomb" else LIMIT // 2), 5, ()
        options = {"producer_id": producer, "transactional": producer > 0, "log_append_time": fixed}
        data = build_batch(rows, base_offset=self.end, codec=draw.randrange(5), **options)
        records = [
            Record(self.end + at, fixed or time, key, value, headers)
            for at, (key, value, time, headers) in enumerate(rows)
        ]
        if not damage and draw.random() < 0.3:
            records = [each for each in records if draw.random() < 0.5]
            data = rebuild_batch(read_header(data), records)
        self.store(data, records, aborts, damage)

    def mark(self, producer, first, aborts):
        if aborts:
            self.aborts.append((self.end, AbortedTransaction(producer, first)))
        self.store(build_marker(producer, 0, EndMarker(not aborts, 0), 1), [])

    def store(self, data, records, aborts=False, damage=None):
        assign(data, 0, self.end, self.epoch)
        header = read_header(data)
        flips = {"bit": (-1, 1), "count": (60, 64), "magic": (16, 3), "length": (8, 128)}
        at, bits = (flips | {"control": (22, 32), "backwards": (23, 128)}).get(damage, (0, 0))
        data[at] ^= bits
        if damage == "count":
            write_crc(data, 0, len(data))
        kind = "LogAppendTime" if header.log_append_time else "CreateTime"
        place = self.end, header.next_offset, self.epoch
        self.batches.append(Stored(bytes(data), *place, kind, records, aborts, bool(damage)))
        self.end = header.next_offset

    def fetch(self, offset):
        """The first batch, and a random number of bytes after it."""
        first, *rest = [each.data for each in self.batches if each.end > offset] or [b""]
        records = first + b"".join(rest)[: self.draw.choice((0, 30, 900, 9_000, 10**7))]
        aborted = [each for marker, each in self.aborts if marker >= offset]
        return PartitionData(
            0, 0, self.end, self.end, aborted_transactions=aborted, records=records
        )


class Node(FakeNode):
    def answer(self, request):
        if isinstance(request, FetchRequest):
            data = self.log.fetch(request.topics[0].partitions[0].fetch_offset)
            return FetchResponse(responses=[FetchableTopicResponse("t", TOPIC_ID, [data])])
        if isinstance(response := super().answer(request), MetadataResponse):
            response.brokers[0].port = self.port
        return response

    async def listen(self):
        self.ports = open_ports(asyncio.get_running_loop())
        self._listener = await self.ports.network.listen(self.host, 0, self.accept)
        self.port = self._listener.address[1]

    def accept(self):
        return FakeConnection(self, self._connections)

    async def close(self):
        self.stop()
        self.ports.close()


@contextmanager
def consumer_of(log):
    thread, node = LoopThread("fake-node"), Node("127.0.0.1", 1)
    node.log = log
    thread.call(node.listen())
    try:
        with Consumer(
            bootstrap_servers=f"{node.host}:{node.port}",
            isolation_level="read_committed" if log.is_committed else "read_uncommitted",
            max_inflated_batch_bytes=LIMIT,
        ) as consumer:
            consumer.assign({NAME: log.start})
            yield consumer
    finally:
        thread.call(node.close())
        thread.stop()


def reading(log, way):
    """Each record with what else this way shows of it, and each damaged batch's offset."""
    seen = []
    with consumer_of(log) as consumer:
        state, events = consumer._running.engine.assigned_partition(NAME), iter(consumer)
        while state.position < log.end:
            try:
                if way == "loop":
                    seen.append((next(events)[2:], state.leader_epoch, state.position))
                elif way == "get_many":
                    seen += [(event[2:],) for event in consumer.get_many(7)]
                elif batch := consumer.get_batch(30, **{"merge": True} if way == "merge" else {}):
                    more = state.leader_epoch, batch.timestamp_type, len(batch), state.position
                    seen += [(event[2:], *more) for event in batch.events()]
            except ClientError as error:
                offset = int(re.search(r"damaged data at offset (\d+)", str(error))[1])
                damaged = next(each for each in log.batches if each.end > offset)
                if damaged.end > state.position:  # otherwise it is a repeat from before the seek
                    seen.append((damaged.base,))
                    consumer.seek(NAME, damaged.end)
                events = iter(consumer)
    return seen
