"""A container runs the program that its service is meant for, and accounts for every variable."""

import math
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from barnabas.container.environment import IMAGES, has_node_files, read_service
from barnabas.container.images.companions import read_companion
from barnabas.container.images.roles import role_of
from barnabas.container.images.variables import settings_in
from barnabas.container.start import ThisContainer
from barnabas.operations.exits import Failure
from barnabas.server.config import support
from barnabas.server.config.listener_security import STANDARD_AUTHORIZER
from tests.container.fake_container import Fake
from tests.interop.containers.posted import POSTED, REGISTRY, WORKER, environments

BROKERS = [each for facts in POSTED.values() for each in environments(facts).values()]
APACHE, CONFLUENT, BITNAMI = (
    environments(POSTED[name])["kafka"] for name in ("apache-5", "confluent-8", "bitnami-5")
)
PROXY = {"KAFKA_REST_HOST_NAME": "rest", "KAFKA_REST_BOOTSTRAP_SERVERS": "kafka:9092"}
LOGIN = {"BARNABAS_GATEWAY_LOGIN": "a:b"}
OTHERS = {
    "ksqlDB": {"KSQL_BOOTSTRAP_SERVERS": "kafka:9092"},
    "Control Center": {"CONTROL_CENTER_BOOTSTRAP_SERVERS": "kafka:9092"},
    "ZooKeeper": {"ZOOKEEPER_CLIENT_PORT": "2181"},
    "Kafka UI": {"KAFKA_CLUSTERS_0_NAME": "local"},
    "Kafdrop": {"KAFKA_BROKERCONNECT": "kafka:9092"},
    "Redpanda Console": {"KAFKA_BROKERS": "kafka:9092"},
    "Debezium": {"CONFIG_STORAGE_TOPIC": "configs", "CONNECT_KEY_CONVERTER": "Json"},
}
#: What clients' settings and Kubernetes' links add to any service.
NOISE = {
    "SCHEMA_REGISTRY_URL": "http://schema-registry:8081",
    "CONNECT_URL": "http://connect:8083",
    "CONNECT_TIMEOUT": "5",
    "KAFKA_BOOTSTRAP_SERVERS": "kafka:9092",
    **{
        f"{service}_{suffix}": "tcp://10.0.0.1:80"
        for service in ("SCHEMA_REGISTRY", "CONNECT", "KAFKA_REST", "CONTROL_CENTER", "KAFKA")
        for suffix in ("PORT", "PORT_80_TCP", "SERVICE_HOST", "SERVICE_PORT_HTTP")
    },
}


def role(variables, **container):
    fake = Fake(**container)
    has_files = has_node_files(variables, fake, "/data")
    return role_of(settings_in(variables), fake, has_node_files=has_files).name


@pytest.mark.parametrize("noise", [{}, NOISE])
def test_each_service_gets_its_role_or_is_refused_by_name(noise):
    assert [role(each | noise) for each in ({}, REGISTRY, WORKER, PROXY)] == [
        "node",
        "registry",
        "connect",
        "gateway",
    ]
    for name, variables in OTHERS.items():
        with pytest.raises(Failure, match=rf"(?s){name}.*BARNABAS_ROLE=node"):
            role(variables | noise)
        assert role(variables | {"BARNABAS_ROLE": "node"}) == "node"


def test_a_broker_stays_one_whatever_it_shares():
    for shared in (REGISTRY, WORKER, REGISTRY | WORKER, PROXY, NOISE, *OTHERS.values()):
        # One posted service has only KAFKA_ZOOKEEPER_CONNECT, which UIs have too.
        assert {role(broker | shared) for broker in BROKERS if len(broker) > 1} == {"node"}
        assert role(shared, files={"/data/meta.properties": ""}) == "node"
    assert role(REGISTRY | WORKER, hostname="kafka") == "node"


