"""Other people's clients on nodes with two brokers."""

import json
import os
import re
import shutil
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from confluent_kafka import Consumer, Producer

from barnabas.admin import NewTopic
from barnabas.sync import Admin
from tests.interop.containers.engine import OUTSIDE, built_image
from tests.interop.containers.scenarios import containers
from tests.interop.kafka import HOST, java_tool, run
from tests.interop.programs import PROGRAMS
from tests.interop.replication.processes import ProcessCluster
from tests.launch.brokers.supervised import ORDERS, Supervised, broker_pids, get, runs
from tests.stored.clients import barnabas, read
from tests.support.paths import REPOSITORY
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S, attempts, eventually

pytestmark = [pytest.mark.interop, pytest.mark.release]
ENDS = dict.fromkeys(ORDERS, -1)


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_clients_use_tls_logins_groups_and_transactions(protocol, tmp_path):
    with Supervised(tmp_path, {}, "--secure") as node:
        file = str(node.data / "admin.properties")
        barnabas("topics", "create", "orders", "--partitions=4", "--command-config", file)
        secrets = (node.data / "security.properties").read_text()
        login = {
            "bootstrap.servers": node.address,
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(node.data / "ca.pem"),
            "sasl.mechanism": "PLAIN",
            "sasl.username": "admin",
            "sasl.password": re.search(r"admin.password=(\w+)", secrets)[1],
        }
        producer = Producer(login | {"transactional.id": "librdkafka"})
        producer.init_transactions(PATIENCE_S)
        for value, end in (
            ("no", producer.abort_transaction),
            ("yes", producer.commit_transaction),
        ):
            producer.begin_transaction()
            for partition in range(4):
                producer.produce("orders", value, partition=partition)
            producer.flush(PATIENCE_S)
            end(PATIENCE_S)
        assert list(node.data.glob("broker.10001/orders-*"))
        both = ["--topic", "orders", "--bootstrap-server", node.address, "--command-config", file]
        words = "--num-records 4 --record-size 9 --throughput -1 --transactional-id java"
        java_tool("org.apache.kafka.tools.ProducerPerformance", *both, *words.split())

        # The groups a and b have different coordinators.
        for name in "ab":
            group = {"group.id": name, "group.protocol": protocol, "auto.offset.reset": "earliest"}
            with closing(Consumer(login | group)) as consumer:
                consumer.subscribe(["orders"])
                values = sorted(each.value().decode() for each in consumer.consume(8, PATIENCE_S))
                consumer.commit(asynchronous=False)
            assert [len(each) for each in values] == [9] * 4 + [3] * 4
        words = "--from-beginning --max-messages 8 --isolation-level read_committed"
        words += f" --command-property group.protocol={protocol}"
        done = java_tool("org.apache.kafka.tools.consumer.ConsoleConsumer", *both, *words.split())
        assert sorted(done.stdout.split()) == values


@pytest.mark.parametrize("program", [p for p in PROGRAMS if p.reads], ids=lambda each: each.name)
def test_python_and_go_clients_write_and_read_on_both_brokers(program, tmp_path):
    records = [{"timestamp": 1_700_000_000_000, "key": "00", "value": "01", "headers": []}]
    with Supervised(tmp_path) as node, Admin(**node.client) as admin:
        topics = {"first": 1, "extra": 10001}
        admin.create_topics([NewTopic(t, assignments={0: [n]}) for t, n in topics.items()])
        program.write(node, [{"topic": t, "codec": "none", "records": records} for t in topics])
        found = program.read(node, dict.fromkeys(topics, 1))
    assert [found[each][0]["value"] for each in topics] == ["01", "01"]


def test_the_c_loader_follows_a_change_of_leaders(tmp_path):
    source, loader = REPOSITORY / "benchmarks/loaders/keyed.c", str(tmp_path / "keyed")
    run(["cc", "-O2", "-Wall", "-Wextra", "-Werror", "-o", loader, str(source)])
    with Supervised(tmp_path) as node, Admin(**node.client) as admin, ThreadPoolExecutor(1) as pool:
        node.create_orders()
        load = pool.submit(run, [loader, *f"{node.port} orders 4 2 2 100 2 8000 200".split()])
        eventually(lambda: min(each.offset for each in admin.list_offsets(ENDS).values()) > 10)
        for broker in (10001, 1):
            admin.alter_partition_reassignments({each: [broker] for each in ORDERS[1:]})
            eventually(lambda: not admin.list_partition_reassignments())
        done = json.loads(load.result().stdout)["done"]
        assert 0 < done <= sum(each.offset for each in admin.list_offsets(ENDS).values())


