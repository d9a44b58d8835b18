"""What the interop tests of share groups have in common."""

from collections.abc import Callable, Iterable

from confluent_kafka import (
    AcknowledgeType,
    Consumer,
    Message,
    Producer,
    ShareConsumer,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    OffsetSpec,
    ResourceType,
)

from barnabas.admin import NewTopic
from tests.interop.kafka import java_tool
from tests.support.topics import create_topics
from tests.support.waiting import PATIENCE_S, eventually

SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "2",
    "group.share.min.heartbeat.interval.ms": "200",
    "group.share.heartbeat.interval.ms": "200",
    "group.share.max.record.lock.duration.ms": "600000",
    "group.share.record.lock.duration.ms": "600000",
}
"""No lock expires on a busy machine."""
WHOLE_RECORD = {"barnabas.share.dead.letter.whole.record": "true"}
ACCEPT, RELEASE, REJECT = AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE, AcknowledgeType.REJECT


def create(
    address: str, name: str, configs: dict[str, str], partitions: int = 1, replicas: int = 1
) -> None:
    """A topic, its dead letter topic, and a group of its name that starts at the beginning."""
    enabled = {"errors.deadletterqueue.group.enable": "true"}
    topics = [NewTopic(name, partitions, replicas), NewTopic(f"dlq.{name}", 1, replicas, enabled)]
    create_topics(address, topics)
    configure(address, name, {"errors.deadletterqueue.topic.name": f"dlq.{name}", **configs})


def configure(address: str, name: str, configs: dict[str, str]) -> None:
    """Set configs of a group, and have it start at the beginning."""
    admin = AdminClient({"bootstrap.servers": address, "log_level": 0})
    configs = {"share.auto.offset.reset": "earliest", **configs}
    entries = [
        ConfigEntry(*each, incremental_operation=AlterConfigOpType.SET) for each in configs.items()
    ]
    group = ConfigResource(ResourceType.GROUP, name, incremental_configs=entries)
    admin.incremental_alter_configs([group])[group].result(PATIENCE_S)
    eventually(
        lambda: (
            admin.describe_configs([group])[group]
            .result(PATIENCE_S)["share.auto.offset.reset"]
            .value
            == "earliest"
        )
    )


def fill(address: str, topic: str, numbers: Iterable[int], partitions: int = 1) -> None:
    """Records with their number as the value."""
    producer = Producer({"bootstrap.servers": address, "enable.idempotence": True, "log_level": 0})
    for number in numbers:
        producer.produce(
            topic, b"%d" % number, b"key", partition=number % partitions, headers={"h": b"1"}
        )
    assert producer.flush(PATIENCE_S) == 0


def member(address: str, name: str) -> ShareConsumer:
    """confluent-kafka's share consumer of this topic, in the group of its name."""
    consumer = ShareConsumer(
        {
            "bootstrap.servers": address,
            "group.id": name,
            "share.acknowledgement.mode": "explicit",
            "reconnect.backoff.max.ms": 500,
            "log_level": 0,
        }
    )
    consumer.subscribe([name])
    return consumer


def work(
    address: str, name: str, count: int, verdict: Callable[[int, int], AcknowledgeType]
) -> list[tuple[int, int]]:
    """Judge at least `count` deliveries by (offset, delivery count), and return those pairs."""
    consumer, seen = member(address, name), []

    def enough() -> bool:
        for message in consumer.poll(0.2):
            assert message.error() is None
            seen.append((message.offset(), message.delivery_count()))
            consumer.acknowledge(message, verdict(*seen[-1]))
        assert not any(consumer.commit_sync().values())
        return len(seen) >= count

    try:
        eventually(enough, f"{count} deliveries")
    finally:
        consumer.close()
    return sorted(seen)


def letters(address: str, name: str) -> list[Message]:
    """The dead letters of a group so far."""
    settings = {"bootstrap.servers": address, "log_level": 0}
    admin, where = AdminClient(settings), TopicPartition(f"dlq.{name}", 0)
    end = admin.list_offsets({where: OffsetSpec.latest()})[where].result(PATIENCE_S).offset
    consumer = Consumer({**settings, "group.id": "letters", "enable.auto.commit": False})
    consumer.assign([TopicPartition(where.topic, 0, 0)])
    found: list[Message] = []

    def complete() -> bool:
        found.extend(each for each in consumer.consume(1_000, 0.1) if each.error() is None)
        return len(found) >= int(end)

    try:
        eventually(complete, "the dead letters")
    finally:
        consumer.close()
    return found


def share_groups(address: str, *arguments: str) -> list[list[str]]:
    """The words of each line that kafka-share-groups.sh prints."""
    done = java_tool(
        "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
        *("--bootstrap-server", address, "--timeout", "120000", *arguments),
    )
    return [line.split() for line in done.stdout.splitlines() if line.strip()]


def lag(address: str, name: str) -> list[str]:
    """The lag of each partition of a group, by Kafka's tool."""
    rows = share_groups(address, "--describe", "--group", name)
    return [row[-1] for row in rows if row[:2] == [name, name]]
