"""What is asked of the image on either base."""

import json
from contextlib import ExitStack, contextmanager

import yaml

from tests.interop.containers.engine import OUTSIDE, Container, Network
from tests.interop.containers.posted import REGISTRY, WORKER
from tests.support.paths import REPOSITORY
from tests.support.waiting import eventually


@contextmanager
def containers(podman, folder):
    """A new network, and a function that starts a service's container in it."""
    with ExitStack() as stack:
        network = Network(folder, stack)
        stack.callback(podman, "volume", "rm", "--all")
        stack.callback(podman, "rm", "--all", "--force", "--time=0")
        yield network, lambda service: Container(podman, network, service)


def keeps_its_records(network, start):
    """As its own user, with a volume: through a signal, a kill, and a new container."""
    service = {"volumes": ["data:/var/lib/barnabas"]}
    node, kcat = start(service).healthy(), ["kcat", "-b", f"{OUTSIDE}:9092", "-t", "ledger"]
    assert (
        node("stat", "-c", "%u:%g", "/proc/1", "data/meta.properties").split() == ["1000:1000"] * 2
    )
    node(
        "/opt/kafka/bin/kafka-topics.sh",
        "--bootstrap-server=localhost:9092",
        "--create",
        "--topic=ledger",
    )
    network(*kcat, "-P", stdin="one\n")
    node.control("stop", "--time=120")
    assert node.exit_code() == 0
    assert "the node has stopped cleanly" in node.log
    assert node.log.count("without authentication") == 1
    node.control("start")
    node.healthy()
    network(*kcat, "-P", stdin="two\n")
    node.control("kill", "--signal=KILL")
    assert node.exit_code() == 137
    node.control("rm")
    start(service).healthy()
    assert network(*kcat, "-C", "-e") == "one\ntwo\n"

    script = "cub kafka-ready -b localhost:9092 1 60 && nc -z localhost 9092 && kafka-topics --list"
    init = start({"command": ["sh", "-c", f"{script} --bootstrap-server localhost:9092"]})
    assert (init.exit_code(), init.log.split()[-1]) == (0, "ledger")


def serves_the_registry_and_the_console(network, start):
    """The manual's Compose file. Both need their logins, and the console reaches the registry."""
    text = (REPOSITORY / "packaging/compose.single.yaml").read_text()
    network.name_hosts({"kafka": OUTSIDE})
    node = start(yaml.safe_load(text.replace("${PASSWORD:?}", "p@ss/word"))["services"]["kafka"])
    node.healthy()

    def ask(url, *options):
        done = network.attempt(
            "curl", "-s", "--noproxy", "*", "-w", "\n%{http_code}", *options, url
        )
        body, _, status = done.stdout.rpartition("\n")
        return int(status), body

    subjects, console = "http://kafka:8081/subjects", "http://kafka:8080/"
    eventually(lambda: (ask(subjects)[0], ask(console)[0]) == (401, 401), lambda: node.log)
    post = ["-H", "Content-Type: application/json", "-H", "X-Requested-With: barnabas", "-d"]
    schema = json.dumps({"schema": '"string"'})
    assert ask(f"{subjects}/names-value/versions", "-u", "apps:p@ss/word", *post, schema)[0] == 200
    status, body = ask(f"{console}api/subjects", "-u", "admin:p@ss/word", *post, "{}")
    assert (status, "names-value" in body) == (200, True), body
    for address in ("kafka:19092", "localhost:9092"):
        assert f"at {address}" in network("kcat", "-L", "-b", address)


def replaces_confluents_stack(network, start):
    """The registry and the worker start before their broker, and their neighbours need no login."""
    network.name_hosts(dict.fromkeys(("kafka", "schema-registry", "connect", "alias"), OUTSIDE))
    check = {"test": "cub sr-ready localhost 8081 5 && echo > /dev/tcp/localhost/8081"}
    registry = start({"environment": REGISTRY, "healthcheck": check})
    script = """set -eo pipefail; echo hello > /tmp/lines
        confluent-hub install --no-prompt confluentinc/kafka-connect-jdbc:latest
        exec /etc/confluent/docker/run"""
    variables = WORKER | {"CONNECT_CONNECTOR_ALLOWED_PATHS": "/tmp"}
    worker = start({"environment": variables, "command": ["sh", "-c", script]})
    eventually(lambda: "waiting up to" in worker.log, lambda: worker.log)
    assert (registry.is_healthy, worker.is_healthy) == (False, False)
    own = {"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092", "KAFKA_LOG_DIRS": "/tmp/logs"}
    node = start({"environment": REGISTRY | WORKER | own})
    for each in (node, registry, worker):
        each.healthy()
    assert "/tmp/logs is on no volume" in node.log

    curl = ["curl", "-sf", "--noproxy", "*", "-H", "Content-Type: application/json"]
    source = json.dumps({"connector.class": "FileStreamSource", "file": "/tmp/lines", "topic": "a"})
    network(*curl, "-XPUT", "-d", source, "http://alias:8083/connectors/lines/config")
    subjects = "http://schema-registry:8081/subjects"
    eventually(lambda: "a-value" in network(*curl, subjects), lambda: worker.log)
    for each in (worker, registry):
        each.control("stop", "--time=120")
        assert each.exit_code() == 0, each.log
