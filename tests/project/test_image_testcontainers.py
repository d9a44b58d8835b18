"""Testcontainers' Kafka modules start the image, through the API socket of a podman of our own.

Each program is the manual's, or the manual's with another class or mode. The engine and its bridges
are in a network namespace that leads nowhere else.

On a busy machine, Java's module can run its start script before the engine has finished copying it.
The container then exits with code 126 (testcontainers-java issue 11682), whatever its image.
Only such a start is repeated.
"""

import re
import sys
from contextlib import ExitStack

import pytest

from tests.interop import outside
from tests.interop.containers.engine import IMAGE, Network, Podman, built_image
from tests.interop.zookeeper.servers import JAVA, class_path
from tests.support.paths import REPOSITORY
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = [pytest.mark.interop, pytest.mark.release, pytest.mark.usefixtures("kcat")]
SECTION = (REPOSITORY / "docs/testing.md").read_text("utf-8").split("## With Testcontainers")[1]
MANUAL = dict(re.findall(r"```(\w+)\n(.*?)```", SECTION.split("\n## ")[0], re.DOTALL))
TAG = re.search(r"-t (\S+)", MANUAL["sh"])[1]
#: The engine's own address on its default bridge.
GATEWAY = "10.88.0.1"
ENGINE_CONFIG = """[containers]
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
http_proxy = false
log_driver = "k8s-file"
[network]
network_backend = "cni"
network_config_dir = "/run/networks"
"""
#: Its arguments are the bootstrap servers and the container's id.
PROBE = """set -e
{podman} healthcheck run $2
echo hello | kcat -b $1 -P -t probe -X transactional.id=probe -m {patience}
kcat -b $1 -G readers -X auto.offset.reset=earliest -c 1 -f 'read %s' probe
"""
APACHE, CONFLUENT = "kafka.KafkaContainer", "kafka.ConfluentKafkaContainer"
DEPRECATED = "containers.KafkaContainer"
ON_A_NETWORK = ".withNetwork(org.testcontainers.containers.Network.newNetwork())"


@pytest.fixture(scope="module")
def storage():
    with built_image(on_debian=True) as podman:
        outside.CNI.need()
        podman("tag", IMAGE, f"docker.io/library/{TAG}")
        yield podman.folder


@pytest.fixture
def network(storage, tmp_path, monkeypatch):
    """Namespaces in which Testcontainers finds this engine, and no other."""
    (tmp_path / "containers.conf").write_text(ENGINE_CONFIG)
    for name, value in {
        "CONTAINERS_CONF": tmp_path / "containers.conf",
        "DOCKER_HOST": "unix:///run/engine.sock",
        "HOME": tmp_path,
        "TESTCONTAINERS_HOST_OVERRIDE": "127.0.0.1",
        "TESTCONTAINERS_CONNECTION_MODE": "docker_host",
        # The checks and Ryuk would pull images.
        "TESTCONTAINERS_CHECKS_DISABLE": "true",
        "TESTCONTAINERS_RYUK_DISABLED": "true",
    }.items():
        monkeypatch.setenv(name, str(value))
    with ExitStack() as stack:
        network, log = Network(tmp_path, stack), tmp_path / "engine.log"
        for folder in ("/run", "/var/lib/cni"):
            network("mount", "--mkdir", "-t", "tmpfs", "none", folder)
        podman = Podman(storage, network.enter)
        stack.callback(podman, "rm", "--all", "--force", "--volumes", "--time=0")
        serve = ("system", "service", "--time=0", "unix:///run/engine.sock")
        network.serve(*podman.command, *serve, log=log)
        eventually(
            lambda: network.attempt("test", "-S", "/run/engine.sock").returncode == 0, log.read_text
        )
        probe = PROBE.format(podman=" ".join(podman.command), patience=int(PATIENCE_S))
        (tmp_path / "probe.sh").write_text(probe)
        yield network


