"""Seeded random topologies with inputs, as JSON that this module and RunScripts.java both run.

A script is a tree of operators over text keys and values. Where docs/reference/streams.md lists a
difference from Java, the generator says how it keeps the two comparable.

In Java only the records that an operator takes move its time. So an operator either reads a topic
`direct`ly, where no record that it drops is the latest, or has a grace period that never ends.
"""

import itertools
import random
from datetime import timedelta

from barnabas.serialization import String
from barnabas.streams.testing import TopologyTestDriver
from barnabas.streams.topology import (
    JoinWindows,
    Processor,
    PunctuationType,
    Record,
    SessionWindows,
    SlidingWindows,
    Stores,
    StreamsBuilder,
    Suppressed,
    TimeWindows,
    UnlimitedWindows,
    ValueTransformer,
)

TEXT = String()
NEVER = 5000
STATELESS = [
    *("filter", "filter_not", "select_key", "map", "map_values", "map_values_with_key"),
    *("flat_map", "flat_map_values", "peek", "process_values"),
]
STREAM_OPS = [
    *("stateless", "repartition", "merge", "split", "to_stream", "to_stream", "to_stream"),
    *("join_stream", "join_table", "join_table", "join_global", "windowed", "windowed", "windowed"),
]
TABLE_OPS = [
    *("to_table", "aggregate", "aggregate", "table_filter", "table_filter_not", "table_map_values"),
    *("transform_values", "regroup", "regroup", "join_tables", "join_tables", "join_foreign"),
]
OLD_VALUE_OPS = {*TABLE_OPS, "suppress"}


