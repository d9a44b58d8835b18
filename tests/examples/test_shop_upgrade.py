"""The shop runs on three secured nodes of the last release, and is upgraded by the changelog.

Orders keep coming while the nodes, Connect's worker and the programs are replaced one by one.
"""

import json
import os
import re
import sqlite3
import subprocess
import sys
import threading
from collections import Counter
from contextlib import ExitStack, closing
from decimal import Decimal
from itertools import count

import pytest

from barnabas.sync import Admin, Consumer
from tests.compare.processes import http
from tests.connect.workers import distributed
from tests.interop.kafka import CLUSTER_ID, run
from tests.interop.security.secured import PASSWORD
from tests.operations.apply.deployed import SECURED, UNCHANGED
from tests.support.clusters import Upgradable
from tests.support.paths import REPOSITORY
from tests.support.ports import free_port
from tests.support.releases import LAST_RELEASE, source_of
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = [pytest.mark.release, pytest.mark.processes, pytest.mark.timeout(1800)]

TREE = Upgradable.sources
COMMANDS = {
    "api": "-m uvicorn api:app --port {api}",
    "revenue": "-m barnabas streams run revenue.py --application-id revenue --state-dir state",
    "invoices": "-u invoices.py",
    "worker": "-m barnabas connect start --config worker.properties",
}


def write_properties(path, settings):
    path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))


