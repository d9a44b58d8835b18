"""The calls of `Admin` that share their code with commands."""

import pytest

from barnabas.admin import (
    AclBinding,
    AclResourceType,
    AdminError,
    NewTopic,
    Operation,
    QueueRefused,
)
from barnabas.sync import Admin, Consumer, Producer, ShareConsumer
from barnabas.testing import Broker
from tests.client.share.jobs import SECURED
from tests.support.node import Shell
from tests.support.served import FAST
from tests.support.waiting import eventually


@pytest.fixture(scope="module")
def settings():
    with Broker(FAST) as broker:
        yield {"bootstrap.servers": broker.bootstrap_servers}


@pytest.fixture
def admin(settings):
    with Admin(settings) as admin:
        yield admin


def send(settings, topic, count):
    with Producer(settings) as producer:
        producer.send_many(topic, [b"x"] * count).result()


def work(settings, topic):
    done = []
    with ShareConsumer(topic, settings, group_id=topic, fetch_max_wait_ms=50) as queue:
        queue.process(done.append, until_empty=True)
    return len(done)


def test_an_existing_topic_is_left_alone_and_other_errors_remain(admin):
    admin.create_topics([NewTopic("old", 2)])
    assert list(admin.create_topics([NewTopic("old", 3), NewTopic("new")], if_not_exists=True)) == [
        "new"
    ]
    assert len(admin.describe_topics(["old"])["old"].partitions) == 2
    with pytest.raises(AdminError) as raised:
        admin.create_topics([NewTopic("old"), NewTopic("a b")], if_not_exists=True)
    assert list(raised.value.failures) == ["a b"]


def test_a_login_that_cannot_create_topics_is_content_with_one_that_it_can_see():
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    with Broker(SECURED) as broker:
        login["bootstrap.servers"] = broker.bootstrap_servers
        for name in ("seen", "hidden"):
            broker.create_topic(name)
        with Admin(login | {"sasl.username": "admin", "sasl.password": "a"}) as admin:
            admin.create_acls(
                AclBinding(AclResourceType.TOPIC, name, "User:alice", Operation.READ)
                for name in ("seen", "missing")
            )
        with Admin(login | {"sasl.username": "alice", "sasl.password": "b"}) as alice:
            eventually(alice.list_topics)
            assert alice.create_topics([NewTopic("seen")], if_not_exists=True) == {}
            with pytest.raises(AdminError, match="TOPIC_AUTHORIZATION_FAILED") as raised:
                alice.create_topics(
                    map(NewTopic, ("seen", "hidden", "missing")), if_not_exists=True
                )
    assert raised.value.failures.keys() == {"hidden", "missing"}


@pytest.mark.parametrize("call", ["create_queue", "group_lag"])
def test_the_whole_call_has_a_time_limit(call):
    with Broker() as broker, Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
        broker.faults.delay("FindCoordinator", 60)
        with pytest.raises(AdminError, match=r"jobs.*no answer within 0\.05 s"):
            getattr(admin, call)("jobs", timeout_ms=50)


def test_a_new_queue_runs_the_jobs_that_were_sent_before_it(admin, settings):
    send(settings, "early", 3)
    assert admin.create_queue("early", attempts=4) == ("early", "early", 4, "dlq.early")
    assert admin.group_lag("early").total == 3
    assert work(settings, "early") == 3
    assert admin.create_queue("early").attempts == 4


def test_a_group_that_becomes_a_queue_keeps_its_progress(admin, settings):
    send(settings, "plain", 3)
    assert work(settings, "plain") == 3
    admin.create_queue("plain")
    assert work(settings, "plain") == admin.group_lag("plain").total == 0


def test_a_compacted_topic_is_no_queue(admin):
    admin.create_topics([NewTopic("table", configs={"cleanup.policy": "compact"})])
    with pytest.raises(QueueRefused, match=r"Set its cleanup\.policy to delete"):
        admin.create_queue("table")
    assert "dlq.table" not in admin.list_topics()


@pytest.mark.processes
def test_the_lag_is_that_of_the_command_and_leaves_out_markers(admin, settings):
    admin.create_topics([NewTopic("paid", 2)])
    with Producer(settings, transactional_id="t") as producer:
        producer.init_transactions()
        with producer.transaction():
            for partition in (0, 0, 1, 1, 1):
                producer.send("paid", b"x", partition=partition)
    with Consumer("paid", settings, group_id="readers", auto_offset_reset="earliest") as consumer:
        assert len(list(consumer.events(until_end=True))) == 5
    admin.alter_consumer_group_offsets("readers", {("paid", 0): 2})
    assert admin.group_lag("readers").total == 0
    admin.alter_consumer_group_offsets("readers", {("paid", 1): 1})
    rows = Shell(settings["bootstrap.servers"]).json("groups", "lag", "readers")
    lag = admin.group_lag("readers")
    assert lag.partitions == {(row["topic"], row["partition"]): row["lag"] for row in rows}
    assert lag.total == sum(row["lag"] for row in rows) > 0
    with pytest.raises(AdminError, match="GROUP_ID_NOT_FOUND"):
        admin.group_lag("nobody")
