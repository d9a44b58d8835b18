"""Quantities in text are ordered as numbers. A query that orders other digits as text warns."""

import json
import re
from decimal import Decimal
from random import Random

import duckdb
import pytest

from barnabas.console.filters import Filter
from barnabas.serialization import RegistryClient, Schema, header
from barnabas.sql import Session, SqlError
from barnabas.sql.text_numbers import NUMBER_KEY
from tests.serialization.registry import unchecked_registry
from tests.sql.querying import rows, send


def test_order_by_position_counts_the_columns_that_a_star_expands_to(fresh_kafka):
    send(fresh_kafka, "Sales", [{"item": "tea", "Price": price} for price in ("9", "010")])
    send(fresh_kafka, "stock", [{"item": "tea", "price": 1, "box": {"n": 1, "size": "09"}}])
    with Session({"bootstrap.servers": fresh_kafka.bootstrap_servers}) as session:
        for query, warned in {
            "select * from Sales order by 2 desc": True,
            "select 1, s.* from Sales s order by 3": True,
            "from Sales order by 1": False,
            "select *, price from Sales order by 3": False,
            "select * replace (price::int as price) from Sales order by 2": False,
            "from stock join Sales using (item) order by 9": True,
            "from stock join Sales using (item) order by 2": False,
            "from stock a join Sales b on a.item = b.item order by 10": True,
            "from (select item from stock) natural join Sales order by 2": True,
            "from range(2), Sales order by 3": True,
            "select s.* from stock, Sales s order by all": True,
            "select stock.* exclude (box) from stock, Sales order by all": False,
            "from stock, Sales order by stock.price": False,
            "select * exclude (s.item) from Sales s order by 1": True,
            "select * exclude (price) from Sales order by all": False,
            "select * rename (price as p) from Sales order by p": True,
            "select *, price from Sales order by 8": True,
            "select columns('ice') from Sales order by 1": True,
            "select box.* from stock order by 2": True,
            "from (from Sales) order by #2": True,
            "from (select price::int price from Sales) order by all": False,
            "with a(i, p) as (from Sales), b as (select p q from a) from b order by 1": True,
            "with recursive r(p) as (select price from Sales union from r where p < '1') from r": True,
            "select item from stock union select price from Sales order by item": True,
            "select item from stock union by name select price from Sales order by 2": True,
            "select rank() over w from Sales s(i, p) window w as (order by p)": True,
            "select first_value(item order by price) over () from Sales": True,
            "from Sales s where exists (from stock where item < s.price)": True,
            "from Sales pivot (max(price) for item in ('tea'))": True,
            "summarize Sales": True,
            "from (describe Sales) order by 2": False,
            "select item from Sales order by columns('ice')": True,
            "select max(Sales.price) from stock, Sales": True,
        }.items():
            assert bool(session.execute(query).warnings) == warned, query


NUMBERS = [9, 120, 35]
QUANTITIES = [
    *("s", "o.s", "o['s']", "m.Ms", "m['Ms']", "l[1]", "items[1].s", "j.s", "coalesce(s, '0')"),
    "case when n > 0 then s end",
]
"""The texts that `sum` takes as numbers."""
SOURCES = [
    *("j.n", "j['n']", "j->>'n'", "j->'n'", "_value->>'n'", "_headers['n']", "_key", "trim(s)"),
    *("mixed", "split_part(code, '-', 2)", "json_extract_string(j, '$.n')"),
    *("n", "o.n", "length(s) * 0 + n", "(j->>'n')::int", "try_cast(s as double)"),
]
PLACES = [
    "select max({0}) from t",
    "select {0} from t order by 1 desc limit 1",
    "select arg_max(n, {0}) from t",
    "select n from t qualify rank() over (order by {0} desc) = 1",
    "select first(n order by {0} desc) from t",
    "select max(v) from (select {0} as v from t)",
    "with a as (select {0} as v from t), b as (select coalesce(v, v) w from a) select max(w) from b",
    "select max(v) from (select null as v union all select {0} from t)",
    "select list_max(list({0})) from t",
    "select list_sort(list({0}))[-1] from t",
    "select n from t order by ({0}, n) desc limit 1",
    "select max(v) from (select unnest([{0}]) as v from t)",
    "select max(v) from t, unnest([{0}]) as u(v)",
    "select list_aggregate(list({0}), 'max') from t",
    "select max(value) from (unpivot (select {0} as v from t) on v)",
    "select max(p.v) from (select {{'v': {0}}} as p from t)",
    "select min(n) from t where {0} >= all (select {0} from t)",
]
"""Each gives 120 if it orders numbers, and another of the `NUMBERS` if it orders text."""


