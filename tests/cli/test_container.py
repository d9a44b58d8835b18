"""Nodes that start from a container's variables, as processes. tests/project has the image itself."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from contextlib import ExitStack

import pytest

from barnabas.sync import Admin, Consumer
from tests.support.clusters import partitions_of
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = pytest.mark.processes


@pytest.fixture
def start(tmp_path):
    """Runs the image's entry point in a folder with this name, until the test ends."""
    clean = {name: value for name, value in os.environ.items() if not name.startswith("KAFKA_")}
    command = [sys.executable, "-m", "barnabas", "container", "run", "--", "--log-format=json"]

    def run(folder, **variables):
        (tmp_path / folder).mkdir(exist_ok=True)
        environment = clean | {f"KAFKA_{name}": str(value) for name, value in variables.items()}
        process = subprocess.Popen(
            command, cwd=tmp_path / folder, env=environment, stdout=subprocess.PIPE
        )
        stack.enter_context(process)
        stack.callback(process.kill)
        return process

    with ExitStack() as stack:
        yield run


def started(process):
    return json.loads(process.stdout.readline())


@pytest.mark.slow
@pytest.mark.effect_of("barnabas.internal.topics.wait.ms")
def test_topics_wait_for_enough_brokers_and_internal_ones_use_those_available(start):
    ports = [free_port() for _ in range(3)]
    shared = {
        "CONTROLLER_QUORUM_VOTERS": f"1@127.0.0.1:{ports[2]}",
        "CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "OFFSETS_TOPIC_NUM_PARTITIONS": 1,
        "BARNABAS_INTERNAL_TOPICS_WAIT_MS": 0,
    }
    first, second = (f"127.0.0.1:{port}" for port in ports[:2])
    listeners = f"PLAINTEXT://{first},CONTROLLER://127.0.0.1:{ports[2]}"
    own = {"LISTENERS": listeners, "CREATE_TOPICS": "two:1:2,one:3:1:compact"}
    started(start("1", NODE_ID=1, PROCESS_ROLES="broker,controller", **own, **shared))
    assert len(eventually(lambda: partitions_of(first, "one"))) == 3
    assert not partitions_of(first, "two")

    started(
        start("2", NODE_ID=2, PROCESS_ROLES="broker", LISTENERS=f"PLAINTEXT://{second}", **shared)
    )
    assert sorted(eventually(lambda: partitions_of(first, "two"))[0][1]) == [1, 2]
    with Consumer(bootstrap_servers=first, group_id="g") as consumer:
        consumer.subscribe(["one"])
        eventually(lambda: partitions_of(first, "__consumer_offsets"))
    assert sorted(partitions_of(first, "__consumer_offsets")[0][1]) == [1, 2]


@pytest.mark.interop
def test_brokers_without_ids_get_them_from_zookeeper_and_keep_them(start, zookeeper_connect):
    def broker(folder):
        return start(
            folder, ZOOKEEPER_CONNECT=zookeeper_connect, HOST_NAME="127.0.0.1", PORT=free_port()
        )

    both = [broker("a"), broker("b")]
    ids = [started(each)["node_id"] for each in both]
    assert sorted(ids) == [1001, 1002]
    both[0].terminate()
    assert both[0].wait(PATIENCE_S) == 0
    again = started(broker("a"))
    assert again["node_id"] == ids[0]
    with Admin(bootstrap_servers=again["address"]) as admin:
        assert sorted(each.id for each in admin.describe_cluster().brokers) == [1001, 1002]
