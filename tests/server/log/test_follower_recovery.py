"""What a follower's log knows after a crash: its epochs, and whether it has lost committed records."""

from __future__ import annotations

from barnabas.server.log import names
from barnabas.testing.sim.disk import SimDisk
from tests.server.log.world import DIRECTORY, World, append


def committed(world, count):
    log = world.open()
    for _ in range(count):
        append(log, [b"v"], epoch=3)
    world.settle()
    log.high_watermark = count
    world.manager.checkpoints.write(names.HIGH_WATERMARKS)
    world.settle()
    return log


def after_kill(disk):
    disk.kill()
    world = World(disk)
    return world, world.open(create=False)


def test_an_empty_epoch_that_was_dropped_is_not_restored():
    disk = SimDisk()
    world = World(disk)
    committed(world, 2).begin_epoch(5, 2)
    world.stop()
    world = World(disk)
    log = world.open()
    assert log.epochs.entries() == [(3, 0), (5, 2)]
    log.drop_empty_epoch()
    append(log, [b"from the next leader"], epoch=3)
    world.settle()
    assert after_kill(disk)[1].epochs.entries() == [(3, 0)]


def test_a_log_that_ends_below_its_high_watermark_stays_incomplete_through_restarts():
    disk = SimDisk()
    committed(World(disk), 3)
    segment = disk.open(f"{DIRECTORY}/t-0/{names.offset_name(0)}.log")
    segment.truncate(segment.size() - 1)
    for _ in range(2):
        world, log = after_kill(disk)
        assert (log.end_offset, world.manager.incomplete) == (2, {("t", 0): 3})
        world.manager.checkpoints.write(names.HIGH_WATERMARKS)
        world.settle()


def test_neither_a_truncation_nor_a_new_topic_of_the_same_name_looks_like_a_loss():
    disk = SimDisk()
    world = World(disk)
    world.manager.truncate(committed(world, 3), 2, lambda _: None)
    world.settle()
    world, _ = after_kill(disk)
    assert not world.manager.incomplete
    world.manager.delete("t", 0, lambda _: None)
    world.settle()
    world.open()
    assert not after_kill(disk)[0].manager.incomplete
