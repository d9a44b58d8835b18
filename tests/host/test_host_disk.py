"""What only the machine's disk has: failing syncs, short writes, locks between processes."""

import errno
import fcntl
import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from barnabas.host.files import file as file_module
from barnabas.host.files import page_cache
from barnabas.host.files.disk import HostDisk
from barnabas.host.files.file import (
    CACHE_CHECK_BYTES,
    CACHE_CHECK_VALID_NS,
    SCRATCH_BYTES,
    HostFile,
)
from barnabas.host.files.file_region import SPANS_MAX, HostFileRegion
from barnabas.host.files.page_cache import AHEAD_BYTES
from barnabas.ports import Buffer


@pytest.fixture
def disk() -> Iterator[HostDisk]:
    """A disk of this machine."""
    disk = HostDisk(sync_threads=3)
    yield disk
    disk.close()


def make_files(disk: HostDisk, base: Path, count: int) -> list[HostFile]:
    """Open `count` new files."""
    return [disk.open(str(base / str(i)), create=True) for i in range(count)]


def fail_syncs(monkeypatch: pytest.MonkeyPatch, bad: set[int]) -> list[int]:
    """Make fdatasync fail for some descriptors; returns the list of all calls."""
    calls: list[int] = []
    real = os.fdatasync

    def fdatasync(fd: int) -> None:
        calls.append(fd)
        if fd in bad:
            raise OSError(errno.EIO, "Input/output error")
        real(fd)

    monkeypatch.setattr(os, "fdatasync", fdatasync)
    return calls


