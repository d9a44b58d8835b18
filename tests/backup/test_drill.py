"""The drill: a secured shop is backed up, runs on, is destroyed, and comes back from each store.

Nodes, the registry, Connect and Streams are processes. The operator's commands are those of
docs/backup.md, with this test's ports and stores. Applications keep their logins and local files.
"""

import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import duckdb
import pytest

from barnabas.host.object_stores import open_object_store
from barnabas.operations.properties_file import load_properties
from barnabas.properties import dump
from barnabas.sync import Producer, ShareConsumer
from tests.backup.azurite import azurite
from tests.backup.support import SMALL, barnabas, read
from tests.interop.connectors.seaweedfs import KEY, SECRET, seaweedfs
from tests.interop.kafka import free_port
from tests.support.paths import REPOSITORY
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.interop,
    pytest.mark.usefixtures("libraries"),
    pytest.mark.filterwarnings("ignore"),
    pytest.mark.timeout(1200),
]

BARNABAS = [sys.executable, "-m", "barnabas"]
NODES = SMALL | {
    "remote.log.storage.system.enable": "true",
    "remote.log.manager.task.interval.ms": 200,
    "log.retention.check.interval.ms": 200,
    "log.initial.task.delay.ms": 0,
}
SOURCE = {
    "name": "till",
    "connector.class": "FileStreamSource",
    "topic": "orders",
    "value.converter": "org.apache.kafka.connect.storage.StringConverter",
}
SINK = {
    "name": "warehouse",
    "connector.class": "DuckDbSink",
    "topics": "payments",
    "database": "shop.duckdb",
    "value.converter": "org.apache.kafka.connect.json.JsonConverter",
    "value.converter.schemas.enable": "false",
}
STREAMS = """
import json, sys
from barnabas.serialization import Json, String
from barnabas.streams import KafkaStreams, StreamsBuilder

builder = StreamsBuilder()
amounts = builder.stream("orders", value=Json()).group_by(lambda _, n: str(n % 2), key=String())
amounts.reduce(lambda total, n: total + n, store="sums").to_stream().to("totals", value=Json())
own = {"application.id": "sums", "processing.guarantee": "exactly_once_v2", "state.dir": "state"}
KafkaStreams(builder.build(), json.loads(sys.argv[1]) | own).run(until_drained=True)
"""


def manual(command, location=()):
    """The first such command under "Restoring a cluster", with another location."""
    text = (REPOSITORY / "docs/backup.md").read_text("utf-8").partition("## Restoring a cluster")[2]
    line = re.search(rf"(?m)^barnabas ({command}[^>\n]*)", text)[1]
    return shlex.split(line.replace("./backups", shlex.join(location)))


def location(url, options):
    return [f"{url}/backups", *(f"--store-option={n}={v}" for n, v in options.items())]


@contextlib.contextmanager
def process(*arguments):
    """The process and its log. It is killed with all its children."""
    log = Path(f"{arguments[3]}.log")
    with (
        log.open("wb") as file,
        subprocess.Popen(arguments, stdout=file, stderr=file, start_new_session=True) as child,
    ):
        try:
            yield child, log
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)
            print(log.read_text()[-4000:])


@contextlib.contextmanager
def cluster(words, tiers, options):
    configs = NODES | {"barnabas.remote.url": tiers}
    configs["barnabas.remote.options"] = ",".join(map("=".join, options.items()))
    more = ["--port=0", f"--registry-port={free_port()}"]
    more += (f"--override={name}={value}" for name, value in configs.items())
    admin = Path(words[words.index("--data") + 1], "admin.properties")
    with process(*BARNABAS, *words, *more) as (child, log):
        eventually(lambda: child.poll() is not None or "Ctrl-C" in log.read_text(), seconds=240)
        assert child.poll() is None
        shop = Shop(admin)
        eventually(lambda: shop.operate("schemas list", code=None).code == 0)
        yield shop
        # Nodes have their own process groups. One that outlived its folder would write into the
        # next restore, which has the same path.
        nodes = list(map(int, re.findall(r" pid (\d+) ", log.read_text())))
        assert len(nodes) == 3
        for pid in nodes:
            os.kill(pid, signal.SIGKILL)
        eventually(lambda: not any(Path(f"/proc/{pid}").exists() for pid in nodes))


