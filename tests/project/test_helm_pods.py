"""Real processes, started from what the chart renders."""

import base64
import json
import re
import shutil
import ssl
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from barnabas import AuthenticationFailed
from barnabas.sync import Admin
from tests.interop.helm.chart import EXTERNAL, NAME, PARTS, Release
from tests.interop.helm.pods import HOST, PASSWORD, Pod, Pods
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = pytest.mark.interop

CALM = {"broker.session.timeout.ms": 60_000, "offsets.topic.num.partitions": 3}
PARTITIONS = range(3)
APPLICATION = """
name: shop
users: {ann: {password: {env: ANN}}}
acls: [{user: ann, role: producer, topic: orders}]
webhooks: {github: {secret: {env: ANN}}}
connectors: {copy: {connector.class: FileStreamSink, topics: orders, file: copy.txt}}
"""


def outside(pods: Pods, password: str = PASSWORD) -> dict[str, str]:
    """The settings of the user admin outside Kubernetes."""
    hosts = (f"kafka-{number}.example.com" for number in range(3))
    return {
        "bootstrap.servers": ",".join(pods.address(host, 9094) for host in hosts),
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(pods.ca_file),
        "sasl.mechanism": "PLAIN",
        "sasl.username": "admin",
        "sasl.password": password,
    }


def start_nodes(pods: Pods) -> list[Pod]:
    nodes = [pod for pod in pods.by_name.values() if pod.workload["metadata"]["name"] == NAME]
    nodes[0].start()
    for probe in ("startupProbe", "livenessProbe"):
        nodes[0].wait_until(probe)
    assert not nodes[0].passes("readinessProbe"), "it has no quorum"
    for pod in nodes[1:]:
        pod.start()
    for pod in nodes:
        pod.wait_until()
    for pod in nodes:
        wanted = f"other brokers: {len(nodes) - 1} up"
        pod.wait_for(lambda p=pod, w=wanted: w in p.get("metrics", "/can-stop")[1], "the others")
    return nodes


class Orders:
    """Numbered records in each partition of a topic, through librdkafka."""

    def __init__(self, settings: dict[str, str]) -> None:
        self._settings = {**settings, "log_level": 0, "reconnect.backoff.max.ms": 500}
        self._producer = Producer({**self._settings, "enable.idempotence": True})
        self._sent = 0

    def write(self) -> None:
        errors = []
        for number in range(self._sent, self._sent + 100):
            for partition in PARTITIONS:
                self._producer.produce(
                    "orders",
                    b"%d" % number,
                    partition=partition,
                    on_delivery=lambda error, _: errors.append(error),
                )
        self._sent += 100
        assert self._producer.flush(PATIENCE_S) == 0
        assert not any(errors)

    def check(self) -> None:
        found: dict[int, list[int]] = {partition: [] for partition in PARTITIONS}
        settings = {**self._settings, "group.id": "check", "enable.auto.commit": False}
        with closing(Consumer(settings)) as consumer:
            consumer.assign([TopicPartition("orders", each, 0) for each in PARTITIONS])

            def read() -> bool:
                for record in consumer.consume(1000, 0.1):
                    if record.error() is None:
                        found[record.partition()].append(int(record.value()))
                return all(len(each) >= self._sent for each in found.values())

            eventually(read, "all records")
        assert found == {partition: list(range(self._sent)) for partition in PARTITIONS}


def create_orders(pod: Pod) -> None:
    pod.execute(
        "barnabas", "topics", "create", "orders", "--partitions=3", "--replication-factor=3"
    )