class Generator:
    def __init__(self, seed):
        self.random = random.Random(seed)
        self.cached = self.random.random() < 0.5
        self.numbers = itertools.count()
        self.disorder = self.random.choice([0, 4, 12, 40])
        self.latest, self.keyed = {}, set()

    def name(self, prefix):
        return f"{prefix}{next(self.numbers)}"

    def maybe(self, field, chance=0.5):
        return {field: self.name(field)} if self.random.random() < chance else {}

    def topic(self):
        return self.name("in")

    def direct(self, op="stream"):
        self.latest[topic := self.topic()] = 0
        return {"op": op, "topic": topic}

    def record(self, topic, key, value, time):
        key = key or ("k0" if topic in self.keyed else None)
        if topic in self.latest:
            if key is None or value is None:
                time = min(time, self.latest[topic])
            self.latest[topic] = max(time, self.latest[topic])
        return [topic, key, value, time]

    def script(self):
        pick, depth = self.random.random(), self.random.choice([1, 2, 2, 3])
        if pick < 0.12:
            root = self.outer_join()
        elif pick < 0.17:
            source = self.stream(0)
            root = {"op": "process", "store": self.name("store"), "of": source}
        elif pick < 0.23:
            root = {"op": "to_stream", "of": self.suppress(depth - 1)}
        elif pick < 0.45:
            root = {"op": "to_stream", "of": self.table(depth)}
        else:
            root = self.stream(depth)
        for node in nodes(root):  # Uncached, Java sends the initial aggregate as an old value.
            for child in filter(None, map(node.get, ("of", "other"))):
                if not self.cached and child["op"] == "aggregate" and node["op"] in OLD_VALUE_OPS:
                    child["fold"] = "reduce"
                    child.pop("other", None)
        topics = [n["topic"] for n in nodes(root) if n.get("topic", "").startswith("in")]
        inputs, now = [], 0
        for index in range(60):
            now += self.random.choice([0, 1, 1, 2, 3, 5, 13])
            key = None if self.random.random() < 0.07 else f"k{self.random.randrange(3)}"
            value = None if self.random.random() < 0.12 else f"v{index}"
            time = max(0, now - self.random.randint(0, self.disorder))
            inputs.append(self.record(self.random.choice(topics), key, value, time))
        if pick < 0.12:  # Java may emit an unmatched record late; these two make it catch up.
            inputs += [[topic, f"last{topic}", "v", now + 1000] for topic in topics]
        return {"cached": self.cached, "root": root, "inputs": inputs}

    def join_windows(self):
        choice = self.random.choice
        return {"before": choice([1, 5, 9]), "after": choice([0, 5, 9]), **self.maybe("name")}

    def outer_join(self):
        # While no record is later than the grace period, the delay changes no result.
        node = {"op": "join_stream", "how": self.random.choice(["left", "outer"])}
        node |= {"grace": self.disorder + self.random.choice([0, 3]), **self.join_windows()}
        # Java gives up on a record whose window has ended, even within the grace period.
        self.disorder = min(self.disorder, node["before"], node["after"])
        sides = [self.stream(0), self.stream(0)]
        if self.random.random() < 0.4:
            sides[0] = {"op": "select_key", "of": sides[0]}
        return node | {"of": sides[0], "other": sides[1]}

    def suppress(self, depth):
        node = {"op": "suppress", "limit": self.random.choice([0, 5, 20])}
        table = self.table(depth, versioned=False) if depth else self.direct("table")
        node |= {"limit": NEVER} if depth else {}
        return node | {"records": self.random.choice([1, 2, 100]), "of": table}

    def stream(self, depth):
        if depth <= 0:
            return {"op": "stream", "topic": self.topic()}
        choice = self.random.choice
        op = choice(STREAM_OPS)
        if op == "to_stream":
            return {"op": op, "of": self.table(depth)}
        node = {"op": op, "of": self.stream(depth - 1)}
        if op == "stateless" or self.random.random() < 0.4:
            node["of"] = {"op": choice(STATELESS), "of": node["of"]}
        if op == "stateless":
            node["op"] = choice(STATELESS)
        elif op == "split":
            node["name"] = self.name("split")
        elif op == "repartition":
            node |= self.maybe("name")
        elif op == "merge":
            node["other"] = self.stream(depth - 1)
        elif op == "join_stream":
            node |= {"how": "inner", "grace": choice([1, 4, 21]), **self.join_windows()}
            node["other"] = self.stream(depth - 1)
            if any(n["op"] == "windowed" or "grace" in n for n in list(nodes(node))[1:]):
                node["grace"] = NEVER
        elif op == "join_global":
            node |= {"how": choice(["inner", "left"]), "topic": self.topic()}
        elif op == "join_table":
            node |= self.table_join(depth)
        else:
            node |= self.windowed(depth)
        return node

    def table_join(self, depth):
        found = {"how": self.random.choice(["inner", "left"]), **self.maybe("name")}
        pick = self.random.random()
        if pick < 0.25:  # Java's buffer fails on a null key, and waits when a record is dropped.
            other = {"op": "table", "topic": self.topic(), "store": self.name("store")}
            clean = self.direct()
            self.keyed.add(clean["topic"])
            found |= {"how": "inner", "grace": self.random.choice([0, 4, 10]), "of": clean}
            # Java expires the versions that held records need.
            return found | {"other": other | {"history": NEVER}}
        return found | {"other": self.suppress(0) if pick < 0.35 else self.table(depth - 1)}

    def grouping(self, depth):
        node = {"fold": self.random.choice(["count", "reduce", "aggregate", "cogroup"])}
        node |= {"regroup": self.random.random() < 0.3, **self.maybe("name")}
        if node["fold"] == "cogroup":
            node |= {"other": self.stream(depth - 1), "other_name": self.name("name")}
        return node | self.maybe("store")

    def windowed(self, depth):
        choice, node = self.random.choice, self.grouping(depth)
        kind = choice(
            ["tumbling", "hopping", "sliding", "sliding", "session", "session", "unlimited"]
        )
        size, grace = choice([4, 10, 15]), choice([0, 3, 20])
        emits = {"unlimited": [], "sliding": ["close"], "session": ["close"]}
        emit = choice(["update", *emits.get(kind, ["close", "suppress"])])
        if node["fold"] == "cogroup" or self.random.random() < 0.3:
            grace, emit = NEVER, "update"
        else:
            node |= {"of": self.direct(), "regroup": False}
        if node["fold"] == "count":
            node["store"] = self.name("store")
        if emit == "suppress" and not self.cached:  # See `script`.
            node["fold"] = "reduce"
        if kind == "session" and (self.cached or emit == "close") and grace < NEVER:
            # Java would merge a late record into a closed session that it still holds.
            self.disorder = min(self.disorder, grace)
        if emit == "close":  # So that no window expires in Java before it is emitted.
            node["retention"] = 100_000
        elif kind in ("session", "sliding"):  # Java's default is 1 ms short.
            node["retention"] = size * (1 + (kind == "sliding")) + grace + 1
        node |= {"kind": kind, "size": size, "grace": grace, "emit": emit}
        return node | {"advance": 3 if kind == "hopping" else size, "topic": self.name("windows")}

    def table(self, depth, versioned=True):
        choice = self.random.choice
        op = "table" if depth <= 0 else choice(TABLE_OPS)
        node = {"op": op, **self.maybe("store")}
        if op in ("table", "to_table") and versioned and self.random.random() < 0.15:
            node |= {"store": self.name("store"), "history": choice([5, 30])}
        if op == "table":
            return node | {"topic": self.topic()}
        if op in ("to_table", "aggregate"):
            node |= {"of": self.stream(depth - 1)} | (
                self.grouping(depth) if op == "aggregate" else {}
            )
            if node.get("fold") == "count" and not self.cached:
                node["store"] = self.name("store")
            return node
        node["of"] = self.table(depth - 1, versioned)
        if op == "regroup":
            node |= {"fold": choice(["count", "reduce", "aggregate"]), **self.maybe("name")}
        elif op == "join_tables":
            node |= {"how": choice(["inner", "left", "outer"])}
        elif op == "join_foreign":
            node |= {"how": choice(["inner", "left"]), **self.maybe("name")}
        if "how" in node:
            node["other"] = self.table(depth - 1, versioned)
        return node


