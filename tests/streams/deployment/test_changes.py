"""A changed topology goes on with the right state, or is refused with advice that works."""

import re
from collections import UserList
from datetime import timedelta

import pytest

from barnabas.operations.exits import Exit, Failure
from barnabas.operations.streams_reset import _wait_until_deleted
from barnabas.serialization import Json
from barnabas.streams import JoinWindows, StreamsBuilder
from tests.streams.deployment.shop import (
    HOUR,
    JSON,
    LOG,
    MANIFEST,
    STRICT,
    advised,
    count,
    hourly,
    in_shop,
    topology,
)
from tests.streams.simulated import failure

pytestmark = pytest.mark.simulated


def total(key="shop", of="price", **options):
    return lambda s: s.group_by(lambda _, sale: sale[key]).sum(lambda sale: sale[of], **options)


def above(first, steps):
    def both(stream):
        first(stream).to_stream().to("side", **JSON)
        return steps(stream)

    return both


@pytest.mark.slow
@pytest.mark.parametrize(
    "changed",
    [
        lambda s: total()(s.filter(lambda *_: True)),
        lambda s: s.group_by(lambda _, o: o.get("shop").strip()).sum(lambda o: int(o["price"])),
        above(total(of="weight"), total()),
        above(total(key="city"), total()),
    ],
)
@in_shop
async def test_a_harmless_change_and_its_rollback_keep_unnamed_state(shop, changed):
    for version in (total(), changed, changed, total()):
        await shop.sell()
        await shop.run(version)
    await shop.expect(4)


@in_shop
async def test_changes_that_would_mix_state_are_refused_and_leave_no_trace(shop):
    await shop.sim.create("other", 2)
    await shop.sell()
    await shop.run(total(store="n"))
    topics = await shop.admin("list_topics")
    for words, changed in [
        ("filled by 'sum', and now by 'count'", count),
        (
            "written as String, and now as Json",
            lambda s: s.group_by(max, key=Json()).sum(store="n"),
        ),
        ("fed by in, and now by other", topology(total(store="n"), "other")),
        ("changes logging=", total(store="n", logging=False)),
        ("holds state of the shape", hourly),
        ("its old name, 'n'", total(store="renamed")),
    ]:
        assert words in await shop.refusal(changed)
    assert await shop.admin("list_topics") == topics
    await shop.sell()
    await shop.run(total(store="n"))
    await shop.expect(2)


@pytest.mark.slow
@pytest.mark.parametrize(("way", "expected"), [("reset", 10), ("rename", 5), ("allow", 6)])
@in_shop
async def test_each_advised_remedy_for_a_changed_store_works(shop, way, expected):
    await shop.sell()
    await shop.run(total(store="n"))
    await shop.sell()
    refusal, settings = await shop.refusal(changed := total(of="weight", store="n"), STRICT), {}
    if way == "reset":
        await shop.reset(refusal)
    elif way == "rename":
        assert "new name with store= and set allow.orphaned.state=true" in refusal
        changed, settings = total(of="weight", store="m"), {"allow.orphaned.state": True}
    else:
        settings = advised(refusal)
    await shop.run(changed, STRICT | settings)
    await shop.run(changed, STRICT)
    await shop.expect(expected)


@in_shop
async def test_a_start_reports_a_changed_function_and_keeps_the_state(shop, caplog):
    for reducer in (lambda a, b: a + b, lambda x, y: x + y, lambda a, b: sum([a, b])):
        assert "have changed" not in caplog.text
        await shop.sell(value=3)
        await shop.run(lambda stream, reducer=reducer: stream.group_by_key().reduce(reducer))
    await shop.expect(9)
    assert "have changed (changed: aggregate)" in caplog.text


@in_shop
async def test_windows_may_change_their_grace_but_not_their_advance(shop):
    await shop.sell()
    await shop.run(hourly)
    assert "advance_ms=1800000" in await shop.refusal(lambda s: hourly(s, advance=HOUR / 2))
    await shop.sell()
    await shop.run(lambda s: hourly(s, grace=HOUR))
    await shop.expect(2)


@in_shop
async def test_indistinguishable_stores_need_explicit_names(shop):
    def version(*cities, **names):
        builder = StreamsBuilder()
        for city in cities:
            wanted = UserList([city])  # What an object of any other class holds is not compared.
            sales = builder.stream("in", **JSON).filter(lambda _, o, c=wanted: o["city"] in c)
            sales.group_by_key().count(**{"store": names[city]} if names else {}).to_stream().to(
                "out", **JSON
            )
        return builder.build()

    await shop.sell()
    await shop.run(version("Oslo"))
    await shop.sell()
    name = re.search(r'store="(.*)"', await shop.refusal(version("Rome", "Oslo")))[1]
    await shop.run(version("Rome", "Oslo", Rome="rome", Oslo=name))
    await shop.expect(2)


