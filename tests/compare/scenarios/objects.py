"""SQL on free-form objects, such as the properties of a tracking event. This module holds no scenario.

A key has the same values whatever other keys its object has. So the right result of each query is
the one that plain DuckDB gives when those keys are columns.
"""

import re
from itertools import product

import pyarrow as pa

from tests.compare.scenarios import oracles
from tests.compare.scenarios.versions import FORMATS

RECORDS = 24
FIELDS = {
    "json schema": {"F": {"type": "object"}},
    "avro": {"name": "F", "type": {"type": "map", "values": ["null", "long", "string"]}},
    "protobuf": "map<string, google.protobuf.Value> F = 1;",
    "plain json": {"F": {}},
}
OTHER_KEYS = {
    "few keys": lambda _: {},
    "over 100 keys": lambda n: {f"flag{n}_{each}": "on" for each in range(5)},
    "keys that differ in case": lambda n: {"Source" if n == 7 else "source": "web"},
    "an empty key": lambda n: {"": "x"} if n == 7 else {},
}
_PLANS = "(values ('free'), ('team')) plans(name)"
QUERIES = {
    "values": "select distinct <plan> from {} order by 1",
    "in a list": "select count(*) from {} where <plan> in ('free', 'team')",
    "in a subquery": f"select count(*) from {{}} where <plan> in (from {_PLANS})",
    "join": f"select count(*) from {{}} join {_PLANS} on name = <plan>",
    "nulls": "select count(<coupon>), count(*) filter (<coupon> is null) from {}",
    "coalesce": "select coalesce(<coupon>, 'none'), count(*) from {} group by 1 order by 1",
    "text functions": "select distinct upper(<plan>), length(<plan>), <plan> || '!' from {} order by 1",
    "order of text": "select count(*) from {} where <day> >= '2026-01-15'",
}
"""`<key>` stands for that key of the object."""


def uncommon_records(asker, producer):
    """Lines of text and NaN are counted, binary data is refused, and no name adds a column."""
    asker.node.create("logs", "damaged")
    producer.send_many("logs", [b'{"event_type": "a", "x": 1}', b'{"x": NaN}', b"Traceback"])
    producer.send_many("damaged", [b'{"x": 1}', b"\xff"])
    producer.flush()
    asker.sql("uncommon/text and NaN", "select count(*) from logs", plain=pa.table({"n": [3]}))
    asker.sql("uncommon/binary", "select count(*) from damaged")
    asker.sql("uncommon/binary, kept", "select count(*) from damaged", keep_unparsed=True)
    columns = "select count(*) from (describe from logs where event_type = 'a')"
    asker.sql("uncommon/event_type", columns, plain=pa.table({"n": [7]}), until="2")
    asker.node.create("days")
    producer.send_many("days", [b'{"day": "20260115"}', b'{"day": "20260220"}'])
    producer.flush()
    later = "select count(*) from days where day > '202602'"
    asker.sql("uncommon/compact dates/greater", later, plain=pa.table({"n": [1]}))


def free_objects(asker, producer):
    uncommon_records(asker, producer)
    chance = asker.chance
    cases = list(product(FIELDS, OTHER_KEYS))
    always = cases[:3]
    for number, (label, keys) in enumerate(always + chance.some(cases[3:], 1)):
        asker.node.create(topic := f"objects{number}")
        version = FORMATS[label].register(asker.registry, topic, {0: FIELDS[label]})
        rows = [
            {
                "plan": chance.choice(["free", "pro", "team"]),
                "coupon": None if n % 4 else "tea",
                "day": f"2026-01-{n + 1:02}",
            }
            for n in range(RECORDS)
        ]
        values = ({"f0": row | OTHER_KEYS[keys](n)} for n, row in enumerate(rows))
        producer.send_many(topic, list(map(version.encode, values)))
        producer.flush()
        for name, text in QUERIES.items():
            plain = oracles.duckdb_result(
                re.sub("<(\\w+)>", r'"\1"', text), pa.Table.from_pylist(rows)
            )
            query = re.sub("<(\\w+)>", r"f0['\1']", text).format(topic)
            asker.sql(f"objects/{label}/{keys}/{name}", query, plain=plain)
