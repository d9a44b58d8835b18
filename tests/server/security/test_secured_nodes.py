"""Other clients log in to our node, our client logs in to Apache Kafka, and both decide ACLs alike."""

import os
import random
import subprocess
import sys
import time
from dataclasses import asdict

import pytest

from barnabas import AuthenticationFailed, KafkaError, sync
from barnabas.admin import (
    AclBinding,
    AclBindingFilter,
    AclResourceType,
    AdminError,
    NewTopic,
    OffsetSpec,
    Operation,
    PatternType,
    Permission,
    ScramMechanism,
)
from tests.interop import outside
from tests.interop.kafka import (
    HOST,
    BarnabasProcess,
    KafkaProcess,
    free_port,
    java_command,
    java_tool,
    run,
)
from tests.interop.replication.processes import ProcessCluster
from tests.interop.security.secured import (
    MECHANISMS,
    MODULES,
    PASSWORD,
    login,
    make_stores,
    plain_jaas,
    secure,
    store_settings,
)
from tests.support.topics import create_topics
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java")]
TOPICS = ["a", "ab", "abc", "b", "ba"]
RANGES = ["127.0.0.0/8", "127.0.0.2/31", "127.0.0.9/24", "127.0.0.1/32", "0.0.0.0/0", "::/0"]
NOT_A_RENEWER = "DELEGATION_TOKEN_OWNER_MISMATCH"


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    made = tmp_path_factory.mktemp("stores")
    make_stores(made)
    return made


def prepared(node):
    with node, sync.Admin(bootstrap_servers=node.address) as admin:
        create_topics(node.address, [NewTopic(name) for name in ("logins", *TOPICS)])
        for mechanism in (ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512):
            admin.alter_user_scram_credentials({"admin": PASSWORD}, mechanism)
        eventually(lambda: len(admin.describe_user_scram_credentials().get("admin", ())) == 2)
        yield node


@pytest.fixture(scope="module")
def ours(folder, tmp_path_factory):
    yield from prepared(secure(BarnabasProcess(tmp_path_factory.mktemp("ours")), folder))


@pytest.fixture(scope="module")
def kafka(folder, tmp_path_factory):
    yield from prepared(secure(KafkaProcess(tmp_path_factory.mktemp("kafka")), folder))


def write_properties(path, settings):
    path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return str(path)


@pytest.mark.release
@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_java_logs_in_and_logs_in_again(ours, folder, tmp_path, mechanism):
    """Its second record comes after its session has ended."""
    file = write_properties(tmp_path / "client", login(ours, folder, mechanism))
    allowed = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={(folder / 'token').as_uri()}"
    words = (
        f"--topic logins --bootstrap-server {HOST}:{ours.sasl_port} --command-config {file} --sync"
    )
    command = java_command(
        "org.apache.kafka.tools.ConsoleProducer", *words.split(), options=(allowed,)
    )
    logged = len(ours.log_text())
    with (
        sync.Admin(bootstrap_servers=ours.address) as admin,
        subprocess.Popen(command, stdin=subprocess.PIPE) as java,
    ):

        def end():
            return admin.list_offsets({("logins", 0): OffsetSpec.LATEST})["logins", 0].offset

        for pause in (0, 2.1):
            before = end()
            time.sleep(pause)
            java.stdin.write(b"x\n")
            java.stdin.flush()
            eventually(lambda before=before: end() > before)
    assert java.returncode == 0
    assert "closing connection" not in ours.log_text()[logged:]


@pytest.mark.parametrize("mechanism", MECHANISMS)
@pytest.mark.parametrize("client", ["franz-go", "kafkajs"])
def test_franz_go_and_kafkajs_log_in(ours, folder, client, mechanism):
    program = (
        [str(outside.GO_CLIENTS.need() / "clients"), client, "login"]
        if client == "franz-go"
        else ["node", str(outside.NODE_CLIENTS.need().with_name("login.js"))]
    )
    secret = (folder / "token").read_text() if mechanism == "OAUTHBEARER" else PASSWORD
    words = [f"{HOST}:{ours.sasl_port}", str(folder / "ca.pem"), mechanism, "admin", secret]
    assert run([*program, *words]).stdout == "ok\n"


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_our_client_logs_in_to_kafka(kafka, folder, mechanism):
    with sync.Admin(login(kafka, folder, mechanism), retries=0) as admin:
        assert "logins" in admin.list_topics()
        time.sleep(2.1)  # the session has ended
        assert "logins" in admin.list_topics()


