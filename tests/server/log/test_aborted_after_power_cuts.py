"""Which transactions were aborted only a segment's own index tells: no power cut may take it alone."""

from contextlib import suppress
from random import Random

import pytest

from barnabas.server.config.log_config import LogConfig
from barnabas.server.datapath.log.log import Log
from barnabas.testing.sim import SimDisk, SimulatedCrash
from tests.server.log.rebuild_oracle import check_partition
from tests.server.log.world import DIRECTORY, World, append, transaction

SEEDS = range(12)


def aborted(seed: int) -> tuple[SimDisk, World, Log]:
    """A log whose first segment has an aborted transaction, as a checkpoint left it."""
    disk = SimDisk(Random(seed))
    w = World(disk, LogConfig(segment_bytes=700, retention_bytes=0))
    log = w.open()
    append(log, [b"first"])
    w.settle()
    w.maintenance.checkpoint_all()  # so that the next one has no other file to give a name
    w.settle()
    transaction(log, 1, 0, commit=False)
    w.settle()
    w.maintenance.checkpoint_all()
    w.settle()
    return disk, w, log


def is_whole_after_a_power_cut(disk: SimDisk) -> None:
    """What is there after the next start goes together."""
    disk.power_loss()
    disk.crash_at(-1)
    w = World(disk, LogConfig(segment_bytes=700))
    w.open()
    w.stop()
    check_partition(disk, f"{DIRECTORY}/t-0", 4096)


@pytest.mark.parametrize("crash", range(1, 24))
@pytest.mark.slow
def test_a_checkpoint_makes_the_index_durable_by_name(crash: int) -> None:
    """The process is killed, and the power goes at its next start, which may have found it."""
    for seed in SEEDS:
        disk, _, _ = aborted(seed)
        disk.kill()
        disk.crash_at(disk.op_count + crash)
        with suppress(SimulatedCrash):
            World(disk, LogConfig(segment_bytes=700)).open()
        is_whole_after_a_power_cut(disk)


@pytest.mark.parametrize("crash", range(1, 12))
def test_a_segment_that_is_being_deleted_is_recovered_whole_or_not_at_all(crash: int) -> None:
    for seed in SEEDS:
        disk, w, log = aborted(seed)
        log.roll()
        append(log, [b"last"])
        w.settle()
        log.high_watermark = log.end_offset
        disk.crash_at(disk.op_count + crash)
        with suppress(SimulatedCrash):
            w.maintenance.retain(log)
            w.settle()
        is_whole_after_a_power_cut(disk)
