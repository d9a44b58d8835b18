"""Services that were written for Kafka's images, in ours: compiled, and on Debian."""

import json
import os
import re
import sys

import pytest

from barnabas.host.credentials.certificates import issue, make_authority
from tests.interop.containers import scenarios
from tests.interop.containers.engine import OUTSIDE, built_image
from tests.interop.containers.posted import POSTED, environments
from tests.interop.zookeeper.servers import JAVA, class_path
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.release, pytest.mark.usefixtures("kcat")]
NAMES = "host kafka kafka1 kafka2 kafka3 kafka-1 kafka-2 kafka-3 zoo1 zoo2 zoo3"
NAMES += " zookeeper zookeeper1 zookeeper2 zookeeper3"
LIST_BROKERS = """from kazoo.client import KazooClient
client = KazooClient("127.0.0.1:2181"); client.start(60); print(*client.get_children("/brokers/ids"))"""
BITNAMI = environments(POSTED["bitnami-5"])["kafka"]
ON_ZOOKEEPER = environments(POSTED["confluent-8"])["kafka"]


@pytest.fixture(scope="module")
def podman():
    with built_image(on_debian=True) as engine:
        yield engine


@pytest.fixture
def both(podman, tmp_path):
    with scenarios.containers(podman, tmp_path) as (network, start):
        network.name_hosts(dict.fromkeys(NAMES.split(), OUTSIDE))
        yield network, start


@pytest.fixture
def network(both):
    return both[0]


@pytest.fixture
def start(both):
    return both[1]


def start_zookeeper(network, folder):
    """It is not waited for: Compose does not wait either."""
    main = "org.apache.zookeeper.server.ZooKeeperServerMain"
    options = ["-Dzookeeper.admin.enableServer=false", "-Dzookeeper.preAllocSize=1024"]
    network.serve(*JAVA, *options, *class_path(), main, 2181, folder / "zk", log=folder / "zk.log")


def mounted(folder, path, text, mode=0o644):
    file = folder / os.path.basename(path)
    file.write_text(text)
    file.chmod(mode)
    return f"{file}:{path}:ro"


def listing(network, address, *options):
    return json.loads(network("kcat", "-L", "-J", "-b", address, *options))


def admits(network, *settings):
    options = [word for each in settings for word in ("-X", each)]
    return (
        network.attempt("kcat", "-L", "-m", "5", "-b", f"{OUTSIDE}:9092", *options).returncode == 0
    )


def login(mechanism, user, password):
    return (
        "security.protocol=SASL_PLAINTEXT",
        f"sasl.mechanism={mechanism}",
        f"sasl.username={user}",
        f"sasl.password={password}",
    )


@pytest.mark.parametrize(
    "scenario",
    [
        scenarios.keeps_its_records,
        scenarios.serves_the_registry_and_the_console,
        scenarios.replaces_confluents_stack,
    ],
)
def test_image_scenarios_pass(scenario, network, start):
    scenario(network, start)


