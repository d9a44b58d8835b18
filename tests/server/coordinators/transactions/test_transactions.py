"""Exactly once with librdkafka: transactions, fencing, offsets in them, and a node that is killed."""

from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from barnabas.sync import Admin
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.describe_transactions_request import DescribeTransactionsRequest
from barnabas.wire.messages.describe_transactions_response import DescribeTransactionsResponse
from barnabas.wire.messages.end_txn_request import EndTxnRequest
from barnabas.wire.messages.end_txn_response import EndTxnResponse
from barnabas.wire.messages.offset_fetch_request import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from barnabas.wire.messages.offset_fetch_response import OffsetFetchResponse
from tests.interop.fixtures import MakeTopic
from tests.interop.kafka import HOST, Node
from tests.interop.kafka_view import look_at_transactions, wait_for_markers
from tests.interop.seen import ask, loaded
from tests.interop.swap import DYNAMIC, Swap
from tests.server.hostile.target import Client
from tests.support.sets import in_release
from tests.support.topics import create_topic
from tests.support.waiting import PATIENCE_S, attempts

pytestmark = pytest.mark.interop

QUIET = {"log_level": 0}
KEEPS_BROKERS: dict[str, object] = {
    "metadata.recovery.strategy": "none",
    "transaction.timeout.ms": 20_000,
}
"""librdkafka 2.16.1 that bootstraps again, with all brokers gone, may leave a TxnOffsetCommit with one
that it has given up, and wait for ever."""


def transactional(node: Node, name: str, **settings: object) -> Producer:
    """A transactional producer that may begin."""
    made = Producer(
        {"bootstrap.servers": node.address, "transactional.id": name, **QUIET, **settings}
    )
    made.init_transactions(PATIENCE_S)
    return made


def reader(node: Node, group: str, **settings: object) -> Consumer:
    """A read_committed consumer that commits nothing by itself."""
    return Consumer(
        {
            "bootstrap.servers": node.address,
            "group.id": group,
            "isolation.level": "read_committed",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            **QUIET,
            **settings,
        }
    )


def read_all(node: Node, topic: str, partitions: int = 1, **settings: object) -> list[bytes]:
    """All that a consumer is given up to the ends of the partitions."""
    consumer = reader(node, "reads-all", **settings)
    consumer.assign([TopicPartition(topic, number, 0) for number in range(partitions)])
    values: list[bytes] = []
    ended: set[int] = set()
    for _ in attempts(f"the end of {topic}", pause=0):
        if len(ended) == partitions:
            break
        message = consumer.poll(0.5)
        if message is None:
            continue
        if message.error():
            ended.add(message.partition() or 0)
        else:
            values.append(message.value() or b"")
    consumer.close()
    return values


def test_committed_transactions_are_read_and_aborted_ones_are_not(
    each_node: Node, make_topic: MakeTopic
) -> None:
    topic = make_topic(3)
    admin = AdminClient({"bootstrap.servers": each_node.address})
    if topic not in admin.list_topics().topics:
        create_topic(each_node.address, topic, 3)
    made = transactional(each_node, f"tx-{topic}")
    for number in range(6):
        made.begin_transaction()
        for partition in range(3):
            made.produce(topic, b"%d-%d" % (number, partition), partition=partition)
        if number % 3 == 1:
            made.flush(PATIENCE_S)
            made.abort_transaction(PATIENCE_S)
        else:
            made.commit_transaction(PATIENCE_S)
    expected = [b"%d-%d" % (n, p) for n in range(6) if n % 3 != 1 for p in range(3)]
    wait_for_markers(each_node, f"tx-{topic}")
    assert sorted(read_all(each_node, topic, 3)) == expected
    uncommitted = read_all(each_node, topic, 3, **{"isolation.level": "read_uncommitted"})
    assert len(uncommitted) == 18


def test_an_older_instance_is_fenced(node: Node, make_topic: MakeTopic) -> None:
    topic = make_topic()
    old = transactional(node, f"tx-{topic}")
    old.begin_transaction()
    old.produce(topic, b"old", partition=0)
    old.flush(PATIENCE_S)
    new = transactional(node, f"tx-{topic}")
    new.begin_transaction()
    new.produce(topic, b"new", partition=0)
    new.commit_transaction(PATIENCE_S)
    with pytest.raises(KafkaException) as failure:
        old.commit_transaction(PATIENCE_S)
    assert failure.value.args[0].fatal()
    wait_for_markers(node, f"tx-{topic}")
    assert read_all(node, topic) == [b"new"]


def test_offsets_are_committed_with_the_transaction(node: Node, make_topic: MakeTopic) -> None:
    source, target = make_topic(), make_topic()
    plain = Producer({"bootstrap.servers": node.address})
    for number in range(10):
        plain.produce(source, b"%d" % number, partition=0)
    assert plain.flush(PATIENCE_S) == 0
    made = transactional(node, f"tx-{target}")
    group = f"g-{target}"
    for commit, end in ((True, 4), (False, 7), (True, 9)):
        consumer = reader(node, group)
        consumer.subscribe([source])
        read: list[Message] = []
        while not read or read[-1].offset() < end - 1:
            message = consumer.poll(PATIENCE_S)
            assert message is not None
            if not message.error():
                read.append(message)
        made.begin_transaction()
        for message in read:
            made.produce(target, message.value(), partition=0)
        places = [TopicPartition(source, 0, end)]
        made.send_offsets_to_transaction(places, consumer.consumer_group_metadata(), PATIENCE_S)
        if commit:
            made.commit_transaction(PATIENCE_S)
        else:
            made.abort_transaction(PATIENCE_S)
        consumer.close()
    wait_for_markers(node, f"tx-{target}")
    # What was aborted was read once more: nothing twice, nothing lost.
    assert read_all(node, target) == [b"%d" % number for number in range(9)]
    consumer = reader(node, group)
    (committed,) = consumer.committed([TopicPartition(source, 0)], PATIENCE_S)
    assert committed.offset == 9
    consumer.close()


