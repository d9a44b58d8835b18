"""A worker of a group without configs skips no job, gets no aborted one, and drops no failed one."""

from contextlib import suppress
from itertools import count

import pytest

from barnabas import ClientError, ErrorCode
from barnabas.admin import AclBinding, AclResourceType, Operation
from barnabas.client.share import engine, membership, plain_brokers
from barnabas.sync import Admin, Producer, ShareConsumer
from barnabas.testing import Broker
from tests.client.share.jobs import SECURED, configure, take
from tests.support.served import FAST, ApacheKafka
from tests.support.waiting import eventually

_numbers = count()


def topic_with_jobs(broker, *values, login=None):
    name = f"plain-{next(_numbers)}"
    broker.create_topic(name, 1)
    with Producer(login or {}, bootstrap_servers=broker.bootstrap_servers) as producer:
        producer.send_many(name, values)
    return name


def worker(broker, name, login=None):
    settings = {"bootstrap.servers": broker.bootstrap_servers, "fetch.max.wait.ms": 20}
    return ShareConsumer(name, settings | (login or {}), group_id=name)


def fail(_job):
    raise OSError("the database is down")


@pytest.mark.depends_on_broker
def test_it_starts_at_the_beginning_and_gets_no_aborted_job(served):
    name = topic_with_jobs(served, b"early")
    with Producer(bootstrap_servers=served.bootstrap_servers, transactional_id=name) as producer:
        producer.init_transactions()
        with suppress(ZeroDivisionError), producer.transaction():
            producer.send(name, b"aborted").result()
            raise ZeroDivisionError
        with producer.transaction():
            producer.send(name, b"committed")
    with worker(served, name) as queue:
        assert [job.value for job in take(queue, 2)] == [b"early", b"committed"]


def test_an_explicit_start_wins(served):
    name, done = topic_with_jobs(served, b"early"), []
    configure(served.bootstrap_servers, name, {"share.auto.offset.reset": "latest"})
    with worker(served, name) as queue:
        queue.process(done.append, until_empty=True)
    assert done == []


def test_it_needs_only_the_right_to_read():
    def login(user, password):
        sasl = {"sasl.mechanism": "PLAIN", "sasl.username": user, "sasl.password": password}
        return {"security.protocol": "SASL_PLAINTEXT", **sasl}

    with Broker(FAST | SECURED) as broker:
        name = topic_with_jobs(broker, b"early", login=login("admin", "a"))
        with Admin(login("admin", "a"), bootstrap_servers=broker.bootstrap_servers) as admin:
            kinds = AclResourceType.TOPIC, AclResourceType.GROUP
            admin.create_acls([AclBinding(k, "*", "User:alice", Operation.READ) for k in kinds])
        with worker(broker, name, login("alice", "b")) as queue:
            assert take(queue, 1)[0].value == b"early"


@pytest.mark.parametrize("api", ["DescribeConfigs", "IncrementalAlterConfigs"])
def test_it_warns_and_starts_if_a_plain_broker_refuses_its_defaults(api, monkeypatch, caplog):
    monkeypatch.setattr(membership, "encode_tag", lambda _: b"")  # so the node acts as Kafka does
    with Broker(FAST) as broker:
        name = topic_with_jobs(broker, b"job")
        broker.faults.fail(api, ErrorCode.POLICY_VIOLATION)
        with worker(broker, name):
            assert "POLICY_VIOLATION" in caplog.text


@pytest.mark.parametrize("limit", [None, 5])
@pytest.mark.parametrize("by_hand", [False, True])
def test_a_failing_job_stays_unless_a_limit_was_chosen(by_hand, limit):
    with Broker(FAST, clock="virtual") as broker:
        name, done = topic_with_jobs(broker, b"job"), []
        if limit:
            configure(broker.bootstrap_servers, name, {"share.delivery.count.limit": limit})
        for _ in range(limit or 7):
            with worker(broker, name) as queue:
                if by_hand:
                    queue.release(take(queue, 1)[0])
                else:
                    assert queue.process(fail, until_empty=True).released == 1
            broker.advance(400)
        with worker(broker, name) as queue:
            queue.process(done.append, until_empty=True)
    assert len(done) == (0 if limit else 1)


@pytest.mark.depends_on_broker
def test_a_job_outlasts_more_failures_than_the_brokers_limit(served, monkeypatch):
    monkeypatch.setattr(plain_brokers, "MAX_BACK_OFF_MS", 10)
    name, attempts = topic_with_jobs(served, b"job"), count(1)
    if not isinstance(served, ApacheKafka):
        configure(served.bootstrap_servers, name, {"barnabas.share.redelivery.delay.max.ms": 10})

    def recover(job):
        if next(attempts) < 8:
            fail(job)
        queue.stop_processing()

    with worker(served, name) as queue:
        assert queue.process(recover).accepted == 1


@pytest.mark.depends_on_broker
def test_on_kafka_a_worker_stops_before_its_stops_use_up_a_job(served, monkeypatch):
    if not isinstance(served, ApacheKafka):
        pytest.skip("only Apache Kafka counts a stop as an attempt")
    name = topic_with_jobs(served, b"job")
    for _ in range(3):
        with worker(served, name) as queue:
            queue.release(take(queue, 1)[0])
    with worker(served, name) as queue, pytest.raises(ClientError, match="queues create"):
        queue.process(fail, until_empty=True)
    monkeypatch.setattr(plain_brokers, "MAX_BACK_OFF_MS", 2 * engine.PLAIN_EMPTY_MS)
    with worker(served, name) as queue:
        done = queue.process(lambda job: job.delivery_count > 5 or fail(job), until_empty=True)
    assert done.accepted == 1


def test_a_queue_has_a_lag_as_soon_as_it_joins_a_group_with_workers():
    with Broker(FAST) as broker, Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
        first, second = topic_with_jobs(broker, b"0", b"1"), topic_with_jobs(broker, b"2", b"3")
        admin.create_queue(first)
        with worker(broker, first) as queue:
            done, held = take(queue, 2)
            queue.accept(done)
            queue.commit()
            for topic in second, first:
                admin.create_queue(topic, group=first)
            assert admin.group_lag(first).partitions == {(first, 0): 1, (second, 0): 2}
            queue.accept(held)
            with ShareConsumer(
                second, bootstrap_servers=broker.bootstrap_servers, group_id=first
            ) as new:
                for job in take(new, 2):
                    new.accept(job)
        eventually(lambda: admin.group_lag(first).total == 0)
