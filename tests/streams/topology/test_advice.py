"""Each mistake in a topology gets advice, and the program that follows it gives the right result."""

import re
from datetime import UTC, datetime, timedelta

import pytest

from barnabas import AuthenticationFailed
from barnabas.serialization import Json, Long, String
from barnabas.streams import (
    JoinWindows,
    Processor,
    Record,
    Stores,
    StreamsBuilder,
    StreamsError,
    TimeWindows,
    Topology,
    TopologyError,
    TopologyTestDriver,
    log_and_continue,
)

JSON = {"key": String(), "value": Json()}
HOUR = timedelta(hours=1)


class Rekey(Processor):
    def process(self, record):
        self.context.forward(Record("other", record.value, record.timestamp))


class Keep(Processor):
    def process(self, record):
        self.context.store("kept").put(record.key, record.value)
        self.context.forward(record)


async def doubled(value):
    return 2 * value


def sales(builder, **options):
    return builder.stream("in", **JSON | options)


def table(builder, **options):
    return builder.table("rows", **JSON, **options)


def grouped(builder):
    return sales(builder).group_by_key()


def hourly(builder):
    return grouped(builder).windowed_by(TimeWindows(HOUR, grace=timedelta(0)))


def kept():
    return Stores.key_value("kept", **JSON)


def left(value, _other):
    return value


def add(_key, value, total):
    return total + value


def late_records(builder, followed):
    windows = hourly(builder)
    counts = windows.count() if followed else None
    windows.late_records()
    return counts


# The advice; the program, given whether it follows that; its result for the record ("k", 3).
CASES = [
    (
        "use history_retention=",
        lambda b, f: grouped(b).sum(**{"history_" * f + "retention": HOUR}),
        3,
    ),
    (
        "Use retention= instead",
        lambda b, f: hourly(b).sum(**{"retention" if f else "ttl": HOUR}),
        3,
    ),
    ("Call late_records() after", late_records, 1),
    (
        "Give each its own name=",
        lambda b, f: sales(b).repartition(name="a").repartition(name="ab"[f]),
        3,
    ),
    (
        "Give each its own name.",
        lambda b, f: sales(b).map_values(abs, name="a").map_values(abs, name="ab"[f]),
        3,
    ),
    (
        "Two stores are named",
        lambda b, f: grouped(b).sum(store="a").map_values(abs, store="ab"[f]),
        3,
    ),
    (
        "call group_by_key()",
        lambda b, f: (
            grouped(b).cogroup(add).cogroup((grouped if f else sales)(b), add).aggregate(int)
        ),
        6,
    ),
    (
        "use left_join",
        lambda b, f: getattr(sales(b), "left_join" if f else "outer_join")(table(b), left, None),
        3,
    ),
    (
        "it is in JoinWindows",
        lambda b, f: sales(b).join(
            sales(b), max, JoinWindows(HOUR, grace=HOUR), **{} if f else {"grace": HOUR}
        ),
        3,
    ),
    (
        "takes windows: JoinWindows",
        lambda b, f: sales(b).join(
            sales(b), max, JoinWindows(HOUR, grace=timedelta(0)) if f else None
        ),
        3,
    ),
    (
        "call select_key",
        lambda b, f: sales(b).select_key(left).left_join(table(b), left, on=None if f else left),
        3,
    ),
    (
        "Give the table history_retention=",
        lambda b, f: sales(b).left_join(
            table(b, history_retention=HOUR if f else None), left, grace=HOUR * 0
        ),
        3,
    ),
    (
        "call join on the stream",
        lambda b, f: sales(b).left_join(table(b), left) if f else table(b).join(sales(b), left),
        3,
    ),
    (
        "Name one with store=",
        lambda b, f: grouped(b).sum().map_values(abs, ttl=HOUR, **{"store": "a"} if f else {}),
        3,
    ),
    ("serdes of its source", lambda b, f: sales(b, value=Json() if f else Long()), 3),
    (
        "such as value=Json()",
        lambda b, f: sales(b, value=Json() if f else None).map_values(lambda n: n.real),
        3,
    ),
    (
        "pass key= where",
        lambda b, f: sales(b).select_key(lambda _, n: n, key=Long() if f else None).repartition(),
        3,
    ),
    ("fits, with value=", lambda b, f: grouped(b).collect(value=Json() if f else Long()), [3]),
    (
        "Await in an earlier map_values",
        lambda b, f: (
            sales(b).map_values(doubled).to_table()
            if f
            else sales(b).to_table().map_values(doubled)
        ),
        6,
    ),
    (
        "never be awaited",
        lambda b, f: sales(b).map_values(doubled if f else lambda n: doubled(+n)),
        6,
    ),
    (
        "Return the aggregate",
        lambda b, f: grouped(b).aggregate(
            list, (lambda _, n, a: a.append(n) or a) if f else lambda _, n, a: a.append(n)
        ),
        [3],
    ),
    ("Name it in stores=", lambda b, f: sales(b).process(Keep, stores=[kept()] * f), 3),
    (
        "Add it with add_state_store",
        lambda b, f: sales(b.add_state_store(kept()) if f else b).process(Keep, stores=["kept"]),
        3,
    ),
    (
        "Remove it from the stores",
        lambda b, f: sales(b.add_global_store(kept(), "rows", Keep)).process(
            Rekey, stores=[] if f else ["kept"]
        ),
        3,
    ),
    ("Pass the class Rekey", lambda b, f: sales(b).process(Rekey if f else Rekey()), 3),
    (
        "Use process for that",
        lambda b, f: getattr(sales(b), "process" if f else "process_values")(Rekey),
        3,
    ),
    ("use re.compile", lambda b, f: b.stream(re.compile("i.*") if f else "i.*", **JSON), 3),
    (
        "Read it once",
        lambda b, f: sales(b).left_join(sales(b).to_table() if f else b.table("in"), left),
        3,
    ),
    ("such as Json()", lambda b, f: sales(b, value=Json() if f else Json), 3),
    (
        "tzinfo=UTC",
        lambda b, f: sales(
            b, timestamp_extractor=lambda *_: datetime(1970, 1, 1, tzinfo=UTC if f else None)
        ),
        3,
    ),
]


