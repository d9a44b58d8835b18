"""The search skips records by their bytes, and finds the same as if it decoded each of them."""

import json
import math
from random import Random

import msgspec
import pytest

from barnabas.client.positions import TimeRange
from barnabas.console.fields import MissingFields
from barnabas.console.records import Browse, Browser
from barnabas.records.builder import build_batch
from barnabas.serialization import Avro, Context, RegistryClient
from tests.support.batches import consumed

WORDS = ["Straße", "HÀ Nội", "cafe\u0301", 'a"b/c\\', "😀", "plain", "two\nlines"]
SEARCHES = [*WORDS, "STRASSE", "café", '"n": 12.5', "12.5", "nan", "4711", "h=pl", "6c 61", "}"]


@pytest.mark.slow
@pytest.mark.parametrize("form", ["auto", "json", "hex"])
def test_skipping_loses_no_match(schema_registry, seed, form):
    fields = [{"name": "s", "type": "string"}, {"name": "n", "type": "double"}]
    schema = json.dumps({"type": "record", "name": "R", "fields": fields})
    draw, avro = Random(seed), Avro(RegistryClient(schema_registry.url), schema)

    def data():
        value = {"s": draw.choice(WORDS), "n": draw.choice([12.5, 1.0, math.nan])}
        texts = value["s"], json.dumps(value), json.dumps({"inner": json.dumps(value)})
        coded = avro.serialize(value, Context("t", "value"))
        others = None, b"", (4711).to_bytes(8), msgspec.msgpack.encode(value), coded, coded[:-1]
        return draw.choice([*map(str.encode, texts), *others])

    records = [(data(), data(), 1, (("h", data()),) * draw.randrange(2)) for _ in range(60)]
    batch = consumed(bytes(build_batch(records)))
    quick, thorough = Browser({}, schema_registry.url), Browser({}, schema_registry.url)
    thorough._candidates = lambda *_: set(range(len(batch)))
    for search in SEARCHES:
        given = batch, Browse("t", search=search, value_format=form), TimeRange(), MissingFields([])
        assert quick._matches(*given) == thorough._matches(*given), search
    assert len(quick._candidates(batch, Browse("t"), "absent")) < len(batch)


def avro_batch(registry, kinds, values):
    fields = [{"name": f"field{at}", "type": kind} for at, kind in enumerate(kinds)]
    schema = json.dumps({"type": "record", "name": "R", "fields": fields})
    avro, context = Avro(RegistryClient(registry.url), schema), Context(f"t{len(kinds)}", "value")
    rows = ({f"field{at}": each for at, each in enumerate(value)} for value in values)
    return consumed(bytes(build_batch([(None, avro.serialize(r, context), 1, ()) for r in rows])))


@pytest.mark.slow
@pytest.mark.parametrize("last", ["string", "bytes"])
def test_every_part_of_a_shown_avro_record_is_found(schema_registry, seed, last):
    draw = Random(seed)
    texts = [*WORDS, "a\x1cxyz", "\u212aelvin", "\u0301mark", r'"\u0041pple"', "é" * 70 + "quote"]
    kinds = [
        "string",
        "long",
        "double",
        ["null", "boolean"],
        {"type": "enum", "name": "E", "symbols": ["SHIPPED"]},
        {"type": "long", "logicalType": "timestamp-millis"},
        {"type": "string", "logicalType": "uuid"},
        last,
    ]
    values = [
        # The bytes of 8294 are a combining accent, which follows the text.
        [
            text,
            8294,
            draw.choice([1e30, -math.inf, math.nan]),
            draw.choice([None, True, False]),
            "SHIPPED",
            draw.randrange(2**40),
            draw.randbytes(16).hex(),
            draw.randbytes(9) if last == "bytes" else "last",
        ]
        for text in texts
    ]
    batch = avro_batch(schema_registry, kinds, values)
    quick, thorough = Browser({}, schema_registry.url), Browser({}, schema_registry.url)
    thorough._candidates = lambda *_: set(range(len(batch)))
    shown = "".join(quick._row(batch, at, Browse("t"))["value"]["text"] for at in range(len(batch)))
    parts = [shown[at : at + draw.randint(2, 9)] for at in draw.sample(range(len(shown)), 150)]
    for search in [*texts, "kelvin", "apple", "cxyz", "u001cxyz", "nlines", "strasse", *parts]:
        given = batch, Browse("t", search=search), TimeRange(), MissingFields([])
        assert quick._matches(*given) == thorough._matches(*given), search


def test_a_search_decodes_only_the_avro_records_that_have_its_word(schema_registry, monkeypatch):
    batch = avro_batch(schema_registry, ["string"], [["Alice"], *[["Bob"]] * 300, ["Malice"]])
    browser, decoded = Browser({}, schema_registry.url), []
    groups = browser.contents.decoder.groups

    def spy(column, *rest):
        decoded.extend(filter(None, column))
        return groups(column, *rest)

    monkeypatch.setattr(browser.contents.decoder, "groups", spy)
    request = Browse("t", search="alice")
    assert browser._matches(batch, request, TimeRange(), MissingFields([])) == [0, 301]
    assert len(decoded) == 2
