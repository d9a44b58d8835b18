"""No rotation loses or repeats a line, and a file that can't be found is named."""

import bz2
import gzip
import hashlib
import itertools
import os
import random
import shutil

import pytest

from barnabas.connect.connectors import tail as tail_module
from tests.connect.connectors.rotating import check_rotations, drain
from tests.connect.connectors.tailing import append, tail

STYLES = ["create", "nocreate", "copytruncate", "copy", "renamecopy"]
NAMES = ["app.log.{n}", "app.{n}.log", "app.log-2025{date:04}", "old/app.log.{n}"]


class Rotator:
    """What logrotate does to files, without the cost of a process. It deletes no generation."""

    def __init__(self, style, name, packed_from=None):
        self.style, self.name, self.packed_from = style, name, packed_from
        self.files, self.clock = [], itertools.count(1)

    def path(self, log, age):
        return log.parent / self.name.format(n=age + 1, date=101 + len(self.files) - age)

    def __call__(self, log):
        if not log.exists():
            return
        (log.parent / "old").mkdir(exist_ok=True)
        self.files.insert(0, None)
        for age in range(len(self.files) - 1, 0, -1):
            suffix = ".gz" if self.files[age].suffix == ".gz" else ""
            self.files[age] = self.files[age].rename(f"{self.path(log, age)}{suffix}")
        self.files[0] = new = self.path(log, 0)
        if self.style in ("create", "nocreate"):
            log.rename(new)
        else:
            shutil.copy(log, new)
        if self.style == "renamecopy":
            log.unlink()
        if self.style == "copytruncate":
            log.write_bytes(b"")
        elif self.style in ("create", "renamecopy"):
            log.touch()
        if self.style != "copy":  # rotations in one tick of the clock would have no order
            os.utime(new, ns=(0, new.stat().st_mtime_ns + next(self.clock)))
        if self.packed_from is not None and self.packed_from < len(self.files):
            plain = self.files[self.packed_from]
            self.files[self.packed_from] = packed = plain.with_name(plain.name + ".gz")
            packed.write_bytes(gzip.compress(plain.read_bytes(), 1))
            shutil.copystat(plain, packed)
            plain.unlink()


@pytest.mark.parametrize("rounds", [12, pytest.param(60, marks=pytest.mark.release)])
@pytest.mark.parametrize("style", STYLES)
@pytest.mark.slow
@pytest.mark.seeds
def test_random_writes_rotations_and_restarts(tmp_path, monkeypatch, seed, style, rounds):
    for number in range(rounds):
        draw = random.Random(f"{seed} {style} {number}")
        monkeypatch.setattr(tail_module, "READ_BYTES", draw.choice([300, 1 << 20]))
        rotate = Rotator(style, draw.choice(NAMES), draw.choice([None, 0, 1]))
        settings = {"rotated.folders": "old"}
        check_rotations(tmp_path / str(number), draw, rotate, steps=30, settings=settings)


@pytest.mark.parametrize("style", ["create", "copytruncate", "renamecopy"])
@pytest.mark.parametrize("packed_from", [None, 0, 1])
@pytest.mark.parametrize("down", [False, True])
def test_rotated_files_with_the_same_first_line_are_each_read_once(
    tmp_path, style, packed_from, down
):
    log, rotate = tmp_path / "app.log", Rotator(style, NAMES[0], packed_from)
    append(log, b"banner\n")
    with tail(tmp_path) as source:
        assert drain(source) == ["banner"]
        source.commit()
        for day in (b"mon", b"tue"):
            append(log, day + b"\n")
            rotate(log)
            append(log, b"banner\n")
        append(log, b"wed\n")
        if down:
            source.restart()
        assert drain(source) == ["mon", "banner", "tue", "banner", "wed"]


def test_a_file_that_grew_just_before_its_deletion_is_not_read_again_from_its_copy(tmp_path):
    log, rotate = tmp_path / "app.log", Rotator("renamecopy", NAMES[0], packed_from=1)
    append(log, b"one\n")
    os.utime(log, (1, 1))
    with tail(tmp_path, rotate_wait_ms=600_000) as source:
        assert drain(source) == ["one"]
        rotate(log)
        os.utime(log, (2, 2))  # the new file exists before the copy of the old one is complete
        os.utime(tmp_path / "app.log.1", (3, 3))
        source.commit()
        source.restart()
        assert drain(source) == []
        append(log, b"two\n")
        rotate(log)
        assert [record.value for record in source.poll()] == ["two"]
        source.commit()
        rotate(log)
        source.restart()
        assert drain(source) == []


def test_files_rotated_before_the_first_start_are_not_read(tmp_path):
    append(tmp_path / "app.log.1", b"history\n")
    (tmp_path / "app.log.2.bz2").write_bytes(bz2.compress(b"older\n"))
    append(tmp_path / "app.log", b"today\n")
    with tail(tmp_path) as source:
        assert drain(source) == ["today"]
        source.commit()
        append(tmp_path / "new.log.1", b"came and went\n")
        append(tmp_path / "new.log", b"")
        source.restart()
        assert drain(source) == ["came and went"]


