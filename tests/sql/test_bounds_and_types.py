"""Time bounds, zones, declared types and formats: SQL and `consume` answer what was asked."""

import json
import math
import pty
import random
import re
import struct
import subprocess
import sys
from base64 import b64decode
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

from barnabas.cli import sql
from barnabas.cli.records import consume
from barnabas.operations.exits import Failure
from barnabas.serialization import Avro, Context, RegistryClient
from barnabas.sql import Session, SqlError
from barnabas.sql import session as session_module
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.serialization.registry import unchecked_registry
from tests.sql.querying import rows, send
from tests.support.paths import REPOSITORY

MIDNIGHT = 1_738_368_000_000  # 2025-02-01T00:00:00Z


@pytest.fixture(scope="module")
def broker():
    with Broker({"log.retention.ms": -1, "offsets.topic.num.partitions": 1}) as running:
        yield running


@pytest.fixture(scope="module")
def session(broker):
    with Session(bootstrap_servers=broker.bootstrap_servers, external_access=False) as opened:
        yield opened


def run(broker, module, *arguments):
    given = [*arguments, "-b", broker.bootstrap_servers]
    runner = CliRunner()
    runner.mix_stderr = False  # Before 8.2, click mixes the two streams by default.
    return runner.invoke(module.command, given)


def stamped(broker, topic, times, partitions=1):
    broker.create_topic(topic, partitions)
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        for n, time in enumerate(times):
            producer.send(topic, b'{"n": %d}' % n, timestamp_ms=time, partition=n % partitions)


def test_a_time_range_selects_exactly_its_records(broker, session, seed):
    draw = random.Random(seed)
    times = [draw.choice([n, n, n, draw.randrange(400)]) for n in range(300)]
    times[:2] = 399, 0
    stamped(broker, "clocks", times, 2)
    for _ in range(4):
        low, high = draw.randrange(1, 100), draw.randrange(150, 300)
        expected = [n for n, time in enumerate(times) if low <= time < high]
        found = rows(session, "select n from clocks order by n", start=f"@{low}", until=f"@{high}")
        assert [row["n"] for row in found] == expected
    bounds = "--from", f"@{low}", "--until", f"@{high}"
    printed = run(broker, consume, "clocks", *bounds).stdout.splitlines()
    assert sorted(json.loads(line)["n"] for line in printed) == expected
    some = run(broker, consume, "clocks", *bounds, "-n", "7", "-p", "0").stdout.splitlines()
    assert [json.loads(line)["n"] for line in some] == [n for n in expected if n % 2 == 0][:7]


def test_a_group_commits_no_record_that_it_did_not_print(broker):
    stamped(broker, "shared", [1, 9, 2])
    first = run(broker, consume, "shared", "-g", "g", "--until", "@5")
    assert first.stdout == '{"n": 0}\n'
    assert "stay for the next run" in first.stderr
    assert run(broker, consume, "shared", "-g", "g").stdout == '{"n": 1}\n{"n": 2}\n'


def test_a_relative_time_range_selects_the_right_unordered_records(broker, session, monkeypatch):
    times = [3000, 1000, 5000, 2000, 4000]
    stamped(broker, "sliding", times)
    for now in range(3000, 9000, 1000):
        monkeypatch.setattr(session_module, "wall_ms", lambda now=now: now)
        found = rows(session, "select _offset from sliding order by 1", start="-3s", until="-1s")
        expected = [n for n, time in enumerate(times) if now - 3000 <= time < now - 1000]
        assert [row["_offset"] for row in found] == expected


def test_bounds_and_query_share_a_zone(broker, session):
    stamped(broker, "hours", [MIDNIGHT + hour * 3_600_000 for hour in range(-24, 24)])
    count = "select count(*) n from hours"
    for zone, n in (({"time_zone": "Asia/Tokyo"}, 15), ({}, 24)):
        assert rows(session, count, until="2025-02-01", **zone) == [{"n": n}]
        assert rows(session, f"{count} where _timestamp < '2025-02-01'", **zone) == [{"n": n}]
    with pytest.raises(SqlError, match="not a time zone"):
        session.execute(count, time_zone="Mars/Olympus")


