"""The console's filter selects the records that the same condition selects in SQL."""

import json
import re
from random import Random

import pytest

from barnabas.client.positions import TimeRange
from barnabas.console.errors import ConsoleError
from barnabas.console.fields import MissingFields
from barnabas.console.filters import Filter
from barnabas.console.records import Browse, Browser
from barnabas.records.builder import build_batch
from barnabas.sql import Session
from barnabas.testing import Broker
from tests.console.generated_filters import condition, objects
from tests.sql.querying import rows, send
from tests.support.batches import consumed


@pytest.mark.slow
def test_a_filter_selects_what_sql_selects(seed):
    draw = Random(seed)
    values = objects(draw)
    with Broker() as broker, Session(bootstrap_servers=broker.bootstrap_servers) as session:
        send(broker, "t", values)
        for text, sql in (condition(draw) for _ in range(60)):
            zone = draw.choice(["UTC", "Asia/Tokyo"])
            # SQL refuses a quoted bound that could mean either order. The filter takes it as text.
            condition_sql = re.sub(r"price(?= [<>]=? ')", "price::text", sql)
            expected = rows(
                session, f"select _offset from t where {condition_sql} order by 1", time_zone=zone
            )
            holds = Filter(text, zone).holds
            found = [{"_offset": at} for at, value in enumerate(values) if holds(json.dumps(value))]
            assert found == expected, (text, zone)


def test_a_quoted_bound_orders_digits_as_text_and_a_bare_one_as_numbers():
    def selected(text):
        codes = ["94", "94105", "95014", "100"]
        return [each for each in codes if Filter(text).holds(json.dumps({"zip": each}))]

    assert selected('zip >= "94" and zip < "95"') == ["94", "94105"]
    assert selected("zip >= 95 and zip < 1000") == ["100"]


def matches(records, **request):
    batch = consumed(bytes(build_batch(records)))
    return Browser({}, None)._matches(
        batch, Browse("t", zone="UTC", **request), TimeRange(), MissingFields([])
    )


def test_a_schema_makes_numbers_times_and_bytes_decimals():
    time = {"field": "t", "type": "int64", "name": "io.debezium.time.MicroTimestamp"}
    price = {"field": "p", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal"}
    schema = {"type": "struct", "fields": [time, price | {"parameters": {"scale": "2"}}]}
    payloads = [{"t": 1, "p": "AQ=="}, {"t": 86_400 * 10**6, "p": "BOI="}]
    records = [
        (None, json.dumps({"schema": schema, "payload": p}).encode(), 1, ()) for p in payloads
    ]
    for where in ('t >= "1970-01-01 18:00"', "t > 1", "p = 12.5"):
        assert matches(records, where=where) == [1], where


def test_search_finds_a_header_as_it_is_shown():
    records = [(None, b"{}", 1, (("offset", number.to_bytes(8)),)) for number in (7, 48151623)]
    assert matches(records, search="48151623") == matches(records, search="offset=4815") == [1]


@pytest.mark.parametrize(
    "text", ["price (usd) > 1", "it contains x = a)", "(order = 1)or(android contains 'a b')"]
)
def test_names_and_values_may_look_like_syntax(text):
    value = {"price (usd)": 2, "it contains x": "a)", "order": 2, "android": "a b c"}
    assert Filter(text).holds(json.dumps(value))


@pytest.mark.parametrize(
    "text", ["a", "a = 1 or", "(a = 1", "a = 1 b = 2", "a contains", "(" * 999]
)
def test_a_wrong_filter_is_refused(text):
    with pytest.raises(ConsoleError, match="Write a filter like"):
        Filter(text)
