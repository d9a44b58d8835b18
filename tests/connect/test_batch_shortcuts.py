"""A batch is converted as its records are one by one, although it takes a faster way."""

import enum
import json
import random
from decimal import Decimal
from types import MappingProxyType

import pytest

from barnabas.connect import Batch, DataError, Record, Schema
from barnabas.connect.converters.json_shapes import shape_of
from barnabas.connect.testing import SinkHarness
from tests.connect.connectors.sql_checks import sql
from tests.connect.round_trips import PLAIN, read
from tests.connect.rows import COLUMNS, converter

NAMES = ["id", "n", "self", "class", "é", "_own", "a", "b", "c", "d", "__deleted", "a b"]
NAMED = Schema.INT64.replace(name="io.debezium.time.MicroTimestamp")
KINDS = [
    *COLUMNS.values(),
    (NAMED, 5),
    *[(Schema.STRING, 'é"\n\x7f\u2028😀'), (Schema.INT16, 7)] * 9,
]
ODD = [None, True, 1, 1.0, 1.5, -(2**15), 2**15, 2**63, 10**30, "", "7", "\ud800", [], {}, {"x": 1}]
PYTHONS = [enum.IntEnum("Size", "a").a, Decimal(1), b"", type("Text", (str,), {})("a")]


def drawn(chance, depth=0):
    """A struct's schema, and a value that fits it."""
    fields, value = {}, {}
    for name in chance.sample(NAMES[: chance.choice([10, 10, 12])], chance.randint(1, 4)):
        is_nested = depth < 2 and chance.random() < 0.2
        kind, value[name] = drawn(chance, depth + 1) if is_nested else chance.choice(KINDS)
        kind = kind.as_optional() if chance.random() < 0.5 else kind
        fields[name] = kind.replace(default=value[name]) if chance.random() < 0.15 else kind
    return Schema.struct(fields), value


def spoiled(chance, value, odd):
    name, made = chance.choice(list(value)), dict(value)
    if isinstance(value[name], dict) and value[name] and chance.random() < 0.7:
        made[name] = spoiled(chance, value[name], odd)
    elif chance.random() < 0.2:
        del made[name]
    else:
        made[chance.choice([name] * 5 + ["other"])] = chance.choice(odd)
    return made


def outcome(work):
    """The text of a result shows its types and its order too."""
    try:
        return repr(work())
    except DataError as error:
        return str(error)


def compare(chance):
    schema, value = drawn(chance)
    settings = {"replace_null_with_default": chance.choice(["true", "false"])}
    own = converter("Json", decimal_format=chance.choice(["BASE64", "NUMERIC"]), **settings)
    good = own.encode("t", schema, value)
    head, payload = good[: good.index(b',"payload":') + 11], json.loads(good)["payload"]
    for _ in range(8):
        odd = [*ODD, *PYTHONS, MappingProxyType({"city": "Rome"})]
        values = [value] * 5 + [spoiled(chance, value, odd)]
        assert outcome(lambda v=values: own.encode_many("t", schema, v)) == outcome(
            lambda v=values: [own.encode("t", schema, each) for each in v]
        )
        text = json.dumps(spoiled(chance, payload, [*ODD, float("nan"), 0.1, 1e22])).encode()
        column = [good] * 5 + [head + text + chance.choice([b"}"] * 9 + [b"", b" }", b',"x":{}}'])]
        assert outcome(lambda c=column: own.decode_many("t", c)[1]) == outcome(
            lambda c=column: [own.decode("t", each)[1] for each in c]
        )
    return shape_of(schema, own._reader) is not None


@pytest.mark.seeds(range(2), release=3)
def test_json_gives_the_same_bytes_values_and_errors(seed):
    chance = random.Random(seed)
    assert sum(compare(chance) for _ in range(150)) > 75


def test_records_with_equal_headers_share_nothing_that_can_change():
    texts = [b'"a"', b'"a"', b"[1]", b"[1]", b'"b"', None, b'"a"']
    raw = Batch("t", [b"1"] * len(texts), headers=[[("h", each)] for each in texts])
    config = {"header.converter": "Json", "header.converter.schemas.enable": "false"}
    headers = [each.headers for each in read(raw, PLAIN | config)]
    assert headers == [[("h", each and json.loads(each))] for each in texts]
    assert headers[0] is not headers[1]
    assert headers[2][0][1] is not headers[3][0][1]


@pytest.mark.slow
@pytest.mark.parametrize("tables", [["a", "a", "a"], ["a", "b", "a"], ["a", None, "a"]])
def test_each_event_goes_to_the_table_of_its_source(tmp_path, tables):
    url = f"jdbc:sqlite:{tmp_path}/db"
    sql(url, "CREATE TABLE x_a_test (id int)", "CREATE TABLE x_b_test (id int)")
    config = {"connection.url": url, "collection.name.format": "x_${source.table}_${topic}"}
    with SinkHarness(
        "io.debezium.connector.jdbc.JdbcSinkConnector", config | {"errors.tolerance": "all"}
    ) as sink:
        sink.put(
            Record("test", {"op": "c", "source": {"table": table}, "after": {"id": n}})
            for n, table in enumerate(tables)
        )
        assert len(sink.reported) == tables.count(None)
    for name in "ab":
        own = [(n,) for n, table in enumerate(tables) if table == name]
        assert sql(url, f"SELECT id FROM x_{name}_test") == own
