"""A key of an object means the same in a `JSON` column as in a `STRUCT`, which is DuckDB's own."""

import json
from datetime import UTC, datetime
from decimal import Decimal
from random import Random

import pytest

from barnabas.rows.inference import Schema
from barnabas.serialization import Avro, Context, RegistryClient
from barnabas.sql import Session, SqlError, running
from barnabas.testing import Broker
from tests.serialization.registry import unchecked_registry
from tests.sql.querying import rows, send

RECORDS = 30
VALUES = {
    "word": (["tea", "Tea", "null", 'a "b"', "é", ""], "'tea'"),
    "n": ([9, 10, -1, 2**53 + 1], "9"),
    "real": ([9, 10.5, -0.25], "9.5"),
    "paid": ([True, False], "true"),
    "price": (["9.5", "100.00", "-25"], "'25'"),
    "code": (["007", "10", "9"], "'10'"),
    "mixed": ([1, "x", True], "'x'"),
    "seen": (["2026-01-01T09:00:00Z", "2026-01-01 18:00", "2026-01-02"], "'2026-01-01 10:00'"),
    "tags": ([["9", "10"], [], ["2"]], "['2']"),
    "box": ([{"n": 9}, {"n": 10, "s": "x"}], "{'n': 9, 's': null}"),
    "any": ([{"n": 9}, "tea", 5], "'tea'"),
    "nan": ([1.5, float("nan")], "1.5"),
    "none": ([None], "'tea'"),
    "a/b~ 'c'": (["x", "y"], "'x'"),
}
"""The values of each key, and a literal to compare it with."""
SOURCES = [
    ("{t}", "m[{text}]"),
    ("{t}", "m.{name}"),
    ("{t} e", "e.m.{upper}"),
    ("{t}", "outer_.m.{name}"),
    ("{t}", "l[1][{text}]"),
    ("(select *, m as renamed from {t})", "renamed.{name}"),
    ("(with c as (select id, unnest(l) as item from {t}) from c)", "item.{name}"),
    ("{t}, unnest(l) u(item)", "item[{text}]"),
    ("{t}", "list_transform(l, lambda each: each.{name})[1]"),
    ("{t}", "coalesce(m, outer_.m)[{text}]"),
    ("(select id, m from {t} union all select id + 100, m from few)", "m.{name}"),
]
QUERIES = [
    "select {v} from {f} order by id",
    "select {v} v from {f} order by id limit 3",
    "select id from {f} where {v} = {x} order by 1",
    "select id from {f} where {v} > {x} order by 1",
    "select id from {f} where {v} is null order by 1",
    "select id from {f} where {v} not in (select {x}) order by 1",
    "select id from {f} join (select {x} as other) on other = {v} order by 1",
    "select coalesce({v}, {x}) v from {f} order by id",
    "select count({v}) a, count(distinct {v}) b, min({v}) c, max({v}) d from {f}",
    "select sum({v}) v from {f}",
    "select {v} v, count(*) from {f} group by all order by 1",
    "select id from {f} order by {v} desc, id",
    "select distinct on ({v}) id from {f} order by id",
    "select length({v}) a, {v} || '!' b from {f} order by id",
    "select id from {f} where {v} like 't%' order by 1",
    "select {v}[1] v from {f} order by id",
    "select {v}.n + 1 v from {f} order by id",
]
OTHER_KEYS = {
    "few": lambda _: {},
    "many": lambda n: {f"flag{n}_{each}": each for each in range(10)},
    "cased": lambda n: {("source", "Source", "")[n % 3]: "web"},
}


@pytest.fixture(scope="module")
def broker():
    with Broker() as running:
        yield running


@pytest.fixture(scope="module")
def session(broker):
    """Each topic has the same records, but for further keys that no query names."""
    draw = Random(1)
    bags = [
        {
            key: draw.choice([*each, None])
            for key, (each, _) in VALUES.items()
            if draw.random() < 0.8
        }
        for _ in range(RECORDS)
    ]
    for topic, more in OTHER_KEYS.items():
        whole = enumerate(bag | more(n) for n, bag in enumerate(bags))
        send(broker, topic, [{"id": n, "m": m, "outer_": {"m": m}, "l": [m]} for n, m in whole])
    with Session(bootstrap_servers=broker.bootstrap_servers) as opened:
        yield opened


def answer(session, sql):
    try:
        table = session.execute(sql).table()
    except SqlError:
        return None
    return table.schema, json.dumps(table.to_pylist(), default=str)


