"""What a node with default settings keeps: an import, a queue's jobs and a resting group's place."""

import time

from barnabas.admin import OffsetSpec
from barnabas.sync import Admin, Consumer, Producer
from barnabas.testing import Broker

DAY = 86_400
TOPICS = ("imported", "recent", "jobs", "orders")
SETTINGS = {"offsets.topic.num.partitions": 1, "share.coordinator.state.topic.num.partitions": 1}


def over_days(seen, _chance):
    with Broker(SETTINGS, clock="virtual") as node:
        address = {"bootstrap_servers": node.bootstrap_servers}

        def deleted(*topics):
            with Admin(**address) as admin:
                found = admin.list_offsets({(t, 0): OffsetSpec.EARLIEST for t in topics})
            return [found[topic, 0].offset for topic in topics]

        def bill():
            with Consumer("orders", group_id="g", auto_offset_reset="earliest", **address) as c:
                return len(list(c.events(until_end=True)))

        for topic in TOPICS:
            days = 30 if topic == "orders" else 7
            node.create_topic(topic, configs={"retention.ms": days * DAY * 1000})
        with Admin(**address) as admin:
            admin.create_queue("jobs")
        with Producer(**address) as producer:
            for topic in TOPICS:
                age = 30 * DAY if topic == "imported" else 0
                producer.send(topic, b"x", timestamp_ms=int((time.time() - age) * 1000))
        seen.result("first run", bill())
        node.advance(600)
        seen.checked("kept/an import", deleted("imported"), right=[0])
        node.create_topic("trickle", configs={"retention.ms": 900_000})
        for _ in range(6):
            with Producer(**address) as producer:
                producer.send("trickle", b"x", timestamp_ms=10**12)
            node.advance(600)
        seen.result("a trickle of old records expires", deleted("trickle")[0] > 0)
        node.advance(7 * DAY)
        seen.result("deleted after a week", deleted("imported", "recent", "orders"))
        seen.checked("kept/a waiting job", deleted("jobs"), right=[0])
        seen.checked("kept/a group's place", bill(), right=0)
