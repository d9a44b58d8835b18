"""The instances of an application on the last release are replaced one by one, under load."""

import os
import subprocess
import sys
from contextlib import ExitStack
from itertools import count

import pytest

from barnabas.sync import Admin, Consumer, Producer
from barnabas.testing import Broker
from tests.support.paths import REPOSITORY
from tests.support.releases import LAST_RELEASE, source_of
from tests.support.served import FAST
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = [pytest.mark.processes, pytest.mark.slow, pytest.mark.release]

PROGRAM = """
import sys
from barnabas.serialization import Json, String
from barnabas.streams import KafkaStreams, StreamsBuilder

servers, state, guarantee = sys.argv[1:]
builder, serdes = StreamsBuilder(), {"key": String(), "value": Json()}
counts = builder.stream("in", **serdes).group_by(lambda *_: "all", **serdes).count(caching=False)
counts.to_stream().to("out", **serdes)
settings = {"source_idle_ms": 300} | ({"processing_guarantee": guarantee} if guarantee else {})
KafkaStreams(
    builder.build(), application_id="app", bootstrap_servers=servers, state_dir=state, **settings
).run()
"""


@pytest.mark.parametrize("guarantee", ["exactly_once_v2", ""])
def test_both_releases_share_the_tasks_and_each_record_is_counted_once(tmp_path, guarantee):
    def start(name, source):
        command = [sys.executable, "-c", PROGRAM, servers, tmp_path / name, guarantee]
        process = subprocess.Popen(command, env=os.environ | {"PYTHONPATH": str(source)})
        stack.enter_context(process)
        stack.callback(process.kill)
        return process

    def owners():
        """The ids of the members that have tasks."""
        members = admin.describe_groups(["app"])["app"].members
        return {each.member_id for each in members if each.partitions}

    def counts():
        with Consumer(bootstrap_servers=servers, isolation_level="read_committed") as consumer:
            consumer.assign({("out", 0): 0})
            return [int(event.value) for event in consumer.events(until_end=True)]

    def check_flow():
        total = 20 * next(turns)
        for n in range(20):
            producer.send("in", b"1", key=b"k", partition=n % 4)
        eventually(lambda: len(counts()) >= total)
        assert counts() == list(range(1, total + 1))

    with Broker(FAST) as broker, ExitStack() as stack:
        servers, turns = broker.bootstrap_servers, count(1)
        admin = stack.enter_context(Admin(bootstrap_servers=servers))
        producer = stack.enter_context(Producer(bootstrap_servers=servers))
        broker.create_topic("in", 4)
        broker.create_topic("out", 1)
        old = {name: start(name, source_of(LAST_RELEASE)) for name in ("one", "two")}
        check_flow()
        eventually(lambda: len(owners()) == 2)
        for name, process in old.items():
            before = eventually(owners)
            process.terminate()
            assert process.wait(PATIENCE_S) == 0
            start(name, REPOSITORY / "src")
            eventually(lambda before=before: len(now := owners()) == 2 and now - before)
            check_flow()