@pytest.mark.parametrize("name", POSTED)
def test_a_published_compose_service_runs_or_is_refused(name, network, start, tmp_path):
    facts, services = POSTED[name], []
    for host, environment in environments(facts).items():
        service = {"hostname": host, "environment": environment, "volumes": []}
        if "volume" in facts:
            service["volumes"] = [f"{host}-data:{facts['volume']}"]
        if "bind" in facts:
            (tmp_path / host).mkdir(0o755)
            service["volumes"] = [f"{tmp_path / host}:{facts['bind']}"]
        services.append(service | {"healthcheck": {"test": facts.get("check")}})
    if on_zookeeper := "KAFKA_ZOOKEEPER_CONNECT" in services[0]["environment"]:
        start_zookeeper(network, tmp_path)
    if "refused" in facts:
        refused = start(services[0])
        assert refused.exit_code() != 0
        assert facts["refused"] in refused.log
        if not (advice := re.search(r'user: "(\d+)"', facts["refused"])):
            return
        services = [each | {"user": advice[1]} for each in services]
    nodes = [start(each) for each in services]
    first = next(iter([each.healthy() for each in nodes]))
    for command in facts.get("init", ()):
        first("bash", "-c", command)

    clients = facts.get("clients", ["localhost:9092"])
    bootstrap = f"{OUTSIDE}:{clients[0].rpartition(':')[2]}"
    found = listing(network, bootstrap)
    assert sorted(each["name"] for each in found["brokers"]) == clients
    topics = {each["topic"]: len(each["partitions"]) for each in found["topics"]}
    assert topics == facts.get("topics", {})
    if on_zookeeper:
        ids = network(sys.executable, "-c", LIST_BROKERS).split()
        assert sorted(map(int, ids)) == sorted(each["id"] for each in found["brokers"])
    first("ls", f"{facts.get('data', '/var/lib/barnabas/data')}/meta.properties")
    first("barnabas", "topics", "create", "probe", "-b", bootstrap)
    network("kcat", "-P", "-b", bootstrap, "-t", "probe", stdin="hello\n")
    read = ["-G", "readers", "-X", "auto.offset.reset=earliest", "-c", "1", "probe"]
    assert network("kcat", "-b", bootstrap, *read) == "hello\n"
    assert not [line for each in nodes for line in each.log.splitlines() if "is ignored" in line]


@pytest.mark.parametrize("on_zookeeper", [False, True])
def test_bitnamis_logins(on_zookeeper, network, start, tmp_path):
    protocols = "CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"
    environment = BITNAMI | {
        "KAFKA_CFG_LISTENERS": "CLIENT://:9092" + ",CONTROLLER://:9093" * (not on_zookeeper),
        "KAFKA_CFG_ADVERTISED_LISTENERS": "CLIENT://kafka:9092",
        "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": protocols,
        "KAFKA_CFG_INTER_BROKER_LISTENER_NAME": "CLIENT",
        "KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL": "SCRAM-SHA-256",
        "KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL": "PLAIN",
        "KAFKA_CLIENT_USERS": "ada,bob",
        "KAFKA_CLIENT_PASSWORDS_FILE": "/run/secrets/passwords",
        "KAFKA_INTER_BROKER_PASSWORD": "between",
        "KAFKA_CONTROLLER_PASSWORD": "above",
        "KAFKA_CREATE_TOPICS": "ledger:2:1",
    }
    if on_zookeeper:
        start_zookeeper(network, tmp_path)
        raft = re.compile("ROLES|VOTERS|NODE_ID|LISTENER_NAMES")
        environment = {name: to for name, to in environment.items() if not raft.search(name)}
        environment["KAFKA_CFG_ZOOKEEPER_CONNECT"] = "zookeeper:2181"
    volumes = [mounted(tmp_path, "/run/secrets/passwords", 'a"b,second\n'), "data:/bitnami"]
    service = {"environment": environment, "volumes": volumes, "user": "1001"}
    node = start(service).healthy()
    for mechanism in ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"):
        assert admits(network, *login(mechanism, "ada", 'a"b'))
    assert not admits(network)
    assert not admits(network, *login("PLAIN", "user", "bitnami"))
    client = "--command-config=/opt/bitnami/kafka/config/consumer.properties"
    assert node("kafka-topics.sh", "--bootstrap-server=kafka:9092", "--list", client) == "ledger\n"

    node.control("rm", "--force")
    refused = start({"environment": environment, "volumes": volumes})
    assert refused.exit_code() != 0
    assert 'Add `user: "1001"`' in refused.log
    mounted(tmp_path, "/run/secrets/passwords", 'a"b,changed\n')
    log = start(service).healthy().log
    assert ("the variables give bob" in log, "the variables give ada" in log) == (True, False)


