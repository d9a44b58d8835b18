"""What a standalone worker promises about records: order, offsets, errors and restarts."""

import asyncio
import threading

import pytest

from barnabas import AuthenticationFailed
from barnabas.client.processing.dead_letters import read_reason
from barnabas.connect import (
    Batch,
    DataError,
    Record,
    RetriableError,
    Schema,
    Sink,
    Source,
    transform,
)
from barnabas.sync import Admin
from tests.connect.workers import (
    COLLECTED,
    TOLERANT,
    Counter,
    collected,
    produce,
    read_topic,
    unique,
)
from tests.support.served import also_on_kafka
from tests.support.topics import create_topic
from tests.support.waiting import eventually

pytestmark = also_on_kafka("address")

QUICK = {"errors.restart.backoff.ms": "20"}


def sink_offset(worker, name):
    return sum(each["offset"]["kafka_offset"] for each in worker.offsets(name))


def test_lines_go_from_file_to_file_and_a_restart_repeats_none(standalone, tmp_path):
    source, sink, name = tmp_path / "in.txt", tmp_path / "out.txt", unique("lines")
    source.write_bytes(b"\xef\xbb\xbfone\r\ntw\xc3\xb6\n\nunfinished")
    for expected in ("one\ntwö\n\n", "one\ntwö\n\nunfinished line\n"):
        with standalone() as worker:
            reading = {"connector.class": "FileStreamSource", "file": str(source), "topic": name}
            worker.create("in", reading)
            writing = {"connector.class": "FileStreamSink", "file": str(sink), "topics": name}
            worker.create(name, writing)
            eventually(lambda: sink.exists() and len(sink.read_text()) >= len(expected))  # noqa: B023
        assert sink.read_text() == expected
        with source.open("a") as file:
            file.write(" line\n")


def test_bad_records_become_dead_letters_with_their_original_bytes(standalone, address):
    name = unique("mixed")
    headers = [[("h", b"007")]] * 4
    produce(address, name, [b'"a"', b"{nope", b'"odd"', b'"b"'], keys=[b"k"] * 4, headers=headers)
    with standalone() as worker:
        config = {
            "connector.class": "Collector",
            "topics": name,
            "value.converter": "JsonConverter",
        }
        config["value.converter.schemas.enable"] = "false"
        worker.create(name, config | TOLERANT | {"errors.deadletterqueue.topic.name": f"{name}.d"})
        assert collected(name, 2) == ["a", "b"]
        eventually(lambda: sink_offset(worker, name) == 4)
    assert [(r.key, r.headers, r.offset) for r in COLLECTED[name]] == [
        ("k", [("h", "007")], offset) for offset in (0, 3)
    ]
    letters = read_topic(address, f"{name}.d", 2)
    assert [(each.key, each.value) for each in letters] == [(b"k", b"{nope"), (b"k", b'"odd"')]
    reasons = [read_reason(each.headers) for each in letters]
    assert [(each.topic, each.offset) for each in reasons] == [(name, 1), (name, 2)]
    stages = [dict(each.headers)["__connect.errors.stage"] for each in letters]
    assert stages == [b"VALUE_CONVERTER", b"TASK_PUT"]


def test_without_tolerance_a_bad_record_fails_the_task_and_names_its_offset(standalone, address):
    name = unique("strict")
    produce(address, name, [b"\xff"])
    with standalone() as worker:
        worker.create(name, {"connector.class": "Collector", "topics": name})
        (task,) = worker.wait_for(name, "FAILED")
        assert f"VALUE_CONVERTER failed on {name}-0 at offset 0" in task["trace"]
        assert "Traceback" not in task["trace"]
        assert worker.offsets(name) == []


