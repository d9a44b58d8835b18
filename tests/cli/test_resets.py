"""Where a group is to go on: words, steps and files."""

from pathlib import Path

import pytest

from barnabas.cli.admin.resets import parse_reset, parse_scope, read_file
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.resets import Scope, within

NAME = ("t", 0)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    "text",
    [
        "topic,partition,offset\r\nt,0,1\r\n,,\r\n",
        "t;0;1",
        "Saved\n\nOffset\tTopic\tPartition\n1\tt\t0\n",
    ],
)
def test_offset_files_are_read_however_they_were_saved(tmp_path, text, encoding):
    file = tmp_path / "offsets.csv"
    file.write_bytes(text.encode(encoding))
    assert read_file(str(file)) == {NAME: 1}


def test_offsets_are_read_from_a_csv_file(tmp_path: Path) -> None:
    file = tmp_path / "offsets.csv"
    file.write_text('"t",0,7\n\nt, 1, 8\n')
    offsets = read_file(str(file))
    assert offsets == {("t", 0): 7, ("t", 1): 8}


@pytest.mark.parametrize("line", ["t,0", "t,x,1", "t,0,1,2"])
def test_an_invalid_line_is_refused_with_its_number(tmp_path: Path, line: str) -> None:
    file = tmp_path / "offsets.csv"
    file.write_text(f"t,0,1\n{line}\n")
    with pytest.raises(Failure, match="line 2") as raised:
        read_file(str(file))
    assert raised.value.code == Exit.USAGE


@pytest.mark.parametrize("data", ["t,0,1\nä,0,1\n".encode("latin-1"), b"", b"\n\n"])
def test_an_unreadable_offsets_file_is_a_usage_error(tmp_path: Path, data: bytes) -> None:
    file = tmp_path / "offsets.csv"
    file.write_bytes(data)
    with pytest.raises(Failure, match=r"offsets\.csv") as raised:
        read_file(str(file))
    assert raised.value.code == Exit.USAGE


def test_a_spreadsheets_offsets_file_is_read(tmp_path: Path) -> None:
    file = tmp_path / "offsets.csv"
    file.write_text("t,0,1\n", encoding="utf-8-sig")
    assert read_file(str(file)) == {("t", 0): 1}


def test_an_offsets_file_is_filtered_to_the_named_topics_and_partitions() -> None:
    offsets = {("orders", 0): 1, ("users", 1): 2, ("users", 0): 3}
    assert within(offsets, []) == [("orders", 0), ("users", 0), ("users", 1)]
    assert within(offsets, [Scope("users")]) == [("users", 0), ("users", 1)]
    assert within(offsets, [Scope("users", (1,)), Scope("orders")]) == [("orders", 0), ("users", 1)]


@pytest.mark.parametrize("text", ["others", "users:0,2", "users:", "users:x", "users:²"])
def test_partitions_that_are_invalid_or_not_in_the_file_are_refused(text: str) -> None:
    with pytest.raises(Failure) as raised:
        within({("users", 0): 3}, [parse_scope(text)])
    assert raised.value.code == Exit.USAGE


@pytest.mark.parametrize(("to", "shift"), [(None, None), ("end", 1), ("somewhere", None)])
def test_a_reset_needs_exactly_one_valid_target(to: str | None, shift: int | None) -> None:
    with pytest.raises(Failure):
        parse_reset(to, shift, None)