def results(program, followed, **settings):
    builder, found = StreamsBuilder(), []
    end = program(builder, followed)
    (end.to_stream() if hasattr(end, "to_stream") else end).foreach(lambda _, v: found.append(v))
    with TopologyTestDriver(builder.build(), **settings) as driver:
        driver.input_topic("in", **JSON).pipe("k", 3)
    return found


@pytest.mark.parametrize(("advice", "program", "result"), CASES, ids=[case[0] for case in CASES])
def test_the_advice_works(advice, program, result):
    with pytest.raises((StreamsError, TypeError), match=re.escape(advice)):
        results(program, False)
    assert results(program, True)[-1] == result


def test_a_step_that_fails_gets_no_advice_to_skip_but_a_handler_can():
    def program(builder, _):
        return sales(builder).flat_map_values(range).map_values(lambda n: 2 // n)

    with pytest.raises(StreamsError, match="nothing is lost") as raised:
        results(program, False)
    assert not re.search("skip|log_and_continue", str(raised.value))
    assert results(program, True, processing_exception_handler=log_and_continue) == [2, 1]


@pytest.mark.parametrize("values", [["{", "1"], ["{", "{"], ["1", "{", "{"], ["{", None]])
def test_skipping_is_advised_only_if_a_later_record_can_be_read(values):
    builder = StreamsBuilder()
    builder.stream("in", **JSON).to("out")

    def run(**settings):
        with TopologyTestDriver(builder.build(), **settings) as driver:
            driver.input_topic("in", value=String()).pipe_batch(Record("k", v, 0) for v in values)
            return [driver.output_topic(name).read_values() for name in ("out", "dead")]

    with pytest.raises(StreamsError, match="Deserialization failed") as raised:
        run()
    assert ("skip" in str(raised.value)) == (values[-1] == "1")
    if values[-1] == "1":
        handler, topic = re.findall(r"\w+_(?:handler|name)", str(raised.value))
        assert run(**{handler: log_and_continue, topic: "dead"}) == [[1], [b"{"]]


def test_a_topology_is_completed_by_following_each_message():
    made = Topology()
    with pytest.raises(TopologyError, match="Read a topic"):
        made.plan("app")
    with pytest.raises(TopologyError, match="must be a source or processor added earlier"):
        made.add_processor("keep", Keep, "in")
    made.add_source("in", "in", **JSON).add_state_store(Stores.key_value("kept", **JSON))
    with pytest.raises(TopologyError, match="Add it first"):
        made.connect_processor_and_state_stores("keep", "kept")
    made.add_processor("keep", Keep, "in").connect_processor_and_state_stores("keep", "kept")
    with pytest.raises(TopologyError, match="at least one parent"):
        made.add_sink("out", "out")
    with TopologyTestDriver(made.add_sink("out", "out", "keep", **JSON)) as driver:
        driver.input_topic("in").pipe("k", 3)
        assert driver.output_topic("out").read_values() == [3]


def test_no_handler_skips_a_record_for_a_refused_login():
    def look_up(_):
        raise LookupError from AuthenticationFailed("wrong password")

    def program(builder, _):
        return sales(builder).map_values(look_up)

    with pytest.raises(StreamsError, match="Processing failed"):
        results(program, True, processing_exception_handler=log_and_continue)
