"""The producer's core without a network."""

from collections.abc import Callable

from barnabas.client.config import ProducerConfig
from barnabas.client.producer.batches import ProducerBatch
from barnabas.client.producer.core import ProducerCore
from barnabas.records.batch import read_header
from barnabas.records.record import read_records
from barnabas.wire.errors import ErrorCode, KafkaError

NODE = 1


def one_node(_topic: str, _partition: int) -> int:
    return NODE


class Rig:
    """A core with a clock, and a node that responds when the test triggers it."""

    def __init__(self, config: ProducerConfig | None = None, partitions: int = 1) -> None:
        self.config = config or ProducerConfig(batch_size=200, linger_ms=5)
        self.core = ProducerCore(self.config, lambda n: n // 2)
        self.core.records.learn("t", partitions)
        self.now = 0
        self.ids = 0
        self.proven = True
        """The node has taken a batch of this producer before."""

    def identify(self) -> None:
        self.ids += 1
        self.core.identified(100 + self.ids, 0)

    def add(self, value: bytes = b"v" * 80, partition: int | None = 0) -> ProducerBatch:
        return self.core.records.append("t", partition, None, value, 1, (), self.now)

    def values(self, batch: ProducerBatch) -> list[bytes | None]:
        assert batch.data is not None
        return [record.value for record in read_records(batch.data, limit=1 << 20)]

    def wants_identity(self) -> bool:
        return self.core.wants_identity

    def is_full(self) -> bool:
        return self.core.records.full

    def full_batches(self, count: int, partition: int = 0) -> list[ProducerBatch]:
        """Batches of one record each, closed."""
        batches = [self.add(b"v" * 150, partition) for _ in range(count)]
        self.core.close_batches()
        return batches

    def calls(self, leader: Callable[[str, int], int] = one_node) -> dict[int, list[ProducerBatch]]:
        calls = self.core.drain(leader, self.now)
        for queue in self.core._queues.values():
            queue.proven |= self.proven
        return calls

    def drain(self, leader: Callable[[str, int], int] = one_node) -> list[ProducerBatch]:
        return [b for batches in self.calls(leader).values() for b in batches]

    def drain_all(self) -> list[ProducerBatch]:
        sent: list[ProducerBatch] = []
        while batches := self.drain():
            sent += batches
        return sent

    def acknowledge(self, batch: ProducerBatch, offset: int = 0) -> None:
        self.core.request_done(NODE)
        self.core.acknowledged(batch, offset, -1)

    def fail(self, batch: ProducerBatch, error: ErrorCode | Exception) -> None:
        self.core.request_done(NODE)
        cause = KafkaError(error) if isinstance(error, ErrorCode) else error
        self.core.failed(batch, cause, self.now)


def stamp(batch: ProducerBatch) -> tuple[int, int, int]:
    assert batch.data is not None
    header = read_header(batch.data)
    return header.producer_id, header.producer_epoch, header.base_sequence


def ready() -> Rig:
    rig = Rig()
    rig.identify()
    return rig
