"""A node and a Connect worker for scenarios, run by their commands and reached by their routes."""

import json
import re
import shlex
import subprocess
import sys
from collections import Counter
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

from barnabas.admin import NewTopic, OffsetSpec
from barnabas.sync import Admin, Consumer
from tests.support.node import run
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S, eventually

BARNABAS = (sys.executable, "-m", "barnabas")
SMALL = {
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "group.initial.rebalance.delay.ms": 0,
    "log.retention.ms": -1,
}
"""These configs only save time, and keep records with old timestamps."""
_OPENER = build_opener(ProxyHandler({}))


def http(method, url, body=None, seconds=PATIENCE_S):
    """The status and the text of a response."""
    headers = {"Content-Type": "application/json", "X-Requested-With": "barnabas"}
    data = None if body is None else json.dumps(body).encode()
    try:
        response = _OPENER.open(Request(url, data, headers, method=method), timeout=seconds)
    except HTTPError as error:
        response = error
    with response:
        return response.status, response.read().decode()


def command(address, line, stdin=b""):
    """Run `barnabas LINE` against a node, whatever it returns."""
    return run(address, *shlex.split(line), stdin=stdin)


def warnings_in(text):
    """The messages of a JSON log's warnings and errors."""
    events = (json.loads(line) for line in text.splitlines() if line.startswith('{"time"'))
    return [each["message"] for each in events if each["level"] not in ("DEBUG", "INFO")]


class Service:
    """A command that runs until the end of its block. It is up when all of `urls` answer."""

    def __init__(self, name, arguments, urls):
        self._command = [*BARNABAS, *map(str, arguments), "--log-format=json"]
        self._urls, self.log = urls, Path(f"{name}.log")

    def launch(self):
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self._command, stdout=log, stderr=log)

    def wait_until_up(self):
        def is_up():
            assert self.process.poll() is None, self.log.read_text()[-3000:]
            return all(http("GET", url)[0] == 200 for url in self._urls)

        eventually(is_up, self.log.read_text, ignoring=OSError)

    def stop(self):
        self.process.terminate()
        return self.process.wait(PATIENCE_S)

    def warnings(self):
        return warnings_in(self.log.read_text())

    def __enter__(self):
        self.launch()
        self.wait_until_up()
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()


class Node(Service):
    """`barnabas start`, with the `services` "console" and "registry" if they are named."""

    def __init__(self, *services, data="data", configs=None):
        port, ports = free_port(), {name: free_port() for name in ("metrics", *services)}
        self.address = f"127.0.0.1:{port}"
        self.client = {"bootstrap_servers": self.address}
        self.urls = {name: f"http://127.0.0.1:{each}" for name, each in ports.items()}
        options = [f"--{name}" for name in services] + [f"--{n}-port={p}" for n, p in ports.items()]
        options += [
            f"--override={name}={value}" for name, value in (SMALL | (configs or {})).items()
        ]
        urls = [url + "/readyz" * (name == "metrics") for name, url in self.urls.items()]
        super().__init__("node", ["start", f"--data={data}", f"--port={port}", *options], urls)

    def create(self, *topics, partitions=1, **configs):
        with Admin(**self.client) as admin:
            admin.create_topics([NewTopic(name, partitions, 1, configs) for name in topics])

    def ends(self, topics):
        """The end offset of each topic's first partition."""
        with Admin(**self.client) as admin:
            found = admin.list_offsets({(name, 0): OffsetSpec.LATEST for name in topics})
        return {name: each.offset for (name, _), each in found.items()}

    def records(self, topic):
        """All committed records of a topic, by partition and offset."""
        with Consumer(
            **self.client, isolation_level="read_committed", auto_offset_reset="earliest"
        ) as consumer:
            consumer.assign({(topic, each): 0 for each in consumer.partitions_for(topic)})
            return sorted(consumer.events(until_end=True), key=lambda e: (e.partition, e.offset))

    def traffic(self):
        """How many connections the node has accepted, and how many requests of each API."""
        text, found = http("GET", f"{self.urls['metrics']}/metrics")[1], Counter()
        for api, number in re.findall(r'_requests_total\{[^}]*request="(\w+)".*} (\d+)', text):
            found[f"{api} requests"] += int(number)
        found["connections"] = sum(map(int, re.findall(r"_creation_total\{.*} (\d+)", text)))
        assert found["connections"], "the metrics have other names"
        return found


class Worker(Service):
    """A standalone worker. Its command needs a connector, so it has one that does nothing."""

    def __init__(self, node, **settings):
        self.url = f"http://127.0.0.1:{free_port()}"
        settings = {"listeners": self.url, "offset.flush.interval.ms": 200} | settings
        options = [f"--set={name}={value}" for name, value in settings.items()]
        node.create("idle")
        idle = "name=idle\nconnector.class=FileStreamSink\ntopics=idle\nfile=idle.txt\n"
        Path("idle.properties").write_text(idle)
        command = ["connect", "run", "idle.properties", "-b", node.address, *options]
        super().__init__("worker", command, [self.url])

    def ask(self, method, path, body=None):
        """The JSON of a route below `/connectors/`. Raises `ValueError` with a refusal's message."""
        status, text = http(method, f"{self.url}/connectors/{path}", body)
        if status >= 400:
            raise ValueError(json.loads(text)["message"])
        return json.loads(text or "null")

    def create(self, name, config):
        texts = {
            key: each if isinstance(each, str) else json.dumps(each) for key, each in config.items()
        }
        self.ask("PUT", f"{name}/config", texts)

    def states(self, name):
        return {each["state"] for each in self.ask("GET", f"{name}/status")["tasks"]}

    def failure(self, name):
        """The message of a task that has failed, without its traceback."""
        status = self.ask("GET", f"{name}/status")
        for each in (status["connector"], *status["tasks"]):
            if each["state"] == "FAILED":
                return each["trace"].partition("Traceback")[0]
        return None
