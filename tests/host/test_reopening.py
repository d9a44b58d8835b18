"""Over a disk with Windows' rules on open files, `ReopeningDisk` must behave as this machine's disk."""

import errno
from contextlib import closing
from dataclasses import replace
from random import Random

import pytest

from barnabas.host.files.calls import SHARING_VIOLATION, open_descriptor
from barnabas.host.files.disk import HostDisk, open_disk
from barnabas.host.files.reopening import ReopeningDisk
from barnabas.testing.sim import FaultPlan, SimDisk
from tests.sim.cluster_run import ClusterSeed
from tests.sim.node_run import Seed

FOLDERS = ("a", "b", "a/c")
FILES = ("f", "g", *(f"{folder}/{name}" for folder in FOLDERS for name in "fg"))


def test_opening_waits_for_a_program_that_admits_no_writer(tmp_path, monkeypatch):
    held = PermissionError(errno.EACCES, "Sharing violation")
    held.winerror = SHARING_VIOLATION
    failures = [held, held]

    def scanned(*arguments):
        if failures:
            raise failures.pop()
        return open_descriptor(*arguments)

    monkeypatch.setattr("barnabas.host.files.disk.open_descriptor", scanned)
    with closing(HostDisk()) as disk:
        disk.open(str(tmp_path / "f"), create=True).close()
    assert (tmp_path / "f").exists()


def test_the_orphan_of_a_relative_path_stays_in_the_working_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with closing(ReopeningDisk(HostDisk())) as disk, closing(disk.open("./f", create=True)):
        disk.unlink("./f")
        assert [each.suffix for each in tmp_path.iterdir()] == [".deleted"]


def strict_disk():
    disk = SimDisk()
    disk.windows_rules = True
    disk.make_dirs("/base")
    return disk


def history(disk, base, seed):
    """The results of random calls, and at the end the contents of all files."""
    pick, files, results = Random(seed), [], []

    def call(step):
        path, other = (f"{base}/{pick.choice(FILES)}" for _ in "12")
        folder, free = f"{base}/{pick.choice(FOLDERS)}", f"{base}/{pick.choice('ab')}"
        file = pick.choice(files) if files else None
        match pick.randrange(10):
            case 0 | 1:
                files.append(disk.open(path, create=True))
            case 2:
                disk.make_dirs(folder)
            case 3:
                disk.rename(path, other)
            case 4:
                disk.unlink(path)
            case 5 if not disk.exists(free) and not free.startswith(folder[: len(base) + 2]):
                disk.rename(folder, free)
            case 6 if pick.random() < 0.3:
                disk.remove_tree(folder)
            case 7 | 8 if file:
                file.pwritev([b"%d," % step], file.size())
            case 9 if file:
                files.remove(file)
                file.close()

    for step in range(150):
        try:
            call(step)
        except FileNotFoundError:
            results.append("absent")
        results.append([each.pread(1000, 0) for each in files])
        folders = (base, *(f"{base}/{each}" for each in FOLDERS))
        results.append([disk.list_dir(each) for each in folders if disk.is_dir(each)])
    for file in files:
        file.close()
    return results


@pytest.mark.parametrize("number", range(30))
def test_random_calls_give_the_same_as_on_this_machine(tmp_path, seed, number):
    real, strict = open_disk(sync_threads=1), strict_disk()
    expected = history(real, str(tmp_path), seed + number)
    assert history(ReopeningDisk(strict), "/base", seed + number) == expected
    assert strict.list_dir("/base") == real.list_dir(str(tmp_path))  # no orphan is left


def test_the_simulated_disk_refuses_what_windows_does():
    disk = strict_disk()
    disk.open("/base/closed", create=True).close()
    file = disk.open("/base/open", create=True)
    changes = (
        lambda: disk.rename("/base/closed", "/base/open"),
        lambda: disk.rename("/base/open", "/base/new"),
        lambda: disk.unlink("/base/open"),
        lambda: disk.rename("/base", "/moved"),
    )
    for change in changes:
        with pytest.raises(PermissionError):
            change()
    file.close()
    for change in changes:
        change()


def test_orphans_of_a_crash_are_deleted_by_the_next_owner():
    strict = strict_disk()
    disk = ReopeningDisk(strict)
    disk.open("/base/segment", create=True)
    disk.unlink("/base/segment")
    assert ReopeningDisk(strict).list_dir("/base") == []
    strict.kill()
    assert len(strict.list_dir("/base")) == 1
    (disk := ReopeningDisk(strict)).lock("/base/.lock")
    assert disk.list_dir("/base") == strict.list_dir("/base") == [".lock"]


def test_a_lock_and_a_failed_sync_follow_their_directory():
    strict = strict_disk()
    disk = ReopeningDisk(strict)
    release, file = disk.lock("/base/.lock"), disk.open("/base/f", create=True)
    strict.fail_writeback("/base/f")
    with pytest.raises(OSError, match="Input/output"):
        file.sync()
    disk.rename("/base", "/moved")
    with pytest.raises(OSError, match="earlier sync") as raised:
        disk.sync_files([file])
    assert raised.value.errno == errno.EIO
    with pytest.raises(BlockingIOError):
        disk.lock("/moved/.lock")
    release()
    disk.lock("/moved/.lock")


@pytest.mark.in_ci("1-*")
@pytest.mark.simulated
@pytest.mark.slow
@pytest.mark.parametrize("kind", [Seed, ClusterSeed])
@pytest.mark.seeds([1, 2, 3], release=4, turn_s=15)
def test_simulated_nodes_keep_their_invariants_under_windows_file_rules(monkeypatch, seed, kind):
    swarm = FaultPlan.swarm
    monkeypatch.setattr(FaultPlan, "swarm", lambda pick: replace(swarm(pick), windows_disks=True))
    assert kind(seed).execute() == []