def test_declared_types_hold_for_nan_whole_numbers_and_nulls(broker, session):
    inner = [{"field": "id", "type": "int64"}]
    fields = [{"field": kind, "type": kind} for kind in ("double", "float", "int32", "boolean")]
    fields += [{"field": "before", "type": "struct", "fields": inner}]
    schema = {"type": "struct", "fields": fields}
    payloads = [{"double": each, "float": 1} for each in (9.0, 10, "NaN", "-Infinity", "ten")]
    send(broker, "declared", [{"schema": schema, "payload": each} for each in payloads])
    kinds = [row["column_type"] for row in rows(session, "describe declared", until="4")]
    assert kinds[:5] == ["DOUBLE", "DOUBLE", "BIGINT", "BOOLEAN", "STRUCT(id BIGINT)"]
    query = 'select "double" d from declared order by d'
    done = run(broker, sql, query, "-o", "json", "--until", "4")
    assert [row["d"] for row in json.loads(done.stdout)] == ["-Infinity", 9, 10, "NaN"]
    assert "does not match its Connect schema" in str(run(broker, sql, query).exception)


@pytest.mark.parametrize("order", [1, -1])
def test_a_double_column_stays_double_when_other_records_declare_int_or_no_type(
    broker, session, order
):
    def declaring(kind, x):
        return {
            "schema": {"type": "struct", "fields": [{"field": "x", "type": kind}]},
            "payload": {"x": x},
        }

    topic = f"widened{order + 1}"
    for value in [declaring("int32", 10), {"x": 9}, declaring("double", "NaN"), {"x": 9.5}][
        ::order
    ]:
        send(broker, topic, [value])
        session.execute(f"from {topic}")
    assert rows(session, f"select min(x) x from {topic}") == [{"x": 9}]


def test_a_value_that_contradicts_its_schema_is_not_rounded(broker, session):
    schema = {"type": "struct", "fields": [{"field": "n", "type": "int32"}]}
    send(broker, "untrue", [{"schema": schema, "payload": {"n": 1.5}}])
    assert rows(session, "select n from untrue") == [{"n": 1.5}]


def test_avros_types_are_kept(broker):
    money = {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2}
    kinds = {"price": money, "at": {"type": "long", "logicalType": "timestamp-millis"}}
    fields = [{"name": name, "type": kind} for name, kind in (kinds | {"x": "double"}).items()]
    schema = json.dumps({"type": "record", "name": "Sale", "fields": fields})
    sale = {"price": Decimal("12345678901234567890.10"), "at": datetime(2026, 1, 2, tzinfo=UTC)}
    sale["x"] = math.inf
    with unchecked_registry() as registry:
        data = Avro(RegistryClient(registry.url), schema).serialize(sale, Context("a", "value"))
        send(broker, "avro", [data], key=data)
        options = {"bootstrap_servers": broker.bootstrap_servers, "schema_registry": registry.url}
        with Session(**options) as decoding:
            (row,) = rows(decoding, 'select price, "at", x, _key from avro')
        line = run(broker, consume, "avro", "--schema-registry", registry.url).stdout
    assert row.pop("_key") == line.strip()
    assert '"price":12345678901234567890.10' in line
    assert row == sale


def test_json_is_exported_as_json_at_any_depth(broker, tmp_path):
    values = [
        {"e": {"code": 2**70}, "s": {"e": [1]}, "l": [{"a": 1}]},
        {"e": "timeout", "s": {"e": "x"}, "l": [2, None]},
    ]
    send(broker, "jobs", values)
    query = "select e, s, l from jobs order by _offset"
    assert json.loads(run(broker, sql, query, "-o", "json").stdout) == values
    assert run(broker, sql, query, "--file", str(tmp_path / "out.parquet")).exit_code == 0
    assert pq.read_schema(tmp_path / "out.parquet").field("e").type == pa.json_()
    odd = "select map {'k': '[1,\n2]'::json} m, ['1'::json]::json[1] a, interval 1 month i"
    line = run(broker, sql, odd, "-o", "jsonl").stdout
    assert line == '{"m":{"k":[1,2]},"a":[1],"i":"P1M0DT0S"}\n'


def test_the_documented_recipe_leaves_out_deleted_keys(broker, session):
    docs = (REPOSITORY / "docs" / "sql.md").read_text()
    for key, value in ((b"a", {"n": 1}), (b"b", {"n": 2}), (b"b", {"n": 3}), (b"a", None)):
        send(broker, "accounts", [value], key=key)
    found = rows(session, re.search(r"select \* from accounts[^`]*", docs)[0])
    assert [(row["_key"], row["n"]) for row in found] == [("b", 3)]