def test_our_client_reports_kafkas_login_errors(kafka, folder):
    good = login(kafka, folder, "SCRAM-SHA-512")
    for change, cause in (
        ({"sasl.password": "wrong"}, "invalid credentials"),
        ({"security.protocol": "PLAINTEXT"}, "speaks TLS"),
        ({"security.protocol": "SSL"}, "needs a login"),
    ):
        with pytest.raises(AuthenticationFailed, match=cause), sync.Admin(good | change) as admin:
            admin.list_topics()


def random_acls(draw):
    return {
        AclBinding(
            AclResourceType.TOPIC,
            draw.choice([*TOPICS, "*"]),
            draw.choice(["User:alice", "User:alice", "User:*", "User:bob"]),
            Operation(draw.choice([2, 3, 4, 5, 6, 7, 8, 10, 11])),
            draw.choice([Permission.ALLOW] * 3 + [Permission.DENY]),
            draw.choice([PatternType.LITERAL, PatternType.PREFIXED]),
            draw.choice(["*", "*", HOST, "127.0.0.2", draw.choice(RANGES), draw.choice(RANGES)]),
        )
        for _ in range(draw.randrange(1, 12))
    }


def observed(node, folder, acls, wanted):
    """What a node lists, what alice may do by her certificate, and what a filter removes."""
    alice = login(node, folder, "PLAIN") | {
        "bootstrap.servers": f"{HOST}:{node.ssl_port}",
        "security.protocol": "SSL",
        "ssl.keystore.location": str(folder / "alice.p12"),
        "ssl.keystore.password": "changeit",
    }
    with sync.Admin(bootstrap_servers=node.address) as admin, sync.Admin(alice) as user:
        admin.create_acls(acls)
        eventually(lambda: set(admin.describe_acls()) == acls)
        visible = sorted(user.list_topics())
        rights = {
            name: topic.operations
            for name, topic in user.describe_topics(
                visible, include_authorized_operations=True
            ).items()
        }
        seen = (rights, admin.describe_acls(wanted), admin.delete_acls([wanted]))
        admin.delete_acls([AclBindingFilter()])
        eventually(lambda: not admin.describe_acls())
        return seen


def test_acls_are_decided_as_kafka_decides_them(ours, kafka, folder, seed):
    draw = random.Random(seed)
    for _ in range(40):
        acls = random_acls(draw)
        wanted = AclBindingFilter(
            name=draw.choice([None, *TOPICS]),
            pattern_type=PatternType(draw.randrange(1, 5)),
            principal=draw.choice([None, "User:alice"]),
        )
        assert observed(ours, folder, acls, wanted) == observed(kafka, folder, acls, wanted), acls


def test_the_same_acls_and_credentials_are_refused(ours, kafka):
    good = asdict(AclBinding(AclResourceType.TOPIC, "t", "User:a", Operation.READ))
    changes = [{"name": ""}, {"principal": "a"}, {"resource_type": AclResourceType.CLUSTER}]
    hosts = ("", "10.0.0.0/33", "10.0.0/8", "10.0.0.0/", "/8", "::/129", "::ffff:10.0.0.0/104")
    changes += [{"host": host} for host in hosts]

    def codes(node):
        with sync.Admin(bootstrap_servers=node.address) as admin:
            with pytest.raises(AdminError) as acls:
                admin.create_acls([AclBinding(**good | change) for change in changes])
            with pytest.raises(AdminError) as users:
                admin.alter_user_scram_credentials({"": "password", "nobody": None})
        return [
            {key: error.code for key, error in each.value.failures.items()}
            for each in (acls, users)
        ]

    assert codes(ours) == codes(kafka)


def outcome(call, *arguments, **options):
    try:
        call(*arguments, **options)
    except AuthenticationFailed:
        return "no login"
    except KafkaError as error:
        return error.code.name
    return "ok"


