"""Hashes are stored in manifests, so they must be the same in every Python and for every start."""

import subprocess
import sys
import zipapp

import pytest

from barnabas.streams.deployment.source_hash import source_hash

RULES = """
import enum, logging, re
from dataclasses import dataclass
from decimal import Decimal
from functools import lru_cache
from typing import NamedTuple

log = logging.getLogger(__name__)
RATES, WORD = {"NOK": Decimal("0.1"), "SEK": 0.09}, re.compile(r"\\w+")

class Size(enum.Enum):
    SMALL = 1

class Line(NamedTuple):
    cents: int

@dataclass(frozen=True)
class Sale:
    cents: int = 0

    def half(self):
        return self.cents / 2

@lru_cache
def rate(name):
    return RATES.get(name, -1) if name not in {"a", "b", "c"} else None
"""
APP = """
from shop import rules
from shop.rules import Line, Sale, Size, log
from barnabas.streams.deployment.source_hash import source_hash

async def convert(key, sale, *, digits=2):
    log.info(f"{key!r:>{digits}} in {__name__}: {sale['cents']:.2f}")
    try:
        match sale:
            case {"cents": int(cents)} if cents > 0:
                return [Line(n * rules.rate(key)) for n in range(cents)], Size.SMALL
    except* ValueError:
        pass
    return Sale(len(rules.WORD.findall(key)[1:])).half()

print(source_hash(convert), source_hash(lambda v: (lambda: v)()), source_hash(lambda *_: True))
"""
HASHES = "7334687f9a 5e20004eae cd07e9414c"


@pytest.mark.processes
@pytest.mark.slow
def test_the_hash_is_the_same_however_the_program_starts(tmp_path):
    package = tmp_path / "source" / "shop"
    package.mkdir(parents=True)
    for name, text in {"__init__": "", "rules": RULES, "app": APP, "../script": APP}.items():
        (package / f"{name}.py").write_text(text)
    (package.parent / "__main__.py").write_text("import shop.app")
    zipapp.create_archive(package.parent, tmp_path / "shop.pyz")
    starts = [["-m", "shop.app"], ["-OO", "script.py"], ["-c", APP, "x"], ["../shop.pyz"]]
    for words in starts:
        found = subprocess.check_output([sys.executable, *words], cwd=package.parent, text=True)
        assert found.strip() == HASHES, words


def price(sale):
    return sale["price"] * 100


def documented(order: dict) -> int:
    """Only its form differs."""
    return order["price"] * FACTOR  # cents


FACTOR = 100


def test_the_hash_ignores_the_name_docstring_and_syntax_of_a_function():
    assert source_hash(price) == source_hash(documented) == source_hash(lambda v: v["price"] * 100)


def test_lambdas_on_one_line_have_different_hashes():
    functions = [lambda a, b: a - b, lambda a, b: b - a, lambda a: lambda: a, (lambda a: lambda: a)(0)]  # fmt: skip
    assert len(set(map(source_hash, functions))) == len(functions)


def test_a_function_without_source_is_still_compared():
    one, same, other = (eval(f"lambda v: v['a'] {word} v['b']") for word in ("and", "and", "or"))
    assert source_hash(one) == source_hash(same) != source_hash(other)


def test_an_object_whose_attribute_access_raises_is_left_out_of_the_hash():
    class Proxy:
        def __getattribute__(self, name):
            raise RuntimeError("outside of a request")

    proxy = Proxy()
    assert source_hash(lambda: proxy.a) != source_hash(lambda: proxy.b)


def test_values_that_contain_themselves_or_are_large_have_a_hash():
    loop, large = [], dict.fromkeys(range(100_000))
    loop.append(loop)
    assert source_hash(lambda: loop) != source_hash(lambda: large)
