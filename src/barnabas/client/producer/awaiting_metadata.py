"""Records that wait for the metadata of their topic. They count against `buffer.memory`."""

from collections.abc import Callable
from typing import NamedTuple

from barnabas.client.counters import ProducerCounters
from barnabas.client.errors import RecordTooLarge
from barnabas.client.producer.accumulator import Accumulator
from barnabas.client.producer.batches import ProducerBatch
from barnabas.client.producer.deliveries import Delivery
from barnabas.records.kernels.sending import CALLER_TIMESTAMP_BYTES, record_size
from barnabas.records.record import Headers


class PendingRecord(NamedTuple):
    """A record that is not in a batch yet, and its delivery."""

    delivery: Delivery
    partition: int | None
    key: bytes | None
    value: bytes | None
    timestamp_ms: int
    headers: Headers


class AwaitingMetadata:
    """Keeps records per topic, in order, until the topic's metadata arrives or the lookup fails.

    Meanwhile their deliveries point to a placeholder batch, which finishes when they have a real batch
    or an error.
    """

    def __init__(
        self,
        records: Accumulator,
        failed: Callable[[Exception], None],
        refuse: Callable[[Delivery, str, Exception], None],
        counters: ProducerCounters,
    ) -> None:
        """Create an empty store of waiting records.

        `failed` is called with every error that occurs here, so that an open transaction fails too.
        `refuse` fails the delivery of one record.
        """
        self._records = records
        self._failed = failed
        self._refuse = refuse
        self._counters = counters
        self._places: dict[str, tuple[ProducerBatch, list[PendingRecord]]] = {}

    def places(self) -> list[ProducerBatch]:
        """Return the placeholder batch of each topic that has waiting records."""
        return [place for place, _ in self._places.values()]

    def park(self, topic: str, record: PendingRecord) -> bool:
        """Keep a record until its topic is known. Returns whether it is the topic's first."""
        found = self._places.get(topic)
        first = found is None
        if found is None:
            found = self._places[topic] = (ProducerBatch(topic, -1, 0, 0), [])
        self._records.buffered_bytes += _size(record)
        record.delivery.batch = found[0]
        found[1].append(record)
        return first

    def release(self, topic: str, now: int) -> bool:
        """Move a topic's waiting records into batches, after its metadata has arrived.

        Returns whether any records were waiting.
        """
        place, parked = self._places.pop(topic, (None, []))
        for record in parked:
            self._records.buffered_bytes -= _size(record)
            try:
                self.place(topic, record, now, True)
            except (RecordTooLarge, ValueError) as error:
                self._refuse(record.delivery, topic, error)
        if place is not None:
            place.finish(None)
        return place is not None

    def place(self, topic: str, record: PendingRecord, now: int, own_time: bool) -> None:
        """Append a record of a known topic to a batch. Raises what `Accumulator.append` raises."""
        delivery, partition, key, value, stamp, headers = record
        try:
            self._records.append(
                topic, partition, key, value, stamp, headers, now, own_time, delivery
            )
        except (RecordTooLarge, ValueError) as error:
            self._failed(error)
            raise

    def fail(self, topic: str, error: Exception) -> ProducerBatch | None:
        """Fail the records of a topic whose lookup failed, and return their placeholder batch."""
        place, parked = self._places.pop(topic, (None, []))
        self._records.buffered_bytes -= sum(map(_size, parked))
        if place is not None:
            self._failed(error)
            self._counters.failed += len(parked)
            place.content.count = len(parked)
            place.finish(error)
        return place

    def fail_all(self, error: Exception) -> None:
        """Fail the waiting records of all topics with `error`."""
        for topic in list(self._places):
            self.fail(topic, error)


def _size(record: PendingRecord) -> int:
    return record_size(record.key, record.value, record.headers) + CALLER_TIMESTAMP_BYTES