def life_of_a_token(node, folder):
    """What its owner, its holder and a stranger can do with a token, until it is revoked."""
    with (
        sync.Admin(login(node, folder, "PLAIN")) as owner,
        sync.Admin(login(node, folder, "PLAIN", "alice")) as alice,
    ):
        token = owner.create_delegation_token(renewers=["User:carol"])
        eventually(lambda: token in owner.describe_delegation_tokens())
        eventually(lambda: outcome(alice.renew_delegation_token, token.hmac) == NOT_A_RENEWER)

        def as_holder(call, *arguments, mechanism="SCRAM-SHA-256"):
            settings = login(node, folder, mechanism) | {"sasl.jaas.config": token.jaas_config}
            with sync.Admin(settings) as holder:
                return getattr(holder, call)(*arguments)

        eventually(lambda: outcome(as_holder, "list_topics") == "ok")
        seen = [
            (token.owner, token.requester, token.renewers, len(token.hmac)),
            token.expiry_timestamp - token.issue_timestamp,
            token.max_timestamp - token.issue_timestamp,
            "logins" in as_holder("list_topics", mechanism="SCRAM-SHA-512"),
            outcome(as_holder, "create_delegation_token"),
            outcome(as_holder, "describe_delegation_tokens"),
            outcome(as_holder, "renew_delegation_token", token.hmac),
            alice.describe_delegation_tokens(),
            owner.describe_delegation_tokens([]),
            owner.describe_delegation_tokens(["User:carol"]) == [token],
            outcome(alice.expire_delegation_token, token.hmac),
            outcome(alice.create_delegation_token, owner="User:admin"),
            outcome(owner.create_delegation_token, renewers=["Group:staff"]),
            outcome(owner.renew_delegation_token, b"unknown"),
            owner.expire_delegation_token(token.hmac, period_ms=2**40) == token.max_timestamp,
            owner.renew_delegation_token(token.hmac, period_ms=2**40) < token.max_timestamp,
        ]
        # Kafka's controller and its brokers learn of a token, and of its end, after the response.
        for_other = owner.create_delegation_token(owner="User:dave")
        eventually(lambda: outcome(owner.expire_delegation_token, for_other.hmac) == NOT_A_RENEWER)
        owner.expire_delegation_token(token.hmac)
        eventually(lambda: outcome(as_holder, "list_topics") == "no login")
        return [*seen, for_other.requester]


@pytest.mark.release
def test_delegation_tokens_behave_as_kafkas(ours, kafka, folder):
    assert life_of_a_token(ours, folder) == life_of_a_token(kafka, folder)


def test_java_logs_in_with_a_token_that_its_tool_has_made(ours, folder, tmp_path):
    def tool(name, settings, *words):
        file = write_properties(tmp_path / "client", settings)
        server = ("--bootstrap-server", f"{HOST}:{ours.sasl_port}", "--command-config", file)
        return java_tool(f"org.apache.kafka.tools.{name}", *server, *words).stdout

    owner = login(ours, folder, "SCRAM-SHA-512")
    made = tool("DelegationTokenCommand", owner, "--create", "--max-life-time-period", "-1")
    token_id, secret = made.strip().splitlines()[-1].split()[:2]
    jaas = f'{MODULES}scram.ScramLoginModule required username="{token_id}" password="{secret}" tokenauth="true";'
    assert "logins" in tool("TopicCommand", owner | {"sasl.jaas.config": jaas}, "--list")
    revoke = ("--expire", "--expiry-time-period", "-1", "--hmac", secret)
    tool("DelegationTokenCommand", owner, *revoke)
    assert token_id not in tool("DelegationTokenCommand", owner, "--describe")


def test_kafkas_tool_manages_our_acls(ours, folder, tmp_path):
    file = write_properties(tmp_path / "client", login(ours, folder, "SCRAM-SHA-256"))
    words = f"--bootstrap-server {HOST}:{ours.sasl_port} --command-config {file} --allow-principal User:carol --consumer --topic t --group g"
    java_tool("org.apache.kafka.tools.AclCommand", "--add", *words.split())
    with sync.Admin(bootstrap_servers=ours.address) as admin:
        assert len(admin.describe_acls()) == 3
        java_tool("org.apache.kafka.tools.AclCommand", "--remove", "--force", *words.split())
        assert admin.describe_acls() == []


