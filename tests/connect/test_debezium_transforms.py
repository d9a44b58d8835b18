"""The outbox router, the router of logical tables, and TRUNCATE through ExtractNewRecordState."""

from contextlib import nullcontext
from datetime import UTC, datetime
from decimal import Decimal

import pytest

from barnabas.connect import ConnectError, DataError, Record, Sink, Source
from barnabas.connect.change_events import is_truncate, is_unavailable, placeholder
from barnabas.connect.schema import Schema
from barnabas.connect.testing import SinkHarness, SourceHarness, apply_transforms

ROW = {"id": "e1", "aggregatetype": "order", "aggregateid": "7", "payload": "{}", "type": "Paid"}


def event(op, topic="db.public.outbox", **changes):
    value = {"op": op, "source": {}, "ts_ms": 5, "after": None if op in "dt" else ROW | changes}
    return Record(topic, value, None if op == "t" else {"id": 1})


def chain(name, **settings):
    own = {f"transforms.t.{key.replace('_', '.')}": value for key, value in settings.items()}
    return {"transforms": "t", "transforms.t.type": name, **own}


def test_only_the_inserts_of_an_outbox_become_messages():
    config = chain("EventRouter", table_fields_additional_placement="type:header:kind")
    events = [*map(event, "cudt"), Record("db.public.outbox", None, {"id": 1})]
    headers = [("id", "e1"), ("kind", "Paid")]
    assert apply_transforms(config, events) == [
        Record("outbox.event.order", "{}", "7", headers=headers, timestamp=5)
    ]
    with pytest.raises(ConnectError, match="Did you mean 'payload'"):
        apply_transforms(chain("EventRouter", table_field_event_payload="paylod"), [event("c")])


def test_an_expanded_payload_keeps_every_digit():
    config = chain("EventRouter", table_expand_json_payload="true")
    (message,) = apply_transforms(config, [event("c", payload='{"a": 0.10000000000000000001}')])
    assert message.value == {"a": Decimal("0.10000000000000000001")}
    with pytest.raises(DataError):
        apply_transforms(config, [event("c", payload="{")])


def test_shards_keep_their_keys_apart_and_one_truncate_does_not_empty_all():
    config = chain("ByLogicalTableRouter", topic_regex=r"(.*)_\d", topic_replacement="$1")
    records = apply_transforms(config, [event("c", "a_1"), Record("a_2", None, {"id": 1})])
    assert [(each.topic, each.key["__dbz__physicalTableIdentifier"]) for each in records] == [
        ("a", "a_1"),
        ("a", "a_2"),
    ]
    with pytest.raises(DataError, match="all its shards"):
        apply_transforms(config, [event("t", "a_1")])


@pytest.mark.parametrize("follows", [True, False])
def test_a_truncate_reaches_only_a_sink_that_follows_it(follows):
    got = []

    class Collecting(Sink):
        follows_truncates = follows

        def put(self, batch):
            got.extend(batch)

    with SinkHarness(Collecting, chain("ExtractNewRecordState")) as sink:
        sink.put([event("t")])
    assert [is_truncate(each.headers) for each in got] == [True] * follows


@pytest.mark.parametrize(
    ("settings", "sent", "refused"),
    [
        ({"delete_tombstone_handling_mode": "rewrite"}, 0, 1),
        ({"delete_tombstone_handling_mode": "rewrite-with-tombstone"}, 1, 0),
        ({"delete_tombstone_handling_mode": "drop"}, 0, 0),
        ({"drop_tombstones": "false"}, 1, 0),
    ],
)
def test_a_source_that_passes_deletes_on_sends_or_refuses_a_truncate(settings, sent, refused):
    class Truncating(Source):
        def poll(self):
            return [event("t")]

    refusal = pytest.raises(DataError, match=r"skipped\.operations=t") if refused else nullcontext()
    with SourceHarness(Truncating, chain("ExtractNewRecordState", **settings)) as source, refusal:
        assert [is_truncate(each.headers) for each in source.poll()] == [True] * sent


