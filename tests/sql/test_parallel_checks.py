"""The check on other threads passes only values that change nothing, wherever the chunks end."""

import copy
import json
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from barnabas.client.record_formats import RecordDecoder
from barnabas.records.builder import build_batch
from barnabas.rows.inference import Schema
from barnabas.sql import spool as spools
from barnabas.sql.patterns import all_match, pattern_of
from tests.support.batches import consumed

USUAL = {
    "n": -12,
    "big": 2**62,
    "x": 1.5e-7,
    "s": 'é😀"\n',
    "b": True,
    "none": None,
    "o": {"l": [1, None], "e": {}},
    "é.|": [],
}
NUMBERS = [sign * (2**bits + more) for bits in (53, 63) for sign in (1, -1) for more in (-1, 0, 1)]
TOKENS = [
    *(b"%d" % number for number in (*NUMBERS, 9 * 10**15 - 1, 9 * 10**18 - 1, 10**30)),
    *b"0 -0 01 - +1 1. .5 1.0 1e2 1E+99 1e999 1e NaN Infinity true false null nul".split(),
    *b'[] [1,] [,1] [1.5] [[1]] {} {,} {"l":[2]} {"l":["2"]} {"l":[],} {"new":1} "" "'.split(),
    *rb'"\ud83d" "\ude00" "\ud83d\ude00" "\ud83d\u0041" "\ud7ff" "\u0000" "\u12" "\x" "\"'.split(),
    *(b'"%b"' % text for text in (b"\t", b"\x7f", b"\xff", b"\xed\xa0\x80", b"\xc0\x80", b"\xc3")),
    *(b"", b"\x0c1", b" 1\r\n", b"1,", b"1}{", b"1}\n"),
]


def matches(value, pattern):
    return all_match(pa.array([value], pa.binary()), pattern)


def schema_of(*values):
    schema = Schema()
    assert schema.misfits([json.dumps(value).encode() for value in values]) == []
    return schema


@pytest.mark.parametrize(
    "options", [{}, {"separators": (",", ":")}, {"indent": "\t"}, {"ensure_ascii": False}]
)
def test_usual_values_match(options):
    usual = {name: value for name, value in USUAL.items() if name.isascii()}
    values = [usual, dict(reversed(usual.items())), {}, {"x": 3, "n": None}]
    texts = [json.dumps(value, **options).encode() for value in values]
    texts += [None, '{"é.|":[null]}'.encode()]
    assert all_match(pa.array(texts, pa.binary()), pattern_of(schema_of(USUAL).fields))


def test_values_that_match_the_pattern_fit_the_schema(seed):
    schema, random = schema_of(USUAL), Random(seed)
    pattern, before = pattern_of(schema.fields), copy.deepcopy(schema.fields)
    names = [*USUAL, "N", "éx|", "é.", ""]
    values = [b'{"%b":%b}' % (name.encode(), token) for name in names for token in TOKENS]
    for _ in range(20_000):
        value = bytearray(json.dumps(USUAL, ensure_ascii=False).encode())
        at = random.randint(0, len(value))
        value[at : at + random.randrange(3)] = random.choice([b"", *TOKENS, *[b",", b" "] * 9])
        values.append(bytes(value))
    found = pa.compute.match_substring_regex(pa.array(values, pa.binary()), pattern).to_pylist()
    passed = [value for value, match in zip(values, found, strict=True) if match]
    assert len(passed) > 500
    for value in passed:
        assert schema.fits([value]) or not matches(value, pattern), value
    assert schema.fields == before


@pytest.mark.parametrize("values", [[], [{"a": 1}, {"a": {}}], [{f"f{n}": "" for n in range(999)}]])
def test_some_schemas_have_no_pattern(values):
    assert pattern_of(schema_of(*values).fields) is None


def envelope(kind, payload):
    schema = {"type": "struct", "fields": [{"field": "n", "type": kind}]}
    return json.dumps({"schema": schema, "payload": {"n": payload}}).encode()


ODD = [
    *(None, b"", b"42", b"{oops", b'{"s":"\xff"}', b'{"late":1}', b'{"n":0.5}', b'{"s":{}}'),
    *(b'{"n":9007199254740993}', envelope("double", 1), envelope("int64", 2)),
]


def copied(batches, directory):
    directory.mkdir()
    with ThreadPoolExecutor(2) as pool:
        spool = spools.Spool("t", b"", directory, RecordDecoder(None, {}), "auto", "auto", pool)
        for batch in batches:
            spool.append(batch)
        spool.finish()
    tables = [*(pq.read_table(file.path) for file in spool.files), spool.tail()]
    rows = [row for table in tables for row in table.to_pylist()]
    return rows, list(spool.schema.fields.items()), spool.schema.declared, spool.reason


def batches_of(values):
    for offset, value in enumerate(values):
        data = bytes(build_batch([(b"k", value, offset, ())], base_offset=offset))
        yield consumed(data, offset % 3)


@pytest.mark.slow
@pytest.mark.parametrize("odd", ODD, ids=range(len(ODD)))
def test_the_copy_is_the_same_without_the_check(odd, seed, tmp_path, monkeypatch):
    random, results = Random(seed), []
    values = [b'{"n":%d,"s":"x"}' % number for number in range(60)]
    values[30], values[random.randrange(31, 60)] = odd, random.choice(ODD)
    expected = copied(batches_of(values), tmp_path / "in one chunk")

    def spy(*arguments):
        results.append(all_match(*arguments))
        return results[-1]

    monkeypatch.setattr(spools, "all_match", spy)
    monkeypatch.setattr(spools, "_FILE_BYTES", 1_500)
    assert copied(batches_of(values), tmp_path / "in many") == expected
    assert results.count(True) >= 25
    places = [(row["_partition"], row["_offset"], row["_timestamp"]) for row in expected[0]]
    assert places == [(number % 3, number, number) for number in range(60)]


@pytest.mark.slow
@pytest.mark.parametrize("odd", [*ODD, b'{"n":"NaN"}', b'{"n":true}', b'{"n":[1],"s":NaN}'])
def test_the_copy_is_the_same_without_the_check_after_a_nan(odd, tmp_path, monkeypatch):
    values = [b'{"n":%d,"s":"x"}' % number for number in range(12)]
    values[1], values[6] = b'{"n":NaN}', odd
    monkeypatch.setattr(spools, "_FILE_BYTES", 1_500)
    found = copied(batches_of(values), tmp_path / "checked")
    monkeypatch.setattr(Schema, "for_plain_json", lambda self: None if self.declared else self)
    assert found == copied(batches_of(values), tmp_path / "converted")


def test_only_the_record_with_a_nan_is_converted(tmp_path, monkeypatch):
    converted, as_row = [], spools.as_row
    monkeypatch.setattr(spools, "as_row", lambda *e: converted.append(e[1]) or as_row(*e))
    monkeypatch.setattr(spools, "_SLICE_RECORDS", 2)
    values = [b'{"n":NaN}', b'{"n":1}', b'{"n":1.5}', b'{"n":-Infinity}', b'{"n":2}', b"{}"]
    _, _, declared, _ = copied(batches_of(values), tmp_path / "copy")
    assert (converted, declared) == ([values[0], values[3]], {("n",): "DOUBLE"})
