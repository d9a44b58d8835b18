"""`SegmentCheck` and the leader epoch, which no checksum covers."""

from random import Random

import pytest

from barnabas.records.builder import build_batch
from barnabas.server.datapath.state.epochs import LeaderEpochs
from barnabas.server.log import names
from barnabas.server.log.damage import SegmentCheck
from barnabas.server.log.segment import Segment
from barnabas.testing.sim.disk import SimDisk


@pytest.mark.parametrize(
    ("first_epoch", "damaged"), [(1026, [(0, 1)]), (3, [(0, 1)]), (2, []), (1, [])]
)
def test_a_first_batch_before_the_known_epochs_may_not_have_a_higher_one(first_epoch, damaged):
    disk, segment, epochs = SimDisk(Random(0)), Segment("/d", 0), LeaderEpochs()
    disk.make_dirs("/d")
    batches = [
        build_batch([(None, b"value", 1, ())], base_offset=offset, leader_epoch=epoch)
        for offset, epoch in enumerate([first_epoch, 2, 2])
    ]
    size = disk.open(segment.file(names.LOG), create=True).pwritev(batches, 0)
    disk.open(segment.file(names.OFFSET_INDEX), create=True)
    epochs.assign(2, 1)
    found = SegmentCheck(disk, segment, size, 3, epochs=epochs).run()
    assert [(each.start, each.end) for each in found] == damaged
