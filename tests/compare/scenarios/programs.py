"""How small programs start and end: what they print, and what they have sent or committed."""

import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import product, takewhile
from pathlib import Path

from barnabas.admin import ConfigResource, NewTopic, ResourceType
from barnabas.sync import Admin, Producer, ShareConsumer
from barnabas.testing import Broker, Cluster
from tests.compare.observations import steady
from tests.compare.processes import SMALL, Node
from tests.compare.scenarios.targets import sources_of_addresses

EXIT_S = 20
"""A program that has not ended this long after its last line counts as hung."""
HEAD = """
import asyncio, atexit, multiprocessing, os, signal, sys, threading
import barnabas
from barnabas.sync import Admin, Consumer, Producer, ShareConsumer
KAFKA, NAME = {"bootstrap.servers": sys.argv[1]}, sys.argv[2]
GROUP = KAFKA | {"group.id": NAME, "auto.offset.reset": "earliest"}
def producing():
    producer = Producer(KAFKA, linger_ms=60_000)
    producer.send(NAME, b"new")
    return producer
def consuming():
    consumer = Consumer(NAME, GROUP)
    for event in consumer:
        if event.offset == 2:
            return consumer
class Owner:
    def __init__(self, client, method):
        self.client, self.method = client, method
    def __del__(self):
        getattr(self.client, self.method)()
"""
PROGRAMS = {
    "producer/closed": "producing().close()",
    "producer/left open": "producer = producing()",
    "producer/dropped": "producing()",
    "producer/closed by atexit": "atexit.register(producing().close)",
    "producer/flushed in __del__": "owner = Owner(producing(), 'flush')",
    "producer/closed in __del__": "owner = Owner(producing(), 'close')",
    "producer/left open by an exception": "producer = producing()\nsys.exit('failed')",
    "producer/in a child": "child = multiprocessing.Process(target=producing)\nchild.start()\nchild.join()",
    "producer/asyncio, closed": (
        "async def main():\n async with barnabas.Producer(KAFKA) as producer:\n"
        "  producer.send(NAME, b'new')\nasyncio.run(main())"
    ),
    "consumer/closed": "consuming().close()",
    "consumer/left open": "consumer = consuming()",
    "consumer/closed by atexit": "atexit.register(consuming().close)",
    "consumer/closed in __del__": "owner = Owner(consuming(), 'close')",
    "consumer/stopped by SIGTERM": (
        "def handle(event):\n if event.offset == 2: os.kill(os.getpid(), signal.SIGTERM)\n"
        "with Consumer(NAME, GROUP) as consumer: consumer.process(handle, concurrency=1)"
    ),
    "consumer/with defaults": (
        "with Consumer(NAME, KAFKA, group_id=NAME) as consumer: print(list(consumer.events(until_end=True)))"
    ),
    "admin/closed in __del__": "owner = Owner(Admin(KAFKA), 'close')\nowner.client.list_topics()",
}  # fmt: skip


def run(address, name, text):
    """The exit code, or None for a hang, and the lines that the program has printed."""
    Path(f"{name}.py").write_text(f"{HEAD}{text}\nprint('the end', flush=True)\n")
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen([sys.executable, f"{name}.py", address, name], **pipes) as process:
        lines = list(takewhile(lambda line: line != "the end\n", process.stdout))
        with suppress(subprocess.TimeoutExpired):
            process.wait(EXIT_S)
        code = process.returncode
        process.kill()
        lines += process.stdout
    return code, [steady(each).replace(name, "NAME") for each in lines if not each.startswith(" ")]


def endings(seen, _chance):
    names = {label: f"program{n:02}" for n, label in enumerate(PROGRAMS)}
    with Node() as node, ThreadPoolExecutor(6) as pool, Admin(**node.client) as admin:
        node.create(*names.values())
        with Producer(**node.client) as producer:
            for name in names.values():
                producer.send_many(name, [b"old"] * 3)
        runs = {k: pool.submit(run, node.address, names[k], text) for k, text in PROGRAMS.items()}
        for label, name in names.items():
            code, lines = runs[label].result()
            if code is None:
                seen.error(label, "It hangs at its exit.")
                continue
            offsets = admin.list_consumer_group_offsets([name])[name]
            seen.result(f"{label}/exit code", code)
            seen.result(f"{label}/records", node.ends([name])[name])
            seen.result(f"{label}/committed", [each.offset for each in offsets.values()])
            seen.warnings(label, lines)


