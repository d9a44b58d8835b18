"""A server.properties of Kafka 3.9."""

import pytest

from barnabas.server.config import support
from barnabas.server.config.broker import BrokerConfig
from tests.support.clusters import barnabas

STOCK = {
    "broker.id": "0",
    "log.dirs": "/tmp/kafka-logs",
    "offsets.topic.replication.factor": "1",
    "zookeeper.connect": "localhost:2181",
    "zookeeper.connection.timeout.ms": "18000",
}


def test_a_stock_file_needs_no_change():
    assert support.check(STOCK) == ([], [])
    config = BrokerConfig.from_properties({**STOCK, "zookeeper.session.timeout.ms": "6000"})
    assert (config.node_id, config.process_roles) == (0, {"broker"})
    assert config.get_int("broker.session.timeout.ms") == 6000
    assert config.with_dynamic({"log.retention.ms": "5"}, {}).zookeeper == config.zookeeper


@pytest.mark.parametrize(
    ("text", "servers", "chroot"),
    [
        ("a", "a:2181", ""),
        (" a:1, b:2/x/y/ ", "a:1,b:2", "/x/y"),
        ("[::1]:2181/", "[::1]:2181", ""),
    ],
)
def test_servers_and_chroot(text, servers, chroot):
    found = BrokerConfig.from_properties({**STOCK, "zookeeper.connect": text}).zookeeper
    assert (found.servers, found.chroot) == (servers, chroot)


@pytest.mark.parametrize(
    ("changed", "said"),
    [
        ({"zookeeper.connect": ""}, "is not HOST:PORT"),
        ({"zookeeper.connect": "a:99999"}, "is not HOST:PORT"),
        ({"zookeeper.connect": "a:1/kafka,b:1/kafka"}, "once, after the last server"),
        ({"zookeeper.connect": "a:1/x/../y"}, "is not a chroot"),
        ({"broker.id": "-1"}, "Set broker.id"),
        ({"zookeeper.session.timeout.ms": "soon"}, "zookeeper.session.timeout.ms"),
        ({"zookeeper.set.acl": "true"}, "needs a login"),
        ({"barnabas.zookeeper.username": "kafka"}, "or neither"),
        ({"barnabas.zookeeper.login": "kerberos"}, "barnabas.zookeeper.login"),
        ({"zookeeper.ssl.ocsp.enable": "true"}, "revocation is not checked"),
        ({"controller.quorum.voters": "0@a:1"}, "remove one of them"),
    ],
)
def test_invalid_zookeeper_configs_are_refused(changed, said):
    (error,) = support.check({**STOCK, **changed}).errors
    assert said in error


def test_there_is_no_format_step(tmp_path):
    file = tmp_path / "server.properties"
    file.write_text(f"broker.id=1\nlog.dirs={tmp_path.as_posix()}/data\nzookeeper.connect=a\n")
    assert "needs no formatting" in barnabas("format", "--config", file, ok=False).stderr
    assert not (tmp_path / "data").exists()
