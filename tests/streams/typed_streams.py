"""An editor knows the arguments of each lambda: mypy and pyright check this file."""

from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from typing import Any, assert_type

from barnabas.serialization import Double, Json, Long, String
from barnabas.streams import (
    JoinWindows,
    KafkaStreams,
    KeyValueStore,
    KStream,
    KTable,
    Measure,
    ProcessorContext,
    Stores,
    StreamsBuilder,
    TimeWindows,
    TopologyTestDriver,
    Windowed,
)


@dataclass
class Order:
    customer: str
    cents: int


def cents(order: Order) -> int:
    return order.cents


def add(_key: int, order: Order, total: int) -> int:
    return total + order.cents


async def price(order: Order) -> float:
    return order.cents / 100


def typed(builder: StreamsBuilder) -> None:
    orders = builder.stream("orders", key=Long(), value=Json(Order))
    names = builder.table("names", key=String(), value=String())
    assert_type(orders, KStream[int, Order])
    assert_type(builder.stream("keys", key=String()), KStream[str, Any])
    assert_type(builder.table("values", value=Long()), KTable[Any, int])
    assert_type(orders.map_values(lambda order: order.cents), KStream[int, int])
    assert_type(orders.map_values(price), KStream[int, float])
    assert_type(orders.map(lambda key, order: (order.customer, key)), KStream[str, int])
    assert_type(orders.flat_map_values(lambda order: order.customer.split()), KStream[int, str])

    by_customer = orders.select_key(lambda _, order: order.customer)
    named = by_customer.left_join(names, lambda order, name: (order.cents, name))
    assert_type(named, KStream[str, tuple[int, str | None]])
    pairs = orders.join(
        orders, lambda a, b: a.cents + b.cents, JoinWindows(timedelta(1), grace=timedelta(0))
    )
    assert_type(pairs, KStream[int, int])
    owners = orders.to_table().join(names, lambda _, name: name, on=lambda _, order: order.customer)
    assert_type(owners, KTable[int, str])

    grouped = orders.group_by(lambda _, order: order.customer, key=String())
    totals = grouped.aggregate(lambda: 0.0, lambda _, order, total: total + order.cents)
    assert_type(totals, KTable[str, float])
    counts = grouped.windowed_by(TimeWindows(timedelta(1), grace=timedelta(0))).count()
    assert_type(counts.to_stream(), KStream[Windowed[str], int | None])
    assert_type(counts.to_stream().drop_tombstones(), KStream[Windowed[str], int])
    totals.to_stream().to("totals", value=Double())
    orders.map_values(lambda order: order.cents or None).to("cents", value=Long())


def mistakes(orders: KStream[int, Order], counts: KTable[str, int]) -> None:
    orders.to("out", value=Long())  # mistake
    orders.to("out", key=String())  # mistake
    orders.map_values(cents, value=String())  # mistake
    orders.group_by(lambda key, _: key, key=String())  # mistake
    orders.group_by_key().aggregate(int, add, value=String())  # mistake
    counts.to_stream().filter(lambda _, count: count > 1)  # mistake


def stores(driver: TopologyTestDriver, context: ProcessorContext[str, int]) -> None:
    totals = Stores.key_value("totals", key=String(), value=Long())
    assert_type(context.store(totals), KeyValueStore[str, int])
    assert_type(driver.store(totals).get("ann"), int | None)
    assert_type(
        driver.output_topic("out", value=Json(list[Order])).read_values(), list[list[Order] | None]
    )
    driver.input_topic("in", key=String(), value=Long()).pipe("ann", "1")  # mistake


def aggregates(orders: KStream[str, Order], app: KafkaStreams, driver: TopologyTestDriver) -> None:
    grouped = orders.group_by_key()
    daily = grouped.windowed_by(TimeWindows(timedelta(1), grace=timedelta(0)))
    sums = grouped.sum(lambda order: order.cents)
    assert_type(sums, KTable[str, int])
    assert_type(grouped.mean(cents), KTable[str, float])
    assert_type(grouped.mean(lambda order: Decimal(order.cents)), KTable[str, Decimal])
    assert_type(daily.max(lambda order: order.customer), KTable[Windowed[str], str])
    assert_type(grouped.rolling(3).collect(), KStream[str, list[Order]])
    assert_type(app.store(sums).get("ann"), int | None)
    assert_type(app.store(daily.count()).fetch("ann"), list[tuple[Windowed[str], int]])
    assert_type(driver.store(sums).get("ann"), int | None)
    daily.summarize({"n": Measure.count(), "sum": Measure.sum(lambda order: order.cents)})
    daily.summarize({"sum": Measure.sum(lambda order: order.cent)})  # mistake
    app.store(sums).get(1)  # mistake
    orders.map(lambda key, order: (key, order.cents), value=String())  # mistake
    sums.map_values(lambda total: total + 1, value=String())  # mistake
    sums.to_stream().map(lambda key, total: (key, total), value=Long())
    assert_type(orders.map(lambda key, order: (key, order.cents), value=Long()), KStream[str, int])


def settings(builder: StreamsBuilder) -> None:
    builder.stream("a", value=Json(Order), timestamp_extractor=lambda _, o, __: o.cents)
    builder.stream("b", value=Json(Order), timestamp_extractor=lambda _, o, __: o.at)  # mistake
    KafkaStreams(builder.build(), commit_interval_ms=timedelta(1), linger_ms=5, http_listener=80)
    KafkaStreams(builder.build(), aplication_id="shop")  # mistake
    KafkaStreams(builder.build(), processing_guarantee="exactly_once")  # mistake
    TopologyTestDriver(builder.build(), default_serde=Json())  # mistake
