"""`barnabas streams check`, and the commands that refusals name, on Barnabas and Apache Kafka."""

import re
import shlex

import pytest

from barnabas.admin import ConfigResource, ResourceType
from barnabas.cli.streams.program import load
from barnabas.streams import StreamsError
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.streams.running import read
from tests.support.node import Shell
from tests.support.paths import REPOSITORY
from tests.support.waiting import eventually

pytestmark = [pytest.mark.processes, pytest.mark.slow]

PROGRAM = """
from datetime import timedelta
from barnabas.streams import KafkaStreams, StreamsBuilder, TimeWindows
builder = StreamsBuilder()
hours = builder.stream("till.in"){step}.group_by_key().windowed_by(TimeWindows(timedelta(hours={size}), grace=timedelta(0)))
hours.count().to_stream().select_key(lambda window, _: window.key).to("till.out")
KafkaStreams(
    builder.build(), application_id="till", bootstrap_servers={servers!r}, state_dir={state!r},
    processing_guarantee="exactly_once_v2", transaction_timeout_ms=60_000, source_idle_ms=0,
    default_dsl_store="in_memory", stop_when_drained=True,
).start()
"""
KEYS = [b"k%d" % n for n in range(12)]
LOG = "till-KSTREAM-AGGREGATE-STATE-STORE-0000000001-changelog"


@pytest.mark.in_ci("barnabas")
@pytest.mark.depends_on_broker
def test_a_program_is_checked_changed_grown_and_reset(node, tmp_path):
    sh, servers = Shell(node.bootstrap_servers), node.bootstrap_servers

    def version(step="", size=1):
        path = tmp_path / f"till{len(step)}_{size}.py"
        path.write_text(PROGRAM.format(step=step, size=size, servers=servers, state=str(tmp_path)))
        return str(path)

    def run(program, total):
        with Producer(bootstrap_servers=servers) as producer:
            for key in KEYS:
                producer.send("till.in", b"", key=key, timestamp_ms=10**12)
        with load(program) as streams:
            assert streams.wait(120)
        read(node, "till.out", 1, dict.fromkeys(KEYS, total.to_bytes(8)).__eq__)

    def follow(refusal):
        sh(*shlex.split(re.search(r"`barnabas (.*?)`", refusal, re.DOTALL)[1]))

    def refusal(program):
        (text,) = eventually(lambda: load(program).check().refusals)
        with pytest.raises(StreamsError, match=re.escape(text)):
            load(program).start()
        return text

    for topic, partitions in {"till.in": 2, "till.out": 1}.items():
        node.create_topic(topic, partitions, configs={"retention.ms": "-1"})
    node.create_topic(LOG, 1)
    with Admin(bootstrap_servers=servers) as admin:
        assert sh.json("streams", "check", version()) == {"refusals": [], "warnings": []}
        assert "till-streams-manifest" not in admin.list_topics()
        run(version(), 1)
        log = ConfigResource(ResourceType.TOPIC, LOG)
        assert admin.describe_configs([log])[log]["retention.ms"].value == "-1"

        admin.delete_consumer_groups(["till"])
        run(version(".filter(lambda *_: True)"), 2)
        admin.alter_consumer_group_offsets("till", {("till.in", 0): 0})
        follow(refusal(version()))

        admin.create_partitions({"till.in": 3})
        pinned = re.search(r"\.repartition\(.*?\)", refusal(version()))[0]
        run(version(pinned), 3)

        code, text = sh.fail("streams", "check", version(pinned, size=2))
        assert code == 1
        follow(text)
        run(version(pinned, size=2), 4)


def test_the_manuals_refusal_and_its_remedy_print_what_the_page_shows(tmp_path, monkeypatch):
    page, running = (
        (REPOSITORY / "docs" / name).read_text("utf-8")
        for name in ("streams-deployments.md", "streams.md")
    )
    (check, refusal), (reset, _), (again, passed) = re.findall(
        r"(?ms)^\$ barnabas (.*?)\n(.*?)(?=^\$|^```)", page
    )
    monkeypatch.chdir(tmp_path)
    with Broker() as broker:
        sh = Shell(broker.bootstrap_servers)
        program = re.search(r"(?s)```python\n(.*?)```", running)[1]
        program = program.replace("localhost:9092", broker.bootstrap_servers)
        (tmp_path / "shop.py").write_text(program)
        broker.create_topic("orders")
        sh("produce", "orders", stdin=b'{"status": "paid", "amount": 10, "country": "DE"}')
        sh("streams", "run", "shop.py", "-X", "stop.when.drained=true")

        change = re.search(r"its windows from `(.*?)` to `(.*?)`", page).groups()
        (tmp_path / "shop.py").write_text(program.replace(*change))
        code, text = sh.fail(*check.split())
        assert (code, text.split()) == (1, refusal.split())
        sh(*reset.split())
        assert sh(*again.split()).decode().split() == passed.split()


@pytest.mark.parametrize("suffix", ["", ":builder"])
def test_a_program_whose_path_has_a_colon_loads(tmp_path, suffix):
    """As every absolute path on Windows has."""
    path = tmp_path / "C:" / f"colon{len(suffix)}.py"
    path.parent.mkdir()
    path.write_text(
        "from barnabas.streams import StreamsBuilder\n"
        "builder = StreamsBuilder()\n"
        "builder.stream('in').to('out')\n"
    )
    assert "out" in str(load(f"{path}{suffix}").describe())