def run_python(network, program):
    return network(
        "env", f"PYTHONPATH={outside.TESTCONTAINERS_PYTHON.need()}", sys.executable, "-c", program
    )


def run_java(network, folder, kind, calls):
    """The manual's lines with the class `kind`, and with `calls` after its constructor."""
    imports, body = MANUAL["java"].split("\n\n")
    body = body.replace("KafkaContainer(image)", f"org.testcontainers.{kind}(image){calls}")
    if kind != APACHE:
        body = body.replace("apache/kafka", "confluentinc/cp-kafka")
    probe = f'"sh", "{folder}/probe.sh", servers, kafka.getContainerId()'
    body = body.replace("\n}", f"new ProcessBuilder({probe}).inheritIO().start().waitFor(); }}")
    main = f"public static void main(String[] words) throws Exception {{ {body} }}"
    (folder / "Main.java").write_text(f"{imports} class Main {{ {main} }}")
    options = (f"-Duser.home={folder}", "-cp", f"{outside.TESTCONTAINERS_JAVA.need()}/libs/*")
    for _ in range(5):
        done = network.attempt(*JAVA, *options, folder / "Main.java")
        if "exited with code 126" not in done.stderr:
            break
    return done


@pytest.mark.parametrize(
    "calls",
    [
        "",
        '.with_cluster_id("4L6g3nShT-eMCtK--X86sw")',
        '.with_network(Network().create()).with_network_aliases("kafka")',
    ],
)
def test_pythons_module_starts_a_node(calls, network, tmp_path):
    program = "import os\nfrom testcontainers.core.network import Network\n"
    program += MANUAL["python"].replace(" as kafka", f"{calls} as kafka")
    probe = f"sh {tmp_path}/probe.sh {{servers}} {{kafka.get_container_id()}}"
    assert "read hello" in run_python(network, f"{program}    assert not os.system(f{probe!r})")


@pytest.mark.parametrize("kind", ["KafkaContainer", "RedpandaContainer"])
def test_pythons_other_modes_end_with_the_manuals_advice(kind, network):
    program = f"""from testcontainers.community.kafka import {kind}
kafka = {kind}("barnabas")
try:
    kafka.start({PATIENCE_S})
except RuntimeError as error:
    print(error, kafka.get_logs()[1].decode())"""
    said = run_python(network, program)
    assert said.startswith("Container exited")
    assert re.search(rf"{TAG}.*\.with_kraft\(\)", said.strip().splitlines()[-1])


@pytest.mark.parametrize(
    ("kind", "calls"),
    [
        (APACHE, ""),
        (APACHE, f'{ON_A_NETWORK}.withListener("kafka:19092")'),
        (CONFLUENT, ""),
        (CONFLUENT, f'{ON_A_NETWORK}.withListener("kafka:19092", () -> "proxy:2000")'),
        (DEPRECATED, ".withKraft()"),
        (DEPRECATED, f'.withKraft(){ON_A_NETWORK}.withListener(() -> "kafka:19092")'),
        (DEPRECATED, f'.withExternalZookeeper("{GATEWAY}:2181")'),
    ],
)
def test_javas_module_starts_a_node(kind, calls, network, tmp_path):
    if GATEWAY in calls:
        main = "org.apache.zookeeper.server.ZooKeeperServerMain"
        options = ("-Dzookeeper.admin.enableServer=false", *class_path())
        network.serve(*JAVA, *options, main, 2181, tmp_path / "zk", log=tmp_path / "zk.log")
    done = run_java(network, tmp_path, kind, calls)
    assert (done.returncode, "read hello" in done.stdout) == (0, True), done.stdout + done.stderr


def test_javas_embedded_zookeeper_ends_with_advice(network, tmp_path):
    said = run_java(network, tmp_path, DEPRECATED, "").stderr
    assert "Container exited with code" in said
    assert re.search(rf"Use KRaft.*{TAG}.*\.withKraft\(\)", said)
