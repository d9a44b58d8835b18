"""The next block of producer ids (KIP-730)."""

from collections.abc import Iterator
from typing import NamedTuple

from barnabas.server.metadata.record_types import ProducerIdsRecord


class ProducerIdsImage(NamedTuple):
    """The first id of the next block of producer ids; -1 if no block has been handed out."""

    next_producer_id: int

    @classmethod
    def empty(cls) -> ProducerIdsImage:
        """The image before any block has been handed out."""
        return cls(-1)

    def records(self) -> Iterator[ProducerIdsRecord]:
        """Yield the record that recreates this image. As in Kafka's snapshots, it names no broker."""
        if self.next_producer_id >= 0:
            yield ProducerIdsRecord(
                broker_id=-1, broker_epoch=-1, next_producer_id=self.next_producer_id
            )
