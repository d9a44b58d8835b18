"""Other people's clients, and the manual's programs, on a gateway."""

import json
import os
import random
import re
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPException
from threading import Event, Thread

import pytest

from barnabas.sync import Producer
from barnabas.testing import Cluster
from tests.console.browser import chromium
from tests.gateway.running import LINES, Gateway, gateway, stored
from tests.interop import outside
from tests.support.node import BARNABAS
from tests.support.paths import REPOSITORY
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = [pytest.mark.interop, pytest.mark.processes]

PAGE = (REPOSITORY / "docs" / "gateway.md").read_text(encoding="utf-8")
BRIDGE = """
import sys
from kafka_bridge_client import KafkaBridgeProducer
from kafka_bridge_client.exceptions import ValidationError
producer = KafkaBridgeProducer(sys.argv[1], 120)
producer.send("bridge", {"key": "ann", "value": {"a": 1}})
producer.sends("bridge", [{"key": None, "value": b"\\xff"}], binary=True)
try:
    producer.send("bridge", {"value": "x" * 2_000_000})
except ValidationError:
    print("refused")
"""
SDK = """
const { LoggerProvider, BatchLogRecordProcessor } = require("@opentelemetry/sdk-logs");
const { OTLPLogExporter } = require("@opentelemetry/exporter-logs-otlp-http");
const processor = new BatchLogRecordProcessor({ exporter: new OTLPLogExporter() });
const provider = new LoggerProvider({ processors: [processor] });
for (let n = 0; n < 1200; n++)
  provider.getLogger("app").emit({ body: `é ${n}`, severityNumber: 17, attributes: { n, half: 0.5 } });
provider.shutdown();
"""
FOLLOWER = """
const events = new (require("eventsource").EventSource)(process.argv[1]);
events.onmessage = (event) => console.log(event.data);
"""
NGINX = """
daemon off; master_process off; pid nginx.pid; events {}
http {
  access_log off; client_body_temp_path .; proxy_temp_path .;
  fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  server { listen 127.0.0.1:%d; %s }
}
"""


def block(language, containing=""):
    found = re.findall(rf"(?ms)^```{language}\n(.*?)^```", PAGE)
    return next(each for each in found if containing in each)


def environment(**variables):
    return {n: to for n, to in os.environ.items() if not n.lower().endswith("_proxy")} | variables


def output(command, cwd=None, **variables):
    return subprocess.check_output(
        command, cwd=cwd, env=environment(**variables), text=True, timeout=PATIENCE_S
    )


@contextmanager
def process(*command, **options):
    with subprocess.Popen(list(map(str, command)), **options) as running:
        try:
            yield running
        finally:
            running.kill()


def answers(web, path):
    with suppress(OSError):
        return web.get(path).status


def test_curl_and_the_bridges_client_write_and_a_stream_reads(served, tmp_path):
    outside.CURL.need()
    (tmp_path / "orders.jsonl").write_bytes(b'{"a": 2}\r\n\r\n{"a": 3}')
    with gateway(served.bootstrap_servers) as web:
        for command in re.findall(r"(?m)^\$ curl (-.*)", PAGE):
            command = command.replace("localhost:8082", web.url).replace("/orders", "/curled")
            output(["sh", "-c", f"curl -fsS {command}"], tmp_path)
        client = str(outside.BRIDGE_CLIENT.need())
        assert output([sys.executable, "-c", BRIDGE, web.url], PYTHONPATH=client) == "refused\n"
        with web.events("/topics/curled/events?from=beginning") as events:
            assert [each["value"]["a"] for each in events.take(4)] == [1, 2, 3, 1]
    found = [(each.key, each.value) for each in stored(served.bootstrap_servers, "bridge")]
    assert found == [(b'"ann"', b'{"a":1}'), (None, b"\xff")]


def test_javascripts_sdk_sends_unchanged(served):
    with gateway(served.bootstrap_servers, logs_topic="js-logs") as web:
        variables = {"ENDPOINT": web.url, "COMPRESSION": "gzip", "TIMEOUT": "120000"}
        variables = {f"OTEL_EXPORTER_OTLP_{name}": to for name, to in variables.items()}
        output(["node", "-e", SDK], outside.WEB_CLIENTS.need(), **variables)
    logs = [json.loads(each.value) for each in stored(served.bootstrap_servers, "js-logs")]
    logs.sort(key=lambda each: each["attributes"]["n"])
    assert [(each["body"], each["severity"], each["attributes"]) for each in logs] == [
        (f"é {n}", "ERROR", {"n": n, "half": 0.5}) for n in range(1200)
    ]


def test_fastapi_returns_a_users_own_records_and_resumes(broker, tmp_path):
    text = block("python", "FastAPI").replace("localhost:9092", broker.bootstrap_servers)
    (tmp_path / "shop.py").write_text(text)
    broker.create_topic("orders", 2)
    web = Gateway(f"http://127.0.0.1:{free_port()}")
    command = sys.executable, "-m", "uvicorn", "shop:app", "--port", web.port
    env = environment(PYTHONPATH=str(outside.FRAMEWORKS.need()))
    with (
        process(*command, "--timeout-graceful-shutdown", 1, cwd=tmp_path, env=env) as server,
        Producer(bootstrap_servers=broker.bootstrap_servers) as producer,
    ):
        eventually(lambda: answers(web, "/"))
        with web.events("/my-orders") as events:
            for n, user in enumerate((b"bob", b"ann", b"bob", b"ann")):
                producer.send("orders", b"%d" % n, key=user).result()
            assert [each["value"] for each in events.take(1)] == [1]
        with web.events("/my-orders", events.last_id) as events:
            assert [each["value"] for each in events.take(1)] == [3]
            server.terminate()
            server.wait(PATIENCE_S)