def test_show_tables_lists_the_topics(broker, session):
    send(broker, "a.listed-topic", [{"n": 1}])
    assert {"name": "a.listed-topic"} in rows(session, "show tables")
    filtered = "select name from (SHOW TABLES) where name like 'a.l%'"
    assert rows(session, filtered) == [{"name": "a.listed-topic"}]
    send(broker, "shown", [{"n": 1}])
    assert rows(session, "show shown")[0]["column_name"] == "n"


def test_numbers_and_msgpack_are_guessed_or_chosen(broker, session):
    numbers = [5, -1, 2**53 + 1]
    for n in numbers:
        send(broker, "counts", [struct.pack(">q", n)], key=struct.pack(">i", n % 100))
    result = session.execute("select _key, value from counts order by _offset")
    assert result.table().to_pylist() == [{"_key": str(n % 100), "value": n} for n in numbers]
    assert "values are read as long" in result.warnings[1]
    chosen = session.execute(
        "select max(_key) k from counts", key_format="integer", value_format="long"
    )
    assert (chosen.table().to_pylist(), chosen.warnings) == ([{"k": 99}], [])
    with pytest.raises(SqlError, match="counts-0 at offset 0: the key cannot be read as long"):
        session.execute("from counts", key_format="long")
    send(broker, "packed", [msgspec.msgpack.encode({"a": {"b": 1.5}})])
    assert rows(session, "select a.b from packed") == [{"b": 1.5}]
    send(broker, "lines", [b"{a line", b"42"])
    found = rows(session, "select value from lines", value_format="text")
    assert found == [{"value": "{a line"}, {"value": "42"}]


@pytest.mark.slow
@pytest.mark.processes
def test_a_terminal_gets_guessed_formats(broker):
    send(broker, "tallies", [struct.pack(">q", 27), b"\x1b[2J\x07"], key=b"NZ")
    ours, theirs = pty.openpty()
    command = [sys.executable, "-m", "barnabas", "consume", "tallies", "-k", "="]
    with open(ours, "rb") as terminal, open(theirs, "wb") as out:
        done = subprocess.run(
            [*command, "-b", broker.bootstrap_servers],
            stdout=out,
            stderr=subprocess.PIPE,
            check=True,
        )
        assert [terminal.readline().strip() for _ in range(2)] == [b"NZ=27", rb"NZ=\x1b[2J\x07"]
    assert b"read as long" in done.stderr


def test_consume_decodes_on_request_and_reports_decoding_failures(broker):
    stored = [struct.pack(">q", 2**63 - 1), b"odd"]
    send(broker, "longs", stored)
    assert run(broker, consume, "longs").stdout_bytes == b"\n".join([*stored, b""])
    done = run(broker, consume, "longs", "--value-format", "long", "-f", "%s %S\\n")
    assert done.stdout == f"{2**63 - 1} 8\nodd 3\n"
    assert "longs-0 at offset 1" in done.stderr
    assert isinstance(done.exception, Failure)
    line = run(broker, consume, "longs", "--value-format", "long", "-f", "json", "-n", "1").stdout
    assert json.loads(line)["value"] == 2**63 - 1


@pytest.mark.parametrize("large", [2**53 + 1, -(2**63), 2**64 - 1, 10**30 + 1])
@pytest.mark.parametrize("step", [1, -1])
def test_a_large_integer_in_a_column_with_fractions_keeps_its_digits(broker, session, large, step):
    topic, values = f"beside_{abs(large)}_{step + 1}", [1, large, 0.5][::step]
    send(broker, topic, [{"a": each, "b": [each]} for each in values])
    found = rows(session, f"select a, b from {topic} order by _offset")
    assert found == [{"a": str(each), "b": [str(each)]} for each in values]


def test_topics_that_differ_in_case_are_not_confused(broker, session):
    for topic in ("twin", "Twin"):
        send(broker, topic, [{"name": topic}])
        assert rows(session, f'select name from "{topic}"') == [{"name": topic}]
    with pytest.raises(SqlError, match="cannot read both"):
        session.execute('from twin, "Twin"')


def test_a_query_warns_of_a_field_renamed_by_a_name_collision(broker, session):
    send(broker, "spellings", [b'{"amount": 1, "n": 1}', b'{"AMOUNT": 2, "_key": "own"}'])
    (warning,) = session.execute("select sum(amount) from spellings").warnings
    assert "the field 'AMOUNT' is the column 'AMOUNT_1'" in warning
    assert "'_key_1'" in session.execute("select _key from spellings").warnings[0]
    assert not session.execute("select n from spellings").warnings
    both = session.execute("select sum(coalesce(amount, amount_1))::int n from spellings")
    assert (both.table().to_pylist(), both.warnings) == ([{"n": 3}], [])