@pytest.fixture
def numbers(fresh_kafka):
    text = {"type": "object", "additionalProperties": {"type": "string"}}
    with unchecked_registry() as registry:
        schema = Schema(json.dumps({"properties": {"m": text}}), "JSON")
        head = header(RegistryClient(registry.url).register("t-value", schema))
        for n, s in zip(NUMBERS, map(str, NUMBERS), strict=True):
            value = {"n": n, "s": s, "o": {"s": s, "n": n}, "m": {"Ms": s}, "l": [s], "mixed": n}
            value |= {"items": [{"s": s}], "j": {"n": n, "s": s}, "code": f"a-{n}"}
            data = head + json.dumps(value).encode()
            send(fresh_kafka, "t", [data], key=s.encode(), headers=[("n", s.encode())])
        send(fresh_kafka, "t", [head + b'{"j": 1, "mixed": "-"}'] * 4)
        settings = {"bootstrap.servers": fresh_kafka.bootstrap_servers}
        with Session(settings, schema_registry=registry.url) as session:
            yield session


@pytest.mark.slow
def test_a_query_warns_exactly_if_it_orders_numbers_as_text(numbers, seed):
    draw, wrong = Random(seed), 0
    cases = [(p, s) for p in PLACES for s in draw.sample(SOURCES, 4)]
    for place, source in cases + [(PLACES[0], each) for each in SOURCES]:
        sql = place.format(f"({source})").replace("from t", "from (from t where n > 0) t")
        result = numbers.execute(sql)
        is_wrong = float(result.table().columns[0][0].as_py()) != 120
        assert ("numbers as text" in "".join(result.warnings)) == is_wrong, sql
        wrong += is_wrong
    assert wrong > 20


def test_what_sum_takes_is_ordered_as_numbers_and_stays_text(numbers, seed):
    draw = Random(seed)
    cases = [(each, draw.choice(QUANTITIES)) for each in PLACES if "'v'" not in each]
    wrong = []
    for place, source in cases + [(PLACES[0], each) for each in QUANTITIES]:
        sql = place.format(f"({source})").replace("from t", "from (from t where n > 0) t")
        result = numbers.execute(sql)
        right = 120 if re.match(r"select (n|\w+\(n)\b", sql) else "120"
        wrong += [sql] * ((result.table().columns[0][0].as_py(), result.warnings) != (right, []))
    assert not wrong, "\n".join(wrong)


PRICES = ["9.5", "100.00", "-25", "1e1", "-3.25", "9007199254740993", "9007199254740992.5"]
ORDERS = [
    "select p from prices order by all",
    "select p from prices group by all order by p desc limit 3 offset 1",
    "select p from (from prices order by 2 limit 3) order by p",
    "select p from prices union select p from prices order by p",
    "select distinct p from prices order by 1",
    "select least(p, '50', null) from prices order by n",
    "select greatest(p, lag(p) over (order by n)) from prices order by n",
    "select max(p) over (order by p) from prices order by n",
    "select unnest(min(p, 2)) from prices",
    "select unnest(quantile_disc(p, [0.3, 0.9])) from prices",
    "select percentile_disc(0.3) within group (order by p) from prices",
    "select median(p) from prices",
    "pivot (select p, 1 as k from prices) on k in (1) using min(p)",
    "select unnest(list(p order by p)) from prices",
    "select p from prices where p > '0' order by n",
    "select p from prices where p > (select min(p) from prices where n < 2) order by n",
    "select b.p from prices a join prices b on a.p < b.p where a.n = 0 order by b.n",
]


