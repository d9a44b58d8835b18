"""Results do not depend on batches, restarts, or the form in which equal values were made."""

import base64
from dataclasses import dataclass, field, make_dataclass
from datetime import timedelta
from random import Random

import pytest

from barnabas.serialization import Json, String
from barnabas.serialization.base import Context
from barnabas.streams import (
    Record,
    StreamsBuilder,
    StreamsError,
    TimeWindows,
    TopologyTestDriver,
    log_and_continue,
)
from barnabas.streams.queries import Query, _result
from barnabas.streams.topology.batches import RecordColumns
from barnabas.streams.topology.config import TaskConfig
from barnabas.streams.topology.engine.executor import TaskExecutor
from barnabas.streams.topology.engine.metadata import TaskTimes
from barnabas.streams.topology.state.backend import MemoryBackend

JSON = {"key": String(), "value": Json()}
SECOND = timedelta(seconds=1)


def changing_in_place(stream):
    def add(_key, line, cart):
        cart["lines"] += 1
        cart.setdefault("first", line)["n"] += 12 // line["n"]
        return cart

    windows = TimeWindows(3 * SECOND, advance=SECOND, grace=timedelta(0))
    return stream.group_by_key().windowed_by(windows).aggregate(lambda: {"lines": 0}, add)


def changed_by_the_serde(stream):
    return stream.group_by_key().aggregate(tuple, lambda _, __, seen: (type(seen).__name__,))


def counting_updates(stream):
    counts = stream.group_by_key().count().to_stream()
    return counts.group_by(lambda _, count: str(count % 2)).count()


def looking_up_a_derived_table(stream):
    doubled = stream.group_by_key().count().map_values(lambda n: 2 * n, store="doubled")
    return stream.left_join(doubled, lambda _, n: n or 0).group_by_key().sum()


def changing_a_row_in_a_joiner(stream):
    rows = stream.group_by_key().reduce(lambda first, _: first)
    joined = stream.join(rows, lambda _, row: row.update(n=row["n"] + 1) or row["n"])
    return joined.group_by_key().collect()


def joining_windows(stream):
    windowed = stream.group_by_key().windowed_by(TimeWindows(SECOND, grace=timedelta(0)))
    return windowed.count().join(windowed.sum(lambda v: v["n"]), lambda a, b: [a, b], value=Json())


def expiring(stream):
    return stream.group_by_key().count(ttl=SECOND)


@pytest.mark.parametrize(
    "shape",
    [
        changing_in_place,
        changed_by_the_serde,
        counting_updates,
        looking_up_a_derived_table,
        changing_a_row_in_a_joiner,
        joining_windows,
        expiring,
    ],
)
def test_results_do_not_depend_on_the_batch_size(shape):
    builder, random = StreamsBuilder(), Random(1)
    shape(builder.stream("in", **JSON)).to_stream().to("out")
    records = [Record(random.choice("abc"), {"n": random.randrange(4)}, 300 * n) for n in range(60)]

    def final(size):
        skip = {"processing_exception_handler": log_and_continue}
        with TopologyTestDriver(builder.build(), **skip) as driver:
            for first in range(0, len(records), size):
                driver.input_topic("in").pipe_batch(records[first : first + size])
            return {
                k: v for k, v in driver.output_topic("out").read_dict().items() if v is not None
            }

    assert final(1)
    assert final(7) == final(60) == final(1), "the results depend on where commits fall"


@dataclass(frozen=True)
class Shop:
    name: str
    country: str = "DE"


@dataclass
class Sale:
    shops: list[Shop]
    by_name: dict[str, Shop] = field(default_factory=dict)
    currency: str = "EUR"


def test_defaults_are_written_at_any_depth():
    serde, context = Json(list[Sale]), Context("t", "value")
    read = serde.deserialize(b'[{"shops":[{"name":"a"}],"by_name":{"b":{"name":"b"}}}]', context)
    made = [Sale([Shop("a")], {"b": Shop("b")})]
    assert serde.serialize(read, context) == serde.serialize(made, context), "a default is missing"


def test_sets_and_sorted_dicts_have_one_form():
    context = Context("t", "key")
    assert Json(set[str]).serialize(set("dbeac"), context) == b'["a","b","c","d","e"]'
    data = Json(sort_keys=True).serialize({"b": {"y": 0.1, "x": 2**70}, "a": None}, context)
    assert data == b'{"a":null,"b":{"x":%d,"y":0.1}}' % 2**70


TWO_ORDERS = {"in": {"a": 1, "b": 2}}, {"in": {"b": 2, "a": 1}}


def counting_dicts(*, sort_keys=False, **settings):
    builder = StreamsBuilder()
    grouped = builder.stream("in", **JSON).group_by(lambda _, v: v, key=Json(sort_keys=sort_keys))
    grouped.count(store="counts")
    return TopologyTestDriver(builder.build(), **settings)


@pytest.mark.parametrize(
    ("options", "counts"), [({"sort_keys": True}, [2]), ({"allow_split_keys": True}, [1, 1])]
)
def test_dict_keys_in_two_orders_are_sorted_or_split_on_request(options, counts):
    with counting_dicts(**options) as driver:
        for key in TWO_ORDERS:
            driver.input_topic("in").pipe("k", key)
        assert [count for _, count in driver.store("counts").all()] == counts


@pytest.mark.parametrize("restarts", [False, True])
def test_dict_keys_in_two_orders_stop_the_application(restarts):
    with counting_dicts(processing_exception_handler=log_and_continue) as driver:
        _result(driver.store("counts"), Query("counts", "get", (TWO_ORDERS[1],)))
        driver.input_topic("in").pipe("k", TWO_ORDERS[0])
        if restarts:
            driver.restart()
        with pytest.raises(StreamsError, match="in two orders"):
            driver.input_topic("in").pipe("k", TWO_ORDERS[1])


