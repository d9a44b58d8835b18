"""Without a schema, a query neither fails for what its range lacks, nor depends on earlier queries."""

import json
import re
from dataclasses import dataclass
from decimal import Decimal
from random import Random

import pytest

from barnabas.serialization import Context, Json, MsgPack
from barnabas.sql import Session, SqlError, copying, spool
from barnabas.sql import session as session_module
from barnabas.sync import Consumer, Producer
from barnabas.testing import Broker
from tests.sql.querying import rows, send
from tests.support.waiting import eventually


@pytest.fixture(scope="module")
def broker():
    with Broker({"log.retention.ms": -1, "log.cleaner.backoff.ms": 50}) as running:
        yield running


@pytest.fixture(scope="module")
def session(broker):
    with Session(bootstrap_servers=broker.bootstrap_servers) as opened:
        yield opened


LACKING = "sum(n), max(o.n), sum(o.deep.n), sum(list_sum(l)), max(items[1].n), max(upper(s))"
LACKING += ", max(date_trunc('day', t::timestamp)), count(*) filter (t > now()), sum(m['k'])"
FULL = {
    "n": 1,
    "o": {"n": 1, "deep": {"n": 1}},
    "l": [1],
    "items": [{"n": 1}],
    "s": "a",
    "m": {"k": 1},
}


@pytest.mark.parametrize(
    "last", [dict.fromkeys([*FULL, "t"]), {}, {"o": {"x": 1}, "l": [], "items": [], "m": {}}, None]
)
def test_a_field_that_the_range_lacks_is_null(broker, session, last, request):
    topic = f"quiet{request.node.callspec.indices['last']}"
    send(broker, topic, [FULL | {"t": "2026-01-01T00:00:00Z"}, last])
    for start in ("-1", "end"):
        result = session.execute(f"select {LACKING} from {topic}", start=start)
        assert {each[0].as_py() for each in result.table().columns} == {None, 0}
        assert not result.warnings
    with pytest.raises(SqlError, match="nn"):
        session.execute(f"select sum(nn) from {topic}", start="-1")


def test_a_field_that_is_null_in_the_whole_topic_sums_to_null(broker, session):
    send(broker, "nulls", [{"a": None, "b": None, "o": {"c": None}}])
    sql = "select sum(a) + sum(b) + avg(o.c) as n, typeof(any_value(b)) is not null as t from nulls"
    assert rows(session, sql) == [{"n": None, "t": True}]
    assert rows(session, "select typeof(a) t from nulls") == [{"t": "VARCHAR"}]


def test_in_a_long_topic_an_unknown_name_is_null_with_a_warning(broker, session, monkeypatch):
    monkeypatch.setattr(copying, "_AROUND_OFFSETS", 2)
    send(broker, "long", [{"rare": 1}, *[{"n": 1, "o": {"x": 1}}] * 5])
    sql = "select sum(n) as n, sum(l.rare) + sum(o.y) as rare from long l"
    result = session.execute(sql, start="-1")
    assert result.table().to_pylist() == [{"n": 1, "rare": None}]
    assert {re.search("has '(.*)'", each)[1] for each in result.warnings} == {"rare", "o.y"}
    monkeypatch.delattr(copying.Copy, "_read")
    assert session.execute(sql, start="-1").warnings == result.warnings


@dataclass
class Sale:
    zip: str
    amount: Decimal
    fees: list[Decimal]


@pytest.mark.parametrize("serializer", [Json(Sale), MsgPack(Sale)], ids=["json", "msgpack"])
def test_decimals_that_our_serializers_write_are_summed_exactly(broker, session, serializer):
    topic = f"sales_{type(serializer).__name__}"
    amounts = [
        Decimal(each) for each in ("0.1", "0.2", "1E+3", "12345678901234567890.123", "12.40")
    ]
    sales = [Sale("007", each, [each]) for each in amounts]
    send(broker, topic, [serializer.serialize(each, Context(topic, "value")) for each in sales])
    sql = f"select zip, sum(amount) a, sum(fees[1]) f from {topic} where zip like '0%' group by 1"
    assert rows(session, sql) == [{"zip": "007", "a": sum(amounts), "f": sum(amounts)}]
    for condition, count in (
        ("> 10", 3),
        ("= 12", 0),
        ("= 12.4", 1),
        ("in (-1, 1000)", 1),
        ("= '0.1'", 1),
    ):
        assert len(rows(session, f"select zip from {topic} where amount {condition}")) == count
    with pytest.raises(SqlError, match="GROUP BY"):
        session.execute(f"select zip, sum(amount) from {topic}")


@pytest.mark.parametrize(
    ("column", "query", "expected"),
    [
        ("price", "sum({})", 3.5),
        ("price", "count(*) filter ({} > 1 and name like 't%')", 1),
        ("mixed", "sum({})", 2),
        ("created", "year(max(date_trunc('day', {})))", 2026),
        ("n", "max(upper({}))", "1"),
    ],
)
def test_an_error_advises_a_cast_that_works(broker, session, column, query, expected, request):
    topic = f"advised{request.node.callspec.indices['query']}"
    usual = {"name": "tea", "n": 1, "created": "2026-01-01T00:00:00Z"}
    send(
        broker, topic, [usual | {"price": "3.5", "mixed": 2}, usual | {"price": "n/a", "mixed": {}}]
    )
    with pytest.raises(SqlError, match=f'{topic}: "{column}" is') as refusal:
        session.execute(f"select {query.format(column)} from {topic}")
    (advice,) = re.findall("write `(.*?)`", str(refusal.value))
    assert rows(session, f"select {query.format(advice)} as x from {topic}") == [{"x": expected}]


