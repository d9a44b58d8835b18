"""A reset, and a first start, leave the topics of applications with similar names alone."""

import pytest

from barnabas.cli.admin.resets import parse_reset
from barnabas.operations.streams_reset import plan_streams_reset
from tests.streams.deployment.shop import count, in_shop, topology
from tests.streams.simulated import EOS

pytestmark = [pytest.mark.simulated, pytest.mark.slow]

STORES = {"app": ("n", "eu-west"), "app-eu": ("n",)}
OURS, AMBIGUOUS, THEIRS = "app-n-changelog", "app-eu-west-changelog", "app-eu-n-changelog"


async def run(shop, name):
    made = topology(lambda stream: [count(stream, store) for store in STORES[name]][-1])
    settings = {"application.id": name, "stop.when.drained": True, "source.idle.ms": 0}
    app = shop.sim.instance(made, EOS | settings)
    app.plan = made.plan(name)
    await shop.finish(app.start(lose_state=True))


async def doomed(shop, name):
    sim, where = shop.sim, parse_reset("beginning", None, None)
    plan = await sim.client(plan_streams_reset(sim.cluster, name, where, (), force=True))
    return set(plan.topics), set(plan.doubtful)


@in_shop
async def test_a_reset_deletes_nothing_that_another_application_may_own(shop):
    await shop.sell()
    for name in STORES:
        await run(shop, name)
    await shop.admin("delete_consumer_groups", ["app-eu"])
    assert await doomed(shop, "app") == ({OURS, AMBIGUOUS}, set())
    assert await doomed(shop, "app-eu") == ({THEIRS}, set())
    await shop.admin("delete_topics", ["app-eu-streams-manifest"])
    assert await doomed(shop, "app") == ({OURS, AMBIGUOUS}, set())
    assert await doomed(shop, "app-eu") == ({THEIRS}, set())
    await shop.admin("delete_topics", ["app-streams-manifest"])
    assert await doomed(shop, "app") == ({OURS}, {AMBIGUOUS, THEIRS})
    assert await doomed(shop, "app-eu") == (set(), {AMBIGUOUS, THEIRS})


@pytest.mark.parametrize("has_manifest", [True, False])
@in_shop
async def test_a_new_application_does_not_adopt_the_state_of_another(shop, has_manifest, caplog):
    await shop.sell()
    await run(shop, "app-eu")
    await shop.admin("delete_consumer_groups", ["app-eu"])
    if not has_manifest:
        await shop.admin("delete_topics", ["app-eu-streams-manifest"])
    await run(shop, "app")
    assert (f"does not use {THEIRS}" in caplog.text) != has_manifest
    assert await doomed(shop, "app") == ({OURS, AMBIGUOUS}, set())
