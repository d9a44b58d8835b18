"""A consumer reads from generated logs what was written, however it unpacks their batches."""

import pytest

from tests.client.consumer.generated_logs import Log, reading


def written(log):
    for batch in log.batches:
        if batch.is_damaged and batch.end > log.start:
            yield (batch.base,)
        elif not (batch.is_aborted and log.is_committed):
            wanted = [each for each in batch.records if each.offset >= log.start]
            yield from ((each, batch.epoch, batch.time_type) for each in wanted)


@pytest.mark.parametrize("logs", [6, pytest.param(100, marks=pytest.mark.release)])
@pytest.mark.parametrize(
    ("way", "shown"), [("loop", 2), ("get_many", 1), ("get_batch", 3), ("merge", 3)]
)
@pytest.mark.slow
def test_a_consumer_reads_what_was_written_and_finds_damage_in_its_place(seed, logs, way, shown):
    for number in range(logs):
        log = Log(f"{seed}/{way}/{number}")
        assert [each[:shown] for each in reading(log, way)] == [it[:shown] for it in written(log)]