@contextmanager
def cutting(port, draw):
    """Yield the port of a relay that cuts each connection after a random number of bytes."""

    def copy(source, target, left):
        with suppress(OSError):
            while left > 0 and (data := source.recv(min(left, 4096))):
                target.sendall(data)
                left -= len(data)
        for each in (source, target):
            with suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def relay(client, sent, received):
        with client, suppress(OSError), socket.create_connection(("127.0.0.1", port)) as server:
            Thread(target=copy, args=(client, server, sent), daemon=True).start()
            copy(server, client, received)

    def accept():
        with suppress(OSError):
            while True:
                client, _ = listener.accept()
                # Chromium gives up for good if a response is cut inside its headers.
                arguments = client, draw.randrange(9_000), draw.randrange(600, 40_000)
                Thread(target=relay, args=arguments, daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        Thread(target=accept, daemon=True).start()
        try:
            yield listener.getsockname()[1]
        finally:
            listener.shutdown(socket.SHUT_RDWR)


def write(web, name, accepted, stop):
    for number in range(10**6):
        if stop.wait(0.1):
            return
        values = [f"{name}-{number}-{line}" for line in range(3)]
        with suppress(OSError, HTTPException):
            answer = web.post(
                f"/topics/t/raw?key={number}", "\n".join(map(json.dumps, values)), LINES
            )
            assert answer.status in (200, 503), answer
            accepted += values * (answer.status == 200)


def follow_behind_nginx(stack, port, folder):
    """Run npm's `eventsource`, and return a function that gives its records so far."""
    proxy = Gateway(f"http://127.0.0.1:{free_port()}")
    locations = block("nginx").replace("localhost:8082", f"127.0.0.1:{port}")
    (folder / "nginx.conf").write_text(NGINX % (proxy.port, locations))
    nginx = outside.NGINX.need() / "usr/sbin/nginx"
    stack.enter_context(process(nginx, "-p", folder, "-c", "nginx.conf", "-e", "nginx.log"))
    eventually(lambda: answers(proxy, "/"))
    lines, url = folder / "events", f"{proxy.url}/topics/t/events?from=beginning"
    options = {"cwd": outside.WEB_CLIENTS.need(), "stdout": stack.enter_context(lines.open("w"))}
    stack.enter_context(process("node", "-e", FOLLOWER, url, env=environment(), **options))
    return lambda: list(map(json.loads, lines.read_text().split("\n")[:-1]))


@pytest.mark.seeds([0], release=1, turn_s=60)
def test_kills_and_cuts_lose_no_accepted_record_and_no_browser_misses_one(tmp_path, seed):
    draw, port, stop, accepted = random.Random(seed), free_port(), Event(), []
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(3))
        cluster.create_topic("t", 6)
        relay = stack.enter_context(cutting(port, random.Random(seed)))
        # The browser's page is the gateway's own, but its stream goes through the relay.
        page = f"http://127.0.0.1:{port}"
        options = "-b", cluster.bootstrap_servers, "--host=127.0.0.1", "--allow-origin", page

        def start():
            running = stack.enter_context(process(*BARNABAS, "gateway", "--port", port, *options))
            eventually(lambda: answers(Gateway(page), "/health") == 200)
            return running

        server, browser = start(), stack.enter_context(chromium())
        browser.get(page)
        script = block("javascript").replace(
            "localhost:8082/topics/orders", f"127.0.0.1:{relay}/topics/t"
        )
        script = re.sub(r"console\.log.*", "seen.push(JSON.parse(event.data));", script)
        browser.execute_script(f"window.seen = []; {script}")
        readers = (
            lambda: browser.execute_script("return seen"),
            follow_behind_nginx(stack, relay, tmp_path),
        )
        threads, web = (
            stack.enter_context(ThreadPoolExecutor()),
            Gateway(f"http://127.0.0.1:{relay}"),
        )
        stack.callback(stop.set)
        writers = [threads.submit(write, web, name, accepted, stop) for name in "abc"]

        def more():
            wanted = len(accepted) + 45
            eventually(lambda: len(accepted) >= wanted or any(each.done() for each in writers))

        for node in draw.sample([1, 2, 3], 3):
            more()
            cluster.kill(node)
            more()
            server.kill()
            server.wait()
            cluster.start(node)
            server = start()
            cluster.wait_until_in_sync()
        stop.set()
        assert [each.result() for each in writers] == [None] * 3
        found = stored(cluster.bootstrap_servers, "t")
        truth = [(each.partition, each.offset, json.loads(each.value)) for each in found]
        assert set(accepted) <= {value for _, _, value in truth}
        for read in readers:
            eventually(lambda read=read: len(read()) >= len(truth))
            by_partition = sorted(read(), key=lambda each: each["partition"])
            assert [(e["partition"], e["offset"], e["value"]) for e in by_partition] == truth
