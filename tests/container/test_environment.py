"""From a container's variables, files and volumes to a node's properties."""

import os
import subprocess
import sys

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from barnabas.cli.main import run
from barnabas.cli.scripts.main import run as run_script
from barnabas.container import start as container_start
from barnabas.container.environment import IMAGES, WRITTEN, read_service
from barnabas.container.images.image import ScramUser, Topic, config_name
from barnabas.container.start import run_hooks
from barnabas.launch.node_config import StartOptions, for_container, node_properties
from barnabas.launch.node_file import node_file
from barnabas.operations.exits import Failure
from barnabas.properties import dump
from barnabas.server.config import listener_security, support
from barnabas.server.config.broker import BrokerConfig
from tests.container.fake_container import Fake
from tests.interop.containers.posted import POSTED, environments
from tests.support.paths import REPOSITORY

OWN = "/var/lib/barnabas/data"
APACHE, CONFLUENT, BITNAMI = (
    environments(POSTED[name])["kafka"] for name in ("apache-5", "confluent-8", "bitnami-5")
)
ZOOKEEPER = {"KAFKA_ZOOKEEPER_CONNECT": "zk:2181"}
SASL = {
    "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT",
    "KAFKA_CFG_INTER_BROKER_LISTENER_NAME": "PLAINTEXT",
    "KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL": "PLAIN",
}
JAAS = {
    "KAFKA_ADVERTISED_LISTENERS": "IN://a:1,OUT://a:2",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "IN:SASL_PLAINTEXT,OUT:SASL_PLAINTEXT",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "IN",
    "KAFKA_SASL_ENABLED_MECHANISMS": "PLAIN",
    "KAFKA_OPTS": "-Xmx1g -Djava.security.auth.login.config=/jaas",
}


def service_of(variables, files=(), *mounts):
    return read_service(variables, Fake(dict(files), mounts), OWN)


def properties_of(variables, files=(), *mounts):
    found = service_of(variables, files, *mounts).properties
    options = for_container(found, StartOptions(None, None, None, None, None, {}))
    generated = {"broker.id": "1001"} if "zookeeper.connect" in found else {}
    return generated | node_properties(found, options, OWN)


def config_of(variables, files=(), *mounts):
    properties = properties_of(variables, files, *mounts)
    assert support.check(properties) == ([], [])
    return BrokerConfig.from_properties(properties)


def shown(endpoints):
    return ",".join(map(str, endpoints))


@pytest.mark.parametrize(
    ("variable", "name"),
    [
        ("KAFKA_LOG_RETENTION_MS", "log.retention.ms"),
        ("KAFKA_ABC__DEF", "abc_def"),
        ("KAFKA_ABC___DEF", "abc-def"),
    ],
)
def test_variables_map_to_config_names(variable, name):
    assert config_name(variable) == name


@pytest.mark.parametrize("name", POSTED)
def test_a_posted_service_is_understood_without_a_warning(name):
    facts = POSTED[name]
    mounts = [facts[kind] for kind in ("volume", "bind") if kind in facts]
    for variables in environments(facts).values():
        if name == "bitnami-8":
            assert facts["refused"] in " ".join(support.check(properties_of(variables)).errors)
            continue
        container = Fake(mounts=tuple(mounts), hostname="0123456789ab")
        assert not read_service(variables, container, OWN).warnings
        data = facts.get("data", OWN).replace("kafka1", "abc")
        assert config_of(variables, (), *mounts).log_dirs == (data,)


def test_the_compose_file_describes_three_voters_that_can_start():
    services = yaml.safe_load((REPOSITORY / "packaging" / "compose.yaml").read_text())["services"]
    ids = set()
    for service in services.values():
        config = config_of(service["environment"])
        assert config.quorum_voters[config.node_id] == (service["hostname"], 9093)
        outside = config.advertised_broker_listeners[0]
        assert service["ports"] == [f"127.0.0.1:{outside.port}:{config.listeners[0].port}"]
        ids.add((service_of(service["environment"]).cluster_id, config.node_id))
    assert ids == {("jW28NQwvT7aR3qdl_Mw-0Q", node_id) for node_id in (1, 2, 3)}


