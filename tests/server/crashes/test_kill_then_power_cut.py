"""A process is killed, perhaps again while it starts, and then a power cut follows a start.

A kill or a failed sync leaves names that the next process sees, although a power cut can still undo
them. So a start has to sync a directory before it acts on what it finds there.
"""

import errno
from functools import partial
from random import Random

import pytest

from barnabas.server.log import names
from barnabas.server.log.checkpoints import read_file, replace_file
from barnabas.server.log.directory import LogDirectory
from barnabas.testing.sim import CrashLimits, DiskFault, SimDisk, SimWorld, enumerate_crashes
from barnabas.testing.sim.crashes import enumerate_kills
from barnabas.testing.sim.history import DirSynced, FileChanged, NamesChanged, replay
from tests.server.crashes import log_images, metadata_images
from tests.server.log.world import DIRECTORY, World, append, read_all
from tests.server.metadata_store.harness import started

LIMITS = CrashLimits(images=6, contents=4, tears=1)


def kills_before_a_sync(history):
    """The disks of those kills that leave a name which is not durable."""
    return [each for each in enumerate_kills(history) if each.model.names]


def power_cuts(history, start, seed, number):
    """So many random disks, each with its promises. `start` returns the history of a start."""
    chance, kills = Random(seed), kills_before_a_sync(history)
    for _ in range(number):
        killed = chance.choice(kills)
        again = start(killed.model)
        if chance.random() < 0.5:
            again = start(chance.choice(kills_before_a_sync(again) or [killed]).model)
        assert_syncs_first(again)
        images = list(enumerate_crashes(again, limits=LIMITS, seed=seed))
        for image in chance.sample(images, min(len(images), 3)):
            yield image.model, killed.marks


def assert_syncs_first(history):
    """Nothing in a directory changes while it has names that the killed process did not sync."""
    model = history.base.copy()
    inherited = {each.home for each in model.names}
    for event in history.events:
        match event:
            case DirSynced(node):
                inherited.discard(node)
            case NamesChanged(op) if op.changes[0].name != names.LOCK:
                assert op.home not in inherited, op
            case FileChanged(node, _):
                assert not [d for d in inherited if node in model.dirs[d].entries.values()], event
        replay(model, event)


def start_log(config, model):
    disk = SimDisk(model=model.copy())
    history = disk.start_history()
    World(disk, config, now=log_images.NOW + 10_000).open()
    return history


def start_metadata(model):
    world = SimWorld(2)
    host = world.host("a")
    host.disk.restore(model)
    history = host.disk.start_history()
    world.run(
        started(
            host.ports, snapshots=metadata_images.TIGHT, segment_bytes=metadata_images.SEGMENT_BYTES
        )
    )
    return history


@pytest.mark.slow
@pytest.mark.seeds([1], release=1, turn_s=20)
@pytest.mark.parametrize(
    "operation", ["roll", "deletion", "truncation", "compaction", "clean stop"]
)
def test_a_log_keeps_what_was_promised(operation, seed):
    config, act = log_images.OPERATIONS[operation]
    run = log_images.Recording(config, second_log=seed % 2 == 1)
    act(run)
    for model, marks in power_cuts(run.history, partial(start_log, config), seed, 12):
        log_images.check_image(run, SimDisk(model=model), marks)


@pytest.mark.slow
@pytest.mark.simulated
@pytest.mark.seeds([1], release=1, turn_s=20)
def test_the_metadata_log_keeps_what_was_committed(seed):
    for model, marks in power_cuts(metadata_images.record(), start_metadata, seed, 8):
        metadata_images.check_image(model, marks)


def test_a_start_after_a_failed_sync_of_the_directory_survives_any_power_cut():
    """The failed start has removed the journal's guard, which a power cut may bring back."""
    disk = SimDisk()
    world = World(disk)
    logs = [world.open("t"), world.open("u")]
    for log in logs:
        append(log, [b"acknowledged"])
    world.settle()
    written = read_all(logs[0])
    disk.lose_unsynced()
    guard = f"{DIRECTORY}/{names.JOURNAL_GUARD}"
    assert disk.exists(guard)

    def fail_once_the_guard_is_gone(kind, path):
        if (kind, path) == ("unlink", guard):
            disk.faults.rules.append(DiskFault("sync_dir", errno.EIO))

    disk.observer = fail_once_the_guard_is_gone
    directory = LogDirectory(disk, DIRECTORY)
    directory.lock()
    with pytest.raises(OSError, match="Input/output error"):
        directory.load()
    disk.observer = None
    disk.faults.rules.clear()
    disk.kill()
    history = disk.start_history()
    World(disk)
    for image in enumerate_crashes(history):
        assert read_all(World(SimDisk(model=image.model)).open()) == written


def test_a_new_log_directory_lasts_although_its_first_start_could_not_sync_it():
    disk = SimDisk()
    disk.faults.rules.append(DiskFault("sync_dir", errno.EIO))
    with pytest.raises(OSError, match="Input/output error"):
        LogDirectory(disk, "/var/data/logs").lock()
    disk.faults.rules.clear()
    disk.kill()
    world = World(disk, path="/var/data/logs")
    append(log := world.open(), [b"acknowledged"])
    world.settle()
    written = read_all(log)
    disk.lose_unsynced()
    assert read_all(World(disk, path="/var/data/logs").open()) == written


def test_a_compacted_segment_whose_new_names_were_not_synced_is_not_lost():
    """The start deletes the segment that a `.swap` replaces, so the swap's own name must last."""
    disk = SimDisk()
    world = World(disk, log_images.SMALL, journal=False)  # To restore one would sync the names.
    log = world.open()
    for _ in range(4):
        append(log, [b"v" * 160])
        world.settle()
    written, first = read_all(log), log.segments[0].path
    assert len(log.segments) == 2
    paths = [first + each for each in (names.LOG, names.OFFSET_INDEX, names.TIME_INDEX)]
    for path in paths:
        replace_file(disk, path + names.CLEANED, read_file(disk, path))
    for path in paths:
        disk.rename(path + names.CLEANED, path + names.SWAP)
    history = start_log(log_images.SMALL, disk.snapshot())
    for image in enumerate_crashes(history, limits=CrashLimits(images=40, contents=2, tears=0)):
        assert read_all(World(SimDisk(model=image.model), log_images.SMALL).open()) == written
