"""A deployment notices other fields in a class, and other measures in a summary."""

from dataclasses import make_dataclass

import pytest
from pydantic import create_model

from barnabas.serialization import Json
from barnabas.streams import Measure
from tests.streams.deployment.shop import STRICT, in_shop, topology

pytestmark = [pytest.mark.simulated, pytest.mark.slow]


def keeping(library, name, default):
    if library == "pydantic":
        kind = create_model("Total", **{name: (int, default)})
    else:
        kind = make_dataclass("Total", [(name, int, default)])
    kind.__module__ = __name__

    def steps(stream):
        totals = stream.group_by_key().aggregate(
            kind, lambda _k, _v, t: t, value=Json(kind), store="n"
        )
        return totals.map_values(lambda _: 1)

    return steps


@pytest.mark.parametrize("library", ["pydantic", "dataclasses"])
def test_a_renamed_field_and_a_new_default_are_named(library):
    fields = [("cents", 0), ("cents", 0), ("amount", 0), ("cents", 1)]
    first, same, renamed, other_default = (topology(keeping(library, *each)) for each in fields)

    @in_shop
    async def scenario(shop):
        await shop.sell()
        await shop.run(first)
        await shop.run(same, STRICT)
        assert "differ: amount, cents." in await shop.refusal(renamed, STRICT)
        assert "differ: cents." in await shop.refusal(other_default, STRICT)

    scenario()


@in_shop
async def test_a_new_measure_is_refused_or_begins_empty(shop):
    def counts(*names):
        columns = dict.fromkeys(names, Measure.count())
        return lambda stream: stream.group_by_key().summarize(columns, store="n")

    await shop.sell()
    await shop.run(counts("a"))
    await shop.sell()
    assert "'a=count, b=count'" in await shop.refusal(counts("a", "b"))
    await shop.run(counts("a", "b"), {"allow.changed.stores": "n"})
    await shop.expect({"a": 2, "b": 1})