@pytest.mark.release
def test_a_mixed_cluster_replicates_over_tls_and_sasl(folder, tmp_path):
    """SASL_SSL between brokers and mutual TLS between controllers; each kind leads a partition."""
    settings = store_settings(folder) | {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INNER:SASL_SSL,CONTROLLER:SSL",
        "inter.broker.listener.name": "INNER",
        "listener.name.controller.ssl.client.auth": "required",
        "listener.name.inner.plain.sasl.jaas.config": plain_jaas(),
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "super.users": "User:admin;User:node;User:ANONYMOUS",
    }
    cluster = ProcessCluster(tmp_path, ["barnabas", "kafka"], settings)
    for node in cluster.nodes:
        node.settings["listeners"] = (
            f"PLAINTEXT://{node.address},INNER://{HOST}:{free_port()},CONTROLLER://{HOST}:{node.port + 1}"
        )
    with cluster, sync.Admin(bootstrap_servers=cluster.address) as admin:
        admin.create_topics([NewTopic("t", 2, 2)])
        cluster.in_sync(["t"])
        eventually(lambda: "t" in admin.list_topics())
        assert {each.leader for each in admin.describe_topics(["t"])["t"].partitions} == {1, 2}
        with sync.Producer(bootstrap_servers=cluster.address) as producer:
            sent = [producer.send("t", b"x", partition=number) for number in (0, 1)]
            assert [each.result().offset for each in sent] == [0, 0]


def start_kdc(folder):
    """A realm with the keytabs kafka.keytab and admin.keytab; its process and its environment."""
    port = free_port()
    (folder / "krb5.conf").write_text(
        "[libdefaults]\ndefault_realm = TEST\ndns_canonicalize_hostname = false\nrdns = false\n"
        'dns_lookup_kdc = false\nqualify_shortname = ""\nudp_preference_limit = 1\n'
        f"[realms]\nTEST = {{\nkdc = {HOST}:{port}\nkdc_listen = {HOST}:{port}\nkdc_tcp_listen = {HOST}:{port}\n"
        f"database_name = {folder}/db\nkey_stash_file = {folder}/stash\n}}\n"
    )
    env = os.environ | dict.fromkeys(("KRB5_CONFIG", "KRB5_KDC_PROFILE"), str(folder / "krb5.conf"))
    commands = [["kdb5_util", "create", "-s", "-P", "master"]]
    for name, principal in (("kafka", f"kafka/{HOST}"), ("admin", "admin")):
        commands += [
            ["kadmin.local", "addprinc", "-randkey", principal],
            ["kadmin.local", "ktadd", "-k", f"{folder}/{name}.keytab", principal],
        ]
    for command in commands:
        subprocess.run(command, env=env, check=True, capture_output=True)
    return subprocess.Popen(["krb5kdc", "-n"], env=env, stderr=subprocess.DEVNULL), env


def test_our_client_logs_in_to_kafka_with_kerberos(folder, tmp_path):
    gssapi = outside.GSSAPI.need()
    kdc, env = start_kdc(tmp_path)
    module = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true"
    kerberos = {
        "sasl.enabled.mechanisms": "GSSAPI",
        "sasl.kerberos.service.name": "kafka",
        "listener.name.sasl_ssl.gssapi.sasl.jaas.config": f'{module} isInitiator=false keyTab="{tmp_path}/kafka.keytab" principal="kafka/{HOST}@TEST";',
    }
    node = secure(KafkaProcess(tmp_path / "kafka"), folder, kerberos)
    node.jvm = (*node.jvm, f"-Djava.security.krb5.conf={tmp_path}/krb5.conf")
    settings = login(node, folder, "GSSAPI") | {
        "sasl.jaas.config": f'{module} keyTab="{tmp_path}/admin.keytab" principal="admin@TEST";'
    }
    command = [
        sys.executable,
        "-m",
        "barnabas",
        "topics",
        "create",
        "t",
        "--command-config",
        write_properties(tmp_path / "client", settings),
    ]
    try:
        with node:
            done = subprocess.run(
                command,
                env=env | {"PYTHONPATH": str(gssapi)},
                capture_output=True,
                text=True,
                check=False,
            )
        assert done.returncode == 0, done.stderr
    finally:
        kdc.kill()
        kdc.wait()
