"""The files that the use cases take with `--input`."""

import gzip
import json
from datetime import UTC, datetime

import pytest

from examples.demo import Failure
from examples.event_sourcing.__main__ import order_lines
from examples.flights.departures import departures
from examples.log_aggregation.__main__ import read_lines
from examples.log_aggregation.app import time_in

HEADER = "CustomerID;StockCode;Quantity;UnitPrice;InvoiceDate\n"
ENTRY = {"time": "2026-01-02T03:04:05Z", "pod": "web-shop-5d-x2", "log": "a\u2028b\n"}


@pytest.fixture
def file(tmp_path):
    def write(text, name="input.csv"):
        data = text.encode()
        (tmp_path / name).write_bytes(gzip.compress(data) if name.endswith(".gz") else data)
        return tmp_path / name

    return write


@pytest.mark.parametrize(
    "text",
    [
        HEADER + "7;A;-2;1234.5;1970-01-01 00:01\n",
        HEADER + " 7.0 ; A ;\u22122,0;1.234,50;1970-01-01T01:01+01:00\n  \n;;;;\n",
        "sep=;\nOrders of May\n\n" + HEADER + "7;A;-2;1\xa0234,5;1970-01-01 00:01\nNA;;;;\n",
        "customer id, Stock_Code, QUANTITY, Unit Price, Invoice Date\n"
        '7, A, -2, "1,234.50", 1970-01-01 00:01\n',
    ],
)
def test_order_lines_as_spreadsheets_save_them(file, text):
    assert order_lines(file(text), None) == [("7", {"item": "A", "cents": -246900, "time": 60_000})]


@pytest.mark.parametrize(
    ("row", "says"),
    [
        ("7;A;1.400;1;2026-01-02", "line 2: Quantity '1.400' may have decimals or thousands"),
        ("7;A;1,5;1;2026-01-02", "line 2: Quantity '1,5' is not a whole number"),
        ("7;A;1;NaN;2026-01-02", "line 2: UnitPrice 'NaN' is not a number"),
        ("7;A;1;1;01/02/2026", "line 2: InvoiceDate '01/02/2026' is not a time"),
        ("7;A;1;1;1969-01-02", "line 2: InvoiceDate '1969-01-02' is before 1970"),
        ("7;A;1;1", "line 2: the header has 5 columns, this row has 4"),
        ('7;"A;1;1;2026-01-02', "line 2: a quote is not closed"),
        ("", "has no rows"),
    ],
)
def test_a_wrong_row_is_named(file, row, says):
    with pytest.raises(Failure, match=says):
        order_lines(file(f"{HEADER}{row}\n"), None)


def test_a_missing_column_is_named(file):
    with pytest.raises(Failure, match="has no column 'UnitPrice'"):
        order_lines(file(HEADER.replace("Unit", "") + "7;A;1;1;2026-01-02\n"), None)


def test_flights_have_codes_in_upper_case_and_missing_values(file):
    header = "time_hour,minute,carrier,tailnum,origin,dest,distance,dep_delay\n"
    path = file(header + "1970-01-01T00:00:00Z,1.0,ua,NA, lga ,IAH,1400,\n", "flights.csv.gz")
    codes = {"carrier": "UA", "aircraft": None, "origin": "LGA", "dest": "IAH"}
    assert departures(path, None) == [{"time": 60_000, "miles": 1400, "delay": None} | codes]


@pytest.mark.parametrize(
    "text", [json.dumps(ENTRY, ensure_ascii=False), json.dumps([ENTRY], indent=2)]
)
def test_a_container_log_as_lines_or_as_an_array(file, text):
    assert read_lines(file(text, "all.json")) == [("web-shop", "2026-01-02T03:04:05Z a b")]


def test_a_broken_line_of_a_container_log_is_named(file):
    with pytest.raises(Failure, match="line 3: not JSON with pod"):
        read_lines(file(f"{json.dumps(ENTRY)}\n\n{json.dumps(ENTRY)},\n", "all.jsonl"))


def test_a_line_without_a_time_takes_that_of_the_line_before(file):
    lines = read_lines(file("2026-01-02\xa003:04:05,5+0200 ERROR\n  at main\n", "web.log"))
    moment = datetime(2026, 1, 2, 1, 4, 5, 500_000, UTC)
    assert [(service, time_in(text)) for service, text in lines] == [("web", moment)] * 2
