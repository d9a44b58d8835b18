"""A checkpoint and a roll write the producer snapshot of the same offset, on different threads."""

from itertools import count

from barnabas.server.log import flush
from barnabas.server.log.flush import Flush, run_flushes
from barnabas.server.log.producer_log import read_snapshot
from barnabas.testing.sim import SimDisk
from tests.server.log.world import World, append, values


def interleave(at: int) -> bool:
    """Run the whole roll before the flush's operation number `at`. False if it has fewer."""
    disk = SimDisk()
    world = World(disk)
    log = world.open()
    append(log, values(3), producer_id=1, producer_epoch=0, base_sequence=0)
    world.settle()
    checkpoint, operations = Flush(log, closing=False), count()

    def roll(*_) -> None:
        if next(operations) == at:
            disk.observer = None
            log.roll()
            append(log, values(1))
            log.roll()
            world.settle()

    disk.observer = roll
    run_flushes(disk, [checkpoint])
    checkpoint.done()
    if disk.observer is not None:
        return False
    assert (world.failures, log.files.snapshots) == ([], [3, 4])
    assert [each.producer_id for each in read_snapshot(disk, log.path, 3)] == [1]
    return True


def test_a_roll_may_come_between_any_two_steps_of_a_flush(monkeypatch) -> None:
    monkeypatch.setattr(flush, "SNAPSHOT_EVERY_BYTES", 1)
    assert next(at for at in count() if not interleave(at)) > 6
