"""SQL over topics, against a real node."""

import base64
import json
import math
import os
import subprocess
import sys
from datetime import UTC, date, datetime, time
from decimal import Decimal

import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner
from google.protobuf import duration_pb2

from barnabas.cli.sql import command
from barnabas.connect import Schema
from barnabas.connect.config import Config
from barnabas.connect.converters.json_ import JsonConverter
from barnabas.serialization import Avro, Context, RegistryClient, header
from barnabas.serialization import Schema as Registrable
from barnabas.sql import NoFields, Session, SqlError, UnknownTopic, query, spool
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.serialization.registry import unchecked_registry
from tests.sql.querying import rows, send


@pytest.fixture(scope="module")
def broker():
    with Broker({"log.retention.ms": -1}) as running:
        yield running


@pytest.fixture(scope="module")
def session(broker):
    with Session(bootstrap_servers=broker.bootstrap_servers) as opened:
        yield opened


def test_the_greatest_text_is_whole(broker, session):
    """DuckDB 1.5.1 and 1.5.2 cut it to 8 bytes."""
    for number in range(3):
        send(broker, "greatest", [{"n": number}], key=b"customer-%d" % number)
    assert rows(session, "select max(_key) k from greatest") == [{"k": "customer-2"}]


def test_fields_and_metadata_are_columns(broker):
    send(
        broker,
        "meta",
        [{"a": 1}],
        key=b"\xffk",
        timestamp_ms=5000,
        headers=[("h", b"1"), ("h", b"2")],
    )
    table = query("from meta", bootstrap_servers=broker.bootstrap_servers)
    (row,) = table.to_pylist(maps_as_pydicts="strict")
    assert row.pop("_timestamp").timestamp() == 5
    assert row == {"a": 1, "_key": "\\xffk", "_partition": 0, "_offset": 0, "_headers": {"h": "2"}}


def test_late_fields_and_types_survive_files_and_refreshes(broker, session, monkeypatch):
    monkeypatch.setattr(spool, "_FILE_BYTES", 1000)
    send(broker, "late", [{"n": 1}] * 3000)
    assert rows(session, "select sum(n) s from late") == [{"s": 3000}]
    send(broker, "late", [{"n": 0.5, "new": {"x": [1]}}])
    assert rows(session, "select sum(n) s, max(new.x[1]) x from late") == [{"s": 3000.5, "x": 1}]
    assert rows(session, "select count(*) n from late", start="-10") == [{"n": 10}]
    send(broker, "late", [{"n": 7}])
    assert rows(session, "select count(*) n from late", start="-10") == [{"n": 10}]


def test_awkward_fields_keep_their_values(broker, session):
    first = {"a": 1, "A": 2, "_key": 3, 'it\'s "x"': 4, "m": 1, "big": 2**63, "o": {"k": 1, "K": 2}}
    send(broker, "odd", [first, {"m": "x"}])
    one, two = rows(session, "select * exclude (_timestamp) from odd order by _offset")
    assert (one["a"], one["A_1"], one["_key_1"], one['it\'s "x"']) == (1, 2, 3, 4)
    assert (one["m"], two["m"], one["big"]) == ("1", "x", str(2**63))
    assert json.loads(one["o"]) == first["o"]


def test_lines_of_text_are_rows(broker, session):
    send(
        broker,
        "logs",
        [{"a": 1}, b"{oops", b"Traceback", b"", None, b"42", b'\xef\xbb\xbf{"a": 2}'],
    )
    result = session.execute("select count(*) n, sum(a) a, sum(value) v from logs")
    assert result.table().to_pylist() == [{"n": 7, "a": 3, "v": 42}]
    assert result.unparsed == {"logs": 3}
    assert "3 records without fields" in result.warnings[0]
    assert rows(session, "from logs where _offset = 1")[0]["_value"] == "{oops"
    assert "_value" not in rows(session, "from logs", start="5")[0]
    send(broker, "clean_logs", [{"a": 4}, b"42"])
    both = "select sum(a) a from (from clean_logs union all from logs)"
    assert rows(session, both) == [{"a": 7}]


def test_json_with_nan_has_its_fields(broker, session):
    send(broker, "readings", [{"n": 1, "x": x} for x in (2, math.nan, -math.inf, 0.5)])
    found = rows(session, "select sum(n) n, min(x) x, count_if(isnan(x)) nan from readings")
    assert found == [{"n": 4, "x": -math.inf, "nan": 1}]