def test_services_that_share_all_variables_differ_by_their_host_names():
    shared = APACHE | REGISTRY | WORKER | PROXY
    hosts = {
        "kafka": "node",
        "schema-registry": "registry",
        "connect": "connect",
        "rest": "gateway",
    }
    assert {each: role(shared, hostname=each) for each in hosts} == hosts
    with pytest.raises(Failure, match="Set BARNABAS_ROLE"):
        role(REGISTRY | WORKER)
    assert "BARNABAS_ROLE" in role_of(shared, Fake(), has_node_files=False).warning


@pytest.mark.parametrize(
    ("settings", "advice"),
    [
        ({"AUTHENTICATION_METHOD": "BASIC"}, {"BARNABAS_REGISTRY_LOGIN": "a:b"}),
        ({"RESOURCE_EXTENSION_CLASS": "a.Security"}, {"BARNABAS_REGISTRY_LOGIN": "a:b"}),
        (
            {"LISTENERS": "https://:1", "SSL_KEYSTORE_LOCATION": "/a"},
            {"SCHEMA_REGISTRY_SSL_KEYSTORE_TYPE": "PEM"},
        ),
    ],
)
def test_a_protected_registry_does_not_start_unprotected(settings, advice):
    variables = REGISTRY | {f"SCHEMA_REGISTRY_{name}": to for name, to in settings.items()}
    with pytest.raises(Failure, match=next(iter(advice))):
        read_companion("registry", variables, Fake())
    options = read_companion("registry", variables | advice, Fake()).options
    assert "--no-login" not in options or "--tls=/a" in options


def test_a_gateway_never_starts_without_logins():
    with pytest.raises(Failure, match="Set BARNABAS_GATEWAY_LOGIN"):
        read_companion("gateway", PROXY, Fake())
    shared = read_companion("gateway", PROXY | LOGIN, Fake())
    assert (shared.bootstrap, shared.options) == ("kafka:9092", ["--host=0.0.0.0", "--port=8082"])
    sasl = {"KAFKA_REST_CLIENT_SECURITY_PROTOCOL": "SASL_SSL"}
    own = read_companion("gateway", PROXY | sasl, Fake())
    assert (own.options[-1], own.settings) == (
        "--cluster-logins",
        {"security.protocol": "SASL_SSL"},
    )


SUFFIXES = """SSL_KEY_PASSWORD SASL_JAAS_CONFIG SSL_KEYSTORE_CREDENTIALS KAFKASTORE_SSL_KEY_PASSWORD
KAFKASTORE_TOPIC PRODUCER_SASL_JAAS_CONFIG API_SECRET CLIENT_PASSWORDS_FILE BROKER_PASSWORD
BROKER_RACK LOG4J_LOGGERS ADVERTISED_HOST_NAME TLS_X_CLIENT_AUTH SEGMENT_BYTES LOG_SEGMENT_BYTES"""
PREFIXES = ("KAFKA_", "KAFKA_CFG_", "SCHEMA_REGISTRY_", "CONNECT_", "KAFKA_REST_", "KAKFA_", "")
#: These switch something on or off, so their text is not found in the result.
SWITCHES = {"KAFKA_HOME", "KAFKA_ENABLE_KRAFT", "KAFKA_CREATE_TOPICS_SEPARATOR"}
NAMES = sorted(
    {prefix + suffix for prefix in PREFIXES for suffix in SUFFIXES.split()}.union(
        *(image.variables | image.unused for image in IMAGES)
    )
    - SWITCHES
)


