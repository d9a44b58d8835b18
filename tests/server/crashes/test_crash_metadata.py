"""Every disk that a power cut may leave of a metadata log that writes snapshots and drops what lies
before them: it starts, and knows everything that was answered."""

import pytest

from barnabas.server.metadata_store.kraft.metadata_files import (
    read_snapshot_file,
    tidy_snapshots,
    write_snapshot_file,
)
from barnabas.server.metadata_store.raft.types import OffsetAndEpoch
from barnabas.testing.sim import CrashLimits, SimDisk, enumerate_crashes
from tests.server.crashes.metadata_images import (
    crash_everywhere,
)

pytestmark = pytest.mark.simulated

QUICK = CrashLimits(images=12, contents=8, tears=1)


def test_recovery_from_a_sample_of_crash_images(seed: int) -> None:
    tally = crash_everywhere(QUICK, seed, 0.05)
    assert tally.images >= 25
    assert {"lost", "name lost"} <= set(tally.by_class)


def test_a_snapshot_stays_once_it_is_written() -> None:
    disk = SimDisk()
    disk.make_dirs("/m")
    disk.sync_dir("/")
    history = disk.start_history()
    snapshot = OffsetAndEpoch(7, 1)
    write_snapshot_file(disk, "/m", snapshot, [b"a" * 600, b"b" * 600], "x")
    history.mark("written")
    told = 0
    for image in enumerate_crashes(history):
        left = SimDisk(model=image.model)
        found = tidy_snapshots(left, "/m")
        if image.marks or found:
            assert [each.id for each in found] == [snapshot]
            assert read_snapshot_file(left, "/m", snapshot) == b"a" * 600 + b"b" * 600
            told += bool(image.marks)
    assert told