def test_unrelated_and_empty_variables_do_not_become_configs():
    variables = {"PATH": "/bin", "KAFKA_": "x", "CLUSTER_ID": " ", "KAFKA_HEAP_OPTS": "-Xmx1G"}
    variables |= {"KAFKA_PORT": "tcp://10.0.0.1:9092", "KAFKA_PORT_9092_TCP": "x", "JMX_PORT": "1"}
    found = service_of(variables | {"KAFKA_ZOOKEEPER_CONNECT": "", "KAFKA_HOME": "/opt/kafka"})
    assert (found.properties, found.cluster_id) == ({"log.dirs": OWN}, None)
    assert found.ignored == ["JMX_PORT", "KAFKA_", "KAFKA_HEAP_OPTS"]


@pytest.mark.parametrize(
    ("variables", "listeners", "advertised"),
    [
        ({}, "PLAINTEXT://:9092", "PLAINTEXT://localhost:9092"),
        (
            {"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://[::1]:9093"},
            "PLAINTEXT://:9093",
            "PLAINTEXT://[::1]:9093",
        ),
        ({"KAFKA_ADVERTISED_HOST_NAME": "a"}, "PLAINTEXT://:9092", "PLAINTEXT://a:9092"),
        (
            {"KAFKA_ADVERTISED_HOST_NAME": "a", "KAFKA_ADVERTISED_PORT": "1"},
            "PLAINTEXT://:9092",
            "PLAINTEXT://a:1",
        ),
        (
            {"KAFKA_ADVERTISED_HOST_NAME": "a", "KAFKA_PORT": "7"},
            "PLAINTEXT://:7",
            "PLAINTEXT://a:7",
        ),
        ({"HOSTNAME_COMMAND": "echo b"}, "PLAINTEXT://:9092", "PLAINTEXT://b:9092"),
        (
            {
                "HOSTNAME_COMMAND": "echo b",
                "PORT_COMMAND": "echo 5",
                "KAFKA_LISTENERS": "PLAINTEXT://:7",
                "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://_{HOSTNAME_COMMAND}:_{PORT_COMMAND}",
            },
            "PLAINTEXT://:7",
            "PLAINTEXT://b:5",
        ),
        (
            BITNAMI | {"KAFKA_CFG_LISTENERS": "", "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://a:1"},
            "PLAINTEXT://:9092",
            "PLAINTEXT://a:1",
        ),
    ],
)
def test_listeners(variables, listeners, advertised):
    config = config_of(variables)
    assert shown(config.broker_listeners) == listeners
    assert shown(config.advertised_broker_listeners) == advertised


@pytest.mark.parametrize(
    ("mounts", "formatted", "expected"),
    [
        ((), None, OWN),
        (("/tmp", "/var"), None, OWN),
        (("/var/lib/kafka",), None, "/var/lib/kafka/data"),
        (("/bitnami",), None, "/bitnami/kafka/data"),
        (("/bitnami/kafka/config",), None, OWN),
        (("/tmp/kraft-combined-logs",), None, "/tmp/kraft-combined-logs"),
        (("/tmp", "/var/lib/kafka/data"), "/tmp/kafka-logs", "/tmp/kafka-logs"),
        (("/var/lib/kafka/data",), OWN, OWN),
        (("/kafka",), None, "/kafka/kafka-logs-abc"),
        (("/kafka",), "/kafka/kafka-logs-former", "/kafka/kafka-logs-former"),
    ],
)
def test_log_dirs_default_to_the_existing_data_or_else_the_volume(mounts, formatted, expected):
    files = {f"{formatted}/meta.properties": "version=0\nbroker.id=1\n"} if formatted else {}
    assert config_of(CONFLUENT, files, *mounts).log_dirs == (expected,)
    assert config_of(CONFLUENT | {"KAFKA_LOG_DIRS": "/d"}, files, *mounts).log_dirs == ("/d",)
    on_a_host = Fake(files, is_image=False)
    assert read_service(CONFLUENT, on_a_host, OWN).properties["log.dirs"] == OWN


