"""A `limit` stops the copy only where that cannot change the answer; a failed write is never a gap."""

import json
import subprocess
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from barnabas.client.record_formats import RecordDecoder
from barnabas.records.builder import build_batch
from barnabas.sql import Session, SqlError, UnknownTopic, running, spool
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.sql.querying import forget, send
from tests.support.batches import consumed
from tests.support.sets import in_release

COUNT = 2_000


@pytest.fixture(scope="module")
def broker():
    with Broker() as running:
        running.create_topic("t", 1)
        values = [{"n": n, "x": 1, "mid": 1} for n in range(COUNT - 1)] + [
            {"n": COUNT - 1, "late": 2**62, "x": 0.5}
        ]
        values[COUNT - 300] |= {"mid": 0.5, "only_mid": 1}
        with Producer(bootstrap_servers=running.bootstrap_servers, batch_size=2_000) as producer:
            producer.send_many("t", [json.dumps(value).encode() for value in values])
        yield running


@pytest.fixture(scope="module")
def shared(broker):
    with Session(bootstrap_servers=broker.bootstrap_servers) as opened:
        yield opened


@pytest.fixture
def session(shared, monkeypatch):
    """It has no copy yet, and looks for an early result after 100 records."""
    monkeypatch.setattr(running, "_FIRST_PEEK_RECORDS", 100)
    monkeypatch.setattr(spool, "_FILE_BYTES", 30_000)
    forget(shared)
    return shared


