"""What a follower's log knows after a crash: its epochs, and whether it has lost committed records."""

import pytest

from barnabas.server.log import names
from barnabas.server.log.directory import LogDirectory
from barnabas.server.log.moving import FileCopy, LogMove
from barnabas.server.log.retention import raise_log_start
from barnabas.testing.sim import DiskFault
from barnabas.testing.sim.disk import SimDisk
from tests.server.log.world import DIRECTORY, TOPIC_ID, World, append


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
    committed(World(disk, journal=False), 3)
    segment = disk.open(f"{DIRECTORY}/t-0/{names.offset_name(0)}.log")
    segment.truncate(segment.size() - 1)
    for _ in range(2):
        world, log = after_kill(disk)
        assert (log.end_offset, world.manager.replicas.incomplete) == (2, {("t", 0): 3})
        world.manager.checkpoints.write(names.HIGH_WATERMARKS)
        world.settle()


def test_neither_a_truncation_nor_a_new_topic_of_the_same_name_looks_like_a_loss():
    disk = SimDisk()
    world = World(disk)
    world.manager.truncate(committed(world, 3), 2, lambda _: None)
    world.settle()
    world, _ = after_kill(disk)
    assert not world.manager.replicas.incomplete
    world.manager.delete("t", 0, lambda _: None)
    world.settle()
    world.open()
    assert not after_kill(disk)[0].manager.replicas.incomplete


def with_all_checkpoints(disk):
    """A restarted world whose log has an entry in each checkpoint."""
    world = World(disk)
    raise_log_start(committed(world, 3), 1)
    world.directory.cleaner_points["t", 0] = 2
    world.manager.checkpoints.write(names.CLEANER_POINTS)
    world.stop()
    return World(disk)


def entries(home):
    kinds = home.high_watermarks, home.recovery_points, home.log_starts, home.cleaner_points
    return [each["t", 0] for each in kinds if ("t", 0) in each]


@pytest.mark.parametrize(
    "name", [names.HIGH_WATERMARKS, names.RECOVERY_POINTS, names.LOG_STARTS, names.CLEANER_POINTS]
)
def test_a_deleted_partition_keeps_its_folder_until_its_checkpoints_are_gone(name):
    disk, errors = SimDisk(), []
    world = with_all_checkpoints(disk)
    assert entries(world.directory) == [3, 3, 1, 2]
    disk.faults.rules.append(DiskFault("create", path=name))
    world.manager.delete("t", 0, errors.append)
    world.settle()
    disk.kill()
    world = World(disk)
    world.manager.delete("t", 0, errors.append)
    world.settle()
    disk.kill()
    assert entries(World(disk).directory) == []
    assert [type(each) for each in errors] == [OSError, type(None)]


def test_a_new_partition_inherits_no_checkpoints_from_one_that_moved_away():
    disk = SimDisk()
    world, target = with_all_checkpoints(disk), LogDirectory(disk, "/more")
    target.lock()
    world.manager.load([target])
    log = world.open()
    copy = FileCopy(disk, log.path, "/more/copy")
    copy.reset()
    LogMove(world.manager, log, target, copy, lambda _: None).start()
    world.advance(1000)
    assert log.path == "/more/t-0"
    world.manager.delete("t", 0, lambda _: None)
    world.settle()
    world.manager.prepare([(("t", 0), TOPIC_ID, world.directory)])
    world.settle()
    world.stop()
    assert entries(World(disk).directory) == []
