"""Each key reaches one task, or the application stops with advice that gives the right totals."""

import asyncio
from datetime import timedelta
from zlib import crc32

import pytest

from barnabas.streams import StoreNotAvailable, StreamsBuilder, TimeWindows
from barnabas.streams.partitioning import HASHES, sample_keys
from barnabas.streams.queries import ReadOnlyStore, run_query
from tests.streams.deployment.shop import HOUR, JSON, KEYS, advised, count, in_shop
from tests.streams.simulated import failure

pytestmark = pytest.mark.simulated


def pinned(stream):
    return count(stream.repartition(partitions=2))


@pytest.mark.slow
@pytest.mark.parametrize("guarantee", ["at_least_once", "exactly_once_v2"])
@in_shop
async def test_keys_that_move_under_a_running_application_are_not_committed(shop, guarantee):
    await shop.sell()
    app = shop.start(count, {"processing.guarantee": guarantee})
    await shop.sim.settle()
    await shop.admin("create_partitions", {"in": 3})
    await shop.sell()
    assert ".repartition(partitions=2)" in str(await failure(shop.sim, app))
    await shop.run(pinned)
    await shop.expect(2)


@pytest.mark.slow
@in_shop
async def test_closed_windows_stay_closed_when_their_store_moves_to_another_task(shop):
    def final(stream):
        return (
            stream.group_by_key()
            .windowed_by(TimeWindows(HOUR, grace=timedelta(0)), emit="on_window_close")
            .count(retention=9 * HOUR)
        )

    def moved(stream):
        return final(stream.repartition())

    for hour, version in enumerate((final, final, moved, moved)):
        if hour == 3:
            assert "Keep the repartition" in await shop.refusal(final)
        await shop.sell(timestamps_ms=10**12 + hour * 3_600_000)
        await shop.run(version)
    assert len(await shop.sim.rows("out")) == 3 * len(KEYS)


@pytest.mark.slow
@in_shop
async def test_a_grown_table_keeps_its_rows_by_the_advice(shop):
    def version(read):
        builder = StreamsBuilder()
        read(builder).group_by(lambda key, _: (key, 1)).count().to_stream().to("out", **JSON)
        return builder.build()

    await shop.sell()
    await shop.run(direct := version(lambda builder: builder.table("in", **JSON)))
    await shop.admin("create_partitions", {"in": 3})
    await shop.sell()
    assert "repartition(partitions=2).to_table()" in await shop.refusal(direct)
    await shop.run(version(lambda b: b.stream("in", **JSON).repartition(partitions=2).to_table()))
    await shop.expect(1)


@in_shop
async def test_state_partitioned_by_crc32_needs_a_reset_before_a_repartition(shop):
    await shop.sell(by=crc32)
    await shop.run(count)
    await shop.admin("create_partitions", {"in": 3})
    await shop.sell(by=crc32)
    refusal = await shop.refusal(pinned)
    assert "not placed by murmur2" in refusal
    await shop.reset(refusal)
    assert "would not meet" in await shop.refusal(count)
    await shop.run(pinned)
    await shop.expect(2)


@pytest.mark.slow
@pytest.mark.parametrize("hashes", [({}, {"by": crc32}), ({"by": crc32}, {})])
@in_shop
async def test_a_changed_partitioner_is_noticed_after_the_old_input_is_gone(shop, hashes):
    await shop.sell(**hashes[0])
    await shop.run(count)
    await shop.admin("delete_records", await shop.sim.offsets("in"))
    await shop.sell(**hashes[1])
    await shop.run(count, advised(await shop.refusal(count)))
    assert set((await shop.totals()).values()) == {1, 2}


@pytest.mark.slow
@pytest.mark.parametrize("name", HASHES)
@in_shop
async def test_one_split_key_is_found_outside_the_sample(shop, name, monkeypatch):
    monkeypatch.setattr(
        "barnabas.streams.partitioning.sample_keys", lambda *given: sample_keys(*given[:3], 1)
    )
    monkeypatch.setattr("barnabas.streams.partitioning.SAMPLE_RECORDS", 40)
    keys = [key for n in range(900) if all(by(key := b"%d" % n) % 2 for by in HASHES.values())]
    await shop.sell(by=HASHES[name])
    app = shop.start(count)
    for first in range(0, 200, 40):
        await shop.sim.send("in", [(key, b"1") for key in keys[first : first + 40]], partition=1)
        await shop.sim.settle()
    await shop.sim.send("in", [(keys[100], b"1")], partition=0)
    assert f"{keys[100]!r} is in partition 0" in str(await failure(shop.sim, app))


@pytest.mark.slow
@pytest.mark.parametrize("rekeyed", [False, True])
@in_shop
async def test_a_join_across_two_partitioners_is_refused_until_it_is_repartitioned(shop, rekeyed):
    def version(through):
        builder = StreamsBuilder()
        sales, rows = (through(builder.stream(topic, **JSON)) for topic in ("in", "rows"))
        sales = sales.select_key(lambda key, _: key) if rekeyed else sales
        sales.join(rows.to_table(), lambda *_: 1).to("out")
        return builder.build()

    await shop.sim.create("rows", 2)
    await shop.sell("rows", by=crc32)
    await shop.sell()
    await shop.reset(await shop.refusal(version(lambda stream: stream)))
    await shop.run(version(lambda stream: stream.repartition(partitions=2)))
    await shop.expect(1)


@in_shop
async def test_a_key_in_all_partitions_is_harmless_if_a_filter_drops_it(shop):
    for partition in range(2):
        await shop.sim.send("in", [(b"ping", b"0")], partition=partition)
    await shop.sell()
    await shop.run(lambda stream: count(stream.filter(lambda key, _: key != "ping")))
    await shop.expect(1)
    for partition in range(2):
        await shop.sim.send("in", [(b"pong", b"0")], partition=partition)
    assert "b'pong'" in await shop.refusal(lambda s: count(s.filter(lambda key, _: key != "ping")))


@pytest.mark.slow
@pytest.mark.parametrize("by", [crc32, len])
@in_shop
async def test_a_query_never_returns_none_for_a_key_that_another_instance_has(shop, by):
    await shop.sell(by=by)
    await shop.run(count)
    apps = [shop.start(count), shop.start(count)]
    await shop.sim.until(lambda: all(app.running and app.tasks() for app in apps), "balance")

    def get(app, key):
        try:
            return ReadOnlyStore(app.plan, "n", lambda query: [run_query(app.worker, query)]).get(
                key
            )
        except StoreNotAvailable:
            return "elsewhere"

    assert all({get(app, key) for app in apps} == {1, "elsewhere"} for key in KEYS)
    assert (None in [get(app, "absent") for app in apps]) == (by is crc32)


@in_shop
async def test_a_global_table_has_the_later_row_of_a_key_that_has_moved(shop):
    builder = StreamsBuilder()
    builder.stream("in", **JSON).join(builder.global_table("rows", **JSON), lambda _, row: row).to(
        "out"
    )
    await shop.sim.create("rows", 2)
    await shop.sell("rows", value="old")
    await shop.admin("create_partitions", {"rows": 3})
    await asyncio.sleep(1)
    await shop.sell("rows", value="new")
    await shop.sim.send("rows", [(key.encode(), None) for key in KEYS[:6]])
    await shop.sell()
    await shop.run(builder.build())
    assert await shop.totals() == dict.fromkeys(KEYS[6:], "new")
