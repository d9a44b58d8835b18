"""Unpacking batches in runs changes nothing that an application sees."""

import os
import pickle
import subprocess
import sys

import pytest

from tests.client.consumer import generated_logs
from tests.client.consumer.generated_logs import CONTENT, FRAMING, WAYS, Log, reading
from tests.support.paths import REPOSITORY
from tests.support.releases import source_of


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
        log = Log(f"{seed}/{way}/{number}", CONTENT + FRAMING)
        assert [each[:shown] for each in reading(log, way)] == [it[:shown] for it in written(log)]


@pytest.mark.release
def test_records_batches_and_positions_are_those_of_the_last_release(seed, tmp_path):
    seeds = [f"{seed}/{number}" for number in range(100)]
    before = tmp_path / "readings"
    subprocess.check_call(
        [sys.executable, "-m", generated_logs.__name__, before, *seeds],
        cwd=REPOSITORY,
        env=os.environ | {"PYTHONPATH": str(source_of("73137bb9"))},
    )
    cases = [(each, way) for each in seeds for way in WAYS]
    for (each, way), seen in zip(cases, pickle.loads(before.read_bytes()), strict=True):
        for now, then in zip(reading(Log(each), way), seen, strict=True):
            assert now == then, (each, way)
