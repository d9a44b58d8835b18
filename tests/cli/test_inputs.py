"""Files as people save them give the records of a clean file, or a message that names the cause."""

import json
import logging

import pytest
from hypothesis import given
from hypothesis import strategies as st

from barnabas.cli.common.output import table
from barnabas.cli.records.formats import (
    FieldReader,
    JsonReader,
    RawReader,
    for_terminal,
    template_writer,
)
from barnabas.cli.records.inputs import CsvInput, ExactInput, LineInput
from barnabas.client.positions import parse_start
from barnabas.launch.logs import HumanFormatter, JsonFormatter
from barnabas.operations.escaping import printable_json
from barnabas.records.record import Record

LIMIT = 1000


def read(source, data, step=None):
    step = step or len(data) or 1
    pieces = [data[at : at + step] for at in range(0, len(data), step)]
    records = [record for piece in pieces for record in source.feed(piece, False)]
    return [(each.key, each.value) for each in records + source.feed(b"", True)]


@pytest.mark.parametrize("step", [1, None])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])
def test_keyed_lines(encoding, step):
    source = LineInput(RawReader(b"\t", b"NULL", (), skip_blank=True), None, LIMIT)
    data = "zoë\ttea\r\n\r\n \r\nzoë\tNULL\r\n".encode(encoding)
    assert read(source, data, step) == [("zoë".encode(), b"tea"), ("zoë".encode(), None)]


@pytest.mark.parametrize("data", [b"a\rb\r", b"a\n\nb\n\n"])
def test_plain_lines(data):
    source = LineInput(RawReader(None, None, (), skip_blank=True), None, LIMIT)
    assert read(source, data) == [(None, b"a"), (None, b"b")]


def document(reader=None):
    reader = reader or RawReader(None, None, ())
    return LineInput(reader, None, 100_000, may_be_json=True, suffix=".json")


TEXTS = st.text('a é"\\[]{},:\n')
VALUES = st.recursive(
    st.none() | st.integers() | TEXTS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(TEXTS, inner, max_size=3),
    max_leaves=6,
)


@given(st.lists(VALUES, max_size=4), st.sampled_from([None, 2, "\t"]), st.integers(4, 40))
def test_the_items_of_a_json_array_wherever_its_chunks_end(items, indent, step):
    items = [{}, *items] if items and indent is None else items
    data = json.dumps(items, indent=indent, ensure_ascii=False).encode()
    compact = [json.dumps(each, ensure_ascii=False, separators=(",", ":")) for each in items]
    assert [value.decode() for _, value in read(document(), data, step)] == compact


@pytest.mark.parametrize(
    ("data", "values"),
    [
        (b'{\n "a": 1.10\n}\n{\n "a": 1e400\n}\n', [b'{"a":1.10}', b'{"a":1e400}']),
        (b"[1, 2]\n[3]\n", [b"[1, 2]", b"[3]"]),
        (b'{"a": 1}\n', [b'{"a": 1}']),
        (b"[0.1, 0.2]\n", [b"[0.1, 0.2]"]),
        (b'{"a": NaN}\n{"a": 1}\n', [b'{"a": NaN}', b'{"a": 1}']),
    ],
)
def test_json_objects_and_json_lines(data, values):
    assert [value for _, value in read(document(), data)] == values


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (b'[\n{"id": 1},\n{"id": 2},\n]', "line 4: the array has a comma"),
        (b'// exported\n[\n{"id": 1}]', "line 1: this is neither"),
        (b'[\n{"id": 1}\n{"id": 2}]', "line 2: in the item"),
        (b'[\n{"id": 1},\n{"id": 2', "cut off"),
        (b'[\n{"id": 1}]\nmore', "line 3: this is neither"),
        (b'[\n{"id": 1},\n\n{"di": 2}]', "line 4: .*id"),
    ],
)
def test_broken_json_names_its_line(data, said):
    with pytest.raises(ValueError, match=said):
        read(document(FieldReader("id", ())), data)


def test_a_broken_line_of_json_lines_is_named():
    source = LineInput(RawReader(None, None, ()), None, LIMIT, guessed=True, suffix=".jsonl")
    read(source, b'{"a": 1}\n{"a": 2,}\n{\n', 5)
    assert source.warnings == ["line 2 is not JSON; such lines are sent as they are"]