def script(seed):
    return Generator(seed).script()


def nodes(node):
    yield node
    for side in ("of", "other"):
        if side in node:
            yield from nodes(node[side])


def text(value):
    return "null" if value is None else str(value)


def hashed(value):
    return sum(text(value).encode())


def cut(*parts):
    whole = "".join(map(text, parts))
    return whole if len(whole) <= 80 else f"{hashed(whole)}{whole[-70:]}"


def key_of(value):
    return None if hashed(value) % 7 == 0 else f"k{hashed(value) % 3}"


def keep(key, value):
    return hashed(text(key) + text(value)) % 4 != 0


def add(_key, value, total):
    return cut(total, "+", value)


def subtract(_key, value, total):
    return cut(total, "-", value)


def reduce(total, value):
    return cut(total, "*", value)


def join(left, right):
    return cut(left, "&", right)


def ms(node, field):
    return timedelta(milliseconds=node[field])


def named(node):
    return {"name": node["name"]} if "name" in node else {}


class Previous(Processor):
    def __init__(self, name):
        self.name = name

    def init(self, context):
        self.store = context.store(self.name)
        context.schedule(timedelta(milliseconds=10), PunctuationType.STREAM_TIME, self.report)
        context.schedule(
            timedelta(milliseconds=50),
            PunctuationType.WALL_CLOCK_TIME,
            lambda time: context.forward(Record("k0", "wall", time)),
        )

    def report(self, time):
        for key, value in self.store.range("k0", "k1"):
            self.context.forward(Record(key, f"{value}p", time))

    def process(self, record):
        if record.key is not None:
            self.context.forward(record.with_value(self.store.get(record.key)))
            self.store.put(record.key, record.value)


class Stamp(Processor):
    def process(self, record):
        stamped = record.with_value(f"{text(record.value)}@{record.timestamp}")
        self.context.forward(stamped.with_timestamp(record.timestamp + 1))


class Tag(ValueTransformer):
    def transform(self, key, value):
        return None if value is None else f"{key}~{value}"