SET_UPS = {
    "create_topics": lambda admin, name: admin.create_topics([NewTopic(name)], if_not_exists=True),
    "create_queue": lambda admin, name: admin.create_queue(name),
}


def set_ups(seen, _chance):
    """Calls that may be repeated. A second copy of the program overtakes the first at one request."""
    with Broker(SMALL) as broker, ThreadPoolExecutor() as pool:
        client = {"bootstrap_servers": broker.bootstrap_servers}
        for (label, call), api in product(
            SET_UPS.items(),
            ("Metadata", "DescribeTopicPartitions", "DescribeConfigs", "CreateTopics"),
        ):
            name = f"{label}/overtaken at {api}"
            with Admin(**client) as first, Admin(**client) as second, seen.attempt(name):
                call(second, f"{label}-earlier")
                first.list_topics()
                broker.faults.delay(api, 1.5)
                slow = pool.submit(call, first, f"{label}-{api}")
                time.sleep(0.3)
                broker.faults.clear()
                call(second, f"{label}-{api}")
                seen.checked(name, type(slow.exception()).__name__, right="NoneType")


def queues_of_a_group(seen, _chance):
    """Queues are created one after the other, and again. One of the groups is running."""
    steps = [("a", None), ("a", None), ("a", "dlq.x"), ("b", None), ("b", "dlq.y"), ("a", None)]
    with Broker(SMALL) as broker, Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
        client = {"bootstrap.servers": broker.bootstrap_servers}
        broker.create_topic("running-a")
        with (
            Producer(client) as producer,
            ShareConsumer("running-a", client, group_id="running") as worker,
        ):
            while not worker.get_many(timeout_ms=100):
                producer.send("running-a", b"job")
            for group, (step, (topic, letters)) in product(("new", "running"), enumerate(steps)):
                with seen.attempt(name := f"{group}/step {step}"):
                    made = admin.create_queue(f"{group}-{topic}", group=group, dead_letters=letters)
                    resource = ConfigResource(ResourceType.GROUP, group)
                    configs = admin.describe_configs([resource])[resource].items()
                    seen.result(
                        name, [*made, {k: e.value for k, e in configs if "dead" in k and e.value}]
                    )


def slow_brokers(seen, _chance):
    """Each request is executed at once and answered late, so a repeat would show."""
    with Cluster(3, {"broker.session.timeout.ms": 60_000}) as cluster, seen.logged("warnings"):
        cluster.create_topic("t", 3)
        for node, api in product(cluster.running, ("Produce", "CreateTopics", "DeleteTopics")):
            cluster.node(node).faults.delay(api, 1.8)
        alias = cluster.node(1).bootstrap_servers.replace("127.0.0.1", "localhost")
        with (
            Admin(bootstrap_servers=alias) as admin,
            Producer(bootstrap_servers=alias, enable_idempotence=False) as producer,
        ):
            sent = [producer.send("t", b"x", partition=each) for each in range(3)]
            seen.result("created", list(admin.create_topics([NewTopic("new", 1, 3)])))
            seen.result("deleted", admin.delete_topics(["new"]))
            seen.checked("offsets", [each.result().offset for each in sent], right=[0, 0, 0])


def addresses(seen, _chance):
    """A program checks a node by connecting to it, before and after the node is killed.

    Another client stays open, with all addresses. For one check, a third has that node's address.
    """

    def check(name):
        try:
            with Admin(bootstrap_servers=address) as admin:
                seen.result(name, list(admin.list_topics()))
        except Exception as error:
            seen.result(name, type(error).__name__)

    with Cluster(3) as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as whole:
        address = cluster.node(1).bootstrap_servers
        whole.list_topics()
        check("running")
        with Admin(bootstrap_servers=address) as same:
            same.list_topics()
            cluster.kill(1)
            check("killed, while a client has the same address")
        check("killed")
    sources_of_addresses(seen)