@pytest.mark.parametrize("form", ["envelope", "avro"])
def test_microseconds_come_from_their_header(broker, form):
    field = {"field": "at", "type": "int64", "name": "org.apache.kafka.connect.data.Timestamp"}
    value = {"schema": {"type": "struct", "fields": [field]}, "payload": {"at": -1}}
    topic, kind = f"micros_{form}", {"type": "long", "logicalType": "timestamp-millis"}
    with unchecked_registry() as registry:
        if form == "avro":
            schema = {"type": "record", "name": "R", "fields": [{"name": "at", "type": kind}]}
            serde = Avro(RegistryClient(registry.url), json.dumps(schema))
            value = serde.serialize({"at": -1}, Context(topic, "value"))
        send(broker, topic, [value], headers=[("__barnabas.micros", b'{"/value/at":-999}')])
        send(broker, topic, [value])
        query = f'select epoch_us("at") n from {topic} order by 1'
        done = run(broker, sql, query, "-o", "json", "--schema-registry", registry.url)
    assert json.loads(done.stdout) == [{"n": -1000}, {"n": -999}]


@pytest.mark.parametrize(
    ("name", "number", "text"),
    [
        ("Date", -735_160, "0044-03-15 (BC)"),
        ("MicroTimestamp", 253_402_300_800 * 10**6, "10000-01-01 00:00:00"),
        ("MicroTimestamp", -735_160 * 86_400 * 10**6, "0044-03-15 (BC) 00:00:00"),
        ("MicroTime", -3_600_000_000, "-01:00:00"),
        ("MicroTime", 90_000_000_000, "25:00:00"),
        ("NanoTimestamp", 1, "1970-01-01T00:00:00.000000001"),
    ],
)
def test_a_time_that_python_cannot_hold_is_kept(broker, session, name, number, text):
    field = {"field": "t", "type": "int64", "name": f"io.debezium.time.{name}"}
    schema, topic = {"type": "struct", "fields": [field]}, f"{name}_{abs(number)}"
    send(broker, topic, [{"schema": schema, "payload": {"t": n}} for n in (0, number, 0)])
    assert rows(session, f"select t::varchar t from {topic} where _offset = 1") == [{"t": text}]


def test_intervals_are_exported_to_parquet(broker, tmp_path):
    query = "select interval 90 second as i, {'j': [i], 'k': '1'::json} s, map {'k': i} m"
    path = tmp_path / "out.parquet"
    assert run(broker, sql, query, "--file", str(path)).exit_code == 0
    span = timedelta(seconds=90)
    expected = {"i": span, "s": {"j": [span], "k": "1"}, "m": [("k", span)]}
    # pyarrow 20 does not apply a file's stored types inside a map when it reads.
    types = b64decode(pq.read_metadata(path).metadata[b"ARROW:schema"])
    table = pq.read_table(path).cast(pa.ipc.read_schema(pa.py_buffer(types)))
    assert table.to_pylist() == [expected]
    refused = run(broker, sql, "select interval 1 month", "--file", str(path))
    assert "cast it to varchar" in str(refused.exception)


@pytest.mark.parametrize("keys", [0, 3, 150])
def test_a_match_does_not_depend_on_the_other_records_shapes(broker, session, keys):
    topic, route = f"shapes_{keys}", {"http.route": "/a"} if keys else {}
    others = [{"body": {"k": "boom"}, "tags": {f"k{n}": n}} for n in range(keys)]
    send(broker, topic, [{"body": "Boom 1", "tags": route}, {"body": "5", "tags": {}}, *others])
    expected = {
        "body like 'Boom%'": 1,
        "lower(body) like 'boom _'": 1,
        "starts_with(body, 'Boom') or body in ('5', '6')": 2,
        """body = '"Boom 1"'""": int(keys > 0),
        "'Boom 1' <> body": 1 + keys,
        """body like '%"k"%'""": keys,
        "tags['http.route'] = '/a'": len(route),
        "tags['http.route'] like '/%'": len(route),
        """tags."http.route" = '/a'""": len(route),
    }
    count = f"select count(*) n from {topic} where "
    assert {each: rows(session, count + each)[0]["n"] for each in expected} == expected
