"""What scripts get from the console's routes for records."""

import json
from concurrent.futures import Future
from decimal import Decimal
from functools import partial
from typing import NamedTuple

from barnabas.serialization import Avro, Context
from barnabas.sync import Producer
from tests.compare.processes import http
from tests.compare.scenarios.querying import asking

START_MS = 1_767_225_600_000
PRICE = {"field": "p", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal"}
ENVELOPE = {"type": "struct", "fields": [PRICE | {"parameters": {"scale": "2"}}]}
MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
RECORD = {"type": "record", "name": "R", "fields": [{"name": "p", "type": MONEY}]}
FILTERS = ("key = k1", "key != k1", "key = null", "headers.h = x", "p = 'BOI='", "p = null")
FILTERS += ("p = 12.5", "p > 9")
OWN_KEY = b'{"key": "k2", "_key": "k1"}'
FIELDS = "text", "format", "bytes", "cut", "problem", "readable", "schema"
KNOWN = {
    "own fields/_key = k1": ({"where": "_key = k1"}, lambda sent: sent.key == b"k1"),
    "own fields/_key != k1": ({"where": "_key != k1"}, lambda sent: sent.key == b"k2"),
    "own fields/_key = null": ({"where": "_key = null"}, lambda sent: sent.key is None),
    "own fields/_headers.h = x": ({"where": "_headers.h = x"}, lambda sent: sent.headers),
    "search/12.5": ({"search": "12.5"}, lambda sent: sent.has_price),
}
"""Requests, each with the test for the records that it should list."""


class Sent(NamedTuple):
    """`key` is the value's field `_key` if there is one, as for the filter."""

    result: Future
    key: bytes | None
    headers: list
    has_price: bool


def _in_any_order(places, found):
    return found if sorted(found) == sorted(places) else places


def record_row(seen, name, row):
    """A field that a release lacks is an error there, so a later release may add it."""
    parts = row["key"], row["value"], *(data for _, data in row["headers"])
    for field in FIELDS:
        with seen.attempt(f"{name}/{field}", KeyError):
            seen.result(f"{name}/{field}", [each and each[field] for each in parts])
    seen.result(f"{name}/cells", row.get("cells"))
    if "cells" in row:
        with seen.attempt(f"{name}/readable cells", KeyError):
            seen.result(f"{name}/readable cells", row["readable_cells"])
    seen.result(f"{name}/stored", row["stored"])


def records(seen, chance):
    with asking(seen, chance) as asker, Producer(**asker.node.client) as producer:

        def call(route, **body):
            url = f"{asker.node.urls['console']}/api/{route}"
            status, text = http("POST", url, {"topic": "mixed"} | body)
            assert status == 200, text
            return json.loads(text)

        avro = Avro(asker.registry, json.dumps(RECORD))
        values = [
            json.dumps({"schema": ENVELOPE, "payload": {"p": "BOI="}}).encode(),
            avro.serialize({"p": Decimal("12.50")}, Context("mixed", "value")),
            *(
                b'{"key": "k1", "headers": {"h": "x"}}',
                OWN_KEY,
                b"{}",
                b"text",
                b"\xff",
                None,
            ),
        ]
        asker.node.create("mixed", partitions=3)
        asker.node.create("empty")
        sent = []
        for n in range(160):
            key, headers = chance.choice([b"k1", b"k2", None]), [("h", b"x")] * (n % 3)
            place = {"partition": chance.choice([0, 0, 1, 2]), "timestamp_ms": START_MS + n // 2}
            value = values[n % len(values)]
            result = producer.send("mixed", value, key=key, headers=headers, **place)
            sent.append(
                Sent(result, b"k1" if value == OWN_KEY else key, headers, value in values[:2])
            )
        producer.flush()
        for name, start in {"newest": "", "oldest": "beginning"}.items():
            pages, request = [], {"from": start, "limit": 30, "cursor": None}
            while not pages or request["cursor"]:
                page = call("records", **request)
                request["cursor"] = page["cursor"]
                pages.append([[each["partition"], each["offset"]] for each in page["records"]])
            seen.result(f"pages/{name}", pages)
        for n, row in enumerate(
            call("records", limit=8, columns=["p", "key", "_key"], stored=True)["records"]
        ):
            record_row(seen, f"listed/{n}", row)
            whole = call("record", partition=row["partition"], offset=row["offset"])
            record_row(seen, f"opened/{n}", whole)
        for where in FILTERS:
            asker.browse(f"conditions/filter/{where}", "mixed", where=where)
        for value in ("86400000", "-1", "7 days"):
            with seen.attempt(label := f"retention/{value}", AssertionError):
                call("configure_topic", name="empty", configs={"retention.ms": value})
                configs = call("topic_configs", name="empty")
                seen.result(label, [e["value"] for e in configs if e["name"] == "retention.ms"])
        for search in ("BOI=", "k1", "h=x", "ff"):
            asker.browse(f"search/{search}", "mixed", search=search)
        for name, (request, passes) in KNOWN.items():
            stored = (each.result.result() for each in sent if passes(each))
            right = partial(_in_any_order, [f"{each.partition}:{each.offset}" for each in stored])
            asker.browse(name, "mixed", right=right, **request)
