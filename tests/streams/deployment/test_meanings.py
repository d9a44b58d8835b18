"""State stays with the code that computed it, however the program around it is rearranged."""

import operator
import re
from dataclasses import dataclass, replace
from datetime import timedelta

import pytest

from barnabas.streams import StreamsBuilder, TimeWindows
from barnabas.streams.deployment.parts import parts_of
from barnabas.streams.deployment.verdict import changed_steps
from barnabas.streams.topology.config import TaskConfig
from tests.sim.stream_histories import BEGIN
from tests.streams.deployment.shop import (
    HOUR,
    JSON,
    KEYS,
    advised,
    count,
    in_shop,
    topology,
)
from tests.streams.simulated import failure

pytestmark = pytest.mark.simulated


def price(sale):
    return sale["price"]


def summed(of):
    return lambda s: s.group_by_key().sum(of)


def keyed(by):
    return lambda s: s.group_by(by).count()


def mapped(mapper, then=None):
    return lambda s: (then or summed(None))(s.map_values(mapper))


def paired(mapper):
    return lambda s: s.map(mapper).group_by_key().sum()


def folded(name):
    return lambda s: s.group_by_key().aggregate(int, lambda _, v, total: total + v[name])


def aggregated(function):
    return lambda s: s.group_by_key().aggregate(dict, function)


def reduced(function):
    return lambda s: s.group_by_key().reduce(function)


def priced(mapper):
    return mapped(mapper, lambda s: s.group_by(lambda _, v: v["city"]).sum(price))


def stored(mapper):
    return mapped(mapper, lambda s: s.to_table(store="rows"))


def converted(factor):
    return priced(lambda v: {**v, "price": v["price"] * factor})


@dataclass
class Sale:
    city: str
    price: int


def totals(_, sale, so_far):
    return {"count": so_far["count"] + 1, "sum": so_far["sum"] + sale["price"]}


def totals_rewritten(key, sale, so_far):
    """With a guard, a log line and one more field."""
    if "price" not in sale:
        print("no price", key)
        return so_far
    amount = float(price(sale) or 0)
    so_far["count"] += 1
    so_far["sum"] = amount + so_far.get("sum", 0)
    so_far["most"] = max(so_far.get("most", 0), amount)
    return so_far


def totals_in_cents(_, sale, so_far):
    if "price" in sale:
        so_far["sum"] += price(sale) * 100
    return so_far


def regrouped(step):
    return lambda s: step(s.to_table()).group_by(lambda _, v: (v["city"], v)).count()


def joined(method, **options):
    return lambda table: getattr(table, method)(table.map_values(dict), max, **options)


def differs(*versions):
    before, after = (parts_of(topology(each).plan("app"), TaskConfig()) for each in versions)
    return any(changed_steps(*pair) for pair in zip(before, after, strict=True))


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (summed(price), summed(lambda v: v["price"] * 100)),
        (summed(price), summed(lambda v: v["price"] * v["count"])),
        (mapped(price), mapped(lambda v: v["weight"])),
        (folded("price"), folded("weight")),
        (folded("price"), aggregated(lambda _, v, total: total - v["price"])),
        (folded("price"), aggregated(lambda _, v, total: max(total, v["price"]))),
        (folded("price"), aggregated(lambda _, __, total: total + 1)),
        (aggregated(totals), aggregated(totals_in_cents)),
        (aggregated(totals_rewritten), aggregated(totals_in_cents)),
        (reduced(min), reduced(max)),
        (reduced(operator.add), reduced(lambda _, last: last)),
        (summed(None), mapped(lambda v: v * 100)),
        (priced(dict), converted(100)),
        (converted(100), converted(1000)),
        (converted(1.08), converted(1.09)),
        (priced(dict), priced(lambda v: v | {"city": v["country"]})),
        (priced(lambda v: Sale(v.city, v.net)), priced(lambda v: Sale(v.city, price=v.gross))),
        (priced(dict), priced(lambda v: replace(v, price=-v.price))),
        (stored(lambda v: {"net": v.price * 0.8}), stored(lambda v: {"net": v.price * 80})),
        (keyed(lambda _, v: v["city"]), keyed(lambda _, v: v["city"] + v["shop"])),
        (keyed(lambda _, v: v[0]), keyed(lambda _, v: v[1])),
        (keyed(lambda _, v: v.day[:10]), keyed(lambda _, v: v.day[:7])),
        (paired(lambda _, v: (v.shop, v.price)), paired(lambda _, v: (v.city, v.price))),
        (paired(lambda _, v: (v.shop, v.price)), paired(lambda _, v: (v.shop, v.weight))),
        (regrouped(lambda t: t.filter(max)), regrouped(lambda t: t.filter_not(max))),
        (regrouped(joined("join")), regrouped(joined("left_join"))),
        (
            regrouped(joined("join", on=lambda _, v: v.a)),
            regrouped(joined("join", on=lambda _, v: v.b)),
        ),
    ],
)
def test_a_change_in_the_meaning_of_state_is_detected(old, new):
    assert differs(old, new)