class Shop:
    """The applications. Their user has a password, ACLs, and the first cluster's CA."""

    def __init__(self, admin):
        self.admin = ["--command-config", admin]
        self.address = load_properties(str(admin))["bootstrap.servers"]
        self.login = {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": "ca.pem",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "shop",
            "sasl.password": "shop-password",
        }
        self.client = self.login | {"bootstrap.servers": self.address}

    def operate(self, line, code=0):
        return barnabas(*shlex.split(line), *self.admin, code=code)

    def found(self):
        self.operate("topics create orders payments totals jobs --partitions 1")
        self.operate(
            "topics create clicks --config remote.storage.enable=true --config local.retention.ms=100"
        )
        self.operate("configs alter group workers --set share.auto.offset.reset=earliest")
        self.operate(
            "acls add --user shop --topic * --group * --transactional-id * --operation all"
        )
        command = [*BARNABAS, "users", "set", "shop", *self.admin]
        subprocess.run(command, input=b"shop-password\n", check=True)
        shutil.copy("first/ca.pem", ".")

    def register(self, name):
        Path("s.avsc").write_text(json.dumps({"type": "record", "name": name, "fields": []}))
        return json.loads(self.operate(f"schemas register {name} s.avsc -o json").out)["id"]

    def records(self, topic):
        return read(self.address, topic, login=self.login)[0]

    def numbers(self, topic):
        return [json.loads(record[3])["n"] for record in self.records(topic)]

    def sell(self, numbers):
        with open("till.txt", "a") as till, Producer(self.client) as producer:
            for n in numbers:
                till.write(f"{n}\n")
                for topic in ("payments", "jobs", "clicks"):
                    producer.send(topic, b'{"n": %d}' % n)

    def work(self, count):
        done = []
        with ShareConsumer("jobs", self.client | {"group.id": "workers"}) as queue:

            def take():
                for job in queue.get_many(count - len(done), timeout_ms=200):
                    done.append(json.loads(job.value)["n"])
                    queue.accept(job)
                return len(done) == count

            eventually(take)
            queue.commit()
        return sorted(done)

    def connect(self, *connectors):
        worker = {"offset.storage.topic": "connect-positions", "offset.storage.partitions": "1"}
        Path("worker.properties").write_text(dump(self.client | worker))
        Path("connectors.json").write_text(json.dumps(connectors))
        return process(
            *BARNABAS, "connect", "run", "connectors.json", "-c", "worker.properties", "--no-rest"
        )

    def catch_up(self, last, sink=SINK):
        """Run the source, the sink and Streams until they have handled order `last`."""
        with self.connect(SOURCE | {"file": "till.txt"}, sink) as (worker, _):
            eventually(lambda: b"%d" % last in [each[3] for each in self.records("orders")])
            subprocess.run([sys.executable, "-c", STREAMS, json.dumps(self.client)], check=True)
            eventually(lambda: last in warehouse())
            worker.terminate()
            assert worker.wait() == 0


def warehouse():
    with contextlib.suppress(duckdb.Error), duckdb.connect("shop.duckdb", read_only=True) as db:
        return [n for (n,) in db.execute("select n from payments order by n").fetchall()]
    return []


def is_offloaded(data):
    return not list(Path(data).glob(f"*/data/clicks-0/{0:020d}.log"))


def live_and_die(stores):
    """Orders up to 99 are in the backups, and those up to 149 are not. Returns the schemas' ids."""
    with cluster(
        ["cluster", "up", "--data", "first", "--secure"], f"{stores[0][0]}/first", {}
    ) as shop:
        shop.found()
        ids = [shop.register("order")]
        shop.sell(range(100))
        shop.catch_up(99)
        assert shop.work(40) == list(range(40))
        eventually(lambda: is_offloaded("first"))
        Path("backup.key").write_text(barnabas(*manual("random-uuid")).out)
        for store in stores:
            for more in ([], ["--full", "--keep=1"]):
                barnabas(*manual("backup create", location(*store)), *shop.admin, *more)
        ids.append(shop.register("refund"))
        shop.sell(range(100, 150))
        shop.catch_up(149)
        shop.work(30)
    return ids


def come_back(url, options, ids):
    barnabas(*manual("backup restore", location(url, options)))
    with cluster(manual("cluster up"), f"{url}/tiers", options) as shop:
        assert barnabas("topics", "list", "-b", shop.address, code=None).code, "the cluster is open"
        assert shop.register("order") == ids[0]
        ids.append(shop.register("voucher"))
        assert len(set(ids)) == len(ids)
        shop.sell(range(150, 250))
        with shop.connect(SINK) as (worker, log):
            assert worker.wait() == 1
            assert "on.topic.restore" in log.read_text()
        shop.catch_up(249, SINK | {"on.topic.restore": "resume"})
        assert warehouse() == list(range(250))
        totals = {record[2]: int(record[3]) for record in shop.records("totals")}
        assert totals == {b"0": sum(range(0, 250, 2)), b"1": sum(range(1, 250, 2))}
        assert shop.work(160) == [*range(40, 100), *range(150, 250)]
        assert "backup finish" in shop.operate("doctor", code=9).out
        barnabas(*manual("backup finish"))
        eventually(lambda: shop.operate("doctor", code=None).code in (0, 8))
        eventually(lambda: is_offloaded("restored"))
        assert any(
            each.key.endswith(".log") for each in open_object_store(url, options).list("tiers")
        )
        assert shop.numbers("clicks") == [*range(100), *range(150, 250)]


@pytest.mark.release
def test_a_secured_shop_is_restored_from_each_store(tmp_path, monkeypatch):
    for name in ("s3", "shop"):
        (tmp_path / name).mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    with azurite(tmp_path) as account, seaweedfs(tmp_path / "s3") as (endpoint, _):
        keys = {"endpoint": endpoint, "access_key_id": KEY, "secret_access_key": SECRET}
        stores = [
            (f"file://{tmp_path}/folder", {}),
            ("s3://lake/shop", keys),
            ("az://lake/shop", account),
        ]
        ids = live_and_die(stores)
        os.rename("first", tmp_path / "lost")
        os.rename(tmp_path / "folder/first", tmp_path / "lost-tiers")
        shutil.copytree(".", tmp_path / "survivors")
        for number, store in enumerate(stores):
            come_back(*store, ids)
            os.rename("restored", tmp_path / f"used-{number}")
            shutil.rmtree("state")
            shutil.copytree(tmp_path / "survivors", ".", dirs_exist_ok=True)
