"""A re-drive can reach one group alone, and does not repeat the letters that it has sent."""

from contextlib import ExitStack
from unittest.mock import AsyncMock

import pytest

from barnabas import Reject
from barnabas.admin import AclBinding, AclResourceType, NewTopic, OffsetSpec, Operation
from barnabas.server.share.offsets import ShareOffsets
from barnabas.sync import Admin, EventStore, Producer, ShareConsumer
from barnabas.testing import Broker
from barnabas.wire import events
from barnabas.wire.share_tags import retried_topic, retry_topic
from tests.client.share.jobs import SECURED, Queue, take
from tests.support.node import Shell
from tests.support.served import FAST, Served
from tests.support.topics import create_topics
from tests.support.waiting import eventually

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("cause", ["size", "name"])
def test_dead_letters_redriven_together_with_a_refused_one_are_marked_as_sent(
    served: Served, cause: str
) -> None:
    good, small, dlq = (f"partly-redriven-{cause}.{each}" for each in ("good", "small", "dlq"))
    tight = NewTopic(small, 1, 1, configs={"max.message.bytes": "20"})
    create_topics(served.bootstrap_servers, [NewTopic(good, 1, 1), NewTopic(dlq, 1, 1), tight])
    origins = [small, good] if cause == "size" else [good, "not a topic"]
    with Producer(bootstrap_servers=served.bootstrap_servers) as producer:
        for origin in origins:
            producer.send(dlq, b"job", headers=[("__dlq.errors.topic", origin.encode())])
    sh = Shell(served.bootstrap_servers)
    sh.fail("dlq", "redrive", dlq, "--execute")
    waiting = [each["reason"]["topic"] for each in sh.json("dlq", "list", dlq)]
    assert waiting == [each for each in origins if each != good]


def reject(_):
    raise Reject("the carrier is down")


def test_a_worker_looks_for_retry_topics_without_asking_leaders_for_the_lag(monkeypatch):
    monkeypatch.setattr(ShareOffsets, "lags", lags := AsyncMock(return_value={}))
    with Broker() as broker, Queue(broker, 1).consumer() as worker:
        for _ in range(2):
            worker.process(lambda _: None, until_empty=True)
    assert not any(call.args[1] for call in lags.call_args_list)


def end_of(admin, topic):
    return admin.list_offsets({(topic, 0): OffsetSpec.LATEST})[topic, 0].offset


@pytest.mark.depends_on_broker
@pytest.mark.parametrize("worker_runs", [True, False])
def test_a_job_is_retried_for_its_own_group_after_its_original_is_deleted(served, worker_runs):
    name, at = f"retried-{worker_runs}", {"bootstrap.servers": served.bootstrap_servers}
    sh, dlq, is_ours = Shell(served.bootstrap_servers), f"dlq.{name}", isinstance(served, Broker)
    with Admin(at) as admin, Producer(at) as producer, ExitStack() as running:

        def start():
            return running.enter_context(ShareConsumer(name, at, group_id=name))

        if is_ours:  # so that the dead letter topic is not the group's general one
            admin.create_queue(f"first-{name}", group=name)
        admin.create_queue(name, partitions=1)
        producer.send(name, b"job", key=b"k", headers={"h": b"v"})
        [job] = take(worker := start(), 1)
        for flags in (["--own-group"], []):  # a retry that fails again stays with its group
            worker.reject(job)
            [letter] = eventually(lambda: sh.json("dlq", "list", dlq))
            assert letter["reason"]["topic"] == name
            admin.delete_records({(name, 0): 1})
            if not worker_runs:
                running.close()
            assert sh.json("dlq", "redrive", dlq, "--execute", *flags)["sent"] == 1
            [job] = take(worker := worker if worker_runs else start(), 1)
            assert (*job[:2], job.key, job.value, job.delivery_count) == (name, -1, b"k", b"job", 1)
            assert (("h", b"v") in job.headers) == is_ours
        worker.accept(job)
        assert sh.json("dlq", "redrive", dlq, "--execute")["sent"] == 0
        assert end_of(admin, name) == 1
        assert {"topic": dlq, "records": 0} in sh.json("dlq", "list")


def test_a_store_takes_no_dead_letter_back():
    with Broker(FAST) as broker:
        at, sh = {"bootstrap.servers": broker.bootstrap_servers}, Shell(broker.bootstrap_servers)
        with Admin(at) as admin, Producer(at) as producer:
            broker.create_topic("orders", configs={events.CONFIG: "1", **events.KEEP})
            admin.create_queue("orders", group="shop.workers")
            with EventStore("orders", at) as store:
                store.append("17", [b"paid"], expected=0)
            origin = {"__dlq.errors.topic": b"orders", "__dlq.errors.consumer.group": b"view"}
            producer.send("dlq.orders", b"of a consumer", headers=origin).result()
            with ShareConsumer("orders", at, group_id="shop.workers", fetch_max_wait_ms=20) as w:
                w.process(reject, until_empty=True)
                eventually(lambda: b"paid" in sh("dlq", "list", "dlq.orders"))
                assert "Only a queue's" in sh.fail("dlq", "redrive", "dlq.orders", "--execute")[1]
                assert [row["ready"] for row in sh.json("queues", "status")] == [1]
                done = []
                w.process(done.append, until_empty=True)
            assert [job.value for job in done] == [b"paid"]
            assert end_of(admin, "orders") == 1
            assert {"topic": "dlq.orders", "records": 1} in sh.json("dlq", "list")


def test_a_worker_without_the_right_to_its_retries_goes_on(caplog):
    with Broker(FAST | SECURED) as broker:
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
        login["bootstrap.servers"] = broker.bootstrap_servers
        root = login | {"sasl.username": "admin", "sasl.password": "a"}
        alice = login | {"sasl.username": "alice", "sasl.password": "b", "fetch.max.wait.ms": 20}
        with Admin(root) as admin, Producer(root) as producer:

            def run_with(kind, name, operation):
                admin.create_acls([AclBinding(kind, name, "User:alice", operation)])
                with ShareConsumer("jobs", alice, group_id="g") as worker:
                    return worker.process(print, until_empty=True).accepted

            broker.create_topic("jobs")
            broker.create_topic(retries := retry_topic("g", "jobs"))
            admin.alter_share_group_offsets("g", {("jobs", 0): 0, (retries, 0): 0})
            producer.send(retries, b"again").result()
            topic = AclResourceType.TOPIC
            admin.create_acls([AclBinding(topic, "jobs", "User:alice", Operation.READ)])
            assert run_with(AclResourceType.GROUP, "g", Operation.READ) == 0
            assert retries not in caplog.text
            assert run_with(topic, retries, Operation.DESCRIBE) == 0
            assert "gets no retried jobs" in caplog.text
            assert run_with(topic, retries, Operation.READ) == 1


def test_each_group_and_topic_has_its_own_retry_topic():
    pairs = [("a.b", "c"), ("b", "c.a"), ("a-b", "c"), ("a_b", "c"), ("ü" * 300, "c")]
    names = [retry_topic(*each) for each in pairs]
    assert len({name.replace("_", ".") for name in names}) == len(pairs)
    assert [retried_topic(name) for name in names] == [topic for _, topic in pairs]
    assert retry_topic("workers", "jobs") == "barnabas-retry.jobs.workers"
