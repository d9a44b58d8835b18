"""Streams' joins and windows on live input, at the default commit intervals, and in the test driver."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from itertools import product
from random import Random
from types import SimpleNamespace

from barnabas.serialization import Json
from barnabas.streams import KafkaStreams, StreamsBuilder, Suppressed, TimeWindows, log_and_continue
from barnabas.streams.testing import TopologyTestDriver
from barnabas.sync import Admin, Consumer, Producer
from barnabas.testing import Broker
from tests.compare.observations import steady
from tests.compare.processes import SMALL, Node
from tests.sim.stream_queries import ENDINGS, KEYS, MINUTE, SERDES, Query
from tests.support.waiting import eventually

BEGIN_MS, PARTITIONS, ROUNDS = 1_767_225_600_000, 2, 12
GUARANTEES = ("at_least_once", "exactly_once_v2")


def joined_windows(join, final, rekeyed):
    """Two windowed sums, joined by key and window."""
    builder, sides = StreamsBuilder(), []
    for topic, is_rekeyed in zip(("in0", "in1"), rekeyed, strict=True):
        stream = builder.stream(topic, **SERDES).filter(lambda _, value: value >= 0)
        grouped = stream.group_by(lambda key, _: key) if is_rekeyed else stream.group_by_key()
        emit = "on_window_close" if final == "on close" else "on_window_update"
        sums = grouped.windowed_by(
            TimeWindows(timedelta(minutes=2), grace=timedelta(0)), emit=emit
        ).sum()
        sides.append(
            sums if final == "on close" else sums.suppress(Suppressed.until_window_closes())
        )
    joined = getattr(sides[0], join)(sides[1], lambda left, right: [left, right]).to_stream()
    joined.select_key(lambda window, _: f"{window.key}@{window.start_ms}").to("out", **SERDES)
    return SimpleNamespace(
        topology=builder.build(), topics=["in0", "in1"], is_table=True, disorder_ms=0
    )


def rounds_of(chance, topics, disorder_ms):
    """Records as topic, partition, key, value and time. Each round ends by moving every clock on."""
    for number in range(ROUNDS):
        start, records = BEGIN_MS + number * MINUTE, []
        for second in sorted(chance.sample(range(59), 3 * len(topics))):
            key = chance.choice(KEYS)
            place = chance.choice(topics), None
            records.append((*place, key, chance.randrange(1000), start + second * 1000))
            if disorder_ms and chance.random() < 0.3:
                earlier = start + second * 1000 - chance.randint(1, disorder_ms)
                records.append((*place, key, chance.randrange(1000), earlier))
        end = start + MINUTE * (500 if number == ROUNDS - 1 else 1) - 1
        yield records + [(*place, "clock", -1, end) for place in product(topics, range(PARTITIONS))]


def live(name, query, rounds, guarantee):
    """Feed a running application, and then let a second start finish. Return all its results."""
    with Broker(SMALL) as broker:
        client = {"bootstrap_servers": broker.bootstrap_servers}
        for topic in (*query.topics, "out"):
            broker.create_topic(topic, PARTITIONS)
        # On a busy machine, a partition that counts as idle would make its next records late.
        settings = client | {"source_idle_ms": 600_000, "processing_guarantee": guarantee}
        settings |= {
            "application_id": "app",
            "state_dir": f"state/{name}",
            "transaction_timeout_ms": 120_000,
        }
        with KafkaStreams(query.topology, **settings) as app, Producer(**client) as producer:
            eventually(lambda: app.state.name in ("RUNNING", "ERROR"))
            for records in rounds:
                for topic, partition, key, value, at_ms in records:
                    producer.send(
                        topic,
                        b"%d" % value,
                        key=key.encode(),
                        partition=partition,
                        timestamp_ms=at_ms,
                    )
                producer.flush()
                time.sleep(0.3)
        KafkaStreams(
            query.topology, **settings | {"source_idle_ms": 200}, stop_when_drained=True
        ).run()
        with Consumer(**client, isolation_level="read_committed") as consumer:
            consumer.assign({("out", each): 0 for each in range(PARTITIONS)})
            events = list(consumer.events(until_end=True))
    return [(each.key.decode(), json.loads(each.value or "null")) for each in events]


def driven(query, rounds):
    """A few records lose their key. In a live run, chance would decide their partition."""
    with TopologyTestDriver(query.topology) as driver:
        for topic, _, key, value, at_ms in (each for records in rounds for each in records):
            driver.input_topic(topic, **SERDES).pipe(key if value % 10 else None, value, at_ms)
        return driver.output_topic("out", **SERDES).read()


def record(seen, name, query, results, *, noise):
    if query.is_table:
        seen.result(
            name, {str(k): v for k, v in sorted(dict(results).items(), key=str) if v is not None}
        )
        seen.count(f"{name}/repeats", len(results) - len(dict(results)), noise=noise)
    else:
        seen.result(name, sorted(map(json.dumps, results)))


def _query(chance, ending):
    """The query with windows always has a grace period, and records that need it."""
    while True:
        query = Query(ENDINGS.index(ending) + len(ENDINGS) * chance.randrange(10**6))
        if query.disorder_ms or ending != "windows":
            return query


def _noise(name):
    """Timing decides how many of a table's updates are merged, but not of its final windows."""
    return 6 * ROUNDS if name.startswith("generated") else 0