VALUES = [1, 1, 2, None, 0.5, "x", "12.5", {"x": 1}, {"y": [1]}]
QUERIES = [
    "select columns(*)::text, typeof(columns(*)) from {} t {} order by t._offset",
    "select a::text, typeof(a) from {} {} order by _offset",
    "select sum(b), max(a)::text from {} {}",
    "select count(c.x), count(*) from {} {}",
]


def answer(session, sql, options):
    try:
        result = session.execute(sql, **options)
        table = result.table()
        return table.column_names, [each.to_pylist() for each in table.columns], result.warnings
    except SqlError as error:
        return type(error)


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.parametrize("turn", range(4))
def test_a_session_answers_as_a_new_one(broker, turn, seed, monkeypatch):
    monkeypatch.setattr(spool, "_FILE_BYTES", 3_000)
    topic, draw, now = f"moving{turn}", Random(f"{seed}/{turn}"), 0
    servers = {"bootstrap_servers": broker.bootstrap_servers}
    with Session(**servers) as lasting, Producer(**servers) as producer:
        for _ in range(8):
            for _ in range(draw.randint(1, 4)):
                now += 1000
                value = {
                    n: draw.choice(VALUES[: draw.choice([3, 9])])
                    for n in "abc"
                    if draw.random() < 0.7
                }
                late = draw.choice([0, 0, 0, 900])
                producer.send(topic, json.dumps(value).encode(), timestamp_ms=now - late).result()
            monkeypatch.setattr(session_module, "wall_ms", lambda now=now: now)
            for _ in range(4):
                bound = draw.choice(
                    ["", f"where _timestamp > epoch_ms({now - draw.choice([1500, 6000])})"]
                )
                sql = draw.choice(QUERIES).format(topic, bound)
                options = draw.choice([{}, {"start": "-3"}, {"start": "-4s"}, {"until": "-2s"}])
                with Session(**servers, keep_columns=False) as new:
                    assert answer(lasting, sql, options) == answer(new, sql, options), (
                        sql,
                        options,
                    )


def test_panels_with_different_bounds_fetch_only_new_records(broker, session):
    fetched = []
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        for end in (100, 110, 120, 130):
            times = range(1 if end == 100 else end - 10, end)
            producer.send_many("panels", [b'{"n": 1}'] * len(times), timestamps_ms=times).result()
            done = []
            for low, high in ((end - 5, 999), (end - 50, 999), (end - 5, 0), (end - 60, 0)):
                upper = f"and _timestamp < epoch_ms({high})" * bool(high)
                sql = f"select sum(n) n from panels where _timestamp >= epoch_ms({low}) {upper}"
                assert rows(session, sql, progress=lambda *told, to=done: to.append(told[2])) == [
                    {"n": end - low}
                ]
            fetched.append(sum(done))
    assert max(fetched[1:]) <= 20


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.parametrize("lean", [False, True])
@pytest.mark.parametrize("later", [b'{"n": 2}', None], ids=["replaced", "deleted"])
def test_a_session_forgets_what_compaction_has_removed(broker, lean, later):
    topic, servers = (
        f"compacted{lean}{bool(later)}",
        {"bootstrap_servers": broker.bootstrap_servers},
    )
    configs = {"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0}
    broker.create_topic(topic, 1, configs=configs | ({} if later else {"delete.retention.ms": 0}))
    sql = f"select _offset o from {topic} order by 1"

    def offsets():
        send(broker, topic, [{"n": 0}], key=str(next(numbers)).encode())
        with Consumer(**servers) as consumer:
            consumer.assign({(topic, 0): 0})
            return consumer.get_batch(timeout_ms=30_000).offsets[0]

    numbers, totals = iter(range(10**6)), []
    with Session(**servers, only_used_columns=lean) as lasting:
        send(broker, topic, [{"n": 1}], key=b"a")
        for _ in range(3):
            totals.clear()
            assert rows(lasting, sql, progress=lambda *told: totals.append(told)) == [{"o": 0}]
        assert not totals
        send(broker, topic, [later], key=b"a")
        eventually(lambda: offsets() == (1 if later else 2))
        with Session(**servers) as new:
            assert rows(lasting, sql) == rows(new, sql)


@pytest.mark.parametrize("use", ["count(*) filter ({} <> '')", "max(length({}))"])
def test_a_column_that_is_used_as_text_and_as_a_number_gets_advice(broker, session, use):
    send(broker, topic := f"both{len(use)}", [{"amount": "1.5", "zip": "007"}])
    with pytest.raises(SqlError, match="amount") as refusal:
        rows(session, f"select sum(amount), {use.format('amount')} from {topic}")
    (advice,) = re.findall("write `(.*?)`", str(refusal.value))
    assert (
        rows(session, f"select sum({advice}) n, {use.format('amount')} from {topic}")[0]["n"] == 1.5
    )
    with pytest.raises(SqlError, match='"zip" is text'):
        session.execute(f"select zip from {topic} where zip > 1")


def test_a_compacted_topic_is_fetched_once_with_an_upper_bound(broker, session):
    broker.create_topic("table", 1, configs={"cleanup.policy": "compact"})
    sql, totals = "select count(*) n from \"table\" where _timestamp < '2200-01-01'", []
    for count in range(1, 5):
        send(broker, "table", [{"n": 1}], key=b"a")
        found = rows(
            session, sql, until="2199-01-01", progress=lambda *told: totals.append(told[2])
        )
        assert found == [{"n": count}]
    assert totals[-2:] == [1, 1]