class Shop:
    """The application's folder, its processes, and the orders that its API has accepted."""

    def __init__(self, stack, folder, servers):
        self._stack, self._folder = stack, folder
        self._ports = {"api": free_port(), "worker": free_port()}
        self.running, self.accepted, self.failures = {}, {}, []
        self._numbers, self._stopped = count(), threading.Event()
        self._customers = threading.Thread(target=self._order_steadily)
        module = "org.apache.kafka.common.security.plain.PlainLoginModule"
        self.admin = {
            "bootstrap.servers": servers,
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN",
            "sasl.jaas.config": f'{module} required username="admin" password="{PASSWORD}";',
        }
        folder.mkdir()
        unpack = f"git -C {REPOSITORY} archive {LAST_RELEASE}:examples/shop | tar -x"
        subprocess.run(unpack, shell=True, cwd=folder, check=True)
        write_properties(folder / "admin.properties", self.admin)
        listener = {"listeners": self._url("worker")}
        write_properties(folder / "worker.properties", self.admin | distributed("c") | listener)

    def _url(self, name):
        return f"http://127.0.0.1:{self._ports[name]}"

    def _environment(self, sources):
        inherited = {k: v for k, v in os.environ.items() if not k.startswith("BARNABAS_")}
        database = f"jdbc:sqlite:{self._folder / 'shop.db'}"
        return inherited | {"PYTHONPATH": str(sources), "SHOP_DATABASE": database}

    def apply(self, sources, *options):
        command = [sys.executable, "-m", "barnabas", "apply", "--command-config=admin.properties"]
        command += [f"--connect-url={self._url('worker')}", "--yes", *options]
        env = self._environment(sources)
        done = subprocess.run(command, cwd=self._folder, env=env, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.returncode, done.stdout

    def start(self, name, sources):
        env = self._environment(sources)
        if name != "worker":
            env["BARNABAS_CLIENT_CONFIG"] = f"barnabas-logins/{name}.properties"
        command = [sys.executable, *COMMANDS[name].format(**self._ports).split()]
        with (self._folder / f"{name}.log").open("a") as log:
            process = subprocess.Popen(command, cwd=self._folder, env=env, stdout=log, stderr=log)
        self.running[name] = self._stack.enter_context(process)
        self._stack.callback(process.kill)
        if name == "worker":
            self.until(lambda: http("GET", f"{self._url(name)}/connectors")[0] == 200)

    def stop(self, name):
        (process := self.running.pop(name)).terminate()
        process.wait(PATIENCE_S)

    def log(self, name):
        return (self._folder / f"{name}.log").read_text()

    def until(self, look, what=""):
        def checked():
            for name, process in self.running.items():
                assert process.poll() is None, self.log(name)
            assert not self.failures
            return look()

        return eventually(checked, what, ignoring=(OSError, sqlite3.Error), pause=0.5)

    def open(self):
        self._customers.start()
        self._stack.callback(self.close)

    def close(self):
        self._stopped.set()
        self._customers.join()

    def _order_steadily(self):
        while not self._stopped.wait(0.1):
            number = next(self._numbers)
            email = "kim@example.org" if number % 10 else "no address"
            order = {"shop": f"shop {number % 5}", "email": email, "amount": f"{number}.99"}
            try:
                status, text = http("POST", f"{self._url('api')}/orders", order)
            except OSError:  # The API is being replaced, and has not taken the order.
                continue
            if status == 201:
                stored = json.loads(text)
                self.accepted[stored["id"]] = stored
            else:
                self.failures.append(text)

    def ids_in(self, topic):
        with Consumer(self.admin, value_deserializer=json.loads) as consumer:
            consumer.assign({(topic, each): 0 for each in consumer.partitions_for(topic)})
            return Counter(each.value["id"] for each in consumer.events(until_end=True))

    def invoiced(self):
        return set(re.findall(r"Invoice (\w+) for", self.log("invoices")))

    def revenue(self):
        """The number of orders and their amount, by shop and minute."""
        uri = f"file:{self._folder / 'shop.db'}?mode=ro"
        with closing(sqlite3.connect(uri, uri=True)) as database:
            rows = database.execute("select shop, minute, orders, amount from revenue").fetchall()
        return {(shop, at[11:16]): (n, Decimal(str(amount))) for shop, at, n, amount in rows}

    def flow(self, more=10):
        """Wait for `more` orders, and until all so far are invoiced and counted."""
        least = len(self.accepted) + more
        self.until(lambda: len(self.accepted) >= least, "orders")
        orders = dict(self.accepted)
        valid = {name for name, each in orders.items() if "@" in each["email"]}
        self.until(lambda: valid <= self.invoiced(), "the invoices")
        self.until(lambda: sum(n for n, _ in self.revenue().values()) >= len(orders), "the sums")

    def is_in_sync(self):
        with Admin(self.admin) as admin:
            topics = admin.describe_topics(admin.list_topics(list_internal=True)).values()
        return all(len(each.isr) == 3 for topic in topics for each in topic.partitions)


def check_every_result(shop):
    shop.close()
    shop.flow(0)
    sums = {}
    for order in shop.accepted.values():
        number, amount = sums.get(key := (order["shop"], order["placed"][11:16]), (0, 0))
        sums[key] = number + 1, amount + Decimal(order["amount"])
    rejected = {name for name, each in shop.accepted.items() if "@" not in each["email"]}
    assert shop.ids_in("orders") == Counter(shop.accepted.keys())
    assert shop.revenue() == sums
    assert shop.invoiced() == shop.accepted.keys() - rejected
    shop.until(lambda: shop.ids_in("dlq.orders").keys() == rejected, "the dead letters")


def test_every_order_is_stored_invoiced_and_summed(tmp_path):
    released = source_of(LAST_RELEASE)
    nodes = [Upgradable(tmp_path, node_id) for node_id in (1, 2, 3)]
    voters = ",".join(f"{each.node_id}@{each.controller_address}" for each in nodes)
    copies = {"default.replication.factor": 3, "share.coordinator.state.topic.num.partitions": 3}
    with ExitStack() as stack:
        for node in nodes:
            node.sources = released
            node.configure(SECURED | copies | {"controller.quorum.voters": voters})
            formatting = ["format" if word == "start" else word for word in node.command()]
            run([*formatting, "--cluster-id", CLUSTER_ID])
            node.launch()
            stack.callback(node.kill)
        eventually(lambda: all(each.banner in each.log_text() for each in nodes))
        shop = Shop(stack, tmp_path / "shop", ",".join(each.address for each in nodes))
        shop.start("worker", released)
        shop.apply(released)
        for name in ("api", "revenue", "invoices"):
            shop.start(name, released)
        shop.open()
        shop.flow()

        for node in nodes:
            assert node.stop() == 0
            node.sources = TREE
            node.launch()
            shop.until(shop.is_in_sync, "all replicas")
            shop.flow()
        # The changelog asks for this before Streams starts, which now needs transactional ids.
        shop.apply(TREE)
        for name in COMMANDS:
            shop.stop(name)
            shop.start(name, TREE)
            shop.flow()
        shop.apply(TREE, "--retire")
        assert shop.apply(TREE) == UNCHANGED
        shop.flow()
        check_every_result(shop)
    assert not any("Traceback" in each.log_text() for each in nodes)