def joins_and_windows(seen, chance):
    queries = {f"generated/{ending}": _query(chance, ending) for ending in ENDINGS}
    for join, final in product(("join", "left_join", "outer_join"), ("on close", "suppressed")):
        rekeyed = chance.choice([(False, False), (True, False), (False, True), (True, True)])
        queries[f"final windows/{join}/{final}"] = joined_windows(join, final, rekeyed)
    runs = {}
    with seen.logged("applications"), ThreadPoolExecutor(5) as pool:
        for number, (name, query) in enumerate(queries.items()):
            rounds = list(rounds_of(Random(chance.random()), query.topics, query.disorder_ms))
            results = driven(query, rounds)
            record(seen, f"{name}/driver", query, results, noise=0)
            seen.result(f"{name}/driver/in order", results)
            runs[name] = pool.submit(live, number, query, rounds, chance.choice(GUARANTEES))
    for name, run in runs.items():
        with seen.attempt(f"{name}/live"):
            record(seen, f"{name}/live", queries[name], run.result(), noise=_noise(name))


FAULTS = {
    "not JSON": (b"{oops", lambda value: value),
    "a step raises": (b"0", lambda value: 1 // value),
    "a result that is no JSON": (b"0", lambda value: value or object()),
    "a result that is too large": (b"0", lambda value: value or "x" * 2_000_000),
}
HANDLERS = dict.fromkeys(
    (f"{each}_exception_handler" for each in ("deserialization", "processing", "production")),
    log_and_continue,
)
HANDLING = {
    "stop": {},
    "skip": HANDLERS,
    "dead letters": HANDLERS | {"errors_dead_letter_queue_topic_name": "dead"},
}


def _headers(letter):
    kept = (each for each in letter.headers if not each[0].endswith(("stacktrace", "timestamp")))
    return {name: steady(value.decode()) for name, value in kept}


def bad_records(seen, chance):
    """Each fault under each way to handle it, and the requests that all of that takes."""
    with Node() as node:
        node.create("dead")
        for n, (fault, handling) in enumerate(product(FAULTS, HANDLING)):
            name, (bad, step) = f"{fault}/{handling}", FAULTS[fault]
            node.create(f"in{n}", f"out{n}")
            with Producer(**node.client, linger_ms=1000) as producer:
                producer.send_many(f"in{n}", [*[b"1"] * chance.randrange(1, 4), bad, b"1"])
            builder = StreamsBuilder()
            builder.stream(f"in{n}", **SERDES).map_values(step).to(f"out{n}")
            settings = {
                "application_id": f"app{n}",
                "stop_when_drained": True,
                **HANDLING[handling],
            }
            before = len(node.records("dead"))
            with seen.logged(name), seen.attempt(name, refused=handling == "stop"):
                KafkaStreams(
                    builder.build(), **node.client, **settings, commit_interval_ms=50
                ).run()
                seen.result(f"{name}/results", [each.value for each in node.records(f"out{n}")])
                letters = node.records("dead")[before:]
                seen.result(f"{name}/dead letters", [[e.value, _headers(e)] for e in letters])
        for what, number in node.traffic().items():
            seen.count(f"node/{what}", number, noise=100)


def _requests(seen, node):
    """The Fetch and Produce requests of a backlog, and of a run without input."""
    builder = StreamsBuilder()
    builder.stream("live", **SERDES).group_by_key().count().to_stream().to("counted", **SERDES)
    node.create("live", "counted")
    with Producer(**node.client) as producer:
        producer.send_many("live", [b"1"] * 500, keys=[b"%d" % n for n in range(500)])
    settings = {"application_id": "live", "processing_guarantee": "exactly_once_v2"}
    for name in ("a backlog", "no input"):
        before = node.traffic()
        KafkaStreams(builder.build(), **node.client, **settings).run(until_drained=True)
        made = node.traffic() - before
        for api, noise in (("Fetch", 100), ("Produce", 5), ("EndTxn", 3)):
            seen.count(f"{name}/{api} requests", made[f"{api} requests"], noise=noise)


def _counted_routes():
    builder = StreamsBuilder()
    builder.stream("in", **SERDES).group_by(lambda _, v: v, key=Json()).count(store="routes")
    route = {"from": {"city": "Oslo", "country": "NO"}, "to": {"country": "IT", "city": "Rome"}}
    with TopologyTestDriver(builder.build()) as driver:
        for _ in range(2):
            driver.input_topic("in").pipe("k", route)
        return [count for _, count in driver.store("routes").all()]


def defaults(seen, chance):
    """What an application does that sets nothing."""
    with seen.attempt("window without grace"):
        seen.result("window without grace", TimeWindows(timedelta(minutes=1)).size_ms)
    with seen.attempt("parts of a key in two orders"):
        seen.checked("parts of a key in two orders", _counted_routes(), right=[2])
    with Node() as node:
        node.create("in", "copy", "count")
        with Producer(**node.client, transactional_id="t") as producer:
            producer.init_transactions()
            producer.begin_transaction()
            producer.send_many("in", [b"1"] * chance.randrange(1, 4))
            producer.flush()
            producer.abort_transaction()
        with Producer(**node.client) as producer:
            producer.send("in", b"2", key=b"k")
        for name in ("copy", "count"):
            builder = StreamsBuilder()
            stream = builder.stream("in", **SERDES)
            results = stream if name == "copy" else stream.group_by_key().count().to_stream()
            results.to(name, **SERDES)
            KafkaStreams(builder.build(), **node.client, application_id=name).run(
                until_drained=True
            )
        copied = [int(each.value) for each in node.records("copy")]
        seen.checked("after an abort", copied, right=[2])
        with Admin(**node.client) as admin:
            used = [
                name for name in ("copy", "count") if f"{name}-" in str(admin.list_transactions())
            ]
        seen.checked("transactions", used, right=["count"])
        patient = {"session_timeout_ms": 1_200_000, "max_poll_interval_ms": 1_800_000}
        with seen.attempt("long session"):
            app = KafkaStreams(builder.build(), **node.client, application_id="long", **patient)
            app.run(until_drained=True)
            seen.checked("long session", len(node.records("count")), right=2)
        _requests(seen, node)