@pytest.mark.parametrize(
    ("value", "form"),
    [(b"\xff", "auto"), (header(7) + b"?", "auto"), (b"a line", "json"), (b"\xff", "otlp-logs")],
)
def test_a_record_that_cannot_be_decoded_fails_the_query(broker, session, value, form):
    topic = f"bad_{form[0]}{value.hex()}"
    send(broker, topic, [None, value, None])
    sql = f"select count(*) n from {topic}"
    with pytest.raises(SqlError, match=r"1 record cannot be .* offset 1; .* --keep-unparsed"):
        session.execute(sql, value_format=form)
    assert rows(session, sql, value_format=form, keep_unparsed=True) == [{"n": 3}]
    assert rows(session, sql, value_format=form, start="2") == [{"n": 1}]


def test_a_name_that_ends_like_a_special_column_adds_none(broker, session):
    send(broker, "events", [{"event_type": "a", "old_value": 1}])
    (row,) = rows(session, "select * from events where event_type = 'a' and old_value = 1")
    assert list(row) == list(rows(session, "from events")[0])


def test_only_committed_records_count(broker, session):
    with Producer(bootstrap_servers=broker.bootstrap_servers, transactional_id="t") as producer:
        producer.init_transactions()
        for n, end in enumerate([producer.commit_transaction, producer.abort_transaction, None]):
            producer.begin_transaction()
            producer.send("txn", b'{"n": %d}' % n).result()
            if end:
                end()
        assert rows(session, "select n from txn") == [{"n": 0}]


def test_bounds_joins_and_names(broker, session):
    for n in range(5):
        send(broker, "a.b-c", [{"n": n}], timestamp_ms=1000 * n)
    sql = 'with t as (from "a.b-c") select list(n order by n) l from t join "a.b-c" using (n)'
    assert rows(session, sql, start="@1000", until="3") == [{"l": [1, 2]}]
    with pytest.raises(UnknownTopic, match=r'Did you mean "a\.b-c"'):
        session.execute('from "a.b-d"')
    with pytest.raises(SqlError, match="double quotes"):
        session.execute("from a.b")


def test_a_recreated_topic_is_read_again(broker, session):
    send(broker, "again", [{"n": 1}])
    assert rows(session, "select n from again") == [{"n": 1}]
    broker.delete_topic("again")
    broker.create_topic("again", 1)
    with pytest.raises(NoFields):
        session.execute("select n from again")
    send(broker, "again", [{"n": 2}])
    assert rows(session, "select n from again") == [{"n": 2}]


def test_without_external_access_files_are_refused(broker, tmp_path, monkeypatch):
    monkeypatch.setattr(spool, "_FILE_BYTES", 1)
    send(broker, "closed", [{"n": 1}])
    (tmp_path / "a.csv").write_text("a\n1\n")
    with Session(bootstrap_servers=broker.bootstrap_servers, external_access=False) as closed:
        assert rows(closed, "select n from closed") == [{"n": 1}]
        for sql in (
            f"from read_csv('{tmp_path}/a.csv')",
            f"from glob('{tmp_path}/*')",
            f"from read_text('http://{broker.bootstrap_servers}/')",
            f"copy (select 1) to '{tmp_path}/b.csv'",
            "set enable_external_access = true",
            "select 1; select 2",
        ):
            with pytest.raises(SqlError, match=r"Permission|Give one SELECT"):
                rows(closed, sql)


def test_the_command_writes_each_format(broker, tmp_path):
    send(broker, "orders", [{"country": "=1+1", "amount": -2}, {"country": "=1+1", "amount": -3}])

    def run(*options):
        sql = "select country, sum(amount) as total from orders group by 1"
        given = [sql, "-b", broker.bootstrap_servers, *options]
        return CliRunner().invoke(command, given, catch_exceptions=False).stdout

    expected = [{"country": "=1+1", "total": -5}]
    assert json.loads(run("-o", "json")) == expected
    assert run("-o", "csv").split() == ["country,total", "'=1+1,-5"]
    assert run().split() == ["country", "total", "=1+1", "-5"]
    run("--file", str(tmp_path / "out.parquet"))
    assert pq.read_table(tmp_path / "out.parquet").to_pylist() == expected