def test_a_volume_wins_over_the_working_directory_and_over_log_dir():
    elsewhere = read_service({}, Fake(mounts=("/var/lib/barnabas",)), "/opt/kafka/data")
    assert elsewhere.properties["log.dirs"] == OWN
    named, volume = CONFLUENT | {"KAFKA_LOG_DIR": "/d"}, "/var/lib/kafka/data"
    assert config_of(named, (), "/var/lib/barnabas").log_dirs == ("/d",)
    assert config_of(named, (), volume).log_dirs == (volume,)
    assert config_of(named, {"/d/meta.properties": ""}, volume).log_dirs == ("/d",)


def test_the_data_of_an_unknown_container_is_named():
    found = service_of(
        ZOOKEEPER, {"/kafka/kafka-logs-x/meta.properties": "broker.id=1001"}, "/kafka"
    )
    assert found.properties["log.dirs"] == "/kafka/kafka-logs-abc"
    assert "/kafka/kafka-logs-x" in found.warnings[0]


def test_the_default_cluster_id_applies_only_to_nodes_without_data():
    assert service_of(APACHE).cluster_id == "5L6g3nShT-eMCtK--X86sw"
    assert service_of(APACHE, {f"{OWN}/meta.properties": ""}).cluster_id is None
    assert service_of(BITNAMI | {"KAFKA_KRAFT_CLUSTER_ID": "x"}).cluster_id == "x"


def test_mounted_files():
    variables = {"KAFKA_NUM_PARTITIONS": "2"}
    for image in IMAGES:
        for path in image.config_files:
            found = service_of(variables, {path: "num.partitions=3\nlog.retention.ms=-1"})
            replaces = path.startswith("/bitnami")
            assert found.properties["log.retention.ms"] == "-1"
            assert found.properties["num.partitions"] == ("3" if replaces else "2")
            assert bool(found.warnings) == replaces
            assert "a" not in service_of({}, {path: f"#{WRITTEN}\na=b"}).properties


def test_only_the_images_with_kafkas_stock_file_have_one_internal_replica():
    name = "offsets.topic.replication.factor"
    for variables in (BITNAMI, ZOOKEEPER | {"KAFKA_ADVERTISED_HOST_NAME": "a"}):
        assert config_of(variables).get_int(name) == 1
    either = config_of(ZOOKEEPER | {"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://a:1"})
    assert (either.get_int(name), either.get_int("barnabas.internal.topics.wait.ms")) == (3, 10_000)


def test_a_variable_that_bitnami_ignored_is_not_applied():
    found = service_of(BITNAMI | {"KAFKA_COMPRESSION_TYPE": "gzip", "KAFKA_NUM_PARTITIONS": "2"})
    assert ("compression.type" in found.properties, found.properties["num.partitions"]) == (
        False,
        "2",
    )
    assert "KAFKA_CFG_COMPRESSION_TYPE" in found.warnings[0]
    assert config_of(BITNAMI | {"KAFKA_CFG_LOG_RETENTION_MS": "5"}).log_retention_ms == 5
    assert (
        config_of(
            APACHE | {"KAFKA_LOG_RETENTION_MS": "5", "ALLOW_PLAINTEXT_LISTENER": "yes"}
        ).log_retention_ms
        == 5
    )


WORDS = st.text(st.characters(categories="LNPS", exclude_characters=",;"), min_size=1, max_size=8)


@pytest.mark.slow
@given(st.dictionaries(WORDS.filter(lambda name: name != "node"), WORDS, min_size=1, max_size=3))
def test_bitnamis_users_keep_their_names_and_passwords(users):
    variables = (
        BITNAMI | SASL | {"KAFKA_INTER_BROKER_USER": "node", "KAFKA_INTER_BROKER_PASSWORD": "a b"}
    )
    variables |= {
        "KAFKA_CLIENT_USERS": ",".join(users),
        "KAFKA_CLIENT_PASSWORDS": ";".join(users.values()),
    }
    assert listener_security.plain_users(config_of(variables), "PLAINTEXT") == users | {
        "node": "a b"
    }
    found = service_of(variables)
    assert {(each.name, each.password) for each in found.users} == set(users.items())
    assert not found.warnings


def test_bitnamis_default_password_gets_a_warning_and_does_not_apply_to_other_images():
    assert "Bitnami's default" in service_of(BITNAMI | SASL).warnings[0]
    other = CONFLUENT | JAAS | {"KAFKA_OPTS": "", "ALLOW_PLAINTEXT_LISTENER": "yes"}
    assert "PLAIN has no users" in support.check(properties_of(other)).errors[0]


