"""An application that stops for its topics, limits or group gives the right totals by the advice."""

import asyncio
import re

import pytest

from barnabas import Admin, AdminError
from barnabas.streams import StreamsBuilder
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.streams.deployment.shop import JSON, count, in_shop, topology
from tests.streams.simulated import failure

pytestmark = pytest.mark.simulated


@in_shop
async def test_a_missing_input_is_created_and_given_a_reset_policy(shop):
    made = topology(count, "other")
    advice = "`admin.create_topics([NewTopic('other')])` or `barnabas topics create other`"
    assert advice in await shop.refusal(made)
    await shop.sim.create("other", 1)
    await shop.sell("other")
    assert "Set auto.offset.reset=earliest" in await shop.refusal(
        made, {"auto.offset.reset": "none"}
    )
    await shop.run(made, {"auto.offset.reset": "earliest"})
    await shop.expect(1)


@in_shop
async def test_a_pattern_is_narrowed_and_the_smaller_input_of_a_join_repartitioned(shop):
    def version(pattern, partitions=None):
        builder = StreamsBuilder()
        sales = builder.stream(re.compile(pattern), **JSON)
        sales = sales.repartition(partitions=partitions) if partitions else sales
        sales.join(builder.table("items", **JSON), lambda *_: 1).to("out")
        return builder.build()

    await shop.sim.create("items", 3)
    await shop.sell("items")
    await shop.sell()
    assert "Narrow the pattern" in await shop.refusal(version("i.*"))
    assert ".repartition(partitions=3) on the smaller" in await shop.refusal(version("in.*"))
    await shop.run(version("in.*", 3))
    await shop.expect(1)


@in_shop
async def test_a_repartition_topic_shrinks_by_a_reset(shop):
    def version(partitions):
        return lambda stream: stream.map_values(len).repartition(partitions=partitions).to_table()

    await shop.run(version(3))
    await shop.sell()
    await shop.reset(await shop.refusal(version(1)))
    await shop.run(version(1))
    await shop.expect(4)


@in_shop
async def test_the_limits_of_a_changelog_are_raised(shop):
    def long_rows(stream):
        return stream.map_values(lambda _: "x" * 9_000).to_table(store="n").map_values(len)

    def limits(size):
        return {"max.request.size": size, "topic.max.message.bytes": size}

    await shop.sell()
    assert "Raise max.request.size and" in await shop.refusal(long_rows, limits(5_000))
    await shop.run(long_rows, limits(1 << 20))
    await shop.expect(9_000)


@in_shop
async def test_a_call_that_hangs_gets_a_timeout(shop):
    def version(seconds):
        async def call(value):
            await asyncio.wait([asyncio.Future()], timeout=seconds)
            return value

        return lambda stream: count(stream.map_values(call))

    await shop.sell()
    assert "a timeout" in await shop.refusal(version(None), {"max.poll.interval.ms": 4_000})
    await shop.run(version(0.1), {"max.poll.interval.ms": 4_000})
    await shop.expect(1)


@in_shop
async def test_instances_get_their_own_ids(shop):
    first = shop.start(count, {"group.instance.id": "a"})
    await shop.sim.settle()
    shop.start(count, {"group.instance.id": "a"})
    assert "its own group.instance.id" in str(await failure(shop.sim, first))
    shop.start(count, {"group.instance.id": "b"})
    await shop.sell()
    await shop.sim.settle()
    await shop.expect(1)


@in_shop
async def test_an_internal_topic_that_the_application_may_not_grow_is_grown_for_it(
    shop, monkeypatch
):
    async def denied(_, counts, **__):
        raise AdminError(
            dict.fromkeys(counts, KafkaError(ErrorCode.TOPIC_AUTHORIZATION_FAILED)), {}
        )

    await shop.run(count)
    await shop.admin("create_partitions", {"in": 3})
    grow = shop.sim.admin.create_partitions
    monkeypatch.setattr(Admin, "create_partitions", denied)
    both = r"create_partitions\({'(\S+)': (\d+)}\).*topics alter \1 --partitions \2"
    advice = re.search(both, await shop.refusal(count))
    await shop.sim.client(grow({advice[1]: int(advice[2])}))
    await shop.sell()
    await shop.run(count)
    await shop.expect(1)
