"""Kafka's file source and sink, and the offsets file of a standalone worker."""

import asyncio
import base64
from unittest.mock import ANY

import pytest

from barnabas.connect import ConnectError, Record, Schema
from barnabas.connect.connectors import file
from barnabas.connect.runtime.logs import FileLog
from barnabas.connect.runtime.offset_store import OffsetTable
from barnabas.connect.testing import SinkHarness, SourceHarness

JAVA_OFFSETS = base64.b64decode(
    "rO0ABXNyABFqYXZhLnV0aWwuSGFzaE1hcAUH2sHDFmDRAwACRgAKbG9hZEZhY3RvckkACXRocmVzaG9sZHhwP0AA"
    "AAAAAAx3CAAAABAAAAADdXIAAltCrPMX+AYIVOACAAB4cAAAABZbImEiLHsiZmlsZW5hbWUiOiJ4In1ddXEAfgAC"
    "AAAADnsicG9zaXRpb24iOjR9dXEAfgACAAAAGVsiZ29uZSIseyJmaWxlbmFtZSI6InkifV1wdXEAfgACAAAAFlsi"
    "YiIseyJmaWxlbmFtZSI6InkifV11cQB+AAIAAAAOeyJwb3NpdGlvbiI6N314"
)
"""Written by Kafka 4.3.1's FileOffsetBackingStore."""


def values(harness):
    return [record.value for record in harness.read()]


@pytest.mark.parametrize("block", [4, 5, 7, 1 << 20])
def test_lines_and_positions_do_not_depend_on_the_blocks_read(tmp_path, monkeypatch, block):
    monkeypatch.setattr(file, "READ_BYTES", block)
    path, data = tmp_path / "in", "\ufeffa\r\n007\r\rzwölf \u2028\x0c\n\n".encode()
    path.write_bytes(data + b"open")
    with SourceHarness("FileStreamSource", {"file": path, "topic": "t", "batch.size": 2}) as source:
        lines = [record.value for _ in range(len(data)) for record in source.poll()]
        assert lines == ["a", "007", "", "zwölf \u2028\x0c", ""]
        assert source.commit() == [
            ({"filename": str(path)}, {"position": len(data), "digest": ANY})
        ]


def test_a_file_is_awaited_resumed_and_read_again_when_truncated(tmp_path):
    path = tmp_path / "in"
    with SourceHarness("FileStreamSource", {"file": path, "topic": "t"}) as source:
        assert values(source) == []
        path.write_bytes(b"one\n")
        assert values(source) == ["one"]
        source.commit()
        path.write_bytes(b"one\nl\xe4tin\ntwo\n")
        source.restart()
        assert values(source) == ["two"]
        ((record, error),) = source.reported
        assert (record.value, "line at byte 4 is not UTF-8" in str(error)) == (b"l\xe4tin", True)
        path.write_bytes(b"new\n")
        assert values(source) == ["new"]


@pytest.mark.parametrize("down", [False, True])
@pytest.mark.parametrize("renamed", [False, True])
def test_a_file_that_replaces_another_is_read_from_the_start(tmp_path, caplog, down, renamed):
    path = tmp_path / "in"
    path.write_bytes(b"one\n")
    source = SourceHarness("FileStreamSource", {"file": path, "topic": "t"})
    source.offsets = [({"filename": str(path)}, {"position": 4})]
    with source:
        path.write_bytes(b"one\ntwo\n")
        assert values(source) == ["two"]
        source.commit()
        if renamed:
            path.rename(tmp_path / "old")
        path.write_bytes(b"a longer line\nand another\n")
        if down:
            source.restart()
        assert values(source) == ["a longer line", "and another"]
    assert "after byte 8" in caplog.text


def test_utf_16_is_refused_by_name(tmp_path):
    (tmp_path / "in").write_text("a\n", "utf-16")
    with (
        SourceHarness("FileStreamSource", {"file": tmp_path / "in", "topic": "t"}) as source,
        pytest.raises(ConnectError, match="is UTF-16"),
    ):
        source.poll()


def test_the_sink_prints_values_as_java_does_and_repeats_what_was_not_committed(tmp_path):
    schema = Schema.struct({"a": Schema.INT32, "b": Schema.BOOLEAN})
    with SinkHarness("FileStreamSink", {"file": tmp_path / "out"}) as sink:
        sink.put(["text", None, Record("test", {"a": 1, "b": True}, value_schema=schema)])
        assert sink.commit() == {("test", 0): 3}
        sink.put(["twice"])
        sink.restart()
    assert (tmp_path / "out").read_text() == "text\nnull\nStruct{a=1,b=true}\ntwice\ntwice\n"


def test_javas_offsets_file_is_read_and_kept_and_workers_may_share_it(tmp_path):
    path = tmp_path / "offsets"
    path.write_bytes(JAVA_OFFSETS)

    async def scenario():
        tables = [OffsetTable(FileLog(path)) for _ in range(3)]
        for table in tables[:2]:
            await table.log.start(table.apply)
        await tables[0].log.append(tables[0].entries("a", [({"filename": "x"}, {"position": 9})]))
        await tables[1].log.append(tables[1].entries("c", [({"p": 1}, {"o": 2})]))
        await tables[2].log.start(tables[2].apply)
        return {name: list(found.values()) for name, found in tables[2].offsets.items()}

    assert asyncio.run(scenario()) == {
        "a": [({"filename": "x"}, {"position": 9})],
        "b": [({"filename": "y"}, {"position": 7})],
        "c": [({"p": 1}, {"o": 2})],
    }
    assert (tmp_path / "offsets.java").read_bytes() == JAVA_OFFSETS


def test_the_sink_reopens_a_renamed_or_deleted_file_and_ends_a_torn_line(tmp_path):
    path = tmp_path / "out"
    path.write_text("to")
    with SinkHarness("FileStreamSink", {"file": path}) as sink:
        sink.put(["torn"])
        old = path.rename(tmp_path / "out.1")
        sink.put(["renamed"])
        assert (old.read_text(), path.read_text()) == ("to\ntorn\n", "renamed\n")
        path.unlink()
        sink.put(["deleted"])
    assert path.read_text() == "deleted\n"