def test_logins_from_a_jaas_file_are_enforced(network, start, tmp_path):
    start_zookeeper(network, tmp_path)
    jaas = """KafkaServer { // the node's login, and the users
      org.apache.kafka.common.security.plain.PlainLoginModule required
      username="admin" password="a};" user_admin="a};" user_ada="secret"; };"""
    environment = ON_ZOOKEEPER | {
        "KAFKA_ADVERTISED_LISTENERS": "SASL_PLAINTEXT://kafka:9092",
        "KAFKA_SECURITY_INTER_BROKER_PROTOCOL": "SASL_PLAINTEXT",
        "KAFKA_SASL_ENABLED_MECHANISMS": "PLAIN",
        "KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL": "PLAIN",
        "KAFKA_OPTS": "-Xmx1g -Djava.security.auth.login.config=/etc/kafka/jaas.conf",
    }
    volumes = [mounted(tmp_path, "/etc/kafka/jaas.conf", jaas)]
    start({"environment": environment, "volumes": volumes, "user": "root"}).healthy()
    assert admits(network, *login("PLAIN", "ada", "secret"))
    assert not admits(network, *login("PLAIN", "ada", "wrong"))


def test_scram_on_zookeeper_with_options_from_the_init_script(network, start, tmp_path):
    start_zookeeper(network, tmp_path)
    entry = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="a";'
    environment = ON_ZOOKEEPER | {
        "KAFKA_ADVERTISED_LISTENERS": "SASL_PLAINTEXT://kafka:9092",
        "KAFKA_SECURITY_INTER_BROKER_PROTOCOL": "SASL_PLAINTEXT",
        "KAFKA_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-512",
        "KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL": "SCRAM-SHA-512",
        "CUSTOM_INIT_SCRIPT": "export KAFKA_OPTS=-Djava.security.auth.login.config=/jaas.conf",
    }
    client = (
        f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={entry}"
    )
    volumes = [mounted(tmp_path, "/jaas.conf", f"KafkaServer {{ {entry} }};")]
    volumes.append(mounted(tmp_path, "/client.properties", client))
    start({"environment": environment, "volumes": volumes}).healthy()
    add = "./opt/kafka/bin/kafka-configs.sh --zookeeper zookeeper:2181 --alter --user ada"
    add += " --add-config SCRAM-SHA-512=[password=b] --command-config /client.properties"
    init = start({"command": add, "volumes": volumes})
    assert init.exit_code() == 0, init.log
    eventually(lambda: admits(network, *login("SCRAM-SHA-512", "ada", "b")))


def test_bitnamis_certificates(network, start, tmp_path):
    authority = make_authority("test")
    server, client = issue(authority, "kafka", ["kafka", OUTSIDE]), issue(authority, "ada", [])
    files = {"keystore.pem": server.certificate, "keystore.key": server.key}
    files["truststore.pem"] = authority.certificate
    certs = "/opt/bitnami/kafka/config/certs/kafka."
    environment = BITNAMI | {
        "KAFKA_CFG_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092",
        "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,PLAINTEXT:SSL",
        "KAFKA_TLS_TYPE": "PEM",
    }
    volumes = [mounted(tmp_path, certs + name, text) for name, text in files.items()]
    start({"environment": environment, "volumes": volumes}).healthy()
    tls = ("security.protocol=SSL", f"ssl.ca.pem={authority.certificate}")
    assert not admits(network, *tls)
    assert admits(
        network, *tls, f"ssl.key.pem={client.key}", f"ssl.certificate.pem={client.certificate}"
    )