def one_turn(node: Node, turn: int) -> None:
    """Transactions of every kind on a node; `open` is left open."""
    for name, commit in (("kept", True), ("dropped", False), ("open", None)):
        made = transactional(node, name, **{"transaction.timeout.ms": 600_000})
        made.begin_transaction()
        for partition in range(2):
            made.produce("t", f"{name}-{turn}-{partition}".encode(), partition=partition)
        made.flush(PATIENCE_S)
        if commit:
            made.commit_transaction(PATIENCE_S)
        elif commit is not None:
            made.abort_transaction(PATIENCE_S)


PENDING = {(-1, int(ErrorCode.UNSTABLE_OFFSET_COMMIT))}
"""What a reader of stable offsets is told while a transaction holds them."""


def leave_open(node: Node, turn: int) -> EndTxnRequest:
    """A transaction that covers records and offsets, and the request that commits it.

    Its producer does not outlive the node: librdkafka forgets all brokers when a node that stops
    names none (confluentinc/librdkafka, issue 5301), and `KEEPS_BROKERS` then leaves it no address.
    """
    made = transactional(node, "across", **{"transaction.timeout.ms": 600_000})
    made.begin_transaction()
    for partition in range(2):
        made.produce("t", f"across-{turn}-{partition}".encode(), partition=partition)
    simple = reader(node, "travellers")
    places = [TopicPartition("t", partition, turn + 1) for partition in range(2)]
    # librdkafka can hang in the next call while the group has no coordinator yet.
    with Admin(bootstrap_servers=node.address) as admin:
        admin.list_consumer_group_offsets(["travellers"])
    made.send_offsets_to_transaction(places, simple.consumer_group_metadata(), PATIENCE_S)
    simple.close()
    assert made.flush(PATIENCE_S) == 0
    with Client((HOST, node.port)) as client:
        asked = DescribeTransactionsRequest(["across"])
        (state,) = ask(client, asked, 0, DescribeTransactionsResponse).transaction_states
    assert state.transaction_state == "Ongoing", state
    return EndTxnRequest("across", state.producer_id, state.producer_epoch, committed=True)


def end_transaction(node: Node, request: EndTxnRequest) -> None:
    """As librdkafka would: in a version from before KIP-890."""
    with Client((HOST, node.port)) as client:
        loaded(lambda: ask(client, request, 3, EndTxnResponse), lambda answer: [answer.error_code])


def offsets_of_travellers(node: Node, *, stable: bool) -> set[tuple[int, int]]:
    """(offset, error) of each partition; `stable`: only what no open transaction may change."""
    topics = [OffsetFetchRequestTopics("t", partition_indexes=[0, 1])]
    request = OffsetFetchRequest(
        groups=[OffsetFetchRequestGroup("travellers", topics=topics)], require_stable=stable
    )
    with Client((HOST, node.port)) as client:
        answer = loaded(
            lambda: ask(client, request, 8, OffsetFetchResponse),
            lambda answer: [answer.groups[0].error_code],
        )
    found = answer.groups[0].topics[0].partitions
    return {(each.committed_offset, each.error_code) for each in found}


def decided_offsets_of_travellers(node: Node) -> set[tuple[int, int]]:
    """The same once the markers are written: a commit is answered when it is decided."""
    for _ in attempts("the end of the transaction"):
        if (found := offsets_of_travellers(node, stable=True)) != PENDING:
            break
    return found


@pytest.mark.release
@pytest.mark.timeout(300)
@pytest.mark.usefixtures("java")
@pytest.mark.parametrize("clean", [*in_release(True), False], ids=["stopped", "killed"])
def test_kafka_and_barnabas_load_each_others_transaction_state(tmp_path: Path, clean: bool) -> None:
    """`__transaction_state` that Kafka wrote is loaded by our node, and the other way round.

    So are offsets that an open transaction holds: it is ended on the node that comes next.
    """
    names = ("dropped", "kept", "open")
    swap = Swap(tmp_path, DYNAMIC, {})
    seen: dict[str, object] = {}
    across: EndTxnRequest | None = None
    for turn, node in enumerate((swap.kafka, swap.ours, swap.kafka, swap.ours)):
        with node:
            if turn == 0:
                create_topic(node.address, "t", 2)
            else:
                assert dict(look_at_transactions(node, names)) == seen
            if across is not None:
                assert offsets_of_travellers(node, stable=True) == PENDING
                before = turn - 1 if turn > 1 else -1
                assert offsets_of_travellers(node, stable=False) == {(before, 0)}
                end_transaction(node, across)
                assert decided_offsets_of_travellers(node) == {(turn, 0)}
            one_turn(node, turn)
            seen = dict(look_at_transactions(node, names))
            # `open` of the turns before was aborted by its next instance, this one holds back.
            expected = [f"across-{n}-{p}".encode() for n in range(turn) for p in range(2)]
            expected += [f"kept-{n}-{p}".encode() for n in range(turn + 1) for p in range(2)]
            assert sorted(read_all(node, "t", 2)) == expected
            across = leave_open(node, turn)
            swap.end(node, clean=clean)
