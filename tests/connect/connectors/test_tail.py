"""Log tailing on real files."""

import gzip
import shutil
import sys

import pytest

from barnabas.connect import ConfigError
from barnabas.connect.testing import SourceHarness
from tests.connect.connectors.tailing import append, tail


def lines(source):
    return [record.value for _ in range(3) for record in source.read()]


def test_follows_new_files_and_waits_for_line_ends(tmp_path):
    append(tmp_path / "a.log", b"\xef\xbb\xbfone\r\ntw")
    with tail(tmp_path) as source:
        assert [(r.key, r.value) for r in source.read()] == [(str(tmp_path / "a.log"), "one")]
        append(tmp_path / "a.log", b"o\n\ncaf\xe9\n")
        append(tmp_path / "b.log", b"other\n")
        append(tmp_path / "b.txt", b"no match\n")
        assert lines(source) == ["two", "", "caf\\xe9", "other"]
        source.commit()
        append(tmp_path / "a.log", b"again\n")
        assert lines(source) == ["again"]
        source.restart()
        assert lines(source) == ["again"]


def rename(log):
    log.rename(f"{log}.1")


def copy_and_truncate(log):
    shutil.copy(log, f"{log}.1")
    log.write_bytes(b"")


@pytest.mark.parametrize("glob", ["*.log", "*.log*"])
@pytest.mark.parametrize("down", [False, True])
@pytest.mark.parametrize("rotate", [rename, copy_and_truncate])
def test_rotation_loses_and_repeats_nothing(tmp_path, rotate, down, glob):
    log = tmp_path / "app.log"
    append(log, b"first\n")
    (tmp_path / "app.log.2.gz").write_bytes(gzip.compress(b"old\n"))
    with tail(tmp_path, glob) as source:
        assert lines(source) == ["first"]
        source.commit()
        append(log, b"unread at rotation\n")
        rotate(log)
        append(log, b"a line that is longer than all that the old file had\n")

        if down:
            source.restart()
        assert [line[:6] for line in lines(source)] == ["unread", "a line"]
        source.commit()
        source.restart()
        assert lines(source) == []


def test_a_writer_may_finish_the_rotated_file(tmp_path):
    log = tmp_path / "app.log"
    append(log, b"one\n")
    with tail(tmp_path, rotate_wait_ms=600_000) as source, log.open("ab", buffering=0) as writer:
        assert lines(source) == ["one"]
        log.unlink()
        assert lines(source) == []
        writer.write(b"late\n")
        assert lines(source) == ["late"]


def test_unfinished_lines_survive_truncation_and_deletion(tmp_path):
    log = tmp_path / "app.log"
    append(log, b"one\ncut")
    with tail(tmp_path, rotate_wait_ms=0) as source:
        assert lines(source) == ["one"]
        log.write_bytes(b"\0" * 7 + b"two\nlast")
        assert lines(source) == ["cut", "two"]
        log.unlink()
        assert lines(source) == ["last"]


def test_multi_line_records(tmp_path):
    log = tmp_path / "app.log"
    append(log, b"2024 ERROR boom\r\nTraceback\r\n  File x\r\n2024 INFO next\n")
    with tail(tmp_path, multiline_pattern=r"\d{4} ", multiline_timeout_ms=600_000) as source:
        assert lines(source) == ["2024 ERROR boom\nTraceback\n  File x"]
        offsets = source.commit()
    append(log, b"  more\n")
    source = tail(tmp_path, multiline_pattern=r"\d{4} ", multiline_timeout_ms=0)
    source.offsets = offsets
    with source:
        assert lines(source) == ["2024 INFO next\n  more"]


def test_start_at_the_end_applies_once(tmp_path):
    append(tmp_path / "a.log", b"old\nhalf")
    with tail(tmp_path, start_position="end") as source:
        assert lines(source) == []
        source.commit()
        append(tmp_path / "a.log", b" a line\n")
        append(tmp_path / "b.log", b"made while down\n")
        source.restart()
        assert sorted(lines(source)) == ["half a line", "made while down"]


def test_long_lines_are_split_between_characters(tmp_path):
    append(tmp_path / "a.log", ("a" + "é" * 100).encode())
    with tail(tmp_path, max_record_bytes=16) as source:
        pieces = lines(source)
        append(tmp_path / "a.log", b"\n")
        pieces += lines(source)
    assert "".join(pieces) == "a" + "é" * 100
    assert max(len(piece.encode()) for piece in pieces) == 16


def test_undecodable_lines_and_utf16_files_are_reported(tmp_path):
    (tmp_path / "a.log").write_text("windows\n", "utf-16")
    append(tmp_path / "b.log", b"caf\xe9\nfine\n")
    with tail(tmp_path, invalid_bytes="report") as source:
        assert lines(source) == ["fine"]
        first, second = sorted(str(error) for _, error in source.reported)
    assert "UTF-16" in first
    assert "set encoding" in second


def test_stays_in_the_allowed_folders(tmp_path):
    (allowed := tmp_path / "allowed").mkdir()
    append(tmp_path / "private.log", b"private\n")
    (allowed / "link.log").symlink_to(tmp_path / "private.log")
    worker = {"connector.allowed.paths": allowed}
    with pytest.raises(ConfigError, match="outside the allowed folders"):
        SourceHarness("LogTailSource", {"files": tmp_path / "*", "topic": "t"}, worker=worker)
    config = {"files": f"{allowed}/*.log,{allowed}/../allowed/**/../*.log", "topic": "t"}
    with SourceHarness("LogTailSource", config, worker=worker) as source:
        assert lines(source) == []


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux's leases")
def test_a_rotated_files_last_line_waits_for_its_writer(tmp_path, caplog):
    log = tmp_path / "a.log"
    with tail(tmp_path, rotate_wait_ms=0) as source:
        with log.open("wb", buffering=0) as writer:
            writer.write(b"one\ntw")
            assert lines(source) == ["one"]
            rename(log)
            assert lines(source) == []
            writer.write(b"o\nthr")
        assert lines(source) == ["two", "thr"]
        append(tmp_path / "a.log.1", b"ee\n")
        assert lines(source) == ["ee"]
    assert "was sent before it was complete" in caplog.text


def test_utf16_is_refused_when_reading_starts_at_the_end(tmp_path):
    append(tmp_path / "a.log", "\ufeffold\r\n".encode("utf-16-le"))
    with tail(tmp_path, start_position="end") as source:
        source.read()
        append(tmp_path / "a.log", "new\r\n".encode("utf-16-le"))
        assert lines(source) == []
        assert ["UTF-16" in str(error) for _, error in source.reported] == [True]


@pytest.mark.parametrize("encoding", ["utf-8", "shift_jis", "euc_jp", "gb18030"])
def test_a_long_line_is_split_between_characters(tmp_path, encoding):
    text = "a" + "表示" * 20
    append(tmp_path / "a.log", f"{text}\n".encode(encoding))
    with tail(tmp_path, encoding=encoding, max_record_bytes=32) as source:
        assert "".join(lines(source)) == text


def test_lines_that_end_with_cr_alone_log_a_warning(tmp_path, caplog):
    append(tmp_path / "a.log", b"one\rtwo\r")
    with tail(tmp_path) as source:
        assert lines(source) == []
    assert "CR alone" in caplog.text
