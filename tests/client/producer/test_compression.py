"""Batches that are compressed on another thread: which, their results, and the notifications."""

from collections.abc import Callable
from typing import Any

from barnabas.client.config import ProducerConfig
from barnabas.client.producer.batches import BatchState, ProducerBatch
from barnabas.client.producer.compression import MIN_THREADED_BYTES, BackgroundCompression
from barnabas.records.compression import Codec
from barnabas.records.kernels.inflating import decompress
from tests.client.producer.rig import Rig

Job = tuple[Callable[[], bytes], Callable[[Any, Any], None]]


class Harness:
    """An executor and a clock that run their work only when the test triggers it."""

    def __init__(self) -> None:
        self.jobs: list[Job] = []
        self.later: list[Callable[[], None]] = []
        self.ended = 0
        self.threads = True
        config = ProducerConfig(compression=Codec.LZ4)
        self.packing = BackgroundCompression(self, self, config, self._end)  # type: ignore[arg-type]

    def submit(self, job: Callable[[], bytes], done: Callable[[Any, Any], None]) -> None:
        """`ports.Executor.submit`."""
        if not self.threads:
            raise RuntimeError("can't start new thread")
        self.jobs.append((job, done))

    def call_later(self, _: int, work: Callable[[], None]) -> None:
        """`ports.Clock.call_later`."""
        self.later.append(work)

    def _end(self) -> None:
        self.ended += 1

    def run(self) -> list[bytes]:
        """Do all jobs, then have the loop turn; what the jobs made."""
        made = []
        for job, done in self.jobs:
            made.append(job())
            done(made[-1], None)
        self.jobs.clear()
        while self.later:
            self.later.pop()()
        return made


def closed(size: int = MIN_THREADED_BYTES) -> ProducerBatch:
    """A batch of one record that takes no more."""
    batch = ProducerBatch("t", 0, 0, 1_000)
    batch.content.add(None, bytes(size), 1, ())
    batch.content.size += size
    batch.state = BatchState.READY
    return batch


def test_large_batches_are_compressed_with_one_notification_for_all() -> None:
    harness = Harness()
    batches = [closed(), closed(), closed(MIN_THREADED_BYTES // 2)]
    harness.packing.begin(batches)
    assert [batch.packing for batch in batches] == [True, True, False]
    made = harness.run()
    assert [batch.packed for batch in batches] == [*made, None]
    assert len(decompress(Codec.LZ4, made[0], 2 * MIN_THREADED_BYTES)) > MIN_THREADED_BYTES
    assert harness.ended == 1
    harness.packing.begin([closed()])
    harness.run()
    assert harness.ended == 2


def test_built_or_in_flight_batches_are_not_compressed() -> None:
    harness, sent, stamped = Harness(), closed(), closed()
    sent.state = BatchState.IN_FLIGHT
    stamped.data = bytearray(b"bytes")
    harness.packing.begin([sent, stamped])
    assert not harness.jobs


def test_without_a_thread_a_batch_stays_as_it_is() -> None:
    harness, batch = Harness(), closed()
    harness.threads = False
    harness.packing.begin([batch])
    assert (batch.packing, batch.packed, bool(batch.encoded)) == (False, None, True)


def test_a_batch_that_failed_meanwhile_is_not_compressed() -> None:
    harness, batch = Harness(), closed()
    harness.packing.begin([batch])
    batch.finish(RuntimeError("over"))
    assert harness.run() == [b""]
    assert batch.packed is None


def test_a_batch_that_has_lingered_can_be_compressed_before_it_is_sent() -> None:
    rig = Rig(ProducerConfig(batch_size=200, linger_ms=5, compression=Codec.LZ4))
    batch = rig.add()
    rig.core.close_lingered(4)
    assert rig.core.records.closed == []
    rig.core.close_lingered(5)
    assert rig.core.records.closed == [batch]
    assert batch.data is None