def test_a_jaas_file_gives_each_listener_its_section_and_zookeeper_its_login():
    text = """/* users */ KafkaServer { a.ScramLoginModule required; a.PlainLoginModule required
        user_ada="}; //"; };
    out.KafkaServer { a.PlainLoginModule required user_bob=b; };  // the outside's
    Client { a.DigestLoginModule required username="z" password="k"; };"""
    config = config_of(CONFLUENT | JAAS, {"/jaas": text})
    assert listener_security.plain_users(config, "IN") == {"ada": "}; //"}
    assert listener_security.plain_users(config, "OUT") == {"bob": "b"}
    assert (config.zookeeper.username, config.zookeeper.password) == ("z", "k")


@pytest.mark.parametrize(("mechanism", "added"), [("SCRAM-SHA-512", True), ("PLAIN", False)])
def test_a_cluster_on_zookeeper_begins_with_the_brokers_own_scram_user(mechanism, added):
    text = """KafkaServer { a.ScramLoginModule required username="admin" password="a"; };
    out.KafkaServer { a.ScramLoginModule required username="unused" password="b"; };"""
    variables = CONFLUENT | JAAS | {"KAFKA_SASL_ENABLED_MECHANISMS": "PLAIN,SCRAM-SHA-512"}
    variables["KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL"] = mechanism
    users = service_of(variables, {"/jaas": text}).users
    assert users == [ScramUser(mechanism, "admin", "a")] * added


@pytest.mark.skipif(sys.platform != "linux", reason="the image is Linux")
@pytest.mark.parametrize("mounted", [False, True])
def test_an_init_scripts_exports_and_edits_take_effect(mounted, tmp_path, monkeypatch):
    file, jaas = tmp_path / "server.properties", tmp_path / "jaas"
    if mounted:
        file.write_text("num.partitions=2\nlog.retention.ms=5\n")
    script = f"""echo 'KafkaServer {{ a.PlainLoginModule required user_ada=a; }};' > {jaas}
    export KAFKA_OPTS=-Djava.security.auth.login.config={jaas}
    echo num.partitions=4 >> {file} # the end"""
    own = {"CUSTOM_INIT_SCRIPT": script, "KAFKA_LOG_RETENTION_MS": "7"}
    service = service_of(CONFLUENT | JAAS | own)
    service.hooks = [each._replace(config_file=str(file)) for each in service.hooks]
    monkeypatch.setattr(container_start, "in_image", lambda: True)
    run_hooks(service)
    assert "user_ada" in service.properties["listener.name.in.plain.sasl.jaas.config"]
    assert [service.properties[n] for n in ("num.partitions", "log.retention.ms")] == ["4", "7"]


@pytest.mark.parametrize(
    ("command", "from_root"),
    [
        ("echo && ./opt/kafka/bin/kafka-topics.sh --list", True),
        ("opt/bitnami/kafka/bin/kafka-topics.sh", True),
        ("/opt/kafka/bin/kafka-topics.sh > topics", False),
        ("cd /a; ${ROOT}opt/kafka/bin/x ../usr/bin/y", False),
    ],
)
def test_a_command_with_paths_relative_to_the_root_runs_in_the_root(
    command, from_root, monkeypatch
):
    moves = []
    with monkeypatch.context() as patch:
        patch.setenv("BARNABAS_IN_IMAGE", "1")
        patch.setattr("barnabas.container.entry.record_state", lambda _: None)
        patch.setattr("signal.signal", lambda *_: None)
        patch.setattr(os, "getcwd", lambda: "/var/lib/barnabas")
        patch.setattr(os, "chdir", moves.append)
        patch.setattr(os, "execvp", lambda *_: None)
        assert run(["container", "run", "--", "sh", "-c", command]) == 0
    assert moves == ["/"] * from_root


