"""A wide dict is a dict, of which no part grows large."""

from __future__ import annotations

import pytest

from barnabas.server.scheduling.wide import NARROW, PARTS, Wide, table

MANY = 20_000


@pytest.mark.parametrize("step", [1, 16, 64], ids=["numbers", "addresses", "lines"])
def test_it_keeps_what_a_dict_keeps_in_its_order(step: int) -> None:
    wide, plain = Wide[int, int](), dict[int, int]()
    for number in (*range(MANY, 0, -1), *range(5)):
        wide[number * step] = plain[number * step] = len(plain)
    assert list(wide.items()) == list(plain.items())
    assert len(wide) == len(plain)
    assert -1 not in wide
    assert max(map(len, wide._parts.values())) < 2 * MANY / PARTS
    assert wide.popitem() == plain.popitem()
    assert list(wide) == list(plain)
    last = next(reversed(plain))
    with pytest.raises(KeyError):
        del wide[next(iter(plain))]
    del wide[last]
    assert last not in wide


def test_few_entries_need_none() -> None:
    assert isinstance(table(NARROW), dict)
    assert isinstance(table(NARROW + 1), Wide)