@pytest.mark.slow
@in_shop
async def test_a_regrouped_table_does_not_subtract_rows_that_it_never_added(shop):
    await shop.sell()
    await shop.run(regrouped(lambda table: table.filter(lambda key, _: key == "k0")))
    await shop.sell(value={"city": "Rome"})
    refusal = await shop.refusal(unfiltered := regrouped(lambda table: table))
    assert "new name" not in refusal, "a new store would lack rows"
    await shop.reset(refusal)
    await shop.run(unfiltered, {"statestore.cache.max.bytes": 0})
    assert await shop.totals() == {"Oslo": 0, "Rome": 12}


@pytest.mark.slow
@in_shop
async def test_a_filter_before_a_regrouped_table_keeps_the_state_by_the_advice(shop):
    def keep(row):
        return row["city"] != "Oslo"

    def version(read):
        builder = StreamsBuilder()
        read(builder).group_by(lambda _, v: (v["city"], v)).count().to_stream().to("out", **JSON)
        return builder.build()

    await shop.sell()
    await shop.run(version(lambda builder: builder.table("in", **JSON)))
    await shop.sell()
    refusal = await shop.refusal(
        version(lambda b: b.table("in", **JSON).filter(lambda _, v: keep(v)))
    )
    advice = re.search(r"builder\..*to_table\(\)", refusal)[0].replace("...", "'in', **JSON")
    await shop.run(version(eval(f"lambda builder: {advice}", {"keep": keep, "JSON": JSON})))
    assert await shop.totals() == {"Oslo": 0}


@pytest.mark.slow
@pytest.mark.parametrize("table", [count, lambda stream: stream.to_table(store="n")])
@in_shop
async def test_a_new_filter_deletes_the_rows_that_were_emitted_before_it(shop, table):
    def version(filtered):
        builder = StreamsBuilder()
        rows = table(builder.stream("in", **JSON))
        rows.filter(lambda key, _: key == "k0").to_stream().to("side", **JSON)
        rows = rows.filter(lambda key, _: key == "k0") if filtered else rows
        rows.to_stream().to("out", **JSON)
        return builder.build()

    await shop.sell()
    for filtered in (False, True):
        await shop.run(version(filtered))
    await shop.sell()
    await shop.run(version(True))
    assert [key for key, row in dict(await shop.sim.rows("out")).items() if row] == [b"k0"]
    assert list(await shop.totals("side")) == ["k0"], "an old filter needs no more tombstones"


@in_shop
async def test_a_filter_whose_variables_change_while_it_runs_is_not_a_new_one(shop):
    seen = set()
    version = topology(regrouped(lambda table: table.filter(lambda key, _: not seen.add(key))))
    await shop.sell()
    for _ in range(2):
        shop.start(version)
        await shop.sim.settle()
    assert await shop.totals() == {"Oslo": 12}


def per_city(**outputs):
    builder = StreamsBuilder()
    sales = builder.stream("in", **JSON)
    for city, output in outputs.items():
        wanted = {city}
        own = sales if city == "all" else sales.filter(lambda _, v, c=wanted: v["city"] in c)
        own.group_by_key().count().to_stream().to(output, **JSON)
    return builder.build()


@in_shop
async def test_reordered_aggregates_keep_their_state(shop):
    for version in (per_city(Oslo="out", Rome="out"), per_city(Rome="out", Oslo="out")):
        await shop.sell()
        await shop.run(version)
    await shop.expect(2)


@in_shop
async def test_an_aggregate_does_not_take_over_the_one_that_it_replaces(shop):
    await shop.sell(value={"city": "Rome"})
    await shop.run(per_city(all="side"))
    await shop.sell()
    await shop.run(new := per_city(Oslo="out"), advised(await shop.refusal(new)))
    await shop.expect(1)


@in_shop
async def test_windows_stay_closed_when_two_tasks_become_one(shop):
    def version(merged):
        builder = StreamsBuilder()
        sales, other = builder.stream("in", **JSON), builder.stream("other", **JSON)
        windows = sales.group_by_key().windowed_by(
            TimeWindows(HOUR, grace=timedelta(0)), emit="on_window_close"
        )
        windows.count().to_stream().select_key(lambda window, _: window.key).to("out", **JSON)
        (other.merge(sales) if merged else other).to("side")
        return builder.build()

    await shop.sim.create("other", 2)
    await shop.sell("other", timestamps_ms=BEGIN + 3_600_001)
    for merged in (False, True):
        for hour in (0, 1):
            await shop.sell(timestamps_ms=BEGIN + hour * 3_600_000)
        await shop.run(version(merged))
    assert len(await shop.sim.rows("out")) == len(KEYS), "a final result came twice"


@pytest.mark.slow
@in_shop
async def test_a_store_without_a_changelog_follows_its_task_and_keeps_its_meaning(shop):
    def version(pattern, measure):
        builder = StreamsBuilder()
        if pattern:
            builder.stream(re.compile(pattern)).to("side")
        grouped = builder.stream("in", **JSON).group_by_key()
        getattr(grouped, measure)(price, store="n", logging=False).to_stream().to("out", **JSON)
        return builder.build()

    await shop.sell()
    app = await shop.run(version("", "sum"))
    for pattern in ("other.*", ""):
        await shop.sell()
        app.plan = version(pattern, "sum").plan("app")
        await shop.finish(app.start())
    await shop.expect(3)
    app.plan = version("", "max").plan("app")
    assert "filled by 'sum'" in str(await failure(shop.sim, app.start()))
    await shop.run(version("", "max"), {"default.dsl.store": "in_memory"})