@pytest.mark.parametrize(
    ("path", "warns"),
    [
        (r"C:\kafka\data", True),
        (r".\tmp", True),
        (r"C:\\kafka\data", True),
        (r"C:\\kafka\\data", False),
        (r"C\:/d\u00e4ten", False),
    ],
)
def test_a_path_that_loses_a_backslash_gets_a_warning(path, warns, tmp_path, monkeypatch):
    warnings = []
    monkeypatch.setattr("barnabas.launch.node_file.log.warning", lambda *a: warnings.append(a))
    (file := tmp_path / "server.properties").write_text(f"node.id=1\nlog.dirs={path}\n")
    node_file(file)
    assert [each[-1] for each in warnings] == ["log.dirs"] * warns


def test_a_service_that_formats_with_a_random_id_can_restart(tmp_path, monkeypatch):
    properties = properties_of(APACHE | {"KAFKA_LOG_DIRS": str(tmp_path / "data")})
    (file := tmp_path / "kafka.properties").write_text(dump(properties, []))

    def format_with(cluster_id):
        return run_script("kafka-storage", ["format", "-g", "-t", cluster_id, "-c", str(file)])

    first, second = "4L6g3nShT-eMCtK--X86sw", "6L6g3nShT-eMCtK--X86sw"
    monkeypatch.setenv("BARNABAS_IN_IMAGE", "1")
    assert (format_with(first), format_with(second)) == (0, 0)
    assert first in (tmp_path / "data/meta.properties").read_text()
    monkeypatch.delenv("BARNABAS_IN_IMAGE")
    assert format_with(second) == 1


def test_zookeeper_tls_settings_in_kafka_opts_are_applied():
    options = "-Dzookeeper.client.secure=true -Dzookeeper.ssl.trustStore.location=/t.jks"
    assert (
        config_of(CONFLUENT | {"KAFKA_OPTS": options}).zookeeper.tls.truststore_location == "/t.jks"
    )


def test_older_names_keep_their_effect():
    older = {
        "KAFKA_LOG_MESSAGE_TIMESTAMP_DIFFERENCE_MAX_MS": "5",
        "KAFKA_AUTHORIZER_CLASS_NAME": "kafka.security.auth.SimpleAclAuthorizer",
    }
    config = config_of(CONFLUENT | older)
    assert config.get_int("log.message.timestamp.before.max.ms") == 5
    assert config.get_str("authorizer.class.name") == listener_security.STANDARD_AUTHORIZER


def test_topics():
    lines = {
        "KAFKA_CREATE_TOPICS": "a:1:3\nb:2:1:compact,delete --config=retention.ms=5 --config x=y\n",
        "KAFKA_CREATE_TOPICS_SEPARATOR": "$'\\n'",
    }
    configs = {"cleanup.policy": "compact,delete", "retention.ms": "5", "x": "y"}
    assert service_of(lines).topics == [Topic("a", 1, 3, {}), Topic("b", 2, 1, configs)]


@pytest.mark.parametrize(
    ("container", "host"),
    [
        (Fake(hostname="kafka"), "kafka"),
        (Fake(hostname="0123456789ab"), ""),
        (Fake(hostname="kafka-0.kafka", in_kubernetes=True), "kafka-0.kafka"),
        (Fake(hostname="kafka-5d9c-x2x", in_kubernetes=True), ""),
    ],
)
def test_a_tls_listener_without_a_host_advertises_a_chosen_host_name(container, host):
    for name in ("KAFKA_ADVERTISED_LISTENERS", "KAFKA_LISTENERS"):
        found = read_service({name: "PLAINTEXT://:1,\\\n  SSL://:2"}, container, OWN).properties
        advertised = found.get("advertised.listeners", found["listeners"])
        assert advertised == f"PLAINTEXT://:1,SSL://{host}:2"


def test_a_plain_listener_without_a_host_gets_advice():
    (warning,) = service_of({"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://:1"}).warnings
    assert "advertise PLAINTEXT://abc:1," in warning
    assert service_of({"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://abc:1"}).warnings == []


def test_plain_without_users_is_not_offered_beside_scram():
    variables = CONFLUENT | JAAS | {"KAFKA_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-512,PLAIN"}
    files = {"/jaas": "KafkaServer { a.ScramLoginModule required; };"}
    assert listener_security.mechanisms(config_of(variables, files), "OUT") == ["SCRAM-SHA-512"]
    assert "does not offer PLAIN" in service_of(variables, files).warnings[0]


