"""Random topologies and inputs give the same topics here as in Java's TopologyTestDriver."""

import json
import os
import re
import subprocess
from collections import Counter
from itertools import accumulate, zip_longest

import pytest

from tests.interop import outside
from tests.interop.recording import Recording
from tests.streams.topology import scripts
from tests.support.paths import REPOSITORY

pytestmark = pytest.mark.interop
RECORDING = Recording("streams-scripts", REPOSITORY / "tests/interop/streams/RunScripts.java")
live = RECORDING.fixture()

SEEDS = range(int(os.environ.get("STREAMS_SEEDS", "400")))
VARIANTS = ("how", "fold", "kind", "emit")
JOIN_STORE = re.compile(r"(THIS-|OTHER-|this-join|other-join)\d*-store")
BUFFER = re.compile("SHARED|shared|SUPPRESS|-Buffer-")


def run_java(text, state):
    classes, driver = outside.STREAMS_SCRIPTS.need(), outside.STREAMS_DRIVER.need()
    classpath = f"{outside.KAFKA_HOME}/libs/*:{driver}/*:{classes}"
    options = ["-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=off"]
    done = subprocess.run(
        ["java", *options, "-cp", classpath, "RunScripts", str(state)],
        input=text,
        capture_output=True,
        encoding="utf-8",
        timeout=280,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def graph(description):
    """The nodes of a description, whatever the order of nodes and of their lists."""
    found = set()
    for block in description.split("Sub-topology: ")[1:]:
        title, *nodes = re.split(r"\n    (?=\w)", re.sub(r"extractor class: .*", "", block))
        found |= {(title.strip(), *sorted(re.findall(r"[\w-]+", node))) for node in nodes}
    return found


def comparable(script, topic, records):
    """Each record as [input that caused it, key, value, timestamp, header], less what may differ."""
    root, nodes = script["root"], list(scripts.nodes(script["root"]))
    if topic == "out" and root["op"] == "join_stream" and root["how"] != "inner":
        # Java emits unmatched records later, with the headers of another record.
        return sorted(json.dumps(record[1:4]) for record in records)
    sessions = any(node.get("kind") == "session" for node in nodes)
    headerless = sessions and not script["cached"]
    if not topic.endswith("-changelog"):  # Java's uncached session updates lose their headers.
        return [record[:4] if headerless else record for record in records]
    written = [record for record in records if record[2] is not None]
    live = {key: value for key, value in {r[1]: r[2] for r in records}.items() if value}
    if JOIN_STORE.search(topic):  # Java also logs null values here, which use up sequence numbers.
        return [[index, key[:-4], value, time] for index, key, value, time, _ in written]
    if BUFFER.search(topic):  # Java deletes at other moments, and stamps with the wall clock.
        return [*sorted(r[: 2 if headerless else 3] for r in written), sorted(live)]
    if script["cached"] and any(node.get("emit") == "close" for node in nodes):
        return sorted(live.items())  # Java turns the cache off for on_window_close.
    # Nothing reads the timestamp of a tombstone or of a session.
    return [record[: 3 if record[2] is None or sessions else 4] for record in records]


def without_refused(script, topic, records):
    """Java also logs the puts that a store refuses as too old."""
    nodes = list(scripts.nodes(script["root"]))
    kept = [
        n["history"] for n in nodes if "history" in n and topic == f"app-{n['store']}-changelog"
    ]
    if JOIN_STORE.search(topic):
        kept = [
            n["before"] + n["after"] + n["grace"] - 1 for n in nodes if n["op"] == "join_stream"
        ]
    if not kept:
        return records
    if len(set(kept)) > 1:
        return None  # Which join a generated name belongs to is not known here.
    newest = accumulate((record[3] for record in records), max)
    return [r for r, time in zip(records, newest, strict=True) if r[3] >= time - kept[0]]


def differences(script, ours, java):
    if "error" in java:
        yield f"Java failed: {java['error']}"
        return
    if nodes := graph(ours["description"]) ^ graph(java["description"]):
        yield f"The descriptions differ in {sorted(nodes)}"
    for topic in sorted({*ours["topics"], *java["topics"]}, key=lambda name: name != "out"):
        theirs = without_refused(script, topic, java["topics"].get(topic, []))
        if theirs is None:
            continue
        mine = comparable(script, topic, ours["topics"].get(topic, []))
        theirs = comparable(script, topic, theirs)
        if mine != theirs:
            at = next(i for i, (a, b) in enumerate(zip_longest(mine, theirs)) if a != b)
            yield f"{topic}, record {at}: ours {mine[at : at + 3]}, Java's {theirs[at : at + 3]}"


@pytest.fixture(scope="module")
def results(live, tmp_path_factory):  # noqa: ARG001
    batch = [scripts.script(seed) for seed in SEEDS]
    text = "".join(json.dumps(script) + "\n" for script in batch)
    printed = RECORDING.answer(text, lambda: run_java(text, tmp_path_factory.mktemp("state")))
    javas = [json.loads(line) for line in printed.split("\n") if line]
    return list(zip(SEEDS, batch, javas, strict=True))


@pytest.mark.release
def test_every_topic_and_the_description_equal_javas(results):
    found = [
        f"seed {seed}: {json.dumps(script['root'])}: {difference}"
        for seed, script, java in results
        for difference in differences(script, scripts.run(script), java)
    ]
    assert not found, "\n".join(found[:5])


def test_the_scripts_get_results_from_every_operator(results):
    seen = Counter(
        name
        for _, script, java in results
        if java.get("topics", {}).get("out")
        for node in scripts.nodes(script["root"])
        for name in {node["op"], *(f"{node['op']} {node.get(field)}" for field in VARIANTS)}
    )
    wanted = {*scripts.STATELESS, *scripts.STREAM_OPS, *scripts.TABLE_OPS, "process", "suppress"}
    for op, variants in {
        "windowed": "tumbling hopping sliding session unlimited update close suppress count reduce aggregate cogroup",
        "aggregate": "count reduce aggregate cogroup",
        "regroup": "count reduce aggregate",
        "join_stream": "inner left outer",
        "join_tables": "inner left outer",
        "join_table": "inner left",
        "join_global": "inner left",
        "join_foreign": "inner left",
    }.items():
        wanted |= {f"{op} {variant}" for variant in variants.split()}
    assert [name for name in wanted - {"stateless"} if seen[name] < 2] == []