@pytest.mark.slow
@given(
    st.sampled_from(BROKERS) | st.sampled_from([{}, REGISTRY, WORKER, PROXY | LOGIN]),
    st.lists(st.sampled_from(NAMES), min_size=1, max_size=8, unique=True),
)
def test_every_variable_is_used_reported_or_refused_and_no_secret_is_shown(base, names):
    planted = {name: f"planted{index}x" for index, name in enumerate(names)}
    variables = base | planted | {"KAFKA_X_PASSWORD: plantedname": "="}
    try:
        if (chosen := role(base)) == "node":
            found = read_service(variables, Fake(), "/data")
            report = support.check(found.properties)
            more = [*report.errors, *report.warnings]
        else:
            found, more = read_companion(chosen, variables, Fake()), []
    except Failure as error:
        said = str(error)
        assert any(name.replace("CFG_", "") in said for name in names)
    else:
        said = " ".join([*found.ignored, *found.warnings, *more])
        used = str(vars(found) | {"variables": None, "ignored": None, "warnings": None})
        for name, value in planted.items():
            assert value in used or re.search(rf"\b{name}\b", said), name
            assert not (value in used and name in found.ignored), name
    secrets = [to for name, to in planted.items() if re.search("PASS|JAAS|CRED|SECRET|OPTS", name)]
    assert not [each for each in (*secrets, "plantedname") if each in said]


UNITS = {"MS": 1, "MINUTES": 60_000, "HOURS": 3_600_000}
LIMITS = st.dictionaries(st.sampled_from([*UNITS, "BYTES"]), st.sampled_from([-1, 24, 168, 10**9]))


def kept(limits):
    """The time and the bytes that Kafka keeps."""
    time = next((limits[unit] * ms for unit, ms in UNITS.items() if unit in limits), 604_800_000)
    return [math.inf if each < 0 else each for each in (time, limits.get("BYTES", -1))]


@given(st.sampled_from([{}, APACHE, CONFLUENT, BITNAMI]), LIMITS, LIMITS)
def test_a_node_keeps_what_the_former_image_kept(base, plain, cfg):
    variables = {name: value for name, value in base.items() if "RETENTION" not in name}
    for prefix, limits in (("KAFKA", plain), ("KAFKA_CFG", cfg)):
        variables |= {f"{prefix}_LOG_RETENTION_{unit}": str(to) for unit, to in limits.items()}
    aliases = {unit: to for unit, to in plain.items() if unit in ("HOURS", "BYTES")}
    former = cfg | aliases if base is BITNAMI else plain
    try:
        found = read_service(variables, Fake(), "/data").properties
    except Failure:
        assert base is BITNAMI
        assert plain != aliases
        return
    ours = {name[14:].upper(): int(to) for name, to in found.items() if "log.retention." in name}
    assert all(now >= before for now, before in zip(kept(ours), kept(former), strict=True))


@pytest.mark.parametrize(
    ("name", "risky", "harmless"),
    [
        ("LOG_RETENTION_HOURS", "24", "168"),
        ("LOG_CLEANUP_POLICY", "compact", "delete"),
        ("OFFSETS_RETENTION_MINUTES", "1", "100000"),
        ("LOG_DIRS", "/elsewhere", "/data"),
    ],
)
def test_a_leftover_is_applied_only_if_it_is_harmless_or_confirmed(name, risky, harmless):
    def read(**more):
        return read_service(
            CONFLUENT | more, Fake({"/data/meta.properties": ""}), "/data"
        ).properties.values()

    leftover, advice = {f"KAFKA_CFG_{name}": risky}, f"set KAFKA_{name} to the same value"
    if "RETENTION" in name:
        assert list(read(**leftover)) == list(read())
        assert advice in read_service(CONFLUENT | leftover, Fake(), "/data").warnings[-1]
    else:
        with pytest.raises(Failure, match=advice):
            read(**leftover)
    assert risky in read(**{f"KAFKA_CFG_{name}": risky, f"KAFKA_{name}": risky})
    assert harmless in read(**{f"KAFKA_CFG_{name}": harmless})