def test_numbers_in_text_have_the_order_of_a_decimal_column(fresh_kafka):
    send(fresh_kafka, "prices", [{"n": n, "p": p} for n, p in enumerate(PRICES)])
    values = ", ".join(f"({n}, '{p}')" for n, p in enumerate(PRICES))
    decimals = f"with prices as (select n, p::decimal(38, 2) p from (values {values}) v(n, p)) "
    texts, wrong = {Decimal(each): each for each in (*PRICES, "50")}, []
    with Session({"bootstrap.servers": fresh_kafka.bootstrap_servers}) as session:
        for sql in ORDERS:
            plain = duckdb.connect().sql(decimals + re.sub(r"'([\d.]+)'", r"\1", sql)).fetchall()
            result = session.execute(sql)
            found = result.table().columns[0].to_pylist(), result.warnings
            wrong += [f"{sql}: {found}"] * (found != ([texts[p] for (p,) in plain], []))
        assert not wrong, "\n".join(wrong)
        (summary,) = rows(session, "select min from (summarize prices) where column_name = 'p'")
        assert summary == {"min": "-25.00"}
        assert rows(session, "select max(p::text) p from prices") == [{"p": "9007199254740993"}]
        assert rows(session, "select min(p) p from prices where p like '%.__'") == [{"p": "-3.25"}]


def test_a_quoted_bound_that_could_be_a_prefix_or_a_number_stops_the_query(fresh_kafka):
    send(fresh_kafka, "t", [{"zip": zip, "l": [zip]} for zip in ("10001", "94103", "95014")])
    with Session({"bootstrap.servers": fresh_kafka.bootstrap_servers}) as session:
        for condition in (
            "zip >= '94' and zip < '95'",
            "zip between '94' and '94999'",
            "'95' > zip",
            "zip >= '9' || '4'",
            "(zip, 1) > ('94', 0)",
            "l[1] < '95'",
            "(select max(zip) from t) < '96'",
            "zip < any (select '95')",
            "exists (from (select '94' lo, '95' hi) where zip >= lo and zip < hi)",
        ):
            with pytest.raises(SqlError, match=r"without quotes. For text, write `\w+::text`"):
                pytest.fail(f"{condition}: {rows(session, f'select zip from t where {condition}')}")
        for condition in (
            "zip::text >= '94' and zip::text < '95'",
            "zip >= '94000' and zip < '95000'",
            "zip >= 94000 and zip < 95000",
        ):
            found = rows(session, f"select _offset from t where {condition}")
            assert found == [{"_offset": 1}], condition


@pytest.mark.parametrize("clock", ["", "103000", "103000250"])
def test_a_compact_date_is_compared_with_a_bound_of_another_length_as_text(fresh_kafka, clock):
    days = [{"day": day + clock} for day in ("20251231", "20260115", "20260220")]
    send(fresh_kafka, "days", days)
    within = "day >= '2026' and day < '202602010000'"
    with Session({"bootstrap.servers": fresh_kafka.bootstrap_servers}) as session:
        result = session.execute(f"select day from days where {within}")
        assert (result.table().to_pylist(), result.warnings) == ([days[1]], [])
    assert [each for each in days if Filter(within).holds(json.dumps(each))] == [days[1]]


def test_the_advice_gives_the_order_of_numbers_or_ends_the_warning(numbers):
    for source in ("j->>'n'", "_key", "_headers['n']"):
        (warning,) = numbers.execute(f"select max({source}) from t").warnings
        for advice, most in zip(re.findall("`(.*?)`", warning), (120, "9"), strict=True):
            result = numbers.execute(f"select max({advice}) m from t")
            assert (result.table().to_pylist(), result.warnings) == ([{"m": most}], [])


def test_the_warning_follows_a_cast_to_another_type_than_text(numbers):
    assert numbers.execute("select max(v->>'n') from (select _value::json v from t)").warnings
    assert numbers.execute("select max(value) from t, json_each(t.j)").warnings


def test_text_that_is_not_ordered_as_numbers_gets_no_warning(numbers):
    for sql in (
        "from t where j.n > 10",
        "from t where s > 10",
        "select n from t order by code, length(s), s = '9', case when s = '9' then 'a' end",
        "select strftime(_timestamp, '%H') h, count(s) from t group by 1 order by 1, 2",
        "select s from t order by lpad(s, 5, '0')",
    ):
        assert not numbers.execute(sql).warnings, sql


def test_numbers_that_are_equal_as_doubles_keep_their_order():
    texts = ["0.4999999999999999999", "0.5", "1.10", "1.100000000000000001", "9007199254740992"]
    texts += ["9007199254740992.25", "9007199254740993", f"{10**30}", f"{10**30 + 1}", "inf", "x"]
    with duckdb.connect() as db:
        db.execute(NUMBER_KEY).fetchall()
        sql = f"select t from unnest({texts}) u(t) order by barnabas_number(t), t desc"
        assert [text for (text,) in db.execute(sql).fetchall()] == texts