@pytest.mark.parametrize(
    "command",
    [
        "export KAFKA_NUM_PARTITIONS=4; exec /etc/kafka/docker/run",
        "exec /__cacert_entrypoint.sh /etc/kafka/docker/run KAFKA_NUM_PARTITIONS=4",
        "KAFKA_NUM_PARTITIONS=4 exec start-kafka.sh",
        "KAFKA_NUM_PARTITIONS=4 exec /opt/bitnami/scripts/kafka/entrypoint.sh /run.sh",
        "/opt/bitnami/scripts/kafka/setup.sh; echo num.partitions=4 >> /opt/bitnami/kafka/config/"
        "server.properties; exec /opt/bitnami/scripts/kafka/run.sh",
        "cd /etc/confluent/docker; sed -i /KAFKA_ZOOKEEPER_CONNECT/d configure; echo 'echo "
        "num.partitions=4 >> /etc/kafka/kafka.properties; kafka-storage format --ignore-formatted -t "
        "$(kafka-storage random-uuid) -c /etc/kafka/kafka.properties' >> ensure; cd; exec $OLDPWD/run",
        ". /etc/confluent/docker/bash-config; /etc/confluent/docker/configure; "
        "exec kafka-server-start /etc/kafka/kafka.properties --override num.partitions=4",
        "export CUSTOM_INIT_SCRIPT='echo num.partitions=4 >> $KAFKA_HOME/config/server.properties'; "
        "exec start-kafka.sh",
    ],
    ids=range(8),
)
def test_a_command_that_calls_an_images_scripts(command, network, start):
    service = {"environment": environments(POSTED["apache-5"])["kafka"]}
    service |= {"entrypoint": "bash", "command": ["-c", command]}
    node = start(service | {"healthcheck": {"test": "nc -z localhost 9092"}}).healthy()
    node("barnabas", "topics", "create", "t")
    assert len(listing(network, f"{OUTSIDE}:9092")["topics"][0]["partitions"]) == 4
    node.control("stop", "--time=120")
    assert node.exit_code() == 0


def test_bitnamis_init_scripts_run_once(network, start, tmp_path):
    script = "echo ran; kafka-topics.sh --bootstrap-server localhost:9092 --create --topic made &"
    volumes = [mounted(tmp_path, "/docker-entrypoint-initdb.d/a.sh", script), "data:/bitnami/kafka"]
    node = start({"environment": BITNAMI, "volumes": volumes}).healthy()
    eventually(lambda: listing(network, f"{OUTSIDE}:9092")["topics"])
    node.control("restart")
    assert node.healthy().log.splitlines().count("ran") == 1


def test_a_file_is_applied_before_the_container_is_healthy(start, tmp_path):
    volumes = [mounted(tmp_path, "/c.yaml", "topics: {orders: {partitions: 2}}")]
    node = start({"environment": {"BARNABAS_APPLY": "/c.yaml"}, "volumes": volumes}).healthy()
    tool = ("kafka-run-class", "kafka.tools.GetOffsetShell", "--broker-list", "localhost:9092")
    assert node(*tool, "--topic", "orders").split() == ["orders:0:0", "orders:1:0"]
    mounted(tmp_path, "/c.yaml", "topics: {orders: {partitions: 1}}")
    node.control("restart")
    eventually(lambda: "refused the file" in node("sh", "-c", "barnabas container health 2>&1; :"))


def test_without_logins_the_registry_and_console_listen_only_inside_the_container(network, start):
    node = start({"command": "--registry --console"}).healthy()
    for port in (8081, 8080):
        eventually(lambda port=port: not network.attempt("nc", "-z", "localhost", port).returncode)
        assert network.attempt("nc", "-z", OUTSIDE, port).returncode
    assert node.log.count("listens only inside the container") == 2


@pytest.mark.parametrize(
    "script", ["/etc/confluent/docker/run", "barnabas start", "barnabas cluster up --nodes=1"]
)
@pytest.mark.parametrize("replaces_entry", [False, True])
def test_a_late_node_is_healthy_only_once_it_listens(script, replaces_entry, network, start):
    words = ["-c", f"echo waiting; until [ -e /tmp/go ]; do sleep 0.1; done; {script}"]
    service = (
        {"entrypoint": "sh", "command": words} if replaces_entry else {"command": ["sh", *words]}
    )
    node = start(service)
    eventually(lambda: "waiting" in node.log)
    assert not node.is_healthy
    node("touch", "/tmp/go")
    eventually(lambda: node.is_healthy, lambda: node.log)
    network("nc", "-z", "localhost", 9092)


def test_a_system_command_runs_and_an_unknown_one_fails(start):
    assert start({"command": "sleep 600"}).healthy()
    unknown = start({"command": "redpanda start --smp 1"})
    assert unknown.exit_code() != 0
    assert "Cannot run redpanda" in unknown.log