def test_registry_values_are_decoded(broker):
    fields = [{"name": "seconds", "type": "long"}]
    schema = json.dumps({"type": "record", "name": "Span", "fields": fields})
    descriptor = base64.b64encode(
        duration_pb2.DESCRIPTOR.serialized_pb.replace(b"google.", b"our_ow.")
    )
    with unchecked_registry() as registry:
        avro = Avro(RegistryClient(registry.url), schema)
        values = [avro.serialize({"seconds": 1}, Context("typed", "value"))]
        RegistryClient(registry.url).register("p", Registrable(descriptor.decode(), "PROTOBUF"))
        RegistryClient(registry.url).register("j", Registrable("{}", "JSON"))
        values.append(header(2) + b"\0" + duration_pb2.Duration(seconds=20).SerializeToString())
        values += [header(3) + b'{"seconds": 300}', header(99) + b"?", header(1)]
        send(broker, "typed", values)
        options = {"bootstrap_servers": broker.bootstrap_servers, "schema_registry": registry.url}
        with Session(**options) as decoding:
            result = decoding.execute("select sum(seconds) s from typed", keep_unparsed=True)
            assert (result.table().to_pylist(), result.unparsed) == ([{"s": 321}], {"typed": 2})


def envelope(schema, value):
    """As a source connector writes it by default."""
    defaults = {each.name: each.default for each in JsonConverter.settings}
    return JsonConverter(Config(defaults, {})).encode("topic", schema, value)


def test_connects_envelope_is_unwrapped(broker, session):
    money = Schema.decimal(2)
    line = Schema.struct({"price": money})
    fields = {"id": Schema.INT32, "total": money.as_optional(), "day": Schema.DATE}
    fields |= {"at": Schema.TIMESTAMP, "clock": Schema.TIME, "lines": Schema.array(line)}
    order = {
        "id": 1,
        "total": Decimal("-12345678901234567890.10"),
        "day": date(1969, 7, 20),
        "at": datetime(2026, 1, 2, 3, 4, 5, 6000, UTC),
        "clock": time(23, 59),
        "lines": [{"price": Decimal("0.10")}, {"price": Decimal("0.20")}],
    }
    orders = [order, order | {"id": 2, "total": None}]
    values = [envelope(Schema.struct(fields), each) for each in orders]
    send(broker, "wrapped", values, key=envelope(Schema.STRING, 'k"1'))
    send(broker, "wrapped", [None, {"schema": None, "payload": None}, {"id": 3}])
    sql = "select * exclude (_timestamp, _partition, _offset, _headers) from wrapped"
    found = rows(session, f"{sql} order by _offset")
    assert found[:2] == [each | {"_key": 'k"1'} for each in orders]
    assert [row["id"] for row in found[2:]] == [None, None, 3]


def test_only_an_envelope_is_unwrapped(broker, session):
    own = [{"schema": "v2", "payload": 1}, {"schema": None, "payload": 2, "id": 7}]
    day = {"type": "int32", "name": "org.apache.kafka.connect.data.Date"}
    wrapped = [envelope(Schema.STRING, "a line"), {"payload": {"id": 8}, "schema": None}]
    send(broker, "lookalike", [*own, *wrapped, {"schema": day, "payload": "x"}])
    sql = "select payload, id, value from lookalike order by _offset"
    result = session.execute(sql, until="4")
    found = [tuple(row.values()) for row in result.table().to_pylist()]
    assert found == [(1, None, None), (2, 7, None), (None, None, "a line"), (None, 8, None)]
    with pytest.raises(SqlError, match="does not match its Connect schema"):
        session.execute(sql)


@pytest.mark.parametrize("order", [1, -1])
def test_a_declared_type_loses_no_value_of_another_type(broker, session, order):
    def price(text):
        number = Decimal(text)
        schema = Schema.struct({"price": Schema.decimal(-number.as_tuple().exponent)})
        return envelope(schema, {"price": number})

    day = envelope(Schema.struct({"day": Schema.DATE}), {"day": date(2026, 1, 2)})
    topic = f"changed{order + 1}"
    send(broker, topic, [price("1.5"), price("0.125"), day, {"day": "soon"}][::order])
    sql = f"select sum(price) p, min(day) a, max(day) b from {topic}"
    assert rows(session, sql) == [{"p": 1.625, "a": "2026-01-02", "b": "soon"}]