@pytest.mark.parametrize("bad", [b"\xff", b"x"], ids=["converter", "transform"])
def test_a_sink_gets_and_commits_the_records_before_a_bad_one(standalone, address, bad):
    name = unique("strict")
    for value in (b"1", b"2", bad, b"3"):
        produce(address, name, [value])
    cast = {"transforms": "c", "transforms.c.type": "Cast$Value", "transforms.c.spec": "int32"}
    with standalone() as worker:
        worker.create(name, {"connector.class": "Collector", "topics": name} | cast)
        worker.wait_for(name, "FAILED")
        assert sink_offset(worker, name) == 2
        assert collected(name, 2) == [1, 2]


def test_no_commit_passes_a_dead_letter_that_was_not_written(standalone, address):
    name = unique("lost")
    create_topic(address, f"{name}.d", configs={"max.message.bytes": "100"})
    produce(address, name, [b"odd", b"fine"])
    with standalone() as worker:
        config = {"connector.class": "Collector", "topics": name}
        worker.create(name, config | TOLERANT | {"errors.deadletterqueue.topic.name": f"{name}.d"})
        (task,) = worker.wait_for(name, "FAILED")
        assert "a dead letter could not be written" in task["trace"]
        assert worker.offsets(name) == []


def test_a_source_writes_dead_letters_and_is_notified_of_stored_offsets(standalone, address):
    name, acknowledged = unique("source"), []
    schema = Schema.struct({"n": Schema.INT8})

    class Rows(Source):
        done = False

        async def poll(self):
            if self.done:
                await asyncio.sleep(0.01)
                return None
            self.done = True
            self.context.report(Record(name, "a;b"), ValueError("two columns"))
            rows = [{"n": 1}, {"n": 300}, {"n": 2}]
            where = {"source_partition": {"table": "t"}, "source_offset": {"row": 3}}
            return [
                Batch(name, rows, value_schema=schema, **where),
                Record(name, "x" * 2_000_000, key="large"),
            ]

        async def commit(self, offsets):
            acknowledged.extend(offsets)

    with standalone(plugins=[Rows]) as worker:
        config = {"connector.class": "Rows", "value.converter.schemas.enable": "false"}
        worker.create(name, config | TOLERANT | {"errors.deadletterqueue.topic.name": f"{name}.d"})
        assert eventually(lambda: acknowledged) == [({"table": "t"}, {"row": 3})]
    assert [each.value for each in read_topic(address, name, 2)] == [b'{"n":1}', b'{"n":2}']
    letters = read_topic(address, f"{name}.d", 3)
    assert [each.value[:9] for each in letters] == [b"a;b", b'{"n":300}', b'"xxxxxxxx']
    stages = [dict(each.headers)["__connect.errors.stage"] for each in letters]
    assert stages == [b"TASK_POLL", b"VALUE_CONVERTER", b"KAFKA_PRODUCE"]


def test_an_offset_is_not_stored_past_a_record_that_the_broker_refused(standalone, address):
    name = unique("refused")
    create_topic(address, name, configs={"max.message.bytes": "10"})
    with standalone() as worker:
        worker.create(name, {"connector.class": "Counter", "topic": name})
        (task,) = worker.wait_for(name, "FAILED")
        assert "MESSAGE_TOO_LARGE" in task["trace"]
        assert worker.offsets(name) == []


def test_a_task_restarts_itself_and_its_status_says_why_and_when(standalone, address):
    name, database_is_up = unique("flaky"), threading.Event()

    class Flaky(Counter):
        def start(self):
            if not database_is_up.is_set():
                raise ConnectionRefusedError("the database is starting up")
            super().start()

    with standalone(plugins=[Flaky]) as worker:
        worker.create(name, {"connector.class": "Flaky", "topic": name, **QUICK})
        (task,) = worker.wait_for(name, "RESTARTING")
        reason, when = task["trace"].splitlines()[:2]
        assert reason == "ConnectionRefusedError: the database is starting up"
        assert " is due at 20" in when
        limited = {"connector.class": "Flaky", "topic": name, "errors.restart.max.attempts": "2"}
        worker.create("limited", limited | QUICK)
        worker.wait_for("limited", "FAILED")
        database_is_up.set()
        assert "trace" not in worker.wait_for(name, "RUNNING")[0]
        assert len(read_topic(address, name, 100)) == 100


