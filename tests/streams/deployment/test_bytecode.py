"""What is read from a function is stored in manifests, so it must be the same in every Python."""

from __future__ import annotations

import math
from operator import itemgetter

import pytest

from barnabas.streams.deployment.bytecode import Reads, words

FIELD, LIMIT = "user-id", 7


def city(sale):
    return sale["city"]


READS = [
    (lambda v: v["price"] * 100, None, Reads({"price"}, {"100"})),
    (lambda v: round(v.get("price", 0), 2), None, Reads({"price"})),
    (lambda v: v.get("city", "none").lower(), None, Reads({"city"})),
    (lambda v: v.book.title[:3], None, Reads({"book", "title"}, {"3"})),
    (lambda v: v.split(",")[-1], None, Reads({"-1"})),
    (lambda v, f="a": f"{v[FIELD]}/{v[f]}", None, Reads({"user-id", "a"})),
    (itemgetter("a"), None, Reads({"a"})),
    (lambda v: math.floor(v.r * math.pi), None, Reads({"r"}, exact=False)),
    (lambda v: city(v) or v["town"], None, Reads({"city", "town"}, exact=False)),
    (lambda v: [i["n"] for i in v["items"]], None, Reads({"n", "items"}, exact=False)),
    (lambda _, v: (v["a"].lower(), int(v.get("b"))), 0, Reads({"a"})),
    (lambda _, v: (v["a"].lower(), int(v.get("b"))), 1, Reads({"b"})),
    (lambda k, v: (k, v.b), 0, Reads()),
    (lambda k, v: (k, v.b), 1, Reads({"b"})),
    (lambda k, v: (k, v.b if v.c else 0), 0, Reads(exact=False)),
]
WORDS = [
    (lambda v: v is not None and v["n"] > LIMIT, {"n", 7, "COMPARE_OP >"}),
    (lambda v: not any(i.bad for i in v[1:]), {"not", "any", "bad", 1}),
    (lambda v: city(v) not in {"a", "b"}, {"city", "a", "b", "CONTAINS_OP 1"}),
    (lambda v: v[-1] + "", {-1, "", "BINARY_OP 0"}),
    (lambda v: round(v % 5, ndigits=2), {"round", "BINARY_OP 6", 5, "ndigits", 2}),
]


@pytest.mark.parametrize(("function", "item", "expected"), READS)
def test_the_fields_that_a_function_reads(function, item, expected):
    found = Reads()
    found.add(function, item)
    assert found == expected


@pytest.mark.parametrize(("function", "expected"), WORDS)
def test_the_words_of_a_function(function, expected):
    assert words(function, data=False) == set(map(repr, expected))