@pytest.mark.slow
@in_shop
async def test_a_rolling_deployment_adds_a_store_and_is_rolled_back(shop, caplog):
    sim, wider = shop.sim, above(total(store="added"), count)
    apps = [shop.start(count), shop.start(count)]
    for step, version in enumerate((wider, wider, count, count)):
        await sim.until(lambda: all(app.running for app in apps), "all run")
        apps.append(shop.start(version))
        await shop.sell()
        await sim.until(lambda: all(app.running for app in apps), "the new instance is ready")
        await apps.pop(0).stop()
        if step % 2:
            await sim.settle()
            await shop.sell()
            await sim.settle()
    await shop.expect(6)
    assert "'added' starts empty in the middle of its input" in caplog.text
    for app in apps:
        await app.stop()
    refusal = await shop.refusal(wider)
    assert "has missed input" in refusal
    await shop.reset(refusal)
    await shop.run(wider)
    await shop.expect(6, "side")


@pytest.mark.slow
@in_shop
async def test_unread_records_of_a_repartition_topic_are_not_abandoned(shop):
    def through(name):
        return lambda stream: count(stream.repartition(name=name))

    await shop.run(through("old"))
    await shop.sell("app-old-repartition")
    assert "stop.when.drained=true" in await shop.refusal(through("new"))
    await shop.run(through("old"))
    await shop.sell()
    await shop.run(through("new"))
    await shop.admin("delete_topics", ["app-new-repartition"])
    assert "give its step a new name=" in await shop.refusal(through("new"))
    await shop.sell()
    await shop.run(through("third"))
    await shop.expect(3)


@pytest.mark.slow
@in_shop
async def test_records_that_wait_for_the_watermark_are_drained_by_the_advice(shop):
    def version(name):
        builder = StreamsBuilder()
        sales = builder.stream("in", **JSON)
        unpaid = sales.left_join(
            builder.stream("paid", **JSON), lambda *_: 0, JoinWindows(HOUR, grace=timedelta(0))
        )
        both = sales.merge(unpaid).repartition(name=name).group_by_key()
        both.collect(store="n").map_values(len).to_stream().to("out", **JSON)
        return builder.build()

    await shop.sim.create("paid", 2)
    await shop.sell()
    await shop.run(version("old"))
    assert "max.task.idle.ms=-1" in await shop.refusal(version("new"))
    await shop.run(version("old"), {"max.task.idle.ms": -1})
    await shop.run(version("new"))
    await shop.expect(1)


@in_shop
async def test_a_table_that_would_lack_its_earlier_rows_is_refused(shop):
    def per_city(stream):
        return stream.to_table().group_by(lambda _, sale: (sale["city"], 1)).count()

    await shop.sell()
    await shop.run(lambda stream: stream.filter(lambda *_: False).to_table())
    await shop.reset(await shop.refusal(per_city))
    await shop.run(per_city)
    assert await shop.totals() == {"Oslo": 12}


@pytest.mark.slow
@pytest.mark.parametrize(("way", "expected"), [("reset", 2), ("allow", 1)])
@in_shop
async def test_a_deleted_changelog_is_noticed_on_an_empty_disk(shop, way, expected):
    await shop.sell()
    await shop.run(count)
    await shop.admin("delete_topics", [LOG])
    await shop.sell()
    refusal = await shop.refusal(count)
    await shop.run(count, await shop.reset(refusal) if way == "reset" else advised(refusal))
    await shop.expect(expected)


@in_shop
async def test_an_unreadable_manifest_can_be_deleted(shop):
    await shop.sell()
    await shop.run(count)
    await shop.sim.send(MANIFEST, [(b"manifest", b"\xff")], partition=0)
    advice = f"`admin.delete_topics([{MANIFEST!r}])` or run `barnabas topics delete {MANIFEST}`"
    assert advice in await shop.refusal(count)
    await shop.admin("delete_topics", [MANIFEST])
    assert f"no longer uses the state in {LOG}" in await shop.refusal(lambda s: count(s, "m"))
    await shop.run(count)
    await shop.admin("delete_consumer_groups", ["app"])
    await shop.sell()
    await shop.run(count)
    await shop.expect(2)


@in_shop
async def test_a_manifest_that_is_deleted_under_a_running_application_is_written_again(shop):
    await shop.sell()
    shop.start(count, {"delivery.timeout.ms": 5_000, "max.block.ms": 2_000})
    await shop.sim.settle()
    await shop.admin("delete_topics", [MANIFEST])
    await shop.sell()
    await shop.sim.settle()
    await shop.expect(2)
    assert "filled by 'count'" in await shop.refusal(total(store="n"))


@in_shop
async def test_a_reset_names_the_topics_that_a_broker_still_lists(shop):
    sim = shop.sim
    await shop.admin("delete_topics", ["out"])
    await sim.client(_wait_until_deleted(sim.cluster, ["out"]))
    with pytest.raises(Failure, match=r"broker \d+ still lists in\.\nDon't start") as raised:
        await sim.client(_wait_until_deleted(sim.cluster, ["in", "out"]))
    assert raised.value.code == Exit.TIMED_OUT


@in_shop
async def test_a_store_without_a_changelog_is_not_doubled_by_a_reset(shop):
    await shop.sell()
    app = await shop.run(lambda stream: count(stream, logging=False))
    await shop.reset("`barnabas streams reset app --execute`")
    assert "Call clean_up()" in str(await failure(shop.sim, app.start()))
    await shop.finish(app.start(lose_state=True))
    await shop.expect(1)