def test_put_is_repeated_with_the_same_batch_after_a_retriable_error(standalone, address):
    name, seen = unique("again"), []

    class Busy(Sink):
        default_converter = "StringConverter"

        def put(self, batch):
            seen.append(list(batch.values))
            if len(seen) < 3:
                raise RetriableError("busy")

    produce(address, name, [b"a", b"b"])
    with standalone(plugins=[Busy]) as worker:
        config = {"connector.class": "Busy", "topics": name, "errors.retry.delay.max.ms": "10"}
        worker.create(name, config)
        eventually(lambda: sink_offset(worker, name) == 2)
    assert seen == [["a", "b"]] * 3


def test_a_sink_that_keeps_its_offsets_seeks_to_them_and_limits_commits(standalone, address):
    name, seen = unique("own"), []

    class Table(Sink):
        default_converter = "StringConverter"

        def open(self, partitions):
            return dict.fromkeys(partitions, 3)

        def put(self, batch):
            seen.extend(zip(batch.offsets, batch.values, strict=True))

        def pre_commit(self, offsets):
            return {partition: min(offset, 4) for partition, offset in offsets.items()}

    produce(address, name, [b"%d" % number for number in range(6)])
    with standalone(plugins=[Table]) as worker:
        worker.create(name, {"connector.class": "Table", "topics": name})
        eventually(lambda: sink_offset(worker, name) == 4)
    assert seen == [(3, "3"), (4, "4"), (5, "5")]


def test_a_slow_sink_holds_the_consumer_back(standalone, address):
    name, release, sizes = unique("slow"), threading.Event(), []

    class Slow(Sink):
        default_converter = "ByteArrayConverter"

        def put(self, batch):
            sizes.append(len(batch))
            release.wait(60)

    produce(address, name, [bytes(100_000)] * 200)
    with standalone({"consumer.prefetch.bytes": "1000000"}, [Slow]) as worker:
        worker.create(name, {"connector.class": "Slow", "topics": name})
        eventually(lambda: sizes)
        with Admin(bootstrap_servers=address) as admin:  # what it has not fetched yet is gone now
            release.wait(0.5)
            admin.delete_records({(name, 0): 199})
        release.set()
        eventually(lambda: sink_offset(worker, name) == 200)
    assert sum(sizes) < 100


def test_tasks_share_partitions_and_dropped_records_are_committed(standalone, address):
    name = unique("shared")

    @transform
    def only_even(record, prefix="n"):
        return None if int(record.value) % 2 else record.replace(value=prefix + record.value)

    create_topic(address, name, 4)
    for partition in range(4):
        produce(address, name, [b"%d" % number for number in range(50)], partition=partition)
    with standalone({"consumer.heartbeat.interval.ms": "100"}, [only_even]) as worker:
        config = {"connector.class": "Collector", "topics.regex": f"{name}|x", "tasks.max": "2"}
        steps = {"transforms": "t", "transforms.t.type": "only_even", "transforms.t.prefix": "#"}
        worker.create(name, config | steps)
        eventually(lambda: sink_offset(worker, name) == 200)
    assert set(collected(name, 100)) == {f"#{number}" for number in range(0, 50, 2)}
    assert len({(record.origin, record.offset) for record in COLLECTED[name]}) == 100


def test_a_paused_sink_gets_no_records_until_it_resumes(standalone, address):
    name = unique("paused")
    produce(address, name, [b"before"])
    with standalone() as worker:
        worker.create(name, {"connector.class": "Collector", "topics": name})
        collected(name, 1)
        worker.ask("PUT", f"/connectors/{name}/pause")
        worker.wait_for(name, "PAUSED")
        produce(address, name, [b"during"])
        assert sink_offset(worker, name) == 1
        assert collected(name, 1) == ["before"]
        worker.ask("PUT", f"/connectors/{name}/resume")
        assert collected(name, 2) == ["before", "during"]


