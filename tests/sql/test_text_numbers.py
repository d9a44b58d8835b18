"""The warning about numbers in text follows a column through stars, joins, subqueries and unions."""

from barnabas.sql import Session
from tests.sql.querying import send


def test_order_by_position_counts_the_columns_that_a_star_expands_to(fresh_kafka):
    send(fresh_kafka, "Sales", [{"item": "tea", "Price": price} for price in ("9", "10")])
    send(fresh_kafka, "stock", [{"item": "tea", "price": 1, "box": {"n": 1, "size": "9"}}])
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
            "select stock.* from stock, Sales order by all": False,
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
