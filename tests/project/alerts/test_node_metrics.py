"""The values of the node's metrics that exist for the alerts."""

from barnabas.host.credentials.certificates import expiries, issue, make_authority
from barnabas.sync import Admin, Producer
from barnabas.testing import Broker
from tests.backup.support import SMALL
from tests.project.alerts.node import ON, scrape, with_tls
from tests.support.waiting import eventually

OFFSET = "kafka_consumergroup_current_offset"
OPEN = "barnabas_open_transaction_offset"
EXPIRY = "barnabas_certificate_expiry_timestamp_seconds"


def lines(broker, name):
    found = scrape(broker).split("\n")
    return sorted(line.removeprefix(name).strip() for line in found if line.startswith(name))


def test_a_topic_with_fewer_replicas_than_the_minimum_takes_writes_and_is_not_under_it():
    with Broker(ON) as broker, Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        broker.create_topic("t", configs={"min.insync.replicas": 2})
        producer.send("t", b"x").result()
        assert lines(broker, "kafka_server_replicamanager_underminisrpartitioncount") == ["0"]
        assert lines(broker, "kafka_server_replicamanager_atminisrpartitioncount") == ["1"]


def test_committed_offsets_are_listed_up_to_a_limit(monkeypatch):
    with Broker(SMALL | ON) as broker, Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
        broker.create_topic("t", partitions=2)
        admin.alter_consumer_group_offsets('a"\n', {("t", 0): 5, ("t", 1): 7})
        admin.alter_consumer_group_offsets("g" * 256, {("t", 0): 1})
        assert lines(broker, OFFSET) == [
            r'{consumergroup="a\"\n",topic="t",partition="0"} 5',
            r'{consumergroup="a\"\n",topic="t",partition="1"} 7',
        ]
        assert lines(broker, "barnabas_unlisted_group_offsets") == ["1"]
        monkeypatch.setattr("barnabas.server.monitoring.metrics.coordinators.MAX_LISTED_OFFSETS", 1)
        assert lines(broker, OFFSET) == []
        assert lines(broker, "barnabas_unlisted_group_offsets") == ["3"]


def test_an_open_transaction_shows_where_it_began_until_it_ends():
    with Broker(SMALL | ON) as broker:
        broker.create_topic("t", partitions=2)
        address = {"bootstrap.servers": broker.bootstrap_servers}
        with Producer(address) as plain:
            plain.send_many("t", [b"x"] * 3, partition=1).result()
        with Producer(address, transactional_id="x", transaction_timeout_ms=600_000) as producer:
            producer.init_transactions()
            with producer.transaction():
                for _ in range(2):
                    producer.send("t", b"x", partition=1).result()
                    assert lines(broker, OPEN) == ['{topic="t",partition="1"} 3']
        eventually(lambda: lines(broker, OPEN) == [])


def test_the_expiry_is_the_first_in_the_chain_that_is_in_use(tmp_path, monkeypatch):
    def expected(identity):
        return [f'{{listener="SSL"}} {expiries(identity.certificate)[0][1] // 1000}']

    monkeypatch.setattr("barnabas.server.security.listener_security.RELOAD_MS", 10)
    authority, store = make_authority("ca", days=100), tmp_path / "node.pem"
    old, new = (issue(authority, "node", days=days) for days in (50, 200))
    with Broker(ON | with_tls(store, old)) as broker:
        assert lines(broker, EXPIRY) == expected(old)
        (tmp_path / "new.pem").write_text(new.key + new.certificate + authority.certificate)
        (tmp_path / "new.pem").replace(store)
        eventually(lambda: lines(broker, EXPIRY) == expected(authority))
