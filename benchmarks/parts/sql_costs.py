"""The reader's processor time for a record, by format and kind of query.

The equal work is that of confluent-kafka feeding DuckDB (`sql_peer.py`). DuckDB on a file is the limit.
"""

import json
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import duckdb
from confluent_kafka import Producer
from google.protobuf.message_factory import GetMessageClass

from barnabas.console.records import Browse, Browser
from barnabas.registry.server import RegistryThread
from barnabas.serialization import Avro, Context, RegistryClient, Schema, header
from barnabas.serialization.registry.any_format import file_descriptor
from barnabas.sql import Session
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.parts import sql_peer

Encode = Callable[[bytes], bytes]
QUERY = "select country, sum(amount) as total from {} group by 1"
PARTITIONS = 4
FIRST_MS = 1_767_225_600_000
FIELDS = {
    "id": "long",
    "customer": "string",
    "country": "string",
    "amount": "double",
    "quantity": "long",
    "status": "string",
    "created": "string",
}


class _Format(NamedTuple):
    """How a line of JSON is written to a topic, and how the peer reads that topic."""

    encode: Encode
    load: sql_peer.Load


def _formats(registry: RegistryClient, folder: Path) -> dict[str, _Format]:
    fields = [{"name": name, "type": kind} for name, kind in FIELDS.items()]
    schema = {"type": "record", "name": "Order", "fields": fields}
    avro = Avro(registry, json.dumps(schema))
    body = "".join(f"{kind} {name} = {at};" for at, (name, kind) in enumerate(FIELDS.items(), 1))
    text = f'syntax = "proto3"; message Order {{ {body.replace("long", "int64")} }}'
    number = registry.register("order", Schema(text, "PROTOBUF"))
    file = file_descriptor(registry, registry.schema(number, "serialized"))
    order, head = GetMessageClass(file.message_types_by_name["Order"]), header(number) + b"\0"
    return {
        "JSON": _Format(bytes.rstrip, partial(sql_peer.from_json, folder / "fetched.ndjson")),
        "Avro": _Format(
            lambda line: avro.serialize(json.loads(line), Context("orders", "value")),
            partial(sql_peer.from_avro, schema),
        ),
        "Protobuf": _Format(
            lambda line: head + order(**json.loads(line)).SerializeToString(),
            partial(sql_peer.from_protobuf, order),
        ),
    }


def _fill(target: Any, lines: list[bytes], encode: Encode, *, small: bool) -> str:
    """Write a topic whose timestamps grow by a millisecond, and return its name."""
    topic = target.topic(PARTITIONS, "page-cache", empty=True).name
    batches = (
        {"batch.num.messages": 3, "compression.type": "lz4"}
        if small
        else {"batch.num.messages": 100}
    )
    producer = Producer({"bootstrap.servers": target.address, "linger.ms": 50, **batches})
    for at, line in enumerate(lines):
        producer.produce(topic, encode(line), b"%d" % at, at % PARTITIONS, timestamp=FIRST_MS + at)
        if at % 50_000 == 0:
            producer.flush()
    producer.flush()
    return topic


def _timed(work: Callable[[], float], expected: float, records: int, _count: int) -> Values:
    began, cpu = time.monotonic(), time.process_time()
    if (found := work()) != expected:
        raise AssertionError(f"the answer is {found}, not {expected}")
    return {"cpu": (time.process_time() - cpu) / records * 1e6, "seconds": time.monotonic() - began}


def _total(session: Session, table: str) -> float:
    return sum(session.execute(QUERY.format(table)).table()["total"].to_pylist())


def _by_peer(
    address: str, topic: str, load: sql_peer.Load, expected: float, records: int, count: int
) -> Values:
    def total() -> float:
        db.register("orders", load(db, sql_peer.fetched(consumer, topic)))
        return sum(row[1] for row in db.execute(QUERY.format("orders")).fetchall())

    with closing(sql_peer.connected(address)) as consumer, duckdb.connect() as db:
        return _timed(total, expected, records, count)


def _rows(peers: dict[str, str], column: str, title: str) -> dict[Figure, dict[str, str]]:
    """Return a row for each of our sides, with the side `peers[name]` in its second column."""
    return {
        Figure(f"{name}{title}: processor time", "µs per record", "cpu", True): {
            "Barnabas": name,
            column: peer,
        }
        for name, peer in peers.items()
    }


def _search(browser: Browser, topic: str, records: int, word: str) -> float:
    """Search a whole topic, page by page, and return the number of matches."""
    ends = {(topic, each): len(range(each, records, PARTITIONS)) for each in range(PARTITIONS)}
    found, cursor = 0, None
    while True:
        page = browser.page(Browse(topic, search=word, cursor=cursor), dict.fromkeys(ends, 0), ends)
        found += len(page["records"])
        if (cursor := page["cursor"]) is None:
            return found


def compare(run: Run, target: Any, orders: Path, records: int = 400_000) -> None:
    """Measure on the first `records` lines of a file, and on a third of them in small batches."""
    with orders.open("rb") as file:
        lines = list(islice(file, run.size(records)))
    (path := run.folder / "some.ndjson").write_bytes(b"".join(lines))
    records, amounts = len(lines), [json.loads(each)["amount"] for each in lines]
    with ExitStack() as stack:
        url, settings = (
            stack.enter_context(RegistryThread()).url,
            {"bootstrap.servers": target.address},
        )
        opened = partial(Session, settings, schema_registry=url, only_used_columns=True)

        def first(table: str, expected: float, size: int, count: int) -> Values:
            with opened(keep_columns=False) as session:
                return _timed(partial(_total, session, table), expected, size, count)

        rounds, topics, peers = {}, {}, {}
        for form, (encode, load) in _formats(RegistryClient(url), run.folder).items():
            topics[form] = _fill(target, lines, encode, small=False)
            rounds[form] = partial(first, f'"{topics[form]}"', sum(amounts), records)
            peers[form] = partial(
                _by_peer, target.address, topics[form], load, sum(amounts), records
            )
            if form != "Protobuf":
                size = records // 3
                topic = _fill(target, lines[:size], encode, small=True)
                rounds[f"{form} in batches of 3"] = partial(
                    first, f'"{topic}"', sum(amounts[:size]), size
                )
        table, newest = f'"{topics["JSON"]}"', records - records // 30
        again = partial(_total, stack.enter_context(opened()), table)
        again()
        rounds["the query again"] = partial(_timed, again, sum(amounts), records)
        table += f" where _timestamp >= epoch_ms({FIRST_MS + newest})"
        rounds["`where` on the newest thirtieth"] = partial(
            first, table, sum(amounts[newest:]), records
        )
        word = json.loads(lines[0])["customer"]
        hits = sum(word.encode() in each for each in lines)
        for form in ("JSON", "Avro"):
            search = partial(_search, Browser(settings, url), topics[form], records, word)
            rounds[f"the console's search, {form}"] = partial(_timed, search, hits, records)
        equal = {form: f"confluent-kafka, {form}" for form in peers}
        figures = _rows(equal, "confluent-kafka with DuckDB", ", equal work")
        figures |= _rows(dict.fromkeys(rounds, "DuckDB"), "DuckDB", "")
        rounds |= {equal[form]: each for form, each in peers.items()}
        db, sql = stack.enter_context(duckdb.connect()), QUERY.format(f"read_ndjson('{path}')")
        rounds["DuckDB"] = partial(
            _timed, lambda: sum(row[1] for row in db.execute(sql).fetchall()), sum(amounts), records
        )
        sides = {name: Side(each) for name, each in rounds.items()}
        run.compare(list(figures), sides, Work(1, warm_up_seconds=5), figures)