@pytest.mark.parametrize(
    "key", [dict(zip(("from", "to"), TWO_ORDERS, strict=True)), list(TWO_ORDERS)]
)
def test_each_part_of_a_key_may_have_an_order_of_its_own(key):
    with counting_dicts() as driver:
        driver.input_topic("in").pipe("k", key)
        driver.restart()
        driver.input_topic("in").pipe("k", key)
        assert [count for _, count in driver.store("counts").all()] == [2]


class Deployed:
    """A serde whose class can be replaced, as by a new version of the program."""

    def __init__(self, *fields):
        self.json = Json(make_dataclass("Row", [("seller", str), *fields]))

    def serialize(self, value, context):
        return self.json.serialize(value, context)

    def deserialize(self, data, context):
        return self.json.deserialize(data, context)


@pytest.mark.parametrize("how", ["join", "left_join"])
def test_a_foreign_key_join_continues_after_a_new_field(how):
    builder, serde = StreamsBuilder(), Deployed()
    products = builder.table("products", key=String(), value=serde)
    join = getattr(products, how)
    sellers = builder.table("sellers", **JSON)
    join(sellers, lambda _, name: name, on=lambda _, p: p.seller, value=Json()).to_stream().to(
        "out"
    )
    with TopologyTestDriver(builder.build()) as driver:
        driver.input_topic("products", value=Json()).pipe("p", {"seller": "s"})
        for number, name in enumerate(["old", "new", None]):
            serde.json = Deployed((f"field{number}", int, 0)).json
            driver.restart()
            driver.input_topic("sellers").pipe("s", name)
            assert driver.output_topic("out").read_dict() == {"p": name}, "the join has stopped"


@pytest.mark.parametrize("count", [3, 150, 5_000])
def test_commit_metadata_is_bounded_and_no_clock_resumes_too_late(count):
    times = {f"KSTREAM-AGGREGATE-STATE-STORE-{n:010d}:time": 10**12 + n for n in range(count)}
    text = TaskTimes(7, 8, 9, times).encode()
    back = TaskTimes.decode(text)
    assert len(text) <= 4_096
    assert (back.stream_time, back.watermark, back.held) == (7, 8, 9)
    assert all(10**12 <= back.get(name) <= time for name, time in times.items())
    assert count > 200 or all(back.get(name) == time for name, time in times.items())


def test_metadata_without_a_watermark_is_javas():
    data = b"\x02" + (70).to_bytes(8) + b"\0\0\0\1\0\0\0\6w:time" + (60).to_bytes(8)
    times = TaskTimes.decode(base64.b64encode(data).decode())
    assert (times.stream_time, times.get("w:time"), times.horizon("w")) == (70, 60, 60)
    assert base64.b64decode(times.encode()) == data


def test_final_results_of_many_windows_come_once_across_a_restart():
    builder = StreamsBuilder()
    grouped = builder.stream("in", **JSON).group_by_key()
    for size in range(1, 61):
        grouped.windowed_by(
            TimeWindows(size * SECOND, grace=timedelta(0)), emit="on_window_close"
        ).count().to_stream().to("out")
    with TopologyTestDriver(builder.build()) as driver:
        for time in (0, 30_000, 60_000):
            driver.input_topic("in").pipe("k", 1, time)
            driver.restart()
        first = [r for r in driver.output_topic("out").read_records() if r.key.start_ms == 0]
        assert sorted(record.value for record in first) == [1] * 30 + [2] * 30


@pytest.mark.parametrize("windowed", [False, True])
def test_stored_keys_without_their_defaults_are_still_found(windowed, caplog):
    builder = StreamsBuilder()
    grouped = builder.stream("in", key=Json(Shop), value=Json()).group_by_key()
    (grouped.windowed_by(TimeWindows(SECOND, grace=timedelta(0))) if windowed else grouped).count(
        store="counts"
    )
    plan, backend, suffix = builder.build().plan("app"), MemoryBackend(), bytes(12 * windowed)
    short, full = b'{"name":"a"}', b'{"name":"a","country":"DE"}'
    old = RecordColumns("log", 0, [0], [0], [short + suffix], [(5).to_bytes(8)], [()])
    plan.subtopologies[0].stores["counts"].restore(backend, old)
    task = TaskExecutor(plan, 0, 0, {"counts": backend}, TaskConfig(), 0)
    task.add(RecordColumns("in", 0, [0], [0], [short], [b"1"], [()]))
    task.process(0)
    task.flush(0)
    (log,) = task.take_output()
    logged = dict(zip(log.keys, log.values, strict=True))
    assert logged == {short + suffix: None, full + suffix: (6).to_bytes(8)}
    assert "1 were rewritten" in caplog.text


def test_a_row_moves_between_groups_whose_keys_are_equal_but_for_their_bytes():
    builder = StreamsBuilder()
    builder.table("in", **JSON).group_by(lambda _, v: (v, 1), key=Json()).count(store="groups")
    with TopologyTestDriver(builder.build()) as driver:
        for value in (1, 1.0, None):
            driver.input_topic("in").pipe("row", value)
        assert [count for _, count in driver.store("groups").all()] == [0, 0]


@pytest.mark.parametrize("clocks", [1, 500])
@pytest.mark.parametrize("as_read", [False, True])
def test_commit_metadata_keeps_the_format_of_keys(as_read, clocks):
    times = TaskTimes(named={f"{n}:time": n for n in range(clocks)}, keys_as_read=as_read)
    assert TaskTimes.decode(times.encode()).keys_as_read is as_read
