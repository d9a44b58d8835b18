"""What three nodes spend on live traffic, with and without transactions."""

import contextlib
import time
from functools import partial

import confluent_kafka

from benchmarks import live
from benchmarks.frames import Topic
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.parts.live_clients import paced_figures
from benchmarks.targets import Target, kafka_version, make_cluster

PARTITIONS = 12
RECORDS = 5 * live.RATE
TRANSACTION_SECONDS = 0.1


def producer_for(target: Target, topic: Topic, transactional: bool) -> confluent_kafka.Producer:
    """confluent-kafka with its defaults, ready to send."""
    settings = {"log_level": 0} | ({"transactional.id": topic.name} if transactional else {})
    producer = confluent_kafka.Producer({"bootstrap.servers": target.address, **settings})
    producer.list_topics(topic.name, live.WAIT_SECONDS)
    if transactional:
        producer.init_transactions(live.WAIT_SECONDS)
    return producer


def one_round(
    target: Target, topic: Topic, producer: confluent_kafka.Producer, commits: bool, count: int
) -> Values:
    """Send `count` records at `live.RATE` to one reader."""
    with live.watched(target.address, topic, count) as arrivals:
        before, commit_at = target.cpu_seconds(), None
        for pause, key in live.schedule(count):
            time.sleep(pause)
            if commits and commit_at is None:
                producer.begin_transaction()
                commit_at = time.monotonic() + TRANSACTION_SECONDS
            producer.produce(topic.name, live.stamped(), key)
            if commit_at is not None and time.monotonic() >= commit_at:
                producer.commit_transaction(live.WAIT_SECONDS)
                commit_at = None
        if commit_at is not None:
            producer.commit_transaction(live.WAIT_SECONDS)
        assert producer.flush(live.WAIT_SECONDS) == 0
        seconds = target.cpu_seconds() - before
    return {"cost": 1e6 * seconds / count, **live.delays(arrivals)}


def measure(run: Run) -> None:
    """Both clusters stay up, and take turns."""
    run.result.conditions.peer = kafka_version()
    with contextlib.ExitStack() as stack:
        targets = {
            name: Target(*stack.enter_context(make_cluster(name.lower(), run.folder)).nodes)
            for name in ("Barnabas", "Kafka")
        }
        for title, commits in (("plain", False), ("a transaction every 100 ms", True)):
            sides = {}
            for name, target in targets.items():
                topic = target.topic(PARTITIONS, spread=True)
                producer = producer_for(target, topic, commits)
                sides[name] = Side(
                    partial(one_round, target, topic, producer, commits), target.compiler_seconds
                )
            run.compare(paced_figures(title), sides, Work(RECORDS, warm_up_seconds=60))
