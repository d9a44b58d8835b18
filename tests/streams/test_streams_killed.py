"""Exactly-once Streams processes under kill -9, on Apache Kafka and on three nodes of ours."""

import shutil
import subprocess
import sys
import threading
import time
from collections import Counter, defaultdict
from contextlib import closing, suppress
from http.client import HTTPConnection
from random import Random

import pytest

from barnabas.admin import NewTopic
from barnabas.server.config.cluster import cluster_properties
from barnabas.streams import KafkaStreams, State
from barnabas.sync import Consumer, Producer
from tests.interop.kafka import HOST, free_port
from tests.sim.stream_run import WINDOW_MS, long, topology
from tests.support.clusters import Member
from tests.support.paths import REPOSITORY
from tests.support.topics import create_topics
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop

PARTITIONS = 3
SETTINGS = {
    "application.id": "killed",
    "num.standby.replicas": 1,
    "session.timeout.ms": 6_000,
    "heartbeat.interval.ms": 500,
    "commit.interval.ms": 300,
}


class Run:
    """Two instances, a steady input, and a reader of the committed output."""

    def __init__(self, bootstrap, directory, seed):
        self.bootstrap, self.directory, self.random = bootstrap, directory, Random(seed)
        self.processes, self.ports = {}, [free_port(), free_port()]
        self.sums, self.counts = defaultdict(list), Counter()
        self.got_sums, self.got_counts = defaultdict(list), {}
        self.enough = threading.Event()
        names = ("in", "names", "sums", "counts")
        create_topics(bootstrap, [NewTopic(name, PARTITIONS) for name in names])
        self.reader = Consumer(bootstrap_servers=bootstrap, isolation_level="read_committed")
        self.reader.assign({(t, n): 0 for t in ("sums", "counts") for n in range(PARTITIONS)})
        with Producer(bootstrap_servers=bootstrap) as producer:
            for n in range(3):
                producer.send("names", b"name%d" % n, key=long(n))

    def start(self, number):
        command = [
            sys.executable,
            "-m",
            "barnabas",
            "streams",
            "run",
            "tests.sim.stream_run:topology",
        ]
        command += ["-b", self.bootstrap, "--state-dir", self.directory / f"state{number}"]
        command += ["--http", str(self.ports[number])]
        command += [f"-X{name}={value}" for name, value in SETTINGS.items()]
        self.processes[number] = subprocess.Popen(command, cwd=REPOSITORY)

    def kill(self, number):
        self.processes[number].kill()
        self.processes.pop(number).wait()

    def healthy(self, number):
        with suppress(OSError), closing(HTTPConnection(HOST, self.ports[number])) as connection:
            connection.request("GET", "/health")
            return connection.getresponse().status == 200
        return False

    def feed(self):
        random, start = Random(1), int(time.time() * 1_000)
        with Producer(bootstrap_servers=self.bootstrap) as producer:
            while not self.enough.wait(0.02):
                for _ in range(5):
                    key, amount = b"k%d" % random.randrange(50), random.randrange(100)
                    at = start + random.randrange(3 * WINDOW_MS)
                    producer.send("in", long(amount), key=key, timestamp_ms=at)
                    self.sums[key].append(amount + sum(self.sums[key][-1:]))
                    self.counts[b"name%d@%d" % (amount % 3, at - at % WINDOW_MS)] += 1

    def read(self):
        assert all(each.poll() is None for each in self.processes.values())
        for event in self.reader.get_many(10_000, timeout_ms=50):
            if event.topic == "sums":
                self.got_sums[event.key].append(int.from_bytes(event.value, "big"))
            else:
                self.got_counts[event.key] = int.from_bytes(event.value, "big")
        return sum(map(len, self.got_sums.values()))

    def flows(self):
        """Until results have passed what was sent so far; so a kill hits open transactions."""
        wanted = self.counts.total() + 100
        eventually(lambda: self.read() >= wanted, "results")
        time.sleep(self.random.random() * 0.3)

    def suffer(self, kills, broker_fault=None):
        feeder = threading.Thread(target=self.feed)
        feeder.start()
        try:
            self.start(0)
            self.start(1)
            for round_ in range(kills):
                self.flows()
                self.kill(round_ % 2)
                if round_ % 3 == 2:
                    shutil.rmtree(self.directory / f"state{round_ % 2}", ignore_errors=True)
                self.start(round_ % 2)
                if broker_fault is not None and round_ % 3 == 0:
                    self.flows()
                    broker_fault(self.flows)
            self.flows()
        finally:
            self.enough.set()
            feeder.join()

    def check(self):
        total = self.counts.total()
        eventually(lambda: self.read() >= total <= sum(self.got_counts.values()), "all results")
        assert self.got_sums == self.sums
        assert self.got_counts == self.counts
        # One instance may have done all the work. SIGTERM would kill the other while it imports.
        eventually(lambda: all(map(self.healthy, self.processes)), "both instances to run")
        for process in self.processes.values():
            process.terminate()
        assert [each.wait(90) for each in self.processes.values()] == [0, 0]
        for state_dir in ("state0", "empty"):  # what was on disk, and the changelog alone
            streams = KafkaStreams(
                topology(),
                SETTINGS,
                bootstrap_servers=self.bootstrap,
                state_dir=self.directory / state_dir,
            )
            with streams:
                eventually(lambda s=streams: s.wait(0) or s.state is State.RUNNING)
                found = {key.encode(): value for key, value in streams.store("sums").all()}
            assert found == {key: sums[-1] for key, sums in self.sums.items()}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for number in list(self.processes):
            self.kill(number)
        self.reader.close()


KILLS = [3, pytest.param(12, marks=pytest.mark.release)]


@pytest.mark.timeout(600)
@pytest.mark.release
def test_exactly_once_survives_kills_on_apache_kafka(tmp_path, seed):
    from tests.support.served import kafka_alone

    kafka = kafka_alone(tmp_path / "kafka")
    with kafka, Run(kafka.bootstrap_servers, tmp_path, seed) as run:
        run.suffer(12)
        run.check()


@pytest.mark.release
@pytest.mark.timeout(600)
@pytest.mark.parametrize("kills", KILLS)
def test_exactly_once_survives_kills_of_applications_and_nodes(kills, tmp_path, seed):
    nodes = [Member(tmp_path, node_id) for node_id in (1, 2, 3)]
    voters = {node.node_id: (HOST, node.port + 1) for node in nodes}

    def broker_fault(flows):
        node = run.random.choice(nodes)
        node.kill()
        flows()
        node.launch()
        node.wait_until_serving()

    try:
        for node in nodes:
            node.configure(cluster_properties(node.node_id, HOST, node.port, voters, brokers=3))
            node.format()
            node.launch()
        for node in nodes:
            node.wait_until_serving()
        with Run(",".join(node.address for node in nodes), tmp_path, seed) as run:
            run.suffer(kills, broker_fault)
            run.check()
    finally:
        for node in nodes:
            node.kill()
