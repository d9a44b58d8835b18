"""State gets each record once, whatever happens to offsets and topics."""

import asyncio
import re

import pytest

from barnabas.admin import AlterOp, ConfigChange, ConfigResource, OffsetSpec, ResourceType
from barnabas.streams import StreamsBuilder
from tests.streams.deployment.shop import (
    JSON,
    LOG,
    MANIFEST,
    advised,
    count,
    hourly,
    in_shop,
)
from tests.streams.simulated import failure

pytestmark = pytest.mark.simulated
LATEST = {"auto.offset.reset": "latest"}
DAY_MS = 86_400_000


async def move_as_advised(shop, refusal):
    moves = re.findall(r"reset-offsets app --topic in:(\d) --to (\w+) --execute", refusal)
    offsets = {("in", int(n)): 0 if to == "beginning" else int(to) for n, to in moves}
    await shop.admin("alter_consumer_group_offsets", "app", offsets)


@pytest.mark.slow
@pytest.mark.parametrize("guarantee", ["at_least_once", "exactly_once_v2"])
@in_shop
async def test_lost_offsets_neither_repeat_nor_skip_input(shop, guarantee):
    await shop.sell()
    settings = LATEST | {"processing.guarantee": guarantee}
    for _ in range(3):
        await shop.run(count, settings)
        await shop.admin("delete_consumer_groups", ["app"])
        await shop.sell()
    await shop.expect(2)


@in_shop
async def test_offsets_may_be_moved_forward_but_not_back(shop):
    await shop.sell()
    await shop.run(count)
    await shop.admin("alter_consumer_group_offsets", "app", {("in", 0): 0})
    await move_as_advised(shop, await shop.refusal(count))
    await shop.run(count)
    await shop.sell()
    await shop.admin("alter_consumer_group_offsets", "app", await shop.sim.offsets("in"))
    await shop.sell()
    await shop.run(count)
    await shop.expect(2)


@in_shop
async def test_an_application_without_sums_may_be_rewound(shop):
    await shop.sell()
    for _ in range(2):
        await shop.run(lambda stream: stream.to_table(store="rows"))
        await shop.admin("alter_consumer_group_offsets", "app", {("in", 0): 0, ("in", 1): 0})
    assert len(await shop.sim.rows("out")) == 24


@in_shop
async def test_state_without_offsets_and_without_a_manifest_is_refused(shop):
    await shop.sell()
    await shop.run(count)
    await shop.admin("delete_topics", [MANIFEST])
    await shop.admin("delete_consumer_groups", ["app"])
    advice = "`admin.alter_consumer_group_offsets` or `barnabas groups reset-offsets app`"
    assert advice in await shop.refusal(count)
    await shop.admin("alter_consumer_group_offsets", "app", await shop.sim.offsets("in"))
    await shop.sell()
    await shop.run(count)
    await shop.expect(2)


@pytest.mark.slow
@pytest.mark.parametrize("running", [False, True])
@in_shop
async def test_a_replaced_input_is_added_to_the_state_only_on_request(shop, running):
    await shop.sell()
    app = shop.start(count)
    await shop.sim.settle()
    if not running:
        await app.stop()
    await shop.admin("delete_topics", ["in"])
    await shop.sim.create("in", 2)
    await shop.sell()
    await move_as_advised(shop, str(await failure(shop.sim, app if running else app.start())))
    await shop.run(count)
    await shop.expect(2)


@in_shop
async def test_latest_skips_only_what_a_stream_had_at_the_first_start(shop):
    builder = StreamsBuilder()
    rows = builder.stream("rows", **JSON).repartition().to_table()
    sales = builder.stream(re.compile("in.*"), **JSON).repartition()
    count(sales.join(rows, lambda sale, _: sale)).to_stream().to("out", **JSON)
    await shop.sim.create("rows", 1)
    await shop.sell("rows")
    await shop.sell()
    await shop.run(builder.build(), LATEST)
    await shop.admin("create_partitions", {"in": 3})
    await shop.sim.create("in2", 1)
    await shop.sell()
    await shop.sell("in2")
    await shop.run(builder.build(), LATEST)
    await shop.expect(2)


@in_shop
async def test_topics_that_an_operator_made_are_corrected(shop):
    await shop.sim.create(LOG, 1, message_timestamp_type="LogAppendTime")
    await shop.sim.create("app-r-repartition", 3, cleanup_policy="compact")
    await shop.sim.create(MANIFEST, 1)
    await shop.sell()
    await shop.run(lambda stream: count(stream.repartition(name="r")), {"topic.retention.ms": 5})
    await shop.expect(1)
    for topic, wanted in {
        LOG: {"cleanup.policy": "compact", "message.timestamp.type": "CreateTime"},
        "app-r-repartition": {"cleanup.policy": "delete", "retention.ms": "-1"},
        MANIFEST: {"cleanup.policy": "compact"},
    }.items():
        (found,) = (
            await shop.admin("describe_configs", [ConfigResource(ResourceType.TOPIC, topic)])
        ).values()
        assert {key: found[key].value for key in wanted} == wanted


@in_shop
async def test_a_window_changelog_is_purged_by_event_time(shop):
    sim, now = shop.sim, shop.sim.cluster.ports.clock.wall_ms()
    await shop.sell(timestamps_ms=now - 9 * DAY_MS)
    await shop.run(hourly)
    closed = await sim.offsets(LOG)
    await shop.sell(timestamps_ms=now - 5 * DAY_MS)
    app = shop.start(hourly)
    await sim.settle()
    await asyncio.sleep(3)
    await app.stop()
    assert await sim.offsets(LOG, OffsetSpec.EARLIEST) == closed
    await shop.sell(timestamps_ms=now - 5 * DAY_MS)
    await shop.run(hourly)
    await shop.expect(2)


@pytest.mark.slow
@pytest.mark.parametrize(("way", "expected"), [("reset", 2), ("allow", 1)])
@in_shop
async def test_windows_that_retention_has_already_deleted_are_not_restored_as_empty(
    shop, way, expected
):
    time = shop.sim.cluster.ports.clock.wall_ms() - 5 * DAY_MS
    await shop.sell(timestamps_ms=time)
    await shop.run(hourly)
    change = ConfigChange("retention.ms", AlterOp.SET, str(DAY_MS))
    await shop.admin(
        "incremental_alter_configs", {ConfigResource(ResourceType.TOPIC, LOG): [change]}
    )
    await shop.admin("delete_records", await shop.sim.offsets(LOG))
    await shop.sell(timestamps_ms=time)
    for _ in range(2):
        refusal = await shop.refusal(hourly)
        assert "retention has deleted" in refusal
    await shop.run(hourly, await shop.reset(refusal) if way == "reset" else advised(refusal))
    await shop.expect(expected)
