"""The objects that the producer's codec writes a request from, and reads a response into."""

from typing import final

from librt.strings import BytesWriter

from barnabas.client.producer.batches import ProducerBatch
from barnabas.wire.fields import COPIED_BYTES, write_length
from barnabas.wire.primitives import Buffer


@final
class TopicBatches:
    """One topic's batches in a request. There is at most one for each partition."""

    def __init__(self, name: str, topic_id: bytes) -> None:
        self.name = name
        self.id = topic_id
        self.batches: list[ProducerBatch] = []


@final
class Acknowledged:
    """The result of a stored batch. `topic` is a name or an id, as the version has it."""

    def __init__(self, topic: str | bytes, index: int, base_offset: int, append_time: int) -> None:
        self.topic = topic
        self.index = index
        self.base_offset = base_offset
        self.append_time = append_time


def write_records(
    out: BytesWriter, buffers: list[Buffer], batch: ProducerBatch, flexible: bool
) -> None:
    """Copy a small batch into `out`. A large one goes into `buffers`, after what `out` has so far."""
    data = batch.data
    write_length(out, -1 if data is None else len(data), flexible)
    if data is not None and len(data) < COPIED_BYTES:
        out.write(data)
    elif data is not None:
        buffers += out.getvalue(), data
        out.truncate(0)
