"""Nodes that start from a container's variables, as processes. tests/project has the image itself."""

import json
import os
import re
import subprocess
import sys
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection

import pytest

from barnabas.container.companion import check_health
from barnabas.operations.exits import Failure
from barnabas.sync import Admin, Consumer
from tests.interop.containers.posted import REGISTRY, WORKER
from tests.support.clusters import partitions_of
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = pytest.mark.processes


@pytest.fixture
def start(tmp_path):
    """Runs the image's entry point in a folder with this name, until the test ends."""
    clean = {name: value for name, value in os.environ.items() if not name.startswith("KAFKA_")}
    command = [sys.executable, "-m", "barnabas", "container", "run", "--", "--log-format=json"]

    def run(folder, log=None, **variables):
        (tmp_path / folder).mkdir(exist_ok=True)
        environment = clean | {f"KAFKA_{name}": str(value) for name, value in variables.items()}
        process = subprocess.Popen(
            command, cwd=tmp_path / folder, env=environment, stdout=subprocess.PIPE, stderr=log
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


@pytest.mark.release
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


@pytest.mark.slow
def test_the_line_that_testcontainers_waits_for_follows_the_topics(start, tmp_path):
    with (log := tmp_path / "log").open("w") as file:
        node = start("node", file, LISTENERS="PLAINTEXT://127.0.0.1:0", CREATE_TOPICS="orders:2:1")
    eventually(lambda: "Kafka Server started" in log.read_text(), log.read_text)
    assert len(partitions_of(started(node)["address"], "orders")) == 2
    assert "Transitioning from RECOVERY to RUNNING" in log.read_text()
    assert "[KafkaServer id=1] started" in log.read_text()


@contextmanager
def companion(folder, variables, url):
    """Runs a registry or a worker until it is healthy. Its output is in the file `log`."""

    def is_healthy():
        assert process.poll() is None, (folder / "log").read_text()
        with suppress(Failure):
            check_health(url)
            return True

    command = [sys.executable, "-m", "barnabas", "container", "run"]
    with (
        (folder / "log").open("w") as log,
        subprocess.Popen(
            command, cwd=folder, env=os.environ | variables, stdout=log, stderr=log
        ) as process,
    ):
        try:
            eventually(is_healthy)
            yield
        finally:
            process.kill()


def status_of(port, path, **headers):
    with closing(HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
        connection.request("GET", path, headers={"Host": "neighbour", **headers})
        return connection.getresponse().status


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.parametrize("has_login", [False, True])
def test_a_registry_and_a_worker_log_in_and_serve_neighbours(
    has_login, start, tmp_path, monkeypatch
):
    module, port = "org.apache.kafka.common.security.plain.PlainLoginModule required", free_port()
    node = start(
        "node",
        LISTENERS=f"PLAINTEXT://127.0.0.1:0,OUT://127.0.0.1:{port}",
        LISTENER_SECURITY_PROTOCOL_MAP="PLAINTEXT:PLAINTEXT,OUT:SASL_PLAINTEXT",
        SASL_ENABLED_MECHANISMS="PLAIN",
        LISTENER_NAME_OUT_PLAIN_SASL_JAAS_CONFIG=f'{module} user_ada="hunter2";',
    )
    started(node)
    (tmp_path / "jaas").write_text(f'KafkaClient {{ {module} username=ada password="hunter2"; }};')
    (tmp_path / "logins").write_text("bob: hunter2")
    if has_login:
        monkeypatch.setenv("BARNABAS_REGISTRY_LOGIN", "bob:hunter2")
        monkeypatch.setenv("CONNECT_REST_AUTH_FILE", str(tmp_path / "logins"))
    for base, prefix, path in (
        (REGISTRY, "SCHEMA_REGISTRY_KAFKASTORE_", "/subjects"),
        (WORKER, "CONNECT_", "/health"),
    ):
        url = f"http://127.0.0.1:{(rest := free_port())}"
        variables = base | {
            f"{prefix.removesuffix('KAFKASTORE_')}LISTENERS": url,
            f"{prefix}BOOTSTRAP_SERVERS": f"SASL_PLAINTEXT://127.0.0.1:{port}",
            f"{prefix}SECURITY_PROTOCOL": "SASL_PLAINTEXT",
            f"{prefix}SASL_MECHANISM": "PLAIN",
            f"{prefix}UNKNOWN_SECRET": "hunter2",
            "KAFKA_OPTS": f"-Djava.security.auth.login.config={tmp_path / 'jaas'}",
        }
        with companion(tmp_path, variables, url + path):
            assert status_of(rest, path) == (401 if has_login else 200)
            assert base is REGISTRY or status_of(rest, path, Origin="http://page") == 403
        said = (tmp_path / "log").read_text()
        assert re.search("(?i)unknown.secret", said)
        assert ("hunter2" in said, "without a login" in said) == (False, not has_login)


@pytest.mark.release
@pytest.mark.interop
def test_a_registry_finds_its_brokers_in_zookeeper(start, zookeeper_connect, tmp_path):
    start("a", ZOOKEEPER_CONNECT=zookeeper_connect, HOST_NAME="127.0.0.1", PORT=free_port())
    variables = {
        "SCHEMA_REGISTRY_KAFKASTORE_CONNECTION_URL": zookeeper_connect,
        "SCHEMA_REGISTRY_LISTENERS": (url := f"http://127.0.0.1:{(port := free_port())}"),
    }
    with companion(tmp_path, variables, f"{url}/subjects"):
        assert status_of(port, "/config") == 200


@pytest.mark.slow
def test_an_error_hides_the_login_in_an_invalid_value(tmp_path):
    variables = {"KAFKA_LISTENERS": "A://ada:hunter2@b:1", "KAFKA_NODE_ID": "1 PASSWORD=hunter2"}
    command = [sys.executable, "-m", "barnabas", "container", "run"]
    said = subprocess.run(
        command, cwd=tmp_path, env=os.environ | variables, capture_output=True, check=False
    ).stderr
    assert (b"hunter2" in said, b"[hidden]" in said) == (False, True)