@pytest.mark.release
def test_a_rolling_restart_waits_for_each_node_and_loses_nothing(tmp_path: Path) -> None:
    with Pods(Release({**EXTERNAL, "config": CALM}), tmp_path) as pods:
        for pod in pods.by_name.values():
            pod.labels["topology.kubernetes.io/zone"] = f"zone-{pod.number}"
        nodes = start_nodes(pods)
        with Admin(outside(pods)) as admin:
            racks = {each.id: each.rack for each in admin.describe_cluster().brokers}
        assert racks == {0: "zone-0", 1: "zone-1", 2: "zone-2"}
        with pytest.raises(AuthenticationFailed), Admin(outside(pods, "wrong")) as admin:
            admin.list_topics()
        create_orders(nodes[0])
        orders = Orders(outside(pods))
        orders.write()

        hook = nodes[2].pre_stop()
        for pod in reversed(nodes):
            following = nodes[pod.number - 1]
            assert hook.wait(PATIENCE_S) == 0
            assert pod.terminate() == 0
            down = f"down or stopping: {pod.number}"
            following.wait_for(
                lambda p=following, d=down: d in p.get("metrics", "/can-stop")[1], down
            )
            hook = following.pre_stop()
            orders.write()
            following.wait_until()
            assert hook.poll() is None, "the next node must not stop while this one is down"
            pod.start()
            pod.wait_until()
        assert hook.wait(PATIENCE_S) == 0
        orders.write()
        orders.check()
        for pod in nodes:
            assert "a bug of ours" not in pod.log()
            assert "has no effect" not in pod.log()
            assert "is ignored" not in pod.log()


@pytest.mark.release
def test_a_fourth_node_a_lost_volume_and_a_foreign_one(tmp_path: Path) -> None:
    with Pods(Release({**EXTERNAL, "replicas": 4, "config": CALM}), tmp_path) as pods:
        nodes = start_nodes(pods)
        with Admin(outside(pods)) as admin:
            assert [each.rack for each in admin.describe_cluster().brokers] == [None] * 4
        create_orders(nodes[3])
        orders = Orders(outside(pods))
        orders.write()

        assert nodes[1].terminate() == 0
        shutil.rmtree(nodes[1].root / "data")
        nodes[1].start()
        nodes[1].wait_until()
        nodes[0].execute("barnabas", "cluster", "verify", "--topic=orders")

        nodes[0].execute("barnabas", "cluster", "decommission", "3")
        assert nodes[3].pre_stop().wait(PATIENCE_S) == 0
        nodes[3].terminate()
        assert nodes[0].pre_stop().wait(PATIENCE_S) == 0
        orders.write()
        orders.check()

        assert nodes[1].terminate() == 0
        shutil.rmtree(nodes[1].root / "data")
        shutil.move(nodes[3].root / "data", nodes[1].root / "data")
        assert not nodes[1].initialize()
        assert "belongs to node 3" in nodes[1].log()


def test_only_the_first_install_founds_a_cluster() -> None:
    installed, upgraded = Release({}), Release({}, "--is-upgrade")
    assert installed.text.count(".quorum.bootstrap=all") == 3
    assert installed.text.replace("bootstrap=all\n", "bootstrap=never\n") == upgraded.text
    assert Release({"bootstrap": "never"}).text.count(".quorum.bootstrap=never") == 3
    assert Release({"bootstrap": "always"}, "--is-upgrade").text.count(".quorum.bootstrap=all") == 3


@pytest.mark.release
def test_two_lost_volumes_are_recovered_from_the_third(tmp_path: Path) -> None:
    with Pods(Release({**EXTERNAL, "recoverMetadata": True}), tmp_path) as pods:
        nodes = start_nodes(pods)
        create_orders(nodes[0])
        orders = Orders(outside(pods))
        orders.write()
        for pod in nodes:
            pod.terminate()
        for pod in nodes[:2]:
            shutil.rmtree(pod.root / "data")
        start_nodes(pods)
        orders.check()