@pytest.mark.parametrize("down", [False, True])
def test_a_rotated_file_that_cannot_be_found_is_reported(tmp_path, caplog, down):
    log = tmp_path / "app.log"
    append(log, b"one\n")
    with tail(tmp_path) as source:
        drain(source)
        source.commit()
        append(log, b"lost\n")
        Rotator("copytruncate", "old/app.log.{n}")(log)
        append(log, b"two\n")
        if down:
            source.restart()
        assert drain(source) == ["two"]
    assert f"{log} was rotated" in caplog.text
    assert "after its byte 4" in caplog.text


def test_archives_that_cannot_be_unpacked_are_reported(tmp_path, caplog):
    append(tmp_path / "app.log", b"one\n")
    with tail(tmp_path) as source:
        drain(source)
        append(tmp_path / "app.log.1.zst", b"packed")
        append(tmp_path / "app.log.2.gz", gzip.compress(b"cut off\n")[:-9])
        assert drain(source) == []
    assert "app.log.1.zst is not read" in caplog.text
    assert "app.log.2.gz is not read: it is damaged" in caplog.text


def test_lines_between_the_copy_and_the_truncation_repeat_nothing(tmp_path):
    log = tmp_path / "app.log"
    append(log, b"one\ntwo\n")
    with tail(tmp_path) as source:
        assert drain(source) == ["one", "two"]
        append(tmp_path / "app.log.1", b"one\n")
        log.write_bytes(b"three\n")
        assert drain(source) == ["three"]


def test_a_symlink_that_moves_to_each_days_file_is_followed(tmp_path):
    link = tmp_path / "app.log"
    append(tmp_path / "app-2025-01-01.log", b"mon\n")
    link.symlink_to("app-2025-01-01.log")
    with tail(tmp_path, "app.log") as source:
        assert drain(source) == ["mon"]
        source.commit()
        for day in (1, 2, 3):
            append(tmp_path / f"app-2025-01-0{day}.log", b"day %d\n" % day)
        link.unlink()
        link.symlink_to("app-2025-01-03.log")
        source.restart()
        assert drain(source) == ["day 1", "day 2", "day 3"]


def test_a_file_renamed_to_any_name_is_finished(tmp_path):
    append(tmp_path / "app.log", b"one\n")
    with tail(tmp_path) as source:
        drain(source)
        source.commit()
        append(tmp_path / "app.log", b"two\n")
        (tmp_path / "app.log").rename(tmp_path / "kept")
        source.restart()
        assert drain(source) == ["two"]


def test_a_folder_that_reappears_is_not_read_again(tmp_path):
    (logs := tmp_path / "logs").mkdir()
    append(logs / "app.log.1", b"history\n")
    append(logs / "app.log", b"one\n")
    with tail(logs) as source:
        drain(source)
        source.commit()
        logs.rename(tmp_path / "away")
        source.restart()
        assert drain(source) == []
        source.commit()
        (tmp_path / "away").rename(logs)
        assert drain(source) == []
        append(logs / "app.log", b"two\n")
        assert drain(source) == ["two"]


def test_more_files_than_max_open_files_are_all_read(tmp_path):
    def descriptors():
        return len(os.listdir("/dev/fd"))

    before = descriptors()
    with tail(tmp_path, max_open_files=5) as source:
        for line in (b"a", b"b"):
            for number in range(200):
                append(tmp_path / f"job-{number}.log", b"%b%d\n" % (line, number))
            assert sorted(drain(source)) == sorted(f"{line.decode()}{n}" for n in range(200))
            assert descriptors() <= before + 5


@pytest.mark.parametrize(
    "excluded", ["logs/secret.log", "./logs/s*", "secret.log", "**/secret.log"]
)
def test_exclusions_are_written_like_the_globs(tmp_path, monkeypatch, excluded):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "logs").mkdir()
    append(tmp_path / "logs/app.log", b"public\n")
    append(tmp_path / "logs/secret.log", b"private\n")
    (tmp_path / "logs/link.log").symlink_to("secret.log")
    with tail(tmp_path, "logs/*.log", files_exclude=excluded) as source:
        assert drain(source) == ["public"]


def test_offsets_by_inode_from_the_first_release_and_from_users(tmp_path):
    log = tmp_path / "app.log"
    append(tmp_path / "app.log.3", b"history\n")
    append(log, b"one\ntwo\n")
    by_inode = {"device": log.stat().st_dev, "inode": log.stat().st_ino}
    digest = hashlib.sha256(b"one\n" * 2).hexdigest()[:16]
    log.rename(tmp_path / "app.log.2")
    append(tmp_path / "app.log.1", b"three\n")
    append(log, b"four\nfive\n")
    source = tail(tmp_path)
    source.offsets = [(by_inode, {"path": str(log), "position": 4, "digest": digest})]
    with source:
        assert drain(source) == ["two", "three", "four", "five"]
        source.commit()
        by_inode["inode"] = log.stat().st_ino
        source.offsets = [*source.offsets, (by_inode, {"position": 5})]
        for expected in (["five"], []):
            source.restart()
            assert drain(source) == expected
            source.commit()