def test_failed_sync_is_never_retried(
    disk: HostDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (file,) = make_files(disk, tmp_path, 1)
    calls = fail_syncs(monkeypatch, {file.fileno()})
    with pytest.raises(OSError, match="Input/output error"):
        file.sync()
    for again in (file.sync, lambda: disk.sync_files([file])):
        with pytest.raises(OSError, match="earlier sync") as caught:
            again()
        assert caught.value.errno == errno.EIO
    assert len(calls) == 1


def test_group_sync_raises_once_and_syncs_the_others(
    disk: HostDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = make_files(disk, tmp_path, 5)
    calls = fail_syncs(monkeypatch, {files[1].fileno(), files[3].fileno()})
    with pytest.raises(OSError, match="Input/output error"):
        disk.sync_files(files)
    assert sorted(calls) == sorted(file.fileno() for file in files)
    with pytest.raises(OSError, match="earlier sync"):
        disk.sync_files([files[0], files[3]])
    assert len(calls) == 5  # a set with an abandoned file is not synced at all
    disk.sync_files([files[0], files[2]])


def test_one_thread_syncs_one_by_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    disk = HostDisk(sync_threads=1)
    files = make_files(disk, tmp_path, 4)
    calls = fail_syncs(monkeypatch, set())
    disk.sync_files(files)
    assert calls == [file.fileno() for file in files]
    assert disk._group_sync._pool is None


def test_short_writes_are_continued(
    disk: HostDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (file,) = make_files(disk, tmp_path, 1)
    real = os.pwritev

    def pwritev(fd: int, buffers: Sequence[Buffer], position: int) -> int:
        return real(fd, [b"".join(buffers)[:5]], position)

    monkeypatch.setattr(os, "pwritev", pwritev)
    monkeypatch.setattr(os, "pwrite", lambda fd, b, p: pwritev(fd, [b], p))
    assert file.pwritev([b"abcdefg", b"", b"hi", bytearray(b"jklmnopqrst")], 2) == 20
    assert file.pwritev([b"0123456789"], 22) == 10
    assert file.pread(99, 2) == b"abcdefghijklmnopqrst0123456789"


def test_a_write_without_progress_raises(
    disk: HostDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (file,) = make_files(disk, tmp_path, 1)
    monkeypatch.setattr(os, "pwritev", lambda *_: 0)
    with pytest.raises(OSError, match="no progress"):
        file.pwritev([b"a", b"b"], 0)


def test_short_reads_are_continued(
    disk: HostDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (file,) = make_files(disk, tmp_path, 1)
    file.pwritev([b"abcdefghij"], 0)
    real = os.pread
    monkeypatch.setattr(os, "pread", lambda fd, n, p: real(fd, min(n, 3), p))
    assert file.pread(8, 1) == b"bcdefghi"
    assert file.pread(99, 1) == b"bcdefghij"


@pytest.fixture
def nowait(monkeypatch: pytest.MonkeyPatch) -> None:
    """Take the path through `preadv`, also on a Python without the flag."""
    monkeypatch.setattr(file_module, "_RWF_NOWAIT", getattr(os, "RWF_NOWAIT", 0))


@pytest.mark.usefixtures("nowait")
def test_pread_nowait_declines_uncached_pages_and_unsupported_file_systems(
    disk: HostDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (file,) = make_files(disk, tmp_path, 1)
    file.pwritev([b"x" * 100], 0)
    for error in (errno.EAGAIN, errno.EOPNOTSUPP):

        def decline(*_: object, number: int = error) -> int:
            raise OSError(number, os.strerror(number))

        monkeypatch.setattr(os, "preadv", decline)
        assert file.pread_nowait(10, 0) is None
        assert file.pread_nowait(SCRATCH_BYTES + 1, 0) is None
    monkeypatch.setattr(os, "preadv", lambda *_: 7)
    assert file.pread_nowait(10, 0) is None  # short, and not at the end: the rest is cold
    assert len(file.pread_nowait(10, 93) or b"") == 7


@pytest.mark.usefixtures("nowait")
def test_a_large_pread_nowait_checks_the_page_cache_before_reading(
    disk: HostDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (file,) = make_files(disk, tmp_path, 1)
    size = 3 * AHEAD_BYTES
    file.pwritev([bytes(size)], 0)
    asked: list[int] = []
    cold: set[int] = set()

    def is_cached(_fd: int, position: int) -> bool:
        asked.append(position)
        return position not in cold

    monkeypatch.setattr(page_cache, "_is_cached", is_cached)
    assert file.pread_nowait(CACHE_CHECK_BYTES - 1, 0) == bytes(CACHE_CHECK_BYTES - 1)
    assert asked == []
    assert file.pread_nowait(CACHE_CHECK_BYTES, 5) == bytes(CACHE_CHECK_BYTES)
    ends = {5, 5 + CACHE_CHECK_BYTES - 1, 5 + CACHE_CHECK_BYTES + AHEAD_BYTES - 1}
    assert set(asked) == ends
    monkeypatch.setattr(os, "preadv", lambda *_: pytest.fail("it read"))
    for page in ends:
        cold = {page}
        assert file.pread_nowait(CACHE_CHECK_BYTES, 5) is None
    cold = {size - 1}  # nothing is read ahead beyond the end
    assert file.pread_nowait(2 * CACHE_CHECK_BYTES, size - CACHE_CHECK_BYTES) is None


def test_is_warm_follows_the_kernels_page_cache(disk: HostDisk, tmp_path: Path) -> None:
    (file,) = make_files(disk, tmp_path, 1)
    file.pwritev([b"x" * (4 * CACHE_CHECK_BYTES)], 0)
    assert page_cache.is_warm(file.fileno(), CACHE_CHECK_BYTES, 0, file.size())
    file.sync()
    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    held = page_cache.is_warm(
        file.fileno(), CACHE_CHECK_BYTES, 0, file.size()
    )  # tmpfs, or an old Linux
    assert (file.pread_nowait(CACHE_CHECK_BYTES, 0) is None) or held
    assert page_cache.is_warm(file.fileno(), CACHE_CHECK_BYTES, 0, file.size()) == held
    assert file.pread(CACHE_CHECK_BYTES, 0) == b"x" * CACHE_CHECK_BYTES
    assert page_cache.is_warm(file.fileno(), CACHE_CHECK_BYTES, 0, file.size())


def test_a_span_is_returned_only_when_all_its_pages_are_cached(
    disk: HostDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("barnabas.host.files.file.CACHE_CHECK_VALID_NS", 0)
    (file,) = make_files(disk, tmp_path, 1)
    file.pwritev([bytes(5 * page_cache.PAGE)], 0)
    assert file.span_nowait(5 * page_cache.PAGE, 1) is None, "beyond the end"
    for cached, there in ((4, True), (3, False), (None, False)):
        monkeypatch.setattr(page_cache, "_cached_pages", lambda *_, cached=cached: cached)
        # From the end of the first page to the beginning of the fourth: four pages.
        span = file.span_nowait(2 * page_cache.PAGE + 2, page_cache.PAGE - 1)
        assert (span is not None) is there, cached


def test_sequential_reads_share_one_page_cache_check_until_it_expires(
    disk: HostDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    page, now, asked = page_cache.PAGE, [1], [0]

    def cached(_fd: int, n: int, position: int) -> int:
        asked[0] += 1
        return (position + n - 1) // page - position // page + 1

    monkeypatch.setattr(page_cache, "_cached_pages", cached)
    monkeypatch.setattr("barnabas.host.files.file.perf_counter_ns", lambda: now[0])
    (file,) = make_files(disk, tmp_path, 1)
    file.pwritev([bytes(80 * page)], 0)
    for position in range(0, 80 * page, page):
        assert file.span_nowait(page, position) is not None
    assert asked[0] < 10
    assert file.span_nowait(page, 79 * page + 1) is None, "beyond the end"
    asked[0] = 0
    now[0] += CACHE_CHECK_VALID_NS
    assert file.span_nowait(page, 40 * page) is not None
    assert asked[0], "what was seen long ago may be gone"
    file.truncate(page)
    assert file.span_nowait(page, 40 * page) is None


def test_the_read_ahead_range_must_be_cached_too(monkeypatch: pytest.MonkeyPatch) -> None:
    page, ahead = page_cache.PAGE, page_cache.AHEAD_BYTES
    size, cold = 10 * ahead, 5 * ahead

    def cached(_fd: int, n: int, position: int) -> int:
        """All that lies before `cold`."""
        return max(0, min(position + n, cold) - position + page - 1) // page

    monkeypatch.setattr(page_cache, "_cached_pages", cached)
    assert page_cache.is_fully_cached(0, page, 3 * ahead, size)
    assert not page_cache.is_fully_cached(0, page, 4 * ahead, size)
    assert page_cache.cached_until(0, 0, size) == ahead
    assert page_cache.cached_until(0, 3 * ahead, size) == 4 * ahead
    assert page_cache.cached_until(0, 3 * ahead + page, size) == 3 * ahead + page
    assert page_cache.cached_until(0, 4 * ahead, cold) == cold
    assert page_cache.cached_until(0, cold, cold) == cold


def test_the_number_of_open_spans_is_bounded(
    disk: HostDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(page_cache, "_cached_pages", lambda *_: 1)
    (file,) = make_files(disk, tmp_path, 1)
    file.pwritev([b"x"], 0)
    spans = [file.span_nowait(1, 0) for _ in range(SPANS_MAX)]
    assert None not in spans
    assert file.span_nowait(1, 0) is None
    spans.pop()
    assert file.span_nowait(1, 0) is not None


def test_a_span_outlives_its_file(disk: HostDisk, tmp_path: Path) -> None:
    (file,) = make_files(disk, tmp_path, 1)
    file.pwritev([bytes(range(200))], 0)
    span = HostFileRegion(file.fileno(), 100, 50)
    file.close()
    (tmp_path / "0").unlink()
    assert len(span) == 100
    assert span.read(30) == bytes(range(80, 150))
    assert file.span_nowait(10, 0) is None


def test_a_span_of_a_truncated_file_raises_eof_error(disk: HostDisk, tmp_path: Path) -> None:
    (file,) = make_files(disk, tmp_path, 1)
    file.pwritev([bytes(200)], 0)
    span = HostFileRegion(file.fileno(), 100, 50)
    file.truncate(120)
    with pytest.raises(EOFError, match="30 bytes too early"):
        span.read(0)


def test_without_nowait_only_pages_known_to_be_cached_are_read(
    disk: HostDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (file,) = make_files(disk, tmp_path, 1)
    monkeypatch.setattr(file_module, "_RWF_NOWAIT", None)
    file.pwritev([b"abcd"], page_cache.PAGE - 2)
    for pages, expected in ((2, b"abcd"), (1, None), (None, None)):
        monkeypatch.setattr(page_cache, "_cached_pages", lambda *_, pages=pages: pages)
        assert file.pread_nowait(99, page_cache.PAGE - 2) == expected


HOLD = """
import fcntl, sys
f = open(sys.argv[1], "r+")
fcntl.lockf(f, fcntl.LOCK_EX | fcntl.LOCK_NB)
print("held", flush=True)
sys.stdin.read()
"""


@pytest.mark.processes
def test_lock_conflicts_with_a_posix_lock_of_another_process(
    disk: HostDisk, tmp_path: Path
) -> None:
    path = str(tmp_path / ".lock")
    release = disk.lock(path)
    command = [sys.executable, "-c", HOLD, path]
    refused = subprocess.run(command, input="", capture_output=True, text=True, check=False)
    assert "BlockingIOError" in refused.stderr
    disk.open(path).close()  # would drop a plain POSIX lock
    refused = subprocess.run(command, input="", capture_output=True, text=True, check=False)
    assert "BlockingIOError" in refused.stderr
    release()
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as other:
        assert other.stdout is not None
        assert other.stdout.readline() == "held\n"
        with pytest.raises(BlockingIOError):
            disk.lock(path)
        other.communicate()
    disk.lock(path)()


@pytest.mark.processes
def test_lock_where_the_platform_has_only_posix_locks(
    disk: HostDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("barnabas.host.files.locks._OFD_SETLK", None)
    path = str(tmp_path / ".lock")
    release = disk.lock(path)
    refused = subprocess.run(
        [sys.executable, "-c", HOLD, path], input="", capture_output=True, text=True, check=False
    )
    assert "BlockingIOError" in refused.stderr
    release()

    def denied(*_: object) -> None:
        raise PermissionError(errno.EACCES, "Permission denied")

    monkeypatch.setattr(fcntl, "lockf", denied)
    with pytest.raises(BlockingIOError):
        disk.lock(path)


def test_files_are_not_inherited(disk: HostDisk, tmp_path: Path) -> None:
    (file,) = make_files(disk, tmp_path, 1)
    assert not os.get_inheritable(file.fileno())


def test_removal_survives_a_race(
    disk: HostDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "a" / "b").mkdir(parents=True)
    real = shutil.rmtree
    raised: list[int] = []

    def rmtree(path: str, ignore_errors: bool = False) -> None:
        if not raised:
            raised.append(1)
            raise FileNotFoundError(errno.ENOENT, "vanished", path)
        real(path, ignore_errors=ignore_errors)

    monkeypatch.setattr(shutil, "rmtree", rmtree)
    disk.remove_tree(str(tmp_path / "a"))
    assert os.listdir(tmp_path) == []


def test_exists_and_is_dir_raise_errors_other_than_not_found(
    disk: HostDisk, tmp_path: Path
) -> None:
    (loop := tmp_path / "loop").symlink_to(loop)
    for look in (disk.exists, disk.is_dir):
        with pytest.raises(OSError, match="loop"):
            look(str(loop))
        assert not look(str(tmp_path / "absent"))


def test_files_are_synced_when_no_thread_can_start(
    disk: HostDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def none_left(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    synced: list[int] = []
    monkeypatch.setattr(threading.Thread, "start", none_left)
    monkeypatch.setattr("barnabas.host.files.file.sync_data", synced.append)
    files = make_files(disk, tmp_path, 5)
    disk.sync_files(files)
    assert synced == [file.fileno() for file in files]