def run(session, sql):
    """The first column, and how many records were fetched."""
    read = [0]
    result = session.execute(sql, progress=lambda _topic, done, _total: read.append(done))
    return result.table().column(0).to_pylist(), read[-1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("select _offset from t limit 2", [0, 1]),
        (
            "select _offset + 1 from t where (_value->>'n')::int % 150 = 0 limit 2 offset 1",
            [151, 301],
        ),
        ("from t limit 1", [0]),
        ("from t limit 0", []),
        ("select n, random() from t limit 1", [0]),
        ("select mid * 2 + n from t where n > 150 and now() > _timestamp limit 2", [153, 154]),
        ("select n & 1, 'nan'::double from t limit 1", [0]),
        ("select late from t limit 1", [None]),
        ("select distinct n % 1 from t limit 1", [0]),
        ("with a as (from t where n > 4) select n from (from a) limit 1", [5]),
        ("select sum(n) from (from t limit 4)", [6]),
        ("select max from (summarize select n from t limit 4)", ["3"]),
        ("select n from t join (values (3)) v(n) using (n) limit 1", [3]),
        ("select a.n from t a join t b on a.n = 2 * b.n where b.n = 4 limit 1", [8]),
        ("select n from t where n = 3 union all select n from t where n = 3 limit 2", [3, 3]),
        (
            "select column_type from (describe t) where column_name in ('x', 'late')",
            ["DOUBLE", "BIGINT"],
        ),
    ],
)
def test_a_limit_stops_the_copy_and_the_next_query_continues_it(session, sql, expected):
    found, read = run(session, sql)
    assert (found, read < COUNT / 2) == (expected, True)
    whole = run(session, "select [count(*), count(distinct n)] from t")
    assert whole == ([[COUNT, COUNT]], COUNT - read)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("select count(*) from t limit 1", [COUNT]),
        ("select round(wavg(_offset, 2) * 2) from t limit 1", [COUNT - 1]),
        ("select count(*), _offset % 1 from t group by all limit 1", [COUNT]),
        ("select count(*) over () from t limit 1", [COUNT]),
        ("select (select max(_offset) from t) from t limit 1", [COUNT - 1]),
        ("select _offset from t order by 1 desc limit 1", [COUNT - 1]),
        ("with t as (select max(n) as _offset from t) from t limit 1", [COUNT - 1]),
        ("select _offset from t limit 1%", list(range(COUNT // 100))),
        (f"select _offset from t where _offset in (0, {COUNT - 1}) limit 3", [0, COUNT - 1]),
        ("select late from t where late > 0 limit 1", [2**62]),
        ("select count(*) from (select n from t where n % 1000 = 0 limit 3)", [2]),
        ("select a.n from t a anti join t b on a.n + 1 = b.n limit 1", [COUNT - 1]),
        ("select b.n from t a left join t b on b.n = a.n + 1999 where a.n = 0 limit 1", [1999]),
        ("select n from t where n not in (select n - 1 from t) limit 1", [COUNT - 1]),
        ("select n from t except select n - 1 from t limit 1", [COUNT - 1]),
        ("select m from (select max(n) as m from t) limit 1", [COUNT - 1]),
        ("select max from (summarize t) limit 1", [str(COUNT - 1)]),
        ("select mid // 2 from t limit 1", [0.5]),
        ("select mid::text from t limit 1", ["1.0"]),
        (
            "select only_mid from (select 7 as only_mid, only_mid as b from t) where b = 7 limit 1",
            [],
        ),
    ],
)
def test_other_queries_read_everything(session, sql, expected):
    assert run(session, sql) == (expected, COUNT)


@pytest.mark.slow
@pytest.mark.parametrize(
    "what", ["n, x, late", "x // 2", "t", "#2", "columns('x|late')", "_offset late, late"]
)
def test_a_limit_changes_no_type_or_value(session, what):
    first = session.execute(f"select {what} from t limit 1").table()
    assert first == session.execute(f"select {what} from t").table().slice(0, 1)


@pytest.mark.slow
@pytest.mark.parametrize("sql", ["from t limit 1", "describe t", "show t"])
def test_a_peek_warns_of_partial_columns_and_the_advised_query_shows_all(session, sql):
    [warning] = session.execute(sql).warnings
    assert "only_mid" in run(session, warning.split("`")[1])[0]
    assert session.execute(sql).warnings == []


def test_a_peek_leaves_no_trace_in_later_results(session):
    run(session, "from t limit 1")
    assert run(session, "summarize t")[0][:5] == ["n", "x", "mid", "only_mid", "late"]


def test_large_records_bound_a_peek_by_their_size(broker, session):
    send(broker, "large", [{"text": "x" * 100_000}] * 20)
    assert run(session, "select text from large limit 1")[1] < 10


SCALARS = (
    st.none() | st.booleans() | st.integers(-(2**63), 2**63 - 1) | st.floats(-9, 9) | st.just("a")
)
RECORDS = st.fixed_dictionaries({}, optional={"a": SCALARS, "b": st.lists(SCALARS, max_size=2)})


def same(shown, stored):
    """A column of mixed scalars is text, and shows their JSON."""
    if isinstance(stored, list):
        return len(shown) == len(stored) and all(map(same, shown, stored))
    return shown == stored or json.loads(shown) == stored


@pytest.mark.slow
@settings(max_examples=15, deadline=None, suppress_health_check=list(HealthCheck))
@given(st.lists(RECORDS, min_size=3, max_size=3))
def test_a_peek_shows_each_value_as_its_record_has_it(broker, session, kinds):
    topic, values = f"g{uuid.uuid4().hex}", [each for each in kinds for _ in range(200)]
    with Producer(bootstrap_servers=broker.bootstrap_servers, batch_size=500) as producer:
        producer.send_many(topic, [json.dumps(each).encode() for each in values], partition=0)
    result = session.execute(f"from {topic} limit 2 offset 199")
    assert result.warnings
    for row, value in zip(result.table().to_pylist(), kinds[:2], strict=True):
        assert all(same(row.get(name), value.get(name)) for name in "ab")


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.parametrize("unread", ["007", 0.5, *in_release(True, 2**70)])
def test_a_peek_returns_only_rows_that_the_full_query_has(broker, session, unread):
    topic, codes = f"g{uuid.uuid4().hex}", [*range(700), unread, *range(300)]
    values = [{"n": n, "code": code, "o": {"code": code}} for n, code in enumerate(codes)]
    with Producer(bootstrap_servers=broker.bootstrap_servers, batch_size=500) as producer:
        producer.send_many(topic, [json.dumps(each).encode() for each in values], partition=0)
    # A quoted bound is refused where all texts are numbers, and the two orders differ.
    cast = "::text" if unread == 2**70 else ""
    for condition in (
        "code = '007'",
        f"code{cast} > '9' and n > 5",
        f"o.code{cast} between '2' and '10'",
        "code // 2 = 1 and n & 1 = 1" if unread == 0.5 else "code in ('01', '02')",
    ):
        forget(session)
        sql = f"select n from {topic} where {condition}"
        some, every = run(session, f"{sql} limit 1")[0], run(session, sql)[0]
        assert some == every[:1], condition


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.parametrize(
    ("condition", "is_early"),
    [
        ("s like 'a%'", False),
        ("len(o.s) = 2", False),
        ("l[1] = 1", False),
        ("s like '%b%' and n > 3", True),
        ("t = 'ab' and n > 3 and now() > _timestamp", True),
        ("t = 'ab' and s like 'a%'", False),
    ],
)
def test_a_peek_anticipates_that_a_field_becomes_json(broker, session, condition, is_early):
    topic, usual = f"g{uuid.uuid4().hex}", {"s": "ab", "t": "ab", "o": {"s": "ab"}, "l": [1, 2]}
    values = [usual | {"n": n} for n in range(1000)]
    values[700] |= {"s": {"x": 1}, "o": 1, "l": 1}
    with Producer(bootstrap_servers=broker.bootstrap_servers, batch_size=500) as producer:
        producer.send_many(topic, [json.dumps(each).encode() for each in values], partition=0)
    sql = f"select n, s, o, l, * from {topic} where {condition}"
    some, read = run(session, f"{sql} limit 1")
    assert (some, read < 700) == (run(session, sql)[0][:1], is_early)


def test_a_peek_warns_that_a_struct_may_lack_fields(broker, session):
    send(broker, "structs", [{"o": {"a": "x" * 10_000}, "n": 1}] * 200)
    assert session.execute("select n from structs limit 1").warnings == []
    assert "summarize" in session.execute("select o from structs limit 1").warnings[0]


@pytest.mark.slow
def test_a_quoted_name_is_a_file_unless_a_topic_has_it(broker, session, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("x.csv", "both.csv"):
        (tmp_path / name).write_text("n,name\n3,three\n")
    send(broker, "both.csv", [{"n": 3, "name": "topic"}])
    for table in ("x.csv", tmp_path / "x.csv", "x*.csv"):
        assert run(session, f"select name from t join '{table}' using (n) order by 1")[0] == [
            "three"
        ]
    assert run(session, "select name from 'both.csv'")[0] == ["topic"]
    with pytest.raises(UnknownTopic, match=r"no topic or file y\.csv"):
        run(session, "from 'y.csv'")
    with (
        Session(bootstrap_servers=broker.bootstrap_servers, external_access=False) as closed,
        pytest.raises(UnknownTopic, match=r"no topic x\.csv"),
    ):
        run(closed, "from 'x.csv'")


def test_a_file_that_cannot_be_written_fails_the_query_and_leaves_no_gap(session, monkeypatch):
    def full(*_arguments, **_options):
        raise OSError("No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr("pyarrow.parquet.write_table", full)
        with pytest.raises(SqlError, match="No space"):
            run(session, "select count(*) from t")
    assert run(session, "select count(*) from t") == ([COUNT], COUNT)


def test_ctrl_c_within_a_batch_does_not_copy_it_twice(session, monkeypatch):
    def interrupted(_spool):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(spool.Spool, "_flush", interrupted)
        with pytest.raises(KeyboardInterrupt):
            run(session, "select count(*) from t")
    assert run(session, "select count(*) from t") == ([COUNT], COUNT)


def test_a_query_runs_when_the_pool_takes_no_more_work(broker, monkeypatch):
    monkeypatch.setattr(spool, "_FILE_BYTES", 30_000)
    with Session(bootstrap_servers=broker.bootstrap_servers) as late:
        late._spools.pool.shutdown()
        assert run(late, "select count(*) from t") == ([COUNT], COUNT)


@pytest.mark.parametrize("offsets", [[0], [7, 8, 9], [3, 8, 9], [7, 9]])
def test_offsets_keep_their_gaps(offsets, tmp_path):
    every = [[20, 21], offsets, [2**40]]
    one = [(None, b"", 1, ())]
    batches = [
        consumed(b"".join(build_batch(one, base_offset=at) for at in each)) for each in every
    ]
    with ThreadPoolExecutor(1) as pool:
        copy = spool.Spool("t", b"", tmp_path, RecordDecoder(), "auto", "auto", pool)
        for batch in batches:
            copy.append(batch)
        copy.finish()
    assert copy.tail()["_offset"].to_pylist() == [20, 21, *offsets, 2**40]


@pytest.mark.slow
def test_the_command_answers_a_peek_without_the_slowest_imports(broker):
    send(broker, "first", [{"n": 1}], key=b"k")
    command = "-m", "barnabas", "sql", "from first limit 1", "-o", "jsonl"
    done = subprocess.run(
        [sys.executable, "-X", "importtime", *command, "-b", broker.bootstrap_servers],
        capture_output=True,
        text=True,
        check=True,
    )
    assert json.loads(done.stdout)["n"] == 1
    imported = {line.rpartition(" ")[2] for line in done.stderr.splitlines()}
    assert imported & {"pyarrow", "numpy._core", "pyarrow.compute", "pyarrow.parquet"} == {
        "pyarrow"
    }