def generated(draw):
    key, (source, value) = draw.choice(list(VALUES)), draw.choice(SOURCES)
    text = "'" + key.replace("'", "''") + "'"
    value = value.format(text=text, name=f'"{key}"', upper=f'"{key.upper()}"')
    return draw.choice(QUERIES).format(v=value, f=source, x=VALUES[key][1])


@pytest.mark.parametrize("count", [20, pytest.param(150, marks=pytest.mark.release)])
def test_generated_queries_give_the_same_with_3_and_with_300_keys(session, seed, count):
    kinds = [rows(session, f"select typeof(m) t from {t} limit 1")[0]["t"][:4] for t in OTHER_KEYS]
    assert kinds == ["STRU", "JSON", "JSON"]
    draw, answered, different = Random(seed), 0, []
    for sql in (generated(draw) for _ in range(count)):
        other = draw.choice(["many", "many", "cased"])
        right, found = (answer(session, sql.replace("{t}", topic)) for topic in ("few", other))
        answered += right is not None
        different += [sql.replace("{t}", other)] * (found != right)
    assert not different, "\n".join(different)
    assert answered > count / 4


def test_the_object_stays_whole_for_a_query_that_names_a_key(session):
    sql = "select m, len(json_keys(m)) > 9 wide, m->'word' raw from many where m.word = 'tea'"
    found = rows(session, sql)
    assert {(json.loads(e["m"])["word"], e["wide"], e["raw"]) for e in found} == {
        ("tea", True, '"tea"')
    }


def test_keys_that_differ_in_case_stay_apart(session):
    sql = "select count(m.source) a, count(m['Source']) b, count(m['']) c, count(m.no) d from cased"
    assert rows(session, sql) == [{"a": 10, "b": 10, "c": 10, "d": 0}]


def test_a_key_has_the_common_type_of_a_union(broker, session):
    send(broker, "reals", [{"m": {"n": 0.5, "": 0}}])
    send(broker, "wholes", [{"m": {"n": 2, "": 0}}])
    both = "select m from wholes union all select m from reals"
    assert rows(session, f"select sum(m.n) s from ({both})") == [{"s": 2.5}]
    boxes = "select m.box, count(*) from (select m from {} union all select m from few) group by all order by 1"
    right = rows(session, boxes.format("few"))
    assert rows(session, boxes.format("many")) == rows(session, boxes.format("cased")) == right


def test_a_peek_reads_on_if_a_later_value_could_change_a_keys_type(broker, session, monkeypatch):
    monkeypatch.setattr(running, "_FIRST_PEEK_RECORDS", 5)
    send(broker, "peeked", [{"m": {"": 0, "n": n}} for n in (*[3] * 200, 0.5, *[3] * 200)])
    assert rows(session, "select m.n // 2 v from peeked limit 1") == [{"v": 1.5}]


def test_a_key_keeps_the_type_that_its_schema_gives_it(broker):
    money = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
    values = ["boolean", money, {"type": "long", "logicalType": "timestamp-millis"}]
    fields = [{"name": "m", "type": {"type": "map", "values": values}}]
    schema = json.dumps({"type": "record", "name": "R", "fields": fields})
    bag = {"price": Decimal("9.50"), "seen": datetime(2026, 1, 2, tzinfo=UTC)}
    flags = dict.fromkeys(map(str, range(300)), True)
    with unchecked_registry() as registry:
        write = Avro(RegistryClient(registry.url), schema).serialize
        send(broker, "unions", [write({"m": m}, Context("u", "value")) for m in (flags, bag)])
        with Session(bootstrap_servers=broker.bootstrap_servers, schema_registry=registry.url) as s:
            assert rows(s, "select m.price, m.seen from unions where _offset = 1") == [bag]


def test_a_keys_type_is_inferred_from_one_of_each_kind_of_value(broker, session, monkeypatch):
    usual = [each for n in range(50) for each in (n, n + 0.5)]
    send(broker, "kinds", [{"m": {"": 0, "a": n, "b": f"{n}", "c": n}} for n in usual])
    send(broker, "kinds", [{"m": {"c": 2**53 + 1}}])
    seen, with_key = [], Schema.with_key

    def spy(schema, path, groups):
        groups = list(groups)
        seen.append(sum(len(values) for _, values in groups))
        return with_key(schema, path, groups)

    monkeypatch.setattr(Schema, "with_key", spy)
    found = rows(session, "select distinct typeof(m.a) a, typeof(m.b) b, typeof(m.c) c from kinds")
    assert (found, seen) == ([{"a": "DOUBLE", "b": "VARCHAR", "c": "VARCHAR"}], [3, 2, 3])