def test_a_delimiter_and_whole_are_exact():
    data, reader = b"\xef\xbb\xbfa\r\n\n", RawReader(None, None, ())
    assert read(ExactInput(reader, b"\n", LIMIT), data) == [(None, data[:5]), (None, b"")]
    assert read(ExactInput(reader, None, LIMIT), data) == [(None, data)]
    assert read(ExactInput(reader, None, LIMIT), b"") == [(None, b"")]
    with pytest.raises(ValueError, match=r"-X max\.request\.size"):
        read(ExactInput(reader, None, LIMIT), bytes(2 * LIMIT), 100)


@pytest.mark.parametrize("step", [1, None])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize(
    "text",
    [
        'id,name\n007,"Zoë, ""Z""\n€"\n',
        'id;name\r\n\r\n007;"Zoë, ""Z""\n€"\r\n;\r\n',
        'id, name\n007, "Zoë, ""Z""\n€"\n',
        'sep=|\nid|name|\n007|"Zoë, ""Z""\n€"|',
        ' id\tname\n007\t"Zoë, ""Z""\n€"\n',
    ],
)
def test_csv(text, encoding, step):
    [(key, value)] = read(CsvInput((), key_field="id"), text.encode(encoding), step)
    assert (key, json.loads(value)) == (b"007", {"id": "007", "name": 'Zoë, "Z"\n€'})


def test_csv_with_a_title_or_without_a_header():
    rows = [(None, b'{"a":"1,5","b":"x"}')]
    assert read(CsvInput(()), b"Report;\n\na;b\n1,5;x\n") == rows
    assert read(CsvInput((), columns=["a", "b"], separator=";"), b"1,5;x\n") == rows


@pytest.mark.parametrize(
    ("data", "told"),
    [
        (b"id,b\n1,2,3\n", "line 2: the header has 2 columns, this row has 3"),
        (b"id,id\n1,2\n", "'id' twice"),
        (b'id,b\n1,"2\n', "line 2: a quote is not closed"),
        (b"id,b\n1,\xe9\n", "line 2: .* not UTF-8"),
        (b"1,ann\n2,bob\n", "--columns"),
        (b"a,b\n1,2\n", "no column 'id'; the columns are a, b"),
        (b"PK\x03\x04\x14\0\xf7!", "line 1: a NUL byte"),
        ("id,b\n1,2\n".encode("utf-16-le"), "without a byte order mark"),
    ],
)
def test_bad_csv_names_the_cause(data, told):
    with pytest.raises(ValueError, match=told):
        read(CsvInput((), key_field="id"), data)


def test_json_keeps_exact_numbers_and_reads_timestamp_minus_one_as_unset():
    value = b'{"amount":12345678901234567.89,"p":1.10,"big":1e400}'
    [record] = JsonReader(())([b'{"timestamp":-1,"value":%b}' % value])
    assert (record.value, record.timestamp) == (value, None)
    [record] = FieldReader("a.p", ())([b'{"a": %b}' % value])
    assert record[:2] == (b"1.10", b'{"a": %b}' % value)


@pytest.mark.parametrize(
    ("line", "told"),
    [
        (b"[", "a JSON array, not JSON Lines"),
        (b"{", "does not end on its line"),
        (b'{"id":1}', "plain JSON Lines load without -f json"),
        (b'{"value":NaN}', "NaN"),
        (b'{"value":' + b"[" * 100_000, "too deep"),
    ],
    ids=range(5),
)
def test_bad_json_names_the_cause(line, told):
    with pytest.raises(ValueError, match=told):
        list(JsonReader(())([line]))


@pytest.mark.parametrize("text", ["1970-01-01T00:00+09:00", "0001-01-01", "1969-12-31T23:59:59Z"])
def test_a_time_before_1970_is_clamped_to_zero(text):
    assert parse_start(text).number == 0


def test_control_characters_are_escaped_in_terminal_output_and_logs(capsys):
    name, shown = "a\x1b[2J\n\x9b\u202e", r"a\x1b[2J\n\x9b\u202e"
    table(["GROUP"], [[name]])
    assert capsys.readouterr().out == f"GROUP\n{shown}\n"
    event = logging.makeLogRecord({"msg": name, "name": "x", "levelname": "INFO", "client": name})
    assert HumanFormatter(colour=False).format(event).endswith(f"{shown} client={shown}")
    assert JsonFormatter().format(event).isascii()
    assert json.loads(printable_json(json.dumps(name, ensure_ascii=False))) == name
    record = Record(3, 9, None, name.encode(), ((name, b"\xff"),))
    write = for_terminal(template_writer(r"%t/%p@%o %T %k %K %S %s %h 1%%\n", b"-"))
    assert write("t", 1, "", [record]).decode() == f"t/1@3 9 - -1 11 {shown} {shown}=\\xff 1%\n"
