"""A changed function is refused exactly if a regrouped aggregate would then subtract wrongly.

The oracle forces the change through, and deletes every row. A sound aggregate is then zero.
"""

from random import Random

import pytest

from barnabas.streams import StreamsBuilder
from tests.streams.deployment.shop import JSON, KEYS, advised, in_shop

PLACES = ("stream", "filter", "map", "join", "selector", "adder")


def version(changed, stored):
    """One function differs in each version. The step `stored` has a store of its own."""
    a, b, c, d, e, f = (1 + (place == changed) for place in PLACES)
    own = {place: JSON | ({"store": place} if place == stored else {}) for place in PLACES}
    builder = StreamsBuilder()
    rows = builder.stream("in", **JSON).map_values(lambda n: n and n * a).to_table(store="rows")
    rows = rows.filter(lambda key, _: b == 2 or key != "k0", **own["filter"])
    rows = rows.map_values(lambda n: n * c, **own["map"])
    other = builder.table("other", store="other", **JSON)
    rows = rows.left_join(other, lambda n, _: n * d, **own["join"])
    groups = rows.group_by(lambda _, n: (f"group {e}", n), name="groups", **JSON)
    sums = groups.aggregate(int, lambda _, n, t: t + n * f, lambda _, n, t: t - n * f, store="sums")
    sums.to_stream().to("out", **JSON)
    return builder.build()


@pytest.mark.slow
@pytest.mark.parametrize("changed", PLACES)
@pytest.mark.parametrize("stored", [None, "map"])
@in_shop
async def test_a_change_is_refused_if_and_only_if_it_corrupts(shop, changed, stored, seed):
    await shop.sim.create("other", 2)
    await shop.sell(value=Random(seed).randrange(1, 100))
    await shop.run(version(None, stored))
    await shop.sim.send("in", [(key.encode(), None) for key in KEYS])
    app = shop.start(version(changed, stored), {"stop.when.drained": True})
    await shop.sim.until(lambda: app.life is None, "it ends")
    refusal, app.error = app.error, None
    if refusal is not None:
        assert "subtract other rows" in str(refusal)
        await shop.run(version(changed, stored), advised(str(refusal)))
    assert any((await shop.totals()).values()) == (refusal is not None)