@pytest.mark.timeout(1800)
@pytest.mark.usefixtures("kcat")
def test_the_image_runs_two_brokers_and_collects_orphans(tmp_path):
    variables = {"KAFKA_BARNABAS_BROKERS": 2, "KAFKA_CREATE_TOPICS": "orders:2:1"}
    kcat = ["kcat", "-b", f"{OUTSIDE}:9092", "-t", "orders"]
    with built_image(on_debian=False) as podman, containers(podman, tmp_path) as (network, start):
        node = start({"environment": variables}).healthy()
        for partition in "01":
            network(*kcat, "-P", "-p", partition, stdin=f"{partition}\n")
        orphan = node("sh", "-c", "sh -c 'sleep 1 >/dev/null 2>&1 & echo $!'").strip()
        eventually(lambda: orphan not in node("ls", "/proc").split())
        node("sh", "-c", "kill -9 $(cat /proc/1/task/1/children)")
        eventually(lambda: node.log.count("serves again") == 2, lambda: node.log)
        node.healthy()
        assert sorted(network(*kcat, "-C", "-e").split()) == ["0", "1"]
        node.control("stop", "--time=120")
        assert node.exit_code() == 0


def _produce(address, acknowledged, stop):
    def delivered(error, message):
        assert error is None
        acknowledged.append(message.value().decode())

    producer = Producer({"bootstrap.servers": address, "enable.idempotence": True, "log_level": 0})
    for number, _ in enumerate(
        attempts("the end of the test", seconds=3 * PATIENCE_S, pause=0.003)
    ):
        producer.produce("orders", str(number), "k", number % 12, on_delivery=delivered)
        producer.poll(0)
        if stop.is_set():
            break
    assert producer.flush(PATIENCE_S) == 0


def test_three_nodes_lose_a_disk_under_traffic_and_no_acknowledged_record(tmp_path):
    cluster = ProcessCluster(tmp_path, ["barnabas"] * 3, {"barnabas.brokers": 2})
    metrics, acknowledged, stop = {}, [], threading.Event()
    for node in cluster.nodes:
        node.port, metrics[node.id] = free_port(2), free_port()
        node.settings["barnabas.metrics.listener"] = f"{HOST}:{metrics[node.id]}"

    def more_traffic():
        enough = len(acknowledged) + 500
        eventually(lambda: len(acknowledged) > enough, cluster.log_tail)

    def until(node_id, path, status):
        eventually(
            lambda: get(metrics[node_id], path)[0] == status, cluster.log_tail, ignoring=OSError
        )

    with ThreadPoolExecutor(1) as pool:
        try:
            for node in cluster.nodes:
                node.launch()
            cluster.until("six brokers", lambda admin: len(admin.describe_cluster().brokers) == 6)
            with Admin(bootstrap_servers=cluster.address) as admin:
                admin.create_topics([NewTopic("orders", 12, 3)])
            traffic = pool.submit(_produce, cluster.address, acknowledged, stop)
            more_traffic()
            os.kill(frozen := broker_pids(cluster.node(1))[10001], signal.SIGSTOP)
            until(2, "/can-stop", 503)
            os.kill(frozen, signal.SIGCONT)
            # After all three, every record that is left has been copied to a new disk.
            for node in cluster.nodes:
                until(node.id, "/can-stop", 200)
                pids = broker_pids(node).values()
                node.kill()
                eventually(lambda left=pids: not any(map(runs, left)))
                shutil.rmtree(node.data)
                more_traffic()
                node.launch()
                until(node.id, "/in-sync", 200)
            stop.set()
            traffic.result()
            found = read({"bootstrap_servers": cluster.address}, [("orders", n) for n in range(12)])
            assert sorted(row.value for row in found) == sorted(acknowledged)
            for each in cluster.until("the partitions", cluster.partitions):
                assert {replica % 10_000 for replica in each.replicas} == {1, 2, 3}
        finally:
            stop.set()
            cluster.kill()