def test_topics_are_created_by_the_first_rule_that_matches(standalone, address):
    name = unique("made")
    rules = {
        "topic.creation.groups": "wide",
        "topic.creation.default.partitions": "2",
        "topic.creation.default.replication.factor": "1",
        "topic.creation.wide.include": "made-.*",
        "topic.creation.wide.partitions": "3",
    }
    with standalone() as worker, Admin(bootstrap_servers=address) as admin:
        worker.create(name, {"connector.class": "Counter", "topic": name, **rules})
        eventually(lambda: worker.offsets(name))
        assert len(admin.describe_topics([name])[name].partitions) == 3


@pytest.mark.slow
@pytest.mark.parametrize("boundary", ["poll", "interval", "connector"])
def test_an_exactly_once_source_repeats_nothing_after_failures(standalone, address, boundary):
    name, polls = unique("once"), []

    class Crashing(Counter):
        defines_transactions = True

        def poll(self):
            polls.append(self.next)
            if len(polls) in (4, 7):
                raise ConnectionResetError("gone")
            batch = super().poll()
            if self.next % 20 == 0:
                self.context.commit_transaction()
            return batch

    settings = {"exactly.once.source.support": "enabled", "offset.storage.topic": f"{name}.o"}
    with standalone(settings | {"offset.storage.partitions": 1}, [Crashing]) as worker:
        config = {"connector.class": "Crashing", "topic": name, "transaction.boundary": boundary}
        worker.create(name, config | QUICK | {"exactly.once.support": "required"})
        done = [{"partition": {"task": 0}, "offset": {"next": 100}}]
        eventually(lambda: worker.offsets(name) == done)
    values = [each.value for each in read_topic(address, name, 100)]
    assert values == [b"0:%d" % number for number in range(100)]


@pytest.mark.parametrize(("timeout", "expected"), [("-1", ["a", "b", "c"]), ("1", ["a", "c"])])
def test_a_transform_is_retried_until_errors_retry_timeout(standalone, address, timeout, expected):
    name, attempts = unique("retry"), []

    @transform
    def lookup(record):
        if record.value == "b":
            attempts.append(record.offset)
            if len(attempts) < 5:
                raise RetriableError("the service is busy")
        return record

    produce(address, name, [b"a", b"b", b"c"])
    config = {"connector.class": "Collector", "topics": name, **TOLERANT}
    config |= {"transforms": "t", "transforms.t.type": "lookup"}
    config |= {"errors.retry.timeout": timeout, "errors.retry.delay.max.ms": "10"}
    with standalone(plugins=[lookup]) as worker:
        worker.create(name, config | {"errors.deadletterqueue.topic.name": f"{name}.d"})
        eventually(lambda: sink_offset(worker, name) == 3)
    assert collected(name, 2) == expected
    if "b" not in expected:
        assert [each.value for each in read_topic(address, f"{name}.d", 1)] == [b"b"]


def test_a_refused_login_is_never_tolerated(standalone, address):
    name, refusals = unique("login"), [AuthenticationFailed("wrong password")]

    @transform
    def lookup(record):
        if record.value == "b" and refusals:
            raise DataError("no such customer") from refusals.pop()
        return record

    produce(address, name, [b"a", b"b", b"c"])
    config = {"connector.class": "Collector", "topics": name, **TOLERANT}
    config |= {"transforms": "t", "transforms.t.type": "lookup", "errors.restart.backoff.ms": "10"}
    with standalone(plugins=[lookup]) as worker:
        worker.create(name, config)
        eventually(lambda: sink_offset(worker, name) == 3)
    assert "b" in collected(name, 3)