def test_a_service_that_shares_the_variables_of_its_neighbour_is_no_second_broker():
    broker = APACHE | {"KAFKA_ADVERTISED_LISTENERS": "A://kafka:29092,B://localhost:9092"}
    shared, beside = broker | REGISTRY, {"neighbours": ("kafka",)}
    with pytest.raises(Failure, match="Set BARNABAS_ROLE"):
        role(shared, **beside)
    assert role(shared | {"BARNABAS_ROLE": "registry"}, **beside) == "registry"
    assert role(shared, files={"/data/meta.properties": ""}, **beside) == "node"
    assert role(broker, **beside) == "node"  # behind a proxy
    moved = shared | {"KAFKA_LOG_DIRS": "/logs"}
    assert role(moved, files={"/logs/meta.properties": ""}, **beside) == "node"


def test_a_node_without_settings_may_share_the_variables_of_programs_on_the_host():
    shared = {"KAFKA_BROKERS": "localhost:9092", "SCHEMAREGISTRY_URL": "http://127.0.0.1:8081"}
    assert role(shared) == "node"
    assert role(shared | REGISTRY) == "registry"


@pytest.mark.parametrize(
    ("name", "value", "starts_on"),
    [
        ("LOG_CLEANUP_POLICY", "compact", {"ours"}),
        ("UNCLEAN_LEADER_ELECTION_ENABLE", "true", {"ours"}),
        ("AUTHORIZER_CLASS_NAME", STANDARD_AUTHORIZER, {"ours", "none", "empty"}),
        ("SUPER_USERS", "User:ada", {"ours", "none", "empty"}),
        ("LOG_DIRS", "/elsewhere", {"none"}),
    ],
)
def test_the_volume_decides_whether_a_risky_leftover_stops_the_start(name, value, starts_on):
    volumes = {
        "none": Fake(),
        "empty": Fake(mounts=("/var/lib/kafka/data",)),
        "kafka's": Fake({"/data/meta.properties": ""}),
        "ours": Fake({"/data/meta.properties": "", "/data/barnabas.place": ""}),
    }
    variables = CONFLUENT | {f"KAFKA_CFG_{name}": value}
    for volume, container in volumes.items():
        if volume in starts_on:
            found = read_service(variables, container, "/data")
            assert value in found.properties.values()
            assert f"set KAFKA_{name} to the same value" in found.warnings[-1]
        else:
            with pytest.raises(Failure, match="former image may have ignored"):
                read_service(variables, container, "/data")
        confirmed = read_service(variables | {f"KAFKA_{name}": value}, container, "/data")
        assert "former image" not in str(confirmed.warnings)


def test_a_service_that_suits_two_images_must_confirm_a_shorter_retention():
    variables = {
        "ALLOW_PLAINTEXT_LISTENER": "yes",
        "KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181",
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092",
        "KAFKA_LOG_RETENTION_MS": "5000",
    }
    found = read_service(variables, Fake(), "/data")
    assert "log.retention.ms" not in found.properties
    assert "set KAFKA_CFG_LOG_RETENTION_MS to the same value" in found.warnings[-1]
    for more in ({"KAFKA_CFG_LOG_RETENTION_MS": "5000"}, {"KAFKA_CREATE_TOPICS": "t:1:1"}):
        found = read_service(variables | more, Fake(), "/data")
        assert found.properties["log.retention.ms"] == "5000"


def test_only_a_name_that_resolves_to_another_address_is_elsewhere(monkeypatch):
    names = {"abc": "10.0.0.1", "alias": "10.0.0.1", "kafka": "10.0.0.2", "localhost": "127.0.0.1"}

    def resolve(name):
        if name not in names:
            raise OSError(name)
        return names[name]

    monkeypatch.setattr("socket.gethostbyname", resolve)
    monkeypatch.setattr("socket.gethostbyname_ex", lambda name: (name, [], [resolve(name)]))
    for name in ("is_image", "hostname", "in_kubernetes"):
        monkeypatch.setattr(ThisContainer, name, getattr(Fake(), name))
    assert [*filter(ThisContainer().is_elsewhere, [*names, "unknown"])] == ["kafka"]
