"""On macOS a round of syncs flushes each drive once, and a power cut still loses nothing."""

import errno
import os
import sys
from contextlib import ExitStack, closing
from random import Random
from types import SimpleNamespace

import pytest

from barnabas.host.files import sync
from barnabas.host.files.disk import HostDisk
from barnabas.server.config.log_config import LogConfig
from barnabas.server.log.errors import LogDamaged
from barnabas.testing.memory_disk import MemoryDisk
from tests.host.macos import Drive, act_as_macos
from tests.server.log.world import TOPIC_ID, World, append, read_all

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the model uses Linux's /proc")


class Logs:
    """A node's logs on the modelled drive, and what they have reported as durable."""

    def __init__(self, drive, disk):
        self.drive, self.disk = drive, disk
        self.world, self.count, self.config = None, 0, LogConfig()
        self.acknowledged, self.journal = {}, True

    def start(self):
        self.kill()
        path = f"{self.drive.root}/logs"
        self.world = World(self.disk, self.config, path=path, max_open_files=1024)
        if not self.journal:
            self.world.manager.writer.cache.limit = 0
        self.world.maintenance.start()
        self.world.advance(1)

    def kill(self):
        if self.world is not None:
            self.world.manager.pool.close()
            self.world.directory.unlock()

    def create(self, count):
        self.count += count
        self.world.manager.prepare([(("t", n), TOPIC_ID, None) for n in range(self.count)])
        self.world.settle()

    def append(self, numbers, value=b"v"):
        for log in [self.world.open("t", number) for number in numbers]:
            append(log, [value], producer_id=7, producer_epoch=0, base_sequence=log.end_offset)

    def step(self):
        for (_, number), log in self.world.manager.logs.items():
            if 0 < log.durable_offset == log.end_offset:
                self.acknowledged[number] = read_all(log)
        return self.world.step()

    def check(self, choose):
        disk = MemoryDisk()
        unpack(disk, "", self.drive.after_power_cut(choose))
        world = World(disk, self.config)
        assert world.directory.offline is None
        for number, data in self.acknowledged.items():
            assert ("t", number) in world.manager.homes
            log = world.open("t", number, create=False)
            assert read_all(log).startswith(data)
            assert (log.files.topic_id, log.epochs.latest) == (TOPIC_ID, 0)
            assert list(log.producers.producers) == [7]
            assert not log.integrity.damage


def unpack(disk, folder, tree):
    for name, content in tree.items():
        if isinstance(content, dict):
            disk.make_dirs(f"{folder}/{name}")
            unpack(disk, f"{folder}/{name}", content)
        else:
            disk.open(f"{folder}/{name}", create=True).pwritev([content], 0)


@pytest.fixture
def logs(tmp_path, monkeypatch):
    (root := tmp_path / "drive").mkdir()
    with closing(Drive(root, monkeypatch)) as drive, closing(HostDisk()) as disk:
        yield (made := Logs(drive, disk))
        made.kill()


@pytest.mark.slow
@pytest.mark.parametrize("history", range(2))
@pytest.mark.parametrize("route", ["journal", "segments"])
def test_a_power_cut_before_any_flush_loses_nothing_acknowledged(logs, seed, history, route):
    """Only without the journal does an acknowledgement rest on a round of several files."""
    logs.journal = route == "journal"
    random, failures = Random(f"{seed} {history}"), []

    def cut_power():
        try:
            logs.check(lambda _, states: states[0])
            logs.check(lambda is_directory, states: states[2 if is_directory else 0])
            logs.check(lambda _, states: random.choice(states))
        except Exception as error:  # The logs would take it for a failure of their own job.
            failures.append(error)

    logs.config = LogConfig(segment_bytes=600) if history else LogConfig()
    logs.start()
    logs.drive.before_flush = cut_power
    logs.create(3)
    events = ["write"] * 4 + ["crash", "crash", "create", "checkpoint", "stop"]
    for event in random.sample(events, len(events)):
        logs.append(random.sample(range(logs.count), 3), random.randbytes(random.randrange(200)))
        if event == "crash":
            logs.step()  # The batches are written, but not synced.
            logs.start()
        while logs.step():
            pass
        cut_power()
        if event == "create":
            logs.create(2)
        elif event == "checkpoint":
            logs.world.advance(60_000)
        elif event == "stop":
            logs.world.stop()
            logs.start()
        assert not failures
    assert len(logs.acknowledged) >= 3


@pytest.mark.slow
def test_a_hundred_partitions_share_their_flushes(logs):
    def flushes(action):
        before = logs.drive.flushes
        action()
        logs.world.settle()
        return logs.drive.flushes - before

    logs.start()
    assert flushes(lambda: logs.create(100)) == 2
    assert flushes(lambda: logs.append(range(100))) <= 3
    assert flushes(logs.start) <= 40
    assert [log.end_offset for log in logs.world.manager.logs.values()] == [1] * 100
    assert flushes(lambda: logs.append(range(100))) <= 3
    assert flushes(logs.world.stop) <= 40
    assert not logs.world.maintenance.not_clean


def test_a_damaged_log_does_not_fail_those_that_are_recovered_with_it(logs):
    logs.start()
    logs.create(3)
    (logs.drive.root / "logs/t-1/leader-epoch-checkpoint").write_text("damaged")
    logs.start()
    assert list(logs.world.manager.logs) == [("t", 0), ("t", 2)]
    with pytest.raises(LogDamaged):
        logs.world.open("t", 1)


@pytest.fixture
def files(tmp_path):
    with ExitStack() as stack:
        disk = stack.enter_context(closing(HostDisk()))
        opened = (disk.open(f"{tmp_path}/{n}", create=True) for n in range(6))
        yield disk, [stack.enter_context(closing(file)) for file in opened]


def test_each_drive_is_flushed_once_after_all_fsyncs(files, monkeypatch, tmp_path):
    (disk, opened), calls = files, []
    drives = {file.fileno(): SimpleNamespace(st_dev=n % 2) for n, file in enumerate(opened)}
    act_as_macos(
        monkeypatch, tmp_path, calls.append, lambda fd: calls.append(f"flush {drives[fd].st_dev}")
    )
    monkeypatch.setattr(
        sync, "os", SimpleNamespace(stat=os.stat, fstat=lambda fd: drives.get(fd) or os.fstat(fd))
    )
    disk.sync_files(opened)
    assert (set(calls[:6]), calls[6:]) == (set(drives), ["flush 0", "flush 1"])


def failing(number):
    def call(_):
        raise OSError(number, os.strerror(number))

    return call


def test_a_failed_flush_fails_every_file_of_its_round_for_good(files, monkeypatch, tmp_path):
    disk, opened = files
    act_as_macos(monkeypatch, tmp_path, os.fsync, failing(errno.EIO))
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        disk.sync_files(opened)
    for file in opened:
        with pytest.raises(OSError, match="earlier sync"):
            file.sync()


def test_a_file_system_without_flushes_gets_an_fsync_of_each_file(files, monkeypatch, tmp_path):
    (disk, opened), synced = files, set()
    act_as_macos(monkeypatch, tmp_path, synced.add, failing(errno.ENOTSUP))
    disk.sync_files(opened)
    assert synced == {file.fileno() for file in opened}