@pytest.mark.parametrize(
    ("settings", "refused"),
    [
        ({"insert.mode": "upsert"}, 1),
        ({"insert.mode": "upsert", "truncate.enabled": False}, 0),
        ({"insert.mode": "upsert", "truncate.enabled": True}, 0),
        ({"insert.mode": "insert"}, 0),
    ],
)
def test_a_table_of_soft_deletes_skips_a_truncate_only_if_configured_to(
    tmp_path, settings, refused
):
    config = chain("ExtractNewRecordState", delete_tombstone_handling_mode="rewrite")
    config |= {"connection.url": f"sqlite:///{tmp_path}/a.db", "pk.mode": "record_key"}
    with SinkHarness("JdbcSink", config | {"topics": "t", "auto.create": True} | settings) as sink:
        sink.put([event("c", "t"), event("t", "t")])
    assert ["truncate.enabled" in str(e) for _, e in sink.reported] == [True] * refused


@pytest.mark.parametrize("key", ["id", ""])
def test_a_singer_target_with_a_key_refuses_a_truncate(key):
    config = chain("ExtractNewRecordState") | {"command": "cat", "pk.fields": key}
    with SinkHarness("SingerSink", config, worker={"commands.cat": "cat"}) as sink:
        sink.put([event("t")])
    assert ["TRUNCATE" in str(error) for _, error in sink.reported] == [True] * bool(key)


def test_a_mask_that_misses_the_row_inside_an_event_warns_once(caplog):
    apply_transforms(chain("MaskField$Value", fields="payload"), [event("c"), event("c")])
    assert caplog.text.count("nothing is masked") == 1


def one_field(config, schema, value):
    record = Record("t", {"f": value}, value_schema=Schema.struct({"f": schema}))
    return apply_transforms(config, [record])[0].value["f"]


@pytest.mark.parametrize(
    ("name", "number"),
    [("Date", 19849), ("Timestamp", 1714953600 * 10**3), ("MicroTimestamp", 1714953600 * 10**6)],
)
def test_a_captured_time_is_converted_from_its_own_unit(name, number):
    config = chain("TimestampConverter$Value", field="f", target_type="string", format="yyyy-MM-dd")
    schema = Schema("int64", name=f"io.debezium.time.{name}")
    assert one_field(config, schema, number) == "2024-05-06"


@pytest.mark.parametrize(
    ("schema", "target"), [(Schema.BYTES, "string"), (Schema.decimal(2), "float64")]
)
def test_a_cast_keeps_the_placeholder_of_a_large_value(schema, target):
    value = one_field(chain("Cast$Value", spec=f"f:{target}"), schema, placeholder(schema))
    assert is_unavailable(Schema(target), value)


def test_a_rename_does_not_replace_another_field():
    with pytest.raises(DataError, match="both be named 'b'"):
        apply_transforms(
            chain("ReplaceField$Value", renames="a:b"), [Record("t", {"a": 1, "b": 2})]
        )


AT = datetime(1970, 1, 1, 0, 0, 1, 123_456, UTC)
NANOS = {"format": "s.SSSSSSSSS", "unix_precision": "nanoseconds"}


@pytest.mark.parametrize(
    ("value", "target", "settings", "expected"),
    [
        (1_123_456, "Timestamp", {"unix_precision": "microseconds"}, AT),
        (AT, "unix", {"unix_precision": "microseconds"}, 1_123_456),
        (AT, "Time", {}, AT.time()),
        (AT, "string", {"format": "s.SSSSSS"}, "1.123456"),
        (AT, "string", {"format": "s.SSS"}, "1.123"),
        (AT, "Timestamp", {"cut_to": "milliseconds"}, AT.replace(microsecond=123_000)),
        ("1.12", "unix", {"format": "s.SSS"}, 1120),
        ("1.123456789", "unix", NANOS, 1_123_456_789),
        (1_123_456_789, "string", NANOS, "1.123456789"),
        (1_123_456_789, "Timestamp", NANOS | {"cut_to": "microseconds"}, AT),
    ],
)
def test_a_converted_time_keeps_the_digits_of_its_target(value, target, settings, expected):
    config = chain("TimestampConverter$Value", target_type=target, **settings)
    assert apply_transforms(config, [Record("t", value)])[0].value == expected


def test_nanoseconds_do_not_become_a_timestamp():
    config = chain("TimestampConverter$Value", target_type="Timestamp", **NANOS)
    with pytest.raises(DataError, match=r"cut\.to=microseconds"):
        apply_transforms(config, [Record("t", 1)])
