"""Edits of a deployed program: none that is harmless is refused, and each other one is reported."""

import runpy

import pytest

from barnabas.streams.deployment.deployer import Deployer
from barnabas.streams.topics import MetadataAccess
from tests.streams.deployment.shop import in_shop

pytestmark = [pytest.mark.simulated, pytest.mark.slow]

PROGRAM = """
import logging
from datetime import timedelta
from barnabas.serialization import Json, Long, String
from barnabas.streams import Processor, Stores, StreamsBuilder, TimeWindows

RATE, SKIPPED = 100, {"Rome"}

def cents(sale):
    return sale["price"] * RATE

class Tally(Processor):
    def process(self, record):
        store = self.context.store("tally")
        store.put(record.key, (store.get(record.key) or 0) + 1)

builder = StreamsBuilder()
sales = builder.stream("in", key=String(), value=Json())
users = builder.table("users", key=String(), value=Json())
kept = sales.filter(lambda key, sale: sale["city"] not in SKIPPED)
priced = kept.map_values(lambda sale: {**sale, "total": cents(sale)})
revenue = priced.group_by(lambda key, sale: sale["shop"]).sum(lambda sale: sale["total"])
revenue.to_stream().to("out")
hours = sales.group_by_key().windowed_by(TimeWindows(timedelta(hours=1), grace=timedelta(0)))
hours.aggregate(lambda: 0, lambda key, sale, so_far: so_far + sale["weight"])
active = users.filter(lambda key, user: user["price"] and user["weight"])
active.group_by(lambda key, user: (user["city"], 1)).count(store="per-city")
joined = sales.join(users, lambda sale, user: sale["price"] + user["weight"])
joined.group_by_key().max(store="most")
sales.process(Tally, stores=[Stores.key_value("tally", key=String(), value=Long())])
"""
UNNOTICED = [
    ("def cents(sale):", "# Prices are in euros.\n\n\ndef cents(sale):"),
    ("def cents(sale):", 'def cents(sale):\n    """In cents."""'),
    ("def cents(sale):", "def cents(sale: dict) -> int:"),
    ("cents", "in_cents"),
    ("RATE", "FACTOR"),
    ("Tally", "Counter"),
    ("so_far", "total"),
    ('"', "'"),
    ("* RATE", "* 100"),
    ('lambda sale: sale["total"]', 'lambda order: (\n    order["total"]\n)'),
    ('revenue.to_stream().to("out")', 'revenue.to_stream().map_values(str).to("out")'),
    ('.to("out")', '.to("side")'),
    ('.to("out")', '.to("out"); kept.to("side")'),
    ("kept.map_values", "kept.peek(lambda *both: logging.debug(both)).map_values"),
    ("grace=timedelta(0)", "grace=timedelta(minutes=5)"),
    ("hours=1", "minutes=60"),
    ('{"Rome"}', 'frozenset(["Rome"])'),
]
HARMLESS = [
    ("store = self", "tally = store = self"),
    ('sale["price"] * RATE', 'RATE * sale["price"]'),
    ("    return sale[", "    logging.debug(sale)\n    return sale["),
    ('"total"', '"amount"'),
    ('sale["total"]', "cents(sale)"),
    ('kept.map_values(lambda sale: {**sale, "total": cents(sale)})', "kept.map_values(dict).map_values(lambda s: {'total': cents(s)} | s)"),
    ('sale["shop"]', 'sale.get("shop")'),
    ('.group_by(lambda key, sale: sale["shop"])', '.select_key(lambda _, s: s["shop"]).filter(lambda *_: True).group_by_key()'),
    ('so_far + sale["weight"]', 'sum([so_far, sale["weight"]])'),
    ("lambda: 0", "int"),
    ('user["price"] and user["weight"]', 'all([user["price"], user["weight"]])'),
    ('users.filter(lambda key, user: user["price"] and user["weight"])', 'users.filter_not(lambda _, u: not (u["price"] and u["weight"]))'),
    ("sales.group_by_key().windowed_by", "sales.drop_tombstones().group_by_key().windowed_by"),
    ('max(store="most")', 'reduce(max, store="most")'),
]  # fmt: skip
OTHER_MEANINGS = [
    ("100", "1000"),
    ('"Rome"', '"Oslo"'),
    ('sale["price"] * RATE', 'sale["weight"] * RATE'),
    ('sale["shop"]', 'sale["shop"].lower()'),
    ('sale["total"])', 'sale["price"])'),
    ("lambda: 0", "lambda: 1"),
    ("so_far + sale", "so_far - sale"),
    ('user["price"] and', 'user["price"] or'),
    ('+ user["weight"]', '- user["weight"]'),
    ("sales.join", "sales.left_join"),
    ("or 0) + 1", "or 0) + 2"),
    ('"in", ', '"in", timestamp_extractor=lambda key, sale, time: time - 1, '),
]


@pytest.fixture
def versions(tmp_path):
    """The topology after each edit, and after none."""
    found = {}
    for old, new in [("", ""), *UNNOTICED, *HARMLESS, *OTHER_MEANINGS]:
        assert old in PROGRAM
        (path := tmp_path / f"app{len(found)}.py").write_text(PROGRAM.replace(old, new))
        found[old, new] = runpy.run_path(str(path))["builder"].build()
    return found


@in_shop
async def test_harmless_edits_pass_the_check_and_other_edits_get_warnings(shop, versions):
    sim = shop.sim

    async def check(edit, **settings):
        app = sim.instance(versions[edit], settings)
        access = MetadataAccess(sim.cluster, sim.admin, app.settings)
        return await sim.client(Deployer(access, app.plan).check())

    for topic in ("users", "side"):
        await sim.create(topic, 2)
    for topic in ("users", "in"):
        await shop.sell(topic)
    await shop.run(versions["", ""])
    assert len(UNNOTICED + HARMLESS) >= 30
    for edit in UNNOTICED:
        verdict = await check(edit, **{"deployment.check.strict": True})
        assert (verdict.refusals, verdict.warnings) == ([], []), edit
    for edit in HARMLESS + OTHER_MEANINGS:
        verdict = await check(edit)
        is_subtracted = 'user["price"] and' in edit[0]  # the filter before the table's group_by
        assert bool(verdict.refusals) == is_subtracted, edit
        assert all(
            "have changed" in each for each in verdict.refusals + verdict.warnings or [""]
        ), edit
    for edit in OTHER_MEANINGS:
        assert (await check(edit, **{"deployment.check.strict": True})).refusals, edit
