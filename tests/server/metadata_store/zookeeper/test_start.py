"""Starts that are refused, logins and TLS, and `barnabas cluster up --zookeeper`."""

import subprocess

import pytest
from kazoo.exceptions import NoAuthError

from barnabas.launch.secure import ADMIN_FILE, secured
from barnabas.server.config.broker import default_properties
from barnabas.server.log.directory import BadDirectory
from barnabas.server.metadata_store.zookeeper.port import ZooKeeperError
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.interop.kafka import HOST, free_port
from tests.interop.replication.processes import BARNABAS
from tests.interop.zookeeper.servers import Ensemble, body, shell
from tests.support.clusters import barnabas
from tests.support.waiting import eventually

pytestmark = pytest.mark.interop

JAAS = """Server {
  org.apache.zookeeper.server.auth.DigestLoginModule required user_kafka="secret";
};"""


def files(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_the_wrong_zookeeper_fails_startup_and_changes_no_data(ensemble, connect, tmp_path):
    data, other, empty = tmp_path / "data", ensemble.new_chroot(), ensemble.new_chroot()
    with Broker({"zookeeper.connect": connect}, directory=data) as broker:
        broker.create_topic("orders")
        with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
            producer.send("orders", b"kept")
        cluster_id = broker.cluster_id
    with Broker({"zookeeper.connect": other}) as broker:
        other_id = broker.cluster_id
    before = files(data)

    for wrong, holds in ((empty, "no cluster"), (other, f"cluster {other_id}")):
        file = tmp_path / "server.properties"
        file.write_text(f"broker.id=1\nlog.dirs={data}\nzookeeper.connect={wrong}\n")
        said = barnabas("start", "--config", file, "--port", 0, ok=False).stderr
        assert f"belongs to cluster {cluster_id}, and {wrong} holds {holds}." in said
        assert "Traceback" not in said
    with pytest.raises(BadDirectory, match="barnabas zookeeper import"):
        Broker(directory=data).start()
    assert files(data) == before
    assert not ensemble.has(empty)

    with Broker({"zookeeper.connect": connect}, directory=data) as broker:
        assert broker.cluster_id == cluster_id
        twin = {"zookeeper.connect": connect, "zookeeper.session.timeout.ms": 1_000}
        with pytest.raises(ZooKeeperError, match="Another process is running as broker 1"):
            Broker(twin).start()

    with Broker(directory=tmp_path / "raft"):
        pass
    with pytest.raises(BadDirectory, match="belongs to a cluster on Raft"):
        Broker({"zookeeper.connect": empty}, directory=tmp_path / "raft").start()


def test_an_unresponsive_zookeeper_is_named_in_the_error():
    config = {"zookeeper.connect": f"{HOST}:{free_port()}", "zookeeper.connection.timeout.ms": 300}
    with pytest.raises(ZooKeeperError, match=r"No session with ZooKeeper at .* within 300 ms"):
        Broker(config).start()


def test_a_broker_whose_loop_hangs_loses_its_session(connect):
    config = {"zookeeper.connect": connect, "zookeeper.session.timeout.ms": 2_000}
    with Broker(config) as broker, shell(connect) as zk:

        async def hang(_):
            eventually(lambda: body(zk, "/controller") is None)

        broker._call(hang)
        eventually(lambda: body(zk, "/brokers/ids/1") and body(zk, "/controller"))
        barnabas("topics", "create", "after", "-b", broker.bootstrap_servers)


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    """A server with a SASL user and a TLS port; its plain address, and a broker's TLS configs."""
    directory, port = tmp_path_factory.mktemp("guarded"), free_port()
    secured(default_properties(str(directory)), directory)
    key, ca = directory / "node.pem", directory / "ca.pem"
    (directory / "jaas.conf").write_text(JAAS)
    settings = {
        "authProvider.sasl": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
        "secureClientPort": port,
        "secureClientPortAddress": HOST,
        "ssl.keyStore.location": key,
        "ssl.trustStore.location": ca,
    }
    jvm = [f"-Djava.security.auth.login.config={directory}/jaas.conf"]
    with Ensemble(directory, settings=settings, jvm=jvm) as running:
        tls = {
            "zookeeper.connect": f"localhost:{port}/tls",
            "zookeeper.ssl.client.enable": "true",
            "zookeeper.clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
            "zookeeper.ssl.keystore.location": str(key),
            "zookeeper.ssl.truststore.location": str(ca),
            "zookeeper.set.acl": "true",
        }
        yield running.address, tls


@pytest.mark.release
@pytest.mark.parametrize("login", ["digest", "sasl", "tls"])
def test_with_a_login_only_the_brokers_read_the_metadata(guarded, login):
    address, tls = guarded
    connect = f"{address}/{login}"
    user = {
        "zookeeper.connect": connect,
        "barnabas.zookeeper.login": login,
        "barnabas.zookeeper.username": "kafka",
        "barnabas.zookeeper.password": "secret",
    }
    config = tls if login == "tls" else user
    with Broker(config) as broker, shell(connect) as stranger:
        broker.create_topic("orders")
        eventually(lambda: body(stranger, "/brokers/topics/orders"))
        assert body(stranger, "/brokers/ids/1")["port"] == broker.port
        for path in ("/barnabas/snapshot", f"/barnabas/log/{1:020}"):
            with pytest.raises(NoAuthError):
                stranger.get(path)
        if login == "tls":
            with pytest.raises(NoAuthError):
                stranger.delete("/controller")
    with pytest.raises(ZooKeeperError, match="denies access to"):
        Broker({"zookeeper.connect": connect}).start()
    wrong = {
        "digest": ({"barnabas.zookeeper.password": "wrong"}, "denies access to"),
        "sasl": ({"barnabas.zookeeper.password": "wrong"}, "login as kafka was refused"),
        "tls": ({"zookeeper.ssl.truststore.location": ""}, "certificate verify failed"),
    }
    changed, said = wrong[login]
    with pytest.raises(ZooKeeperError, match=said):
        Broker({**config, **changed, "zookeeper.connection.timeout.ms": 3_000}).start()


@pytest.mark.release
def test_cluster_up_with_logins_and_acls(connect, tmp_path, monkeypatch):
    command = [BARNABAS, "cluster", "up", "--data", tmp_path, "--port", "0", "--zookeeper", connect]
    with subprocess.Popen([*command, "--secure"], stdout=subprocess.PIPE, text=True) as up:
        try:
            line = next(each for each in up.stdout if each.startswith("Bootstrap servers: "))
            monkeypatch.setenv("BARNABAS_COMMAND_CONFIG", str(tmp_path / ADMIN_FILE))
            for number, address in enumerate(line.split()[-1].split(",")):
                barnabas("topics", "create", f"orders{number or ''}", "-b", address)
            with shell(connect) as zk:
                eventually(lambda: body(zk, "/brokers/topics/orders"))
                assert sorted(body(zk, "/brokers/topics/orders")["partitions"]["0"]) == [1, 2, 3]
        finally:
            up.terminate()
    assert up.returncode == 0
    with shell(connect) as zk:
        assert zk.get_children("/brokers/ids") == []
    said = barnabas("cluster", "up", "--data", tmp_path, "--zookeeper", "other:1", ok=False).stderr
    assert f"runs on ZooKeeper at {connect}" in said