def https(
    pods: Pods, pod: Pod, path: str, body: object = None, user: str = "admin"
) -> tuple[int, str]:
    """A GET, or with a body a POST, to a pod's HTTPS port. Other users' passwords are their names."""
    context = ssl.create_default_context(cafile=pods.ca_file)
    password = PASSWORD if user == "admin" else user
    login = base64.b64encode(f"{user}:{password}".encode()).decode()
    headers = {
        "Authorization": f"Basic {login}",
        "Content-Type": "application/json",
        "X-Requested-With": "barnabas",
    }
    connection = HTTPSConnection(HOST, pod.port("https"), timeout=PATIENCE_S, context=context)
    with closing(connection):
        method, sent = ("GET", None) if body is None else ("POST", json.dumps(body))
        connection.request(method, path, sent, headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


@pytest.mark.release
def test_the_optional_parts_start_and_reach_each_other(tmp_path: Path) -> None:
    values = {**EXTERNAL, **PARTS, "registry": {"enabled": True, "replicas": 1}, "config": CALM}
    with Pods(Release(values), tmp_path) as pods:
        nodes = start_nodes(pods)
        create_orders(nodes[0])
        names = ("console-0", "registry-0", "connect-0", "connect-1", "backup-0")
        console, registry, *workers, backup = (pods.by_name[f"{NAME}-{each}"] for each in names)
        for pod in (console, registry, *workers):
            pod.start()
        for pod in (console, registry, *workers):
            pod.wait_until()
            assert https(pods, pod, "/", user="nobody")[0] == 401

        assert (
            https(pods, registry, "/subjects/orders-value/versions", {"schema": '"int"'})[0] == 200
        )
        nodes[0].execute("barnabas", "schemas", "list")
        assert "orders-value" in nodes[0].log()

        for worker in workers:
            worker.wait_for(lambda w=worker: https(pods, w, "/health")[0] == 200, "health")
        for worker in workers:  # one of them forwards the request to the leader
            file = str(tmp_path / f"{worker.name}.txt")
            config = {"connector.class": "FileStreamSink", "topics": "orders", "file": file}
            body = {"name": worker.name, "config": config}
            status, text = https(pods, worker, "/connectors", body)
            assert status == 201, text
        assert workers[1].name in https(pods, console, "/api/connectors", {})[1]
        assert "orders-value" in https(pods, console, "/api/subjects", {})[1]
        for pod in (registry, *workers):
            assert https(pods, pod, "/metrics")[0] == 200

        workers[0].execute("barnabas", "connect", "list")
        assert workers[1].name in workers[0].log()

        gateway = pods.by_name[f"{NAME}-gateway-0"]
        gateway.start()
        gateway.wait_until()
        (workers[0].root / "tmp/barnabas.yaml").write_text(APPLICATION)
        (workers[0].root / "tmp/.env").write_text("ANN=ann")
        workers[0].execute("barnabas", "apply", "--yes")
        running = '"tasks":[{"id":0,"state":"RUNNING"'
        eventually(lambda: running in https(pods, workers[1], "/connectors/copy/status")[1])
        assert https(pods, gateway, "/webhooks/github", {})[0] == 401, "it is known, but unsigned"
        eventually(lambda: https(pods, gateway, "/topics/orders/raw", {}, "ann")[0] == 200)
        assert https(pods, gateway, "/topics/_schemas/raw", {}, "ann")[0] == 403
        assert https(pods, gateway, "/topics/orders/raw", {}, "nobody")[0] == 401
        assert https(pods, gateway, "/metrics")[0] == 200
        gateway.terminate()

        backup.start()
        done = "barnabas_backup_completed_total 1"
        backup.wait_for(lambda: done in backup.get("metrics", "/metrics")[1], "a backup")
        backup.execute("barnabas", "backup", "verify", "/backups/shop")
        from_dotenv = "warning: The environment lacks the variable ANN"
        assert from_dotenv in workers[0].log()
        for pod in (console, registry, *workers, backup):
            pod.terminate()
            assert not re.search("warning:|no effect|Traceback", pod.log().replace(from_dotenv, ""))