SIMPLE = {
    "filter": lambda s: s.filter(keep),
    "filter_not": lambda s: s.filter_not(lambda k, v: not keep(k, v)),
    "select_key": lambda s: s.select_key(lambda _, v: key_of(v)),
    "map": lambda s: s.map(lambda k, v: (key_of(v), f"{text(k)}:{text(v)}")),
    "map_values": lambda s: s.map_values(lambda v: None if hashed(v) % 9 == 0 else f"{text(v)}m"),
    "map_values_with_key": lambda s: s.map_values_with_key(lambda k, v: f"{text(k)}={text(v)}"),
    "flat_map": lambda s: s.flat_map(lambda k, v: [(k, f"{text(v)}a"), (key_of(v), f"{text(v)}b")]),
    "flat_map_values": lambda s: s.flat_map_values(
        lambda v: [f"{text(v)}x", f"{text(v)}y"][: hashed(v) % 3]
    ),
    "peek": lambda s: s.peek(lambda _key, _value: None),
    "process_values": lambda s: s.process_values(Stamp),
    "to_stream": lambda t: t.to_stream(),
    "table_filter_not": lambda t: t.filter_not(lambda k, v: not keep(k, v)),
    "transform_values": lambda t: t.transform_values(Tag),
}


class Builder:
    """Makes the calls that RunScripts.java makes, in the same order."""

    def __init__(self, script):
        self.builder = StreamsBuilder()
        self.cached = script["cached"]
        self.build(script["root"]).to("out")

    def build(self, node):
        source = self.build(node["of"]) if "of" in node else None
        if node["op"] in SIMPLE:
            return SIMPLE[node["op"]](source)
        return getattr(self, node["op"])(source, node)

    def store(self, node, optional=False):
        if optional and "store" not in node:
            return {}
        options = {"caching": self.cached} | ({"store": node["store"]} if "store" in node else {})
        durations = {"retention": "retention", "history": "history_retention"}
        return options | {
            name: ms(node, field) for field, name in durations.items() if field in node
        }

    def joining(self, source, node):
        return getattr(source, "join" if node["how"] == "inner" else f"{node['how']}_join")

    def stream(self, _, node):
        return self.builder.stream(node["topic"], key=TEXT, value=TEXT)

    def table(self, _, node):
        return self.builder.table(node["topic"], key=TEXT, value=TEXT, **self.store(node))

    def repartition(self, source, node):
        return source.repartition(**named(node))

    def merge(self, source, node):
        return source.merge(self.build(node["other"]))

    def split(self, source, node):
        split = source.split(name=node["name"])
        side, kept = split.branch(lambda _, v: hashed(v) % 5 == 0), split.branch(keep)
        rest = split.default_branch()
        side.to(lambda _, v: f"{node['name']}-side{hashed(v) % 2}")
        return kept.map_values(lambda v: f"{text(v)}s").merge(rest)

    def process(self, source, node):
        store = Stores.key_value(node["store"], key=TEXT, value=TEXT)
        return source.process(lambda: Previous(store.name), stores=[store])

    def join_stream(self, source, node):
        # Java forgets a record 1 ms before its window has closed.
        grace = timedelta(milliseconds=node["grace"] - (node["how"] == "inner"))
        windows = JoinWindows(ms(node, "before"), after=ms(node, "after"), grace=grace)
        options = {"name": node["name"], "store": node["name"]} if "name" in node else {}
        return self.joining(source, node)(self.build(node["other"]), join, windows, **options)

    def join_table(self, source, node):
        options = named(node) | ({"grace": ms(node, "grace")} if "grace" in node else {})
        return self.joining(source, node)(self.build(node["other"]), join, **options)

    def join_global(self, source, node):
        other = self.builder.global_table(node["topic"], key=TEXT, value=TEXT)
        return self.joining(source, node)(other, join, on=lambda _, v: key_of(v))

    def group(self, source, node):
        if node["regroup"]:
            grouped = source.group_by(lambda _, v: key_of(v), **named(node))
        else:
            grouped = source.group_by_key(**named(node))
        if node["fold"] != "cogroup":
            return grouped
        other = self.build(node["other"]).group_by_key(name=node["other_name"])
        return grouped.cogroup(add).cogroup(other, subtract)

    def windowed(self, source, node):
        size, grace, kind, fold = ms(node, "size"), ms(node, "grace"), node["kind"], node["fold"]
        windows = {
            "session": SessionWindows(size, grace=grace),
            "sliding": SlidingWindows(size, grace=grace),
            "unlimited": UnlimitedWindows(node["size"]),
        }.get(kind, TimeWindows(size, advance=ms(node, "advance"), grace=grace))
        emit = "on_window_close" if node["emit"] == "close" else "on_window_update"
        by = self.group(source, node).windowed_by(windows, emit=emit)
        merger = [lambda _, a, b: cut(a, "|", b)] * (kind == "session")
        arguments = {
            "count": [],
            "reduce": [reduce],
            "aggregate": [lambda: "0", add, *merger],
            "cogroup": [lambda: "0", *merger],
        }[fold]
        table = getattr(by, "aggregate" if fold == "cogroup" else fold)(
            *arguments, **self.store(node)
        )
        if node["emit"] == "suppress":
            table = table.suppress(Suppressed.until_window_closes())
        texts = table.to_stream().map_values(lambda v: None if v is None else str(v), value=TEXT)
        texts.to(node["topic"])
        return texts.map(lambda w, v: (w.key, f"{w.start_ms}/{w.end_ms}={text(v)}"))

    def to_table(self, source, node):
        return source.to_table(**self.store(node))

    def aggregate(self, source, node):
        grouped, options = self.group(source, node), self.store(node)
        if node["fold"] == "cogroup":
            return grouped.aggregate(lambda: "0", **options)
        if node["fold"] == "count":
            return grouped.count(**options).map_values(str, value=TEXT)
        if node["fold"] == "reduce":
            return grouped.reduce(reduce, **options)
        return grouped.aggregate(
            lambda: "0", lambda k, v, a: None if hashed(v) % 11 == 0 else add(k, v, a), **options
        )

    def table_filter(self, source, node):
        return source.filter(keep, **self.store(node, optional=True))

    def table_map_values(self, source, node):
        return source.map_values(lambda v: f"{v}t", **self.store(node, optional=True))

    def suppress(self, source, node):
        rule = Suppressed.until_time_limit(ms(node, "limit"), max_records=node["records"])
        return source.suppress(rule)

    def regroup(self, source, node):
        grouped = source.group_by(lambda _, v: (key_of(v), v), **named(node))
        if node["fold"] == "count":
            return grouped.count(**self.store(node)).map_values(str, value=TEXT)
        if node["fold"] == "reduce":
            return grouped.reduce(reduce, lambda a, v: cut(a, "/", v), **self.store(node))
        return grouped.aggregate(lambda: "0", add, subtract, **self.store(node))

    def join_tables(self, source, node):
        other = self.build(node["other"])
        return self.joining(source, node)(other, join, **self.store(node, optional=True))

    def join_foreign(self, source, node):
        other, options = self.build(node["other"]), named(node) | self.store(node)
        return self.joining(source, node)(other, join, on=lambda _, v: key_of(v), **options)


def run(script, restart_every=None):
    """What RunScripts.java prints for the script."""
    topology, topics = Builder(script).builder.build(), {}
    latin, readers = String("latin-1"), {}
    with TopologyTestDriver(topology, application_id="app") as driver:
        for index, (topic, key, value, time) in enumerate(script["inputs"]):
            driver.input_topic(topic).pipe(key, value, time, (("input", b"%d" % index),))
            driver.advance_wall_clock(timedelta(milliseconds=7))
            for name in driver.produced_topic_names():
                if name not in readers:
                    readers[name] = driver.output_topic(name, key=latin, value=latin)
                for record in readers[name].read_records():
                    header = dict(record.headers).get("input")
                    row = [index, record.key, record.value, record.timestamp]
                    topics.setdefault(name, []).append([*row, header and header.decode()])
            if restart_every and index % restart_every == 0:
                driver.restart()
    return {"topics": topics, "description": str(topology.describe())}