def test_apaches_default_file_is_not_ignored_in_silence():
    files = {"/etc/kafka/docker/server.properties": "log.retention.ms=-1"}
    assert "/etc/kafka/docker/server.properties" in service_of(APACHE, files).warnings[0]
    with pytest.raises(Failure, match="mount it at /mnt/shared/config"):
        service_of({}, files)


def test_a_clients_variable_does_not_stop_a_bitnami_service():
    found = service_of(BITNAMI | {"KAFKA_SECURITY_PROTOCOL": "SSL"})
    assert "KAFKA_SECURITY_PROTOCOL" in found.ignored


def test_unused_jvm_options_are_named_without_their_values():
    options = '-javaagent:/a.jar=1:b -Dx.password="a -b" -Dzookeeper.client.secure=true'
    found = service_of(ZOOKEEPER | {"KAFKA_OPTS": options})
    assert found.ignored == ["-javaagent in KAFKA_OPTS", "-Dx.password in KAFKA_OPTS"]
    assert "KAFKA_BARNABAS_METRICS_LISTENER" in found.warnings[0]


def test_a_start_from_a_file_reports_the_variables_that_the_file_lacks():
    variables = {"KAFKA_SSL_KEYSTORE_FILENAME": "a.jks", "KAFKA_NUM_PARTITIONS": "2"}
    file = service_of(variables).properties | {"num.partitions": "3"}
    found = read_service(variables, Fake(), OWN, file, file_only=True)
    assert found.ignored == ["KAFKA_NUM_PARTITIONS"]


def test_a_command_runs_once_and_a_failed_script_is_not_quoted(tmp_path):
    command = f"echo 1 | tee -a '{tmp_path}/runs'"
    found = service_of({"BROKER_ID_COMMAND": command, "CUSTOM_INIT_SCRIPT": "false hunter2"})
    assert (tmp_path / "runs").read_text() == "1\n"
    with pytest.raises(Failure, match=r"ended with 1: CUSTOM_INIT_SCRIPT$"):
        run_hooks(found)


@pytest.mark.parametrize(
    ("variables", "jaas", "words"),
    [
        (BITNAMI | {"KAFKA_LOG_RETENTION_MS": "1"}, "", "ignores KAFKA_LOG_RETENTION_MS"),
        (BITNAMI | SASL | {"KAFKA_CLIENT_USERS": "a,b"}, "", "one password for each"),
        (BITNAMI | {"KAFKA_CFG_LISTENERS": "SSL://:1"}, "", "no key store"),
        (
            BITNAMI | {"KAFKA_CLIENT_PASSWORDS_FILE": "/absent"},
            "",
            "that KAFKA_CLIENT_PASSWORDS_FILE names",
        ),
        (CONFLUENT | {"KAFKA_ZOOKEEPER_PROTOCOL": "SASL"}, "", "KAFKA_ZOOKEEPER_USER"),
        (CONFLUENT | {"KAFKA_PASSWORD_ENCODER_SECRET": "s"}, "", "not encrypted"),
        (CONFLUENT | {"KAFKA_ZOOKEEPER_METADATA_MIGRATION_ENABLE": "true"}, "", "cannot migrate"),
        (CONFLUENT | JAAS, "KafkaServer { com.x.LdapLoginModule required; };", "LdapLoginModule"),
        (CONFLUENT | JAAS, 'KafkaServer {\n M required a="secret; };', "line 2"),
        (
            CONFLUENT | JAAS,
            "Client { a.Krb5LoginModule required useKeyTab=true; };",
            "needs a username",
        ),
        ({"KAFKA_CREATE_TOPICS": "a:b"}, "", "'a:b' is not"),
        ({"BROKER_ID_COMMAND": "exit 3"}, "", "ended with 3"),
    ],
)
def test_unsupported_settings_fail_startup(variables, jaas, words):
    with pytest.raises(Failure, match=words) as raised:
        service_of(variables, {"/jaas": jaas})
    assert "secret;" not in raised.value.message


def test_the_start_scripts_are_valid_shell():
    scripts = "\n".join(body for image in IMAGES for body in image.scripts.values())
    subprocess.run(["bash", "-n"], input=scripts, text=True, check=True)