def test_debeziums_types_are_decoded(broker, session):
    given = {
        "time.Date": ("int32", 1, "1970-01-02"),
        "time.MicroTime": ("int64", 86_400 * 10**6, "24:00:00"),
        "time.Timestamp": ("int64", 9223372036825200000, "infinity"),
        "time.MicroTimestamp": ("int64", 1, "1970-01-01 00:00:00.000001"),
        "time.ZonedTimestamp": ("string", "2026-01-02T03:00:00+01:00", "2026-01-02 02:00:00+00"),
        "data.VariableScaleDecimal": ("struct", {"scale": 1, "value": "DA=="}, "1.2"),
    }
    fields = [{"field": n, "name": f"io.debezium.{n}", "type": t[0]} for n, t in given.items()]
    schema = {"type": "struct", "fields": [{"field": "after", "type": "struct", "fields": fields}]}
    payload = {"after": {name: each[1] for name, each in given.items()}}
    send(broker, "changes", [{"schema": schema, "payload": payload}])
    found = rows(session, "select columns(*)::varchar from (select after.* from changes)")
    assert found == [{name: each[2] for name, each in given.items()}]


def test_a_small_memory_limit_means_one_thread_and_a_plain_error(broker):
    with Session(bootstrap_servers=broker.bootstrap_servers, memory_limit="20MB") as small:
        assert rows(small, "select current_setting('threads') n") == [{"n": 1}]
        with pytest.raises(SqlError, match=r"^[^\n]*Raise the memory limit[^\n]*$"):
            rows(small, "select len(list(range)) from range(10000000)")


def sql_process(broker, directory, *arguments, before=()):
    command = [sys.executable, "-m", "barnabas", "sql", "-b", broker.bootstrap_servers, *arguments]
    environment = os.environ | {"TMPDIR": str(directory)}
    return subprocess.Popen([*before, *command], stdout=subprocess.PIPE, env=environment, text=True)


@pytest.mark.slow
@pytest.mark.processes
def test_watch_shows_new_records_and_leaves_no_copy(broker, tmp_path):
    send(broker, "watched", [{"n": 1}])
    options = "--watch", "--interval", "0.05", "-o", "jsonl"
    with sql_process(broker, tmp_path, "select sum(n) s from watched", *options) as watching:
        try:
            sums = (json.loads(line)["s"] for line in watching.stdout)
            assert next(sums) == 1
            send(broker, "watched", [{"n": 2}])
            assert next(each for each in sums if each != 1) == 3
            assert list(tmp_path.iterdir())
        finally:
            watching.terminate()
            watching.communicate()
    assert not list(tmp_path.iterdir())


# A child's peak begins at that of its parent, so a small process has to start the command.
QUERY_TWICE = """
import sys
from barnabas.sql import Session
with Session(bootstrap_servers=sys.argv[1], directory=sys.argv[2], memory_limit="256MB") as session:
    for _ in range(2):
        print(session.execute(sys.argv[3]).table()[0][0])
"""
PRINT_PEAK = """
import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
"""


@pytest.mark.release
@pytest.mark.processes
def test_a_topic_larger_than_memory_is_grouped(tmp_path):
    """1 GB of distinct values that do not compress."""
    rounds, per_round = 100, 10_000
    notes = [base64.b64encode(os.urandom(750)) for _ in range(per_round)]
    with Broker({"barnabas.ack.mode": "page-cache"}, directory=tmp_path / "node") as broker:
        broker.create_topic("large", 4)
        with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
            for n in range(rounds):
                values = [b'{"n":%d,"note":"%b%d"}' % (n, note, n) for note in notes]
                producer.send_many("large", values).result()
        sql = "select count(*) as notes, sum(n) as n from (select distinct note, n from large)"
        options = "-o", "json", "--memory-limit=256MB"
        measuring = sys.executable, "-c", PRINT_PEAK
        with sql_process(broker, tmp_path, sql, *options, before=measuring) as process:
            *result, peak_kb = process.stdout
        twice = sys.executable, "-c", QUERY_TWICE, broker.bootstrap_servers, tmp_path, sql
        *results, kept_kb = subprocess.check_output([*measuring, *twice]).splitlines()
    found, peak_mb = json.loads("".join(result)), int(peak_kb) // 1024
    print(f"peak: {peak_mb} MB, and {int(kept_kb) // 1024} MB with kept columns")
    assert max(peak_mb, int(kept_kb) // 1024) < 700
    assert list(map(int, results)) == [rounds * per_round] * 2
    assert found == [{"notes": rounds * per_round, "n": sum(range(rounds)) * per_round}]


def test_a_scan_has_memory_of_its_own_in_a_locked_session(broker):
    """Else a large group-by leaves no memory for the scan's buffers."""
    options = {"memory_limit": "300MiB", "external_access": False}
    with Session(bootstrap_servers=broker.bootstrap_servers, **options) as session:
        query = "select current_setting('operator_memory_limit') a, current_setting('read_ahead_depth') b"
        assert rows(session, query) == [{"a": "200.0 MiB", "b": 0}]
